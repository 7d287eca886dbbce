"""The JSON of items. A value is kept exactly, or it is refused."""

import json
import math
import sys
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any

# Any float can be written with this many digits, and some languages always use them all.
_FLOAT_DIGITS = 17
_string = json.JSONEncoder(ensure_ascii=False).encode


@dataclass(frozen=True)
class JsonText:
    """A JSON text that is stored as it is, such as the `json` of an item."""

    text: str = field(repr=False)


def parse(text: str) -> Any:
    """What the text means. A number that no int or float can hold is a Decimal."""
    return json.loads(text, parse_float=_fraction, parse_int=_integer)


def _fraction(text: str) -> float | Decimal:
    near = float(text)
    if repr(near) == text:
        return near
    digits = text.lower().partition("e")[0].replace(".", "").strip("-0")
    fits = len(digits) <= _FLOAT_DIGITS and sys.float_info.min <= abs(near) < math.inf
    return near if fits or not digits else Decimal(text)


def _integer(text: str) -> int | Decimal:
    try:
        return int(text)
    except ValueError:
        # Python limits the digits that it converts.
        return Decimal(text)


def text_of(value: Any) -> str:
    # UTF-8 has no form for half a surrogate pair, but JSON has an escape.
    return _text(value).encode(errors="backslashreplace").decode()


def _text(value: Any) -> str:
    if isinstance(value, str):
        return _string(value)
    if value is None or isinstance(value, bool):
        return "null" if value is None else str(value).lower()
    if isinstance(value, int):
        return int.__repr__(value)
    if isinstance(value, float | Decimal):
        if not Decimal(value).is_finite():
            raise ValueError("JSON has no NaN and no infinity")
        return float.__repr__(value) if isinstance(value, float) else str(value)
    if isinstance(value, list | tuple):
        return f"[{','.join(map(_text, value))}]"
    if isinstance(value, dict):
        fields = {_key(key): _text(one) for key, one in value.items()}
        if len(fields) < len(value):
            raise ValueError("JSON would give two keys of a dict the same name")
        return "{" + ",".join(f"{key}:{text}" for key, text in fields.items()) + "}"
    if isinstance(value, JsonText):
        return value.text
    raise TypeError(f"JSON cannot keep a value of the type {type(value).__name__}")


def _key(key: Any) -> str:
    """An int becomes its digits, as in the module `json`."""
    if isinstance(key, bool) or not isinstance(key, str | int):
        raise TypeError(f"JSON cannot keep a key of the type {type(key).__name__}")
    return _string(key if isinstance(key, str) else int.__repr__(key))
