"""A queue of calls that limits its requests in flight.

A batch costs a node about as much as 30 cached reads. So under load, the backlog should form here,
where it makes the next batch larger. Calls leave together when a slot is free, and keep it until
their first answer. Waiting for the last answer would let one slow call hold up all others.
"""

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass

from ._gather import BATCH_CALLS_MAX
from ._wire import resolve

# With two, the node works on one request while the client reads the answers of the other.
_SLOTS = 2
# How long a request keeps its slot at most, because its node may be frozen.
_WAIT_S_MAX = 0.01


@dataclass(eq=False)
class Departure:
    """Calls that leave together, for the same node."""

    address: str
    size: int
    slot_until: float


class Lane:
    def __init__(self, choose: Callable[[int], str]) -> None:
        """`choose` returns the node for so many calls."""
        self._choose = choose
        self._waiting: list[asyncio.Future[Departure]] = []
        self._in_flight: list[Departure] = []
        self._wake: asyncio.Handle | None = None

    async def join(self, limit: float) -> Departure | None:
        """Waits until the call may leave. None: its attempt is too short for any wait."""
        if limit < 2 * _WAIT_S_MAX:
            return None
        own: asyncio.Future[Departure] = asyncio.get_running_loop().create_future()
        self._waiting.append(own)
        if len(self._waiting) == BATCH_CALLS_MAX:
            # A full batch needs no slot, because waiting cannot make it larger.
            self._depart()
        elif len(self._waiting) == 1:
            self._look_after(0)
        try:
            return await own
        except asyncio.CancelledError:
            if own in self._waiting:
                self._waiting.remove(own)
            raise

    def ended(self, departure: Departure) -> None:
        """Notes that one of its calls has an answer, or waits for none any more."""
        if departure in self._in_flight:
            self._in_flight.remove(departure)
            if self._waiting:
                self._look_after(0)

    def _look_after(self, wait: float) -> None:
        """Even without a wait, the calls of this turn of the event loop come first."""
        if self._wake:
            self._wake.cancel()
        loop = asyncio.get_running_loop()
        self._wake = loop.call_later(wait, self._look) if wait else loop.call_soon(self._look)

    def _look(self) -> None:
        if not self._waiting:
            return
        now = time.monotonic()
        self._in_flight = [one for one in self._in_flight if one.slot_until > now]
        if len(self._in_flight) < _SLOTS:
            self._in_flight.append(self._depart())
        else:
            self._look_after(self._in_flight[0].slot_until - now)

    def _depart(self) -> Departure:
        waiting, self._waiting = self._waiting, []
        size = len(waiting)
        departure = Departure(self._choose(size), size, time.monotonic() + _WAIT_S_MAX)
        for one in waiting:
            resolve(one, departure)
        return departure
