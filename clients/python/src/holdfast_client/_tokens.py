"""The tokens of sessions. All libraries treat them alike, so a token works in every language.

A session's key is the hex SHA-256 of its token. A rotated token begins with the session's first key
and a dot. So the store can find the session of any earlier token, and end it if one is reused.
"""

import hashlib
import re
import secrets

from ._secrets import Secret

type Token = Secret | str | None
"""Any text, or None for a missing cookie."""

_TOKEN_BYTES = 32
_ROTATED = re.compile(rb"([0-9a-f]{64})\.")


def new_token(first_key: str = "") -> Secret:
    random = secrets.token_urlsafe(_TOKEN_BYTES)
    return Secret(f"{first_key}.{random}" if first_key else random)


def key_of_token(token: Token) -> str:
    return hashlib.sha256(_bytes_of(token)).hexdigest()


def first_key_of(token: Token) -> str:
    rotated = _ROTATED.match(_bytes_of(token))
    return rotated[1].decode() if rotated else key_of_token(token)


def text_of(given: object) -> str:
    return _bytes_of(given).decode(errors="replace")


def _bytes_of(given: object) -> bytes:
    """A stranger's text may have half a surrogate pair, and parsed JSON may be of any type."""
    if isinstance(given, Secret | bytes):
        return Secret(given).bytes()
    return given.encode(errors="replace") if isinstance(given, str) else b""
