"""Accounts and items with plain Python values."""

import contextlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, Self
from uuid import UUID

from . import _json, v1

Value = str | int | float | bool | bytes | datetime | list[str]
"""The value of an attribute. A datetime needs a time zone."""

# A bool is also an int, so it comes first.
_FIELDS = (
    (bool, "bool_value"),
    (int, "int64_value"),
    (float, "double_value"),
    (str, "string_value"),
    (bytes, "bytes_value"),
)


# With slots, `account.email = …` raises an error. `accounts.update` would not store it.
@dataclass(slots=True)
class Account:
    """An account. `accounts.update` stores changes of the fields from `display_name` on."""

    id: str
    etag: str
    message: v1.Account = field(repr=False)
    """All that the node has sent, such as the identifiers and the restrictions. Read-only."""
    display_name: str
    locale: str
    time_zone: str
    labels: dict[str, str]
    attributes: dict[str, Value] = field(repr=False)

    @classmethod
    def of(cls, message: v1.Account) -> Self:
        # A newer node may have kinds of values that this library does not know.
        known = ((name, one) for name, one in message.attributes.items() if one.WhichOneof("value"))
        return cls(
            message.account_id,
            message.etag,
            message,
            message.display_name,
            message.locale,
            message.time_zone,
            dict(message.labels),
            {name: _plain(one) for name, one in known},
        )

    @property
    def is_active(self) -> bool:
        """Whether the person may log in. Suspended and deleted accounts are found too."""
        return self.message.state == v1.ACCOUNT_STATE_ACTIVE


@dataclass(frozen=True)
class Item:
    key: str = field(repr=False)
    value: Any = field(repr=False)
    """Bytes, or what its JSON text means."""
    etag: str
    expire_time: datetime | None
    json: str | None = field(default=None, repr=False, compare=False)
    """The JSON text as it was stored. None if the value is bytes."""
    account_id: str = field(default="", repr=False, compare=False)
    collection: str = field(default="", repr=False, compare=False)

    @classmethod
    def of(cls, message: v1.Item) -> Self:
        text = message.json if message.HasField("json") else None
        parts = message.name.split("/", 7)
        return cls(
            parts[7],
            message.data if text is None else _json.parse(text),
            message.etag,
            time_of(message, "expire_time"),
            text,
            parts[3],
            parts[5],
        )


@dataclass(frozen=True)
class OwnedItem:
    """An item that was found by its unique key, and its account at the same moment."""

    account_id: str
    account_state: v1.AccountState
    item: Item

    @property
    def is_active(self) -> bool:
        """False during a lockout, and for what only `include_inactive` finds."""
        return self.account_state == v1.ACCOUNT_STATE_ACTIVE


def new_account(
    email: str | None,
    phone: str | None,
    username: str | None,
    external: tuple[str, str] | None,
    display_name: str,
    attributes: Mapping[str, Value] | None,
    email_verified_by: str | None,
    phone_verified_by: str | None,
) -> v1.Account:
    account = v1.Account(display_name=display_name, attributes=attributes_of(attributes or {}))
    for name, kind, value, method in (
        ("email", v1.IDENTIFIER_KIND_EMAIL, email, email_verified_by),
        ("phone", v1.IDENTIFIER_KIND_PHONE, phone, phone_verified_by),
        ("username", v1.IDENTIFIER_KIND_USERNAME, username, None),
    ):
        proof = verification_by(method)
        if value is not None:
            account.identifiers.add(kind=kind, value=value, verification=proof)
        elif proof is not None:
            raise ValueError(f"{name}_verified_by needs {name}")
    if external:
        issuer, subject = external
        account.identifiers.add(kind=v1.IDENTIFIER_KIND_EXTERNAL, issuer=issuer, value=subject)
    return account


def key_of(key: Any) -> Any:
    """The text of an item's key. Names and fields would each convert other types in their own way.

    None stays, as for a missing cookie: it finds nothing in `lookup`, and other calls fail.
    """
    if key is None:
        return None
    if isinstance(key, str):
        # A member of an Enum would print as its name.
        return str.__str__(key)
    if isinstance(key, bytes):
        # That error would carry the key.
        with contextlib.suppress(UnicodeDecodeError):
            return key.decode()
        raise ValueError("a key of bytes must be UTF-8: write binary data in hex or Base64")
    if type(key) is int or isinstance(key, UUID):
        return str(key)
    raise TypeError(f"a key must be a str, not {type(key).__name__}: convert it to text")


def content_of(value: Any) -> dict[str, Any]:
    """The field in which a message holds this value of an item."""
    if isinstance(value, bytes | bytearray | memoryview):
        return {"data": bytes(value)}
    return {"json": _json.text_of(value)}


def expiry_of(ttl: timedelta | None, time: datetime | None) -> dict[str, Any]:
    return {"ttl": ttl, "expire_time": zoned("expire_time", time)}


def zoned(name: str, time: datetime | None) -> datetime | None:
    if time and not time.tzinfo:
        raise TypeError(f"{name} needs a time zone")
    return time


def verification_by(method: str | None) -> v1.Verification | None:
    if method is None:
        return None
    return v1.Verification(state=v1.VERIFICATION_STATE_VERIFIED, method=method)


def time_of(message: Any, name: str) -> datetime | None:
    return getattr(message, name).ToDatetime(UTC) if message.HasField(name) else None


def id_of(name: str) -> str:
    return name.rpartition("/")[2]


def reference_to(value: str, issuer: str | None = None) -> v1.IdentifierReference:
    kind = v1.IDENTIFIER_KIND_PHONE
    if issuer is not None:
        kind = v1.IDENTIFIER_KIND_EXTERNAL
    elif "@" in value or "\uff20" in value:
        kind = v1.IDENTIFIER_KIND_EMAIL
    elif any(character.isalpha() for character in value):
        kind = v1.IDENTIFIER_KIND_USERNAME
    return v1.IdentifierReference(kind=kind, issuer=issuer, value=value)


def _plain(attribute: v1.Attribute) -> Value:
    if attribute.HasField("timestamp_value"):
        return attribute.timestamp_value.ToDatetime(UTC)
    if attribute.HasField("string_list_value"):
        return list(attribute.string_list_value.values)
    value: Value = getattr(attribute, str(attribute.WhichOneof("value")))
    return value


def _attribute(name: str, value: Any) -> v1.Attribute:
    for kind, key in _FIELDS:
        if isinstance(value, kind):
            fields: dict[str, Any] = {key: value}
            return v1.Attribute(**fields)
    if isinstance(value, datetime) and value.tzinfo:
        return v1.Attribute(timestamp_value=value)
    if isinstance(value, list) and all(isinstance(one, str) for one in value):
        return v1.Attribute(string_list_value=v1.StringList(values=value))
    raise TypeError(
        f"the attribute {name!r} must be a str, int, float, bool, bytes, list of str, "
        "or datetime with a time zone"
    )


def attributes_of(values: Mapping[str, Value]) -> dict[str, v1.Attribute]:
    return {name: _attribute(name, value) for name, value in values.items()}
