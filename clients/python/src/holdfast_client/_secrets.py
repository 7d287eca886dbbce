"""Keeps password hashes, codes and the values of items out of logs and tracebacks."""

import builtins
import contextlib
import hmac
from collections.abc import Mapping
from typing import Any

from google.protobuf.message import Message


class Secret:
    """A value that prints as `<secret>`. Only `text()` and `bytes()` show it."""

    __slots__ = ("_value",)
    _value: builtins.bytes

    def __init__(self, value: Secret | str | builtins.bytes) -> None:
        if isinstance(value, Secret):
            value = value.bytes()
        self._value = value.encode() if isinstance(value, str) else memoryview(value).tobytes()

    def text(self) -> str:
        # That error would carry the value.
        with contextlib.suppress(UnicodeDecodeError):
            return self._value.decode()
        raise ValueError("this secret is not text")

    def bytes(self) -> builtins.bytes:
        return self._value

    def __bool__(self) -> bool:
        return bool(self._value)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Secret) and hmac.compare_digest(self._value, other._value)

    def __hash__(self) -> int:
        return hash(self._value)

    def __repr__(self) -> str:
        return "<secret>"


def hide(package: Mapping[str, Any]) -> None:
    """Makes `repr` and `str` omit the fields of marked messages, and of those that contain them."""
    option = package["has_secrets"]

    def has_secrets(message: Any, around: tuple[Any, ...]) -> bool:
        parts = {field.message_type for field in message.fields} - {None, *around}
        return bool(message.GetOptions().Extensions[option]) or any(
            has_secrets(part, (*around, message)) for part in parts
        )

    def text(message: Message) -> str:
        return f"<{message.DESCRIPTOR.full_name}, which may have secrets>"

    for kind in package.values():
        if (
            isinstance(kind, type)
            and issubclass(kind, Message)
            and has_secrets(kind.DESCRIPTOR, ())
        ):
            for method in ("__repr__", "__str__"):
                setattr(kind, method, text)
