"""The typed calls of a login: one reads all that it needs, and one records its result."""

from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any, Unpack, cast

from . import v1
from ._calls import Options
from ._factors import Password, StoredCredential
from ._records import CompletedLogin, LastLogins, LoginOutcome, LoginRecord, Proof, record_of
from ._secrets import Secret
from ._tokens import Token, text_of
from ._typed import Typed, found, unless
from ._values import content_of, expiry_of, key_of, time_of, zoned

_ALL_KINDS = [name for name, number in v1.CredentialKind.items() if number]
_PENDING_LOGIN_CHARS_MAX = 512


class LoginOptions(Options, total=False):
    only: Sequence[v1.CredentialKind]
    """The kinds of credential to read. By default all."""
    with_account: bool | Sequence[str]
    """Also reads the account, or these fields of it."""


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
    """The calls of a login service. They need the role `login`.

    A login's `id` is that of its account, or its login record. If the account requires a second
    factor, a login fails with SECOND_FACTOR_REQUIRED unless it has that factor's proof, and one of
    `password`, `first_factor_verified` and a record from `pending`. `second_factor_verified` stands
    for a proof that Holdfast does not store, such as an SMS code. A `second_factor_waiver` says why
    the login needs none, such as `trusted_device`.
    """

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

    async def redeem(
        self,
        id: str,
        code: Secret | str,
        *,
        purpose: v1.CodePurpose = v1.CODE_PURPOSE_LOG_IN,
        **options: Unpack[LoginOptions],
    ) -> LoginRecord:
        """Uses up the code of a magic link, which is a first factor. Go on as after a password.

        The record has the session stamp of the redemption, so it begins no session if the account's
        sessions have ended since. The errors are those of `codes.redeem`.
        """
        if purpose not in (v1.CODE_PURPOSE_LOG_IN, v1.CODE_PURPOSE_RETURN):
            raise ValueError("only a code for LOG_IN or RETURN lets a person in")
        name = self._client.name(id)
        read = self._request(options, name=name)
        redemption = v1.RedeemVerificationCodeRequest(
            name=name, purpose=purpose, code=text_of(code), read_mask={"paths": ["state"]}
        )
        redeemed = await self._client.call(redemption, **cast(Options, options))
        limit: Options = {"timeout": options["timeout"]} if "timeout" in options else {}
        record = record_of(await self._client.call(read, **limit))
        return replace(record, session_stamp=redeemed.session_stamp)

    async def pend(
        self, record: LoginRecord, proof: Proof | str, **options: Unpack[Options]
    ) -> Secret:
        """After a right first factor: a token to keep with the browser for `sessions.finish`.

        It is no session. It ends after five minutes, with the account's sessions, or with a login.
        """
        if isinstance(proof, Proof) and proof.method != "password":
            raise ValueError("a code or a passkey is no first factor: give its proof to a login")
        request = v1.BeginLoginRequest(
            name=self._client.name(record.account_id),
            method=proof if isinstance(proof, str) else proof.method,
            session_stamp=record.session_stamp,
        )
        return Secret((await self._client.call(request, **options)).pending_login)

    async def pending(self, token: Token, **options: Unpack[LoginOptions]) -> LoginRecord | None:
        """The record for a token of `pend`. None if that has ended, or the account is locked."""
        if not 0 < len(text := text_of(token)) <= _PENDING_LOGIN_CHARS_MAX:
            return None
        record = self._find(options, "", pending_login=text)
        return await unless(record, "PENDING_LOGIN_NOT_FOUND", "STATE_FORBIDS")

    async def succeeded(
        self,
        id: str | LoginRecord,
        proof: Proof | str,
        *,
        first_factor_verified: bool = False,
        second_factor_verified: bool = False,
        second_factor_waiver: str = "",
        time: datetime | None = None,
        is_past: bool = False,
        **options: Unpack[Options],
    ) -> LoginOutcome:
        """Records a login with a proof, or with a method such as `google` that has none.

        It fails with CREDENTIAL_USED or ETAG_MISMATCH if the proof is spent or outdated, and with
        STATE_FORBIDS unless the account is active. With `is_past` and its `time`, the login is only
        history, and needs neither an active account nor a second factor.
        """
        request = v1.RecordLoginRequest(
            result=v1.LOGIN_RESULT_SUCCESS,
            time=zoned("time", time),
            is_past=is_past,
            **self._login(id, first_factor_verified, second_factor_verified, second_factor_waiver),
            **_fields_of(proof),
        )
        return await self._record(request, options)

    async def complete(
        self,
        id: str | LoginRecord,
        proof: Proof | str,
        collection: str,
        key: str,
        value: Any,
        *,
        password: StoredCredential[Password] | None = None,
        ttl: timedelta | None = None,
        expire_time: datetime | None = None,
        session_stamp: str = "",
        first_factor_verified: bool = False,
        second_factor_verified: bool = False,
        second_factor_waiver: str = "",
        **options: Unpack[Options],
    ) -> CompletedLogin:
        """Records a login like `succeeded`, and stores its session like `items.put`, as one change.

        `password` is the one that matched beside another factor. The call fails if it has changed.
        A collection of sessions needs the record's `session_stamp`.
        """
        beside = _fields_of(Proof.password(password)) if password else {}
        session = content_of(value) | expiry_of(ttl, expire_time)
        session["session_stamp"] = session_stamp
        request = v1.CompleteLoginRequest(
            result=v1.LOGIN_RESULT_SUCCESS,
            session=v1.LoginSession(collection=collection, key=key_of(key), **session),
            **self._login(id, first_factor_verified, second_factor_verified, second_factor_waiver),
            **beside | _fields_of(proof),
        )
        response = await self._client.call(request, **options)
        return CompletedLogin(
            response.state,
            LastLogins.of(response.activity),
            response.session_etag,
            time_of(response, "session_expire_time"),
        )

    async def failed(
        self,
        id: str | LoginRecord,
        method: str,
        *,
        first_factor_verified: bool = False,
        **options: Unpack[Options],
    ) -> LoginOutcome:
        """Counts a failure towards the realm's lockout.

        It is a second factor's with `first_factor_verified`, or with a record from `pending`.
        """
        login = self._login(id, first_factor_verified)
        request = v1.RecordLoginRequest(result=v1.LOGIN_RESULT_FAILURE, method=method, **login)
        return await self._record(request, options)

    def _login(
        self, who: str | LoginRecord, has_first: bool, has_second: bool = False, waiver: str = ""
    ) -> dict[str, Any]:
        """The fields that name the account of a login, and its other factors."""
        id, pending = (
            (who.account_id, who.pending_login) if isinstance(who, LoginRecord) else (who, None)
        )
        other = v1.OtherFactors(second_factor_verified=has_second, second_factor_waiver=waiver)
        if pending:
            other.pending_login = pending.text()
        elif has_first:
            other.first_factor_verified = True
        return {"name": self._client.name(id), "other_factors": other if other.ByteSize() else None}

    async def _record(self, request: v1.RecordLoginRequest, options: Options) -> LoginOutcome:
        response = await self._client.call(request, **options)
        return LoginOutcome(response.state, LastLogins.of(response.activity))

    def _request(self, options: LoginOptions, **who: Any) -> v1.GetLoginRecordRequest:
        """Takes the options that are about the record out of `options`."""
        kinds = _ALL_KINDS if (only := options.pop("only", None)) is None else only
        request = v1.GetLoginRecordRequest(parent=self._client.realm, credential_kinds=kinds, **who)
        if fields := options.pop("with_account", False):
            request.read_mask.paths.extend(paths_of(fields))
        return request

    async def _find(self, options: LoginOptions, typed: str, **who: Any) -> LoginRecord | None:
        request = self._request(options, **who)
        response = await found(self._client.call(request, **cast(Options, options)), typed)
        return record_of(response, request.pending_login) if response else None
