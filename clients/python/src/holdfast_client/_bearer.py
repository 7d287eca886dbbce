"""The bearer token of each attempt, from a file or from the application's supplier."""

import asyncio
import contextvars
import inspect
import math
import re
import threading
import time
from collections.abc import Callable

from grpc import StatusCode as Code

from ._config import TOKEN_IN_TEXT, Config
from ._errors import Failure
from ._secrets import Secret
from ._typed import awaited
from ._wire import from_thread, resolve

_FILE_EVERY_S = 1.0
# Nodes take no more. With a much larger header, a call would fail without a reason.
_TOKEN_BYTES_MAX = 12 << 10
_JWT = re.compile(r"[\w-]+\.[\w-]+\.[\w-]*", re.ASCII)


class Bearer:
    """The source of a client's tokens."""

    def __init__(self, config: Config) -> None:
        self._file, self._supplier = config.token_file, config.token_supplier
        self._in_file: Secret | Failure | None = None
        self._read_at = -math.inf

    async def token(self, limit: float) -> Secret | Failure | None:
        """The token, or why there is none within `limit` seconds. None: the client uses none."""
        if self._supplier is not None:
            try:
                async with asyncio.timeout(limit):
                    return await _ask(self._supplier)
            except TimeoutError:
                return _missing("token_supplier has not returned in time", Code.DEADLINE_EXCEEDED)
        if self._file and time.monotonic() - self._read_at >= _FILE_EVERY_S:
            self._in_file, self._read_at = _read(self._file), time.monotonic()
        return self._in_file

    def expired(self, token: Secret | None) -> None:
        """Has the file read again, unless another call has already found a new token there."""
        if token == self._in_file:
            self._read_at = -math.inf


def _read(file: str) -> Secret | Failure:
    try:
        with open(file, encoding="utf-8", errors="replace") as opened:
            return _checked(opened.read(), f"the token file {file}")
    except OSError as error:
        return _missing(f"the token file {file} cannot be read: {error.strerror}")


async def _ask(supplier: Callable[[], object]) -> Secret | Failure:
    try:
        given = supplier() if inspect.iscoroutinefunction(supplier) else _in_thread(supplier)
        return _checked(await awaited(given), "the result of token_supplier")
    except Exception as error:  # noqa: BLE001 - the call fails with it
        # The error may quote the issuer's response, so only its cleaned text is passed on.
        why = TOKEN_IN_TEXT.sub("<secret>", f"{type(error).__name__}: {error}")
        return _missing(f"token_supplier has failed: {why}")


async def _in_thread(supplier: Callable[[], object]) -> object:
    """A supplier may block. In a pool, one that hangs would keep the process from ending."""
    loop, context = asyncio.get_running_loop(), contextvars.copy_context()
    answer = loop.create_future()

    def run() -> None:
        try:
            from_thread(loop, resolve, answer, context.run(supplier))
        except Exception as error:  # noqa: BLE001 - the waiting task raises it
            from_thread(loop, resolve, answer, error)

    threading.Thread(target=run, name="holdfast-token", daemon=True).start()
    if isinstance(result := await answer, Exception):
        raise result
    return result


def _checked(given: object, source: str) -> Secret | Failure:
    if not isinstance(given, str):
        return _missing(f"{source} is not a string")
    if not (text := given.removeprefix("\ufeff").strip()):
        return _missing(f"{source} is empty")
    if len(text) > _TOKEN_BYTES_MAX:
        return _missing(f"{source} has more than {_TOKEN_BYTES_MAX} bytes")
    return Secret(text) if _JWT.fullmatch(text) else _missing(f"{source} is not a JWT")


def _missing(why: str, code: Code = Code.UNAUTHENTICATED) -> Failure:
    return Failure(code, why, never_sent=True)
