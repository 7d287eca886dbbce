"""What a client shares with the application's monitoring: attempts, traces and a log.

A fault in the application's hooks is logged. It never fails a call.
"""

import logging
import re
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass

from grpc import StatusCode

log = logging.getLogger("holdfast_client")

# W3C Trace Context. A later version may have more parts.
_TRACEPARENT = re.compile(
    r"(?!ff)[0-9a-f]{2}-(?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2}(-[!-~]*)?"
)

given_trace: ContextVar[str | None] = ContextVar("given_trace")
"""The trace of a blocking call. Its supplier has run on the caller's thread."""


@dataclass(frozen=True)
class Attempt:
    """One request to one node. That of a stream ends with its first message, or with its break."""

    method: str
    """Such as `holdfast.v1.AccountService/GetAccount`, also if the call shares a batch."""
    node: str
    number: int
    """1 for the first attempt of a call."""
    seconds: float
    code: StatusCode
    reason: str
    """A name of `v1.Reason` without `REASON_`. Empty after a success, and without an answer."""


def tell[T](name: str, listener: Callable[[T], object], news: T) -> None:
    try:
        listener(news)
    except Exception:
        log.exception("%s has failed", name)


def current_trace(supplier: Callable[[], str | None] | None) -> str | None:
    if supplier is None:
        return None
    try:
        if not (trace := supplier()) or _TRACEPARENT.fullmatch(trace):
            return trace or None
        log.warning("traceparent has returned no W3C traceparent, so the call has none")
    except Exception:
        log.exception("traceparent has failed, so the call has none")
    return None
