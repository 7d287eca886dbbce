"""The typed calls of a login: one reads all that it needs, and one records its result."""

import operator
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Self, Unpack, cast

from . import v1
from ._calls import Options
from ._factors import (
    Factor,
    Passkey,
    Password,
    RecoveryCodes,
    StoredCredential,
    Totp,
    credential_of,
)
from ._typed import Typed, found
from ._values import Account, content_of, expiry_of, id_of, key_of, time_of

_ALL_KINDS = [name for name, number in v1.CredentialKind.items() if number]


class LoginOptions(Options, total=False):
    only: Sequence[v1.CredentialKind]
    """The kinds of credential to read. By default all."""
    with_account: bool | Sequence[str]
    """Also reads the account, or these fields of it."""


@dataclass(frozen=True)
class LastLogins:
    last_success: datetime | None
    last_success_method: str | None
    last_failure: datetime | None
    last_failure_method: str | None
    failures_since_success: int

    @classmethod
    def of(cls, message: v1.LoginActivity) -> Self:
        success, failure = message.last_success, message.last_failure
        return cls(
            time_of(success, "time"),
            success.method or None,
            time_of(failure, "time"),
            failure.method or None,
            message.failures_since_success,
        )


@dataclass(frozen=True)
class LoginOutcome:
    state: v1.AccountState
    activity: LastLogins

    @property
    def is_active(self) -> bool:
        """Let the person in only if this is true."""
        return self.state == v1.ACCOUNT_STATE_ACTIVE


@dataclass(frozen=True)
class CompletedLogin(LoginOutcome):
    """A login whose session is stored."""

    session_etag: str
    session_expire_time: datetime | None


@dataclass(frozen=True)
class LoginRecord(LoginOutcome):
    """An account's state and its credentials with their secrets, as of one moment."""

    account_id: str
    restrictions: list[str]
    identifier: str | None
    """As it is stored. Send codes there, because the typed spelling may be a stranger's mailbox."""
    identifier_verified: bool
    merged_into: str | None
    credentials: list[StoredCredential[Factor | None]]
    account: Account | None
    session_stamp: str = ""
    """Changes whenever the account's sessions end."""

    @property
    def password(self) -> StoredCredential[Password] | None:
        return next(iter(self._all(Password)), None)

    @property
    def passkeys(self) -> list[StoredCredential[Passkey]]:
        return self._all(Passkey)

    @property
    def totps(self) -> list[StoredCredential[Totp]]:
        return self._all(Totp)

    @property
    def recovery_codes(self) -> StoredCredential[RecoveryCodes] | None:
        return next(iter(self._all(RecoveryCodes)), None)

    def _all(self, kind: type) -> list[StoredCredential[Any]]:
        return [one for one in self.credentials if isinstance(one.factor, kind)]


class Proof:
    """What a login has used. The login fails if the credential was replaced since it was read."""

    def __init__(self, method: str, used: StoredCredential[Factor], **facts: object) -> None:
        self.method = method
        self._use = {"credential_id": used.id, "etag": used.etag, **facts}

    @classmethod
    def password(cls, used: StoredCredential[Password]) -> Self:
        return cls("password", used)

    @classmethod
    def totp(cls, used: StoredCredential[Totp], time_step: int) -> Self:
        """The step whose code matched: seconds since 1970, divided by the period."""
        return cls("totp", used, time_step=time_step)

    @classmethod
    def recovery_code(cls, used: StoredCredential[RecoveryCodes], index: int) -> Self:
        # A node would take None for the first code.
        return cls("recovery_code", used, index=operator.index(index))

    @classmethod
    def passkey(
        cls,
        used: StoredCredential[Passkey],
        sign_count: int,
        *,
        user_verified: bool = False,
        backup_state: bool | None = None,
    ) -> Self:
        flags = {"user_verified": user_verified, "backup_state": backup_state}
        return cls("passkey", used, sign_count=sign_count, **flags)


def paths_of(with_account: bool | Sequence[str]) -> list[str]:
    """The read mask for the option `with_account`."""
    if isinstance(with_account, bool):
        return ["*"]
    return list({"account_id", "state", *with_account})


def _fields_of(proof: Proof | str) -> dict[str, Any]:
    if isinstance(proof, str):
        return {"method": proof}
    return {"method": proof.method, proof.method: proof._use}


class AsyncLogins(Typed):
    """The calls of a login service. They need the role `login`."""

    async def find(self, typed: str, **options: Unpack[LoginOptions]) -> LoginRecord | None:
        """Finds an email address, a phone number or a user name. Returns None if no account has
        it, or if it is malformed."""
        return await self._find(options, "identifier", identifier=typed)

    async def find_by_id(self, id: str, **options: Unpack[LoginOptions]) -> LoginRecord | None:
        return await self._find(options, "", name=self._client.name(id))

    async def find_by_passkey(
        self, raw_id: bytes, **options: Unpack[LoginOptions]
    ) -> LoginRecord | None:
        if not raw_id:
            return None
        return await self._find(options, "passkey_raw_id", passkey_raw_id=raw_id)

    async def find_external(
        self, issuer: str, subject: str, **options: Unpack[LoginOptions]
    ) -> LoginRecord | None:
        kind = v1.IDENTIFIER_KIND_EXTERNAL
        return await self._find(
            options, "identifier", identifier=subject, issuer=issuer, identifier_kind=kind
        )

    async def succeeded(
        self, id: str, proof: Proof | str, **options: Unpack[Options]
    ) -> LoginOutcome:
        """Records a login with a proof, or with a method such as `google` that has none.

        It fails with CREDENTIAL_USED or ETAG_MISMATCH if the proof is spent or outdated.
        """
        return await self._record(id, options, result=v1.LOGIN_RESULT_SUCCESS, **_fields_of(proof))

    async def complete(
        self,
        id: str,
        proof: Proof | str,
        collection: str,
        key: str,
        value: Any,
        *,
        password: StoredCredential[Password] | None = None,
        ttl: timedelta | None = None,
        expire_time: datetime | None = None,
        session_stamp: str = "",
        **options: Unpack[Options],
    ) -> CompletedLogin:
        """Records a login like `succeeded`, and stores its session like `items.put`, as one change.

        `password` is the one that matched beside another factor. The call fails if it has changed.
        It fails with STATE_FORBIDS unless the account is active. A collection of sessions needs
        the record's `session_stamp`.
        """
        beside = _fields_of(Proof.password(password)) if password else {}
        session = content_of(value) | expiry_of(ttl, expire_time)
        session["session_stamp"] = session_stamp
        request = v1.CompleteLoginRequest(
            name=self._client.name(id),
            result=v1.LOGIN_RESULT_SUCCESS,
            session=v1.LoginSession(collection=collection, key=key_of(key), **session),
            **beside | _fields_of(proof),
        )
        response = await self._client.call(request, **options)
        return CompletedLogin(
            response.state,
            LastLogins.of(response.activity),
            response.session_etag,
            time_of(response, "session_expire_time"),
        )

    async def failed(self, id: str, method: str, **options: Unpack[Options]) -> LoginOutcome:
        """Counts a failure towards the realm's lockout."""
        return await self._record(id, options, result=v1.LOGIN_RESULT_FAILURE, method=method)

    async def _record(self, id: str, options: Options, **fields: Any) -> LoginOutcome:
        request = v1.RecordLoginRequest(name=self._client.name(id), **fields)
        response = await self._client.call(request, **options)
        return LoginOutcome(response.state, LastLogins.of(response.activity))

    async def _find(self, options: LoginOptions, typed: str, **who: Any) -> LoginRecord | None:
        # None must not hide a second factor.
        kinds = _ALL_KINDS if (only := options.pop("only", None)) is None else only
        request = v1.GetLoginRecordRequest(parent=self._client.realm, credential_kinds=kinds, **who)
        if fields := options.pop("with_account", False):
            request.read_mask.paths.extend(paths_of(fields))
        response = await found(self._client.call(request, **cast(Options, options)), typed)
        if not response:
            return None
        return LoginRecord(
            response.state,
            LastLogins.of(response.activity),
            id_of(response.name),
            [one.code for one in response.restrictions],
            response.matched_identifier.value or None,
            response.matched_identifier.verification.state == v1.VERIFICATION_STATE_VERIFIED,
            id_of(response.merged_into) or None,
            [credential_of(one) for one in response.credentials],
            Account.of(response.account) if response.HasField("account") else None,
            response.session_stamp,
        )
