"""What the typed parts of the client share."""

import asyncio
import inspect
import time
from collections.abc import Awaitable

from . import v1
from ._calls import TIMEOUT_S, Options, backoff
from ._errors import HoldfastError, InvalidArgumentError, NotFoundError, OutcomeUnknownError
lazy from ._async import AsyncClient

_ABSENT = {
    "ACCOUNT_NOT_FOUND",
    "ACCOUNT_PURGED",
    "CREDENTIAL_NOT_FOUND",
    "IDENTIFIER_NOT_FOUND",
    "ITEM_NOT_FOUND",
}


class Typed:
    def __init__(self, client: AsyncClient) -> None:
        self._client = client


async def found[R](response: Awaitable[R], typed: str = "") -> R | None:
    """None if what was asked for does not exist. `typed` names a field that strangers fill in:
    a malformed value there finds nothing."""
    try:
        return await response
    except NotFoundError as error:
        if error.reason not in _ABSENT:
            raise
    except InvalidArgumentError as error:
        if not typed or error.violations.keys() != {typed}:
            raise
    return None


async def unless[R](response: Awaitable[R], *reasons: str) -> R | None:
    """None if the call is refused for one of these reasons."""
    try:
        return await response
    except HoldfastError as error:
        if error.reason not in reasons or isinstance(error, OutcomeUnknownError):
            raise
    return None


async def awaited(returned: object) -> object:
    while inspect.isawaitable(returned):
        returned = await returned
    return returned


class Rounds(Typed):
    """A read and a write that begin again if another caller was first, until the timeout."""

    def __init__(self, client: AsyncClient, context: v1.RequestContext | None) -> None:
        super().__init__(client)
        self.options: Options = {} if context is None else {"context": context}
        self._deadline = time.monotonic() + (client.config.timeout or TIMEOUT_S)
        self._conflicts = 0

    async def again_after(self, error: HoldfastError, *reasons: str) -> None:
        """Waits for the next round, or raises the error."""
        is_conflict = error.reason in reasons and not isinstance(error, OutcomeUnknownError)
        if not is_conflict or time.monotonic() >= self._deadline:
            raise error
        self._conflicts += 1
        await asyncio.sleep(backoff(self._conflicts))
