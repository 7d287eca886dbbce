"""Credentials with plain Python values. Their secrets are empty, except in a login record."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Self

from . import v1
from ._secrets import Secret
from ._values import time_of


@dataclass(init=False)
class Password:
    hash: Secret
    """With its scheme and salt, such as `$argon2id$…`."""

    def __init__(self, hash: Secret | str) -> None:
        self.hash = Secret(hash)


@dataclass(init=False)
class Totp:
    """The secret of an authenticator app (RFC 6238): its bytes, not their Base32."""

    secret: Secret
    algorithm: v1.TotpAlgorithm
    digits: int
    period: timedelta

    def __init__(
        self,
        secret: Secret | bytes,
        algorithm: v1.TotpAlgorithm = v1.TOTP_ALGORITHM_SHA1,
        digits: int = 6,
        period: timedelta = timedelta(seconds=30),
    ) -> None:
        self.secret, self.algorithm = Secret(secret), algorithm
        self.digits, self.period = digits, period


@dataclass(frozen=True)
class RecoveryCode:
    hash: Secret
    use_time: datetime | None = None


@dataclass(frozen=True)
class RecoveryCodes:
    codes: Sequence[RecoveryCode]

    @classmethod
    def of(cls, hashes: Iterable[Secret | str]) -> Self:
        return cls([RecoveryCode(Secret(one)) for one in hashes])


@dataclass(frozen=True)
class Passkey:
    """What the registration of a passkey has returned. See `v1.Passkey`."""

    raw_id: bytes
    public_key: bytes = field(repr=False)
    sign_count: int = 0
    transports: Sequence[str] = ()
    backup_eligible: bool | None = None
    backup_state: bool | None = None
    user_verified: bool | None = None
    aaguid: bytes = b""
    user_handle: bytes = b""
    rp_id: str = ""
    attestation_object: bytes = field(default=b"", repr=False)
    attestation_client_data_json: bytes = field(default=b"", repr=False)
    second_factor: bool = False
    """Makes its account require a second factor."""


Factor = Password | Totp | RecoveryCodes | Passkey


@dataclass(frozen=True)
class StoredCredential[F: Factor | None]:
    id: str
    etag: str
    display_name: str
    create_time: datetime
    update_time: datetime | None
    last_use_time: datetime | None
    factor: F
    """None for a kind that is newer than this library."""


def credential_of(message: v1.Credential) -> StoredCredential[Factor | None]:
    return StoredCredential(
        message.credential_id,
        message.etag,
        message.display_name,
        message.create_time.ToDatetime(UTC),
        time_of(message, "update_time"),
        time_of(message, "last_use_time"),
        _factor(message),
    )


def _factor(message: v1.Credential) -> Factor | None:
    match message.WhichOneof("value"):
        case "password_hash":
            return Password(message.password_hash.hash)
        case "totp":
            totp = message.totp
            return Totp(totp.secret, totp.algorithm, totp.digits, totp.period.ToTimedelta())
        case "recovery_codes":
            codes = message.recovery_codes.codes
            return RecoveryCodes(
                [RecoveryCode(Secret(one.hash), time_of(one, "use_time")) for one in codes]
            )
        case "passkey":
            given = {one.name: value for one, value in message.passkey.ListFields()}
            given["transports"] = tuple(message.passkey.transports)
            given["public_key"] = message.passkey.public_key
            return Passkey(**given)
    return None


def message_of(factor: Factor, display_name: str) -> v1.Credential:
    match factor:
        case Password(hash):
            message = v1.Credential(password_hash={"hash": hash.text()})
        case Totp():
            message = v1.Credential(totp=vars(factor) | {"secret": factor.secret.bytes()})
        case RecoveryCodes(codes):
            hashes = [v1.RecoveryCode(hash=one.hash.text()) for one in codes]
            message = v1.Credential(recovery_codes={"codes": hashes})
        case Passkey():
            message = v1.Credential(passkey=v1.Passkey(**vars(factor)))
        case _:
            raise TypeError("a factor must be a Password, Totp, RecoveryCodes or Passkey")
    message.display_name = display_name
    return message
