"""Keeps password hashes, codes and the values of items out of logs and tracebacks."""

from collections.abc import Mapping, Sequence
from typing import Any

from google.protobuf.message import Message


def hide(package: Mapping[str, Any], with_secrets: Sequence[str]) -> None:
    """Makes `repr` and `str` omit the fields of these messages, and of those that contain them."""

    def has_secrets(message: Any, around: tuple[Any, ...]) -> bool:
        parts = {field.message_type for field in message.fields} - {None, *around}
        return message.full_name in with_secrets or any(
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
