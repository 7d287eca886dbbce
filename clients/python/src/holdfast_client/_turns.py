"""Limits the calls in progress, so that a burst waits in the client and overloads no node."""

import asyncio
from contextlib import nullcontext

from grpc import StatusCode as Code

from ._calls import Call
from ._errors import Failure

_RUNNING_MAX = 500
CALLS_MAX = 10_000


class Turns:
    def __init__(self) -> None:
        self._free, self._calls = asyncio.Semaphore(_RUNNING_MAX), 0

    async def take(self, call: Call) -> None:
        """Waits for a turn, at most until the call's deadline."""
        if self._calls >= CALLS_MAX:
            why = f"{CALLS_MAX} calls are already waiting in this client"
            call.note(Failure(Code.RESOURCE_EXHAUSTED, why, never_sent=True))
            raise call.error()
        self._calls += 1
        try:
            async with asyncio.timeout(call.left()) if self._free.locked() else nullcontext():
                await self._free.acquire()
        except BaseException as error:
            self._calls -= 1
            if isinstance(error, TimeoutError):
                raise call.error() from None
            raise

    def give_back(self) -> None:
        self._calls -= 1
        self._free.release()
