"""What a login reads, what it proves, and what it results in."""

import operator
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Self

from . import v1
from ._errors import server_too_old
from ._factors import (
    Factor,
    Passkey,
    Password,
    RecoveryCodes,
    StoredCredential,
    Totp,
    credential_of,
)
from ._secrets import Secret
from ._values import Account, id_of, time_of


@dataclass(frozen=True)
class LastLogins:
    last_success: datetime | None
    last_success_method: str | None
    last_failure: datetime | None
    last_failure_method: str | None
    failures_since_success: int
    second_factor_failures: int = 0
    """Since the last right second factor."""

    @classmethod
    def of(cls, message: v1.LoginActivity) -> Self:
        success, failure = message.last_success, message.last_failure
        return cls(
            time_of(success, "time"),
            success.method or None,
            time_of(failure, "time"),
            failure.method or None,
            message.failures_since_success,
            message.second_factor_failures,
        )


@dataclass(frozen=True)
class LoginOutcome:
    state: v1.AccountState
    activity: LastLogins

    @property
    def is_active(self) -> bool:
        """False if the account is restricted, locked or deleted. No login succeeds then."""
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
    """The one that matched, as it is stored."""
    identifier_verified: bool
    merged_into: str | None
    credentials: list[StoredCredential[Factor | None]]
    account: Account | None
    session_stamp: str = ""
    """Changes whenever the account's sessions end."""
    needs_second_factor: bool = False
    """If so, a right first factor leads to `logins.pend`, and not to a session."""
    pending_login: Secret | None = None
    """The token that `logins.pending` has read it with. Calls that take the record send it."""
    first_method: str | None = None
    """The first factor of that pending login."""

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


def record_of(response: v1.GetLoginRecordResponse, pending_login: str = "") -> LoginRecord:
    if not response.HasField("second_factor_required"):
        # Such a server would store a session without the second factor.
        raise server_too_old("the login record does not say which factors it needs")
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
        response.second_factor_required,
        Secret(pending_login) if pending_login else None,
        response.first_method or None,
    )
