"""Chooses a near node for a read: one of the caller's zone, or else of its region.

The nodes of a zone take turns. One that has failed is left out for a while. So is one that is much
slower than another near node, or has stopped answering. Without a near node that is well, reads go
where they would go without a zone.

A client that spreads its reads prefers no zone. Without a region, all voters are near to it.
"""

import math
import random
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field

from . import v1
from ._config import Config, is_address

_LIST_AGE_S_MAX = 30
# If no near node is well, one may have been added or replaced.
_LIST_AGE_IN_NEED_S = 2
_REST_S = 5
# A node is slow if it takes this many times as long as the fastest, and the margin more.
_SLOW_FACTOR = 3
_SLOW_MARGIN_S = 0.01
_SILENCE_S_MAX = 0.5
# The leader also makes the changes. So it is spared this many spread reads for each.
_SPARED_PER_CHANGE = 16
_SPARED_MAX = 256
_ANSWERS_KEPT = 4


@dataclass
class _Node:
    is_in_zone: bool = False
    # The fastest of the last answers counts, because some reads are slow on any node.
    took: deque[float] = field(default_factory=lambda: deque(maxlen=_ANSWERS_KEPT))
    timed: float = -math.inf
    waiting: int = 0
    silent_since: float = 0
    rests_until: float = -math.inf

    def rest(self) -> None:
        self.took.clear()
        self.rests_until = time.monotonic() + _REST_S


class Nearby:
    """The nodes near the caller."""

    def __init__(self, config: Config, answers: Callable[[str], bool]) -> None:
        self._zone, self._region, self._answers = config.zone, config.region, answers
        self._spreads = config.spread_reads
        self._nodes: dict[str, _Node] = {}
        self._turn = random.randrange(1 << 16)
        self._spared = 0
        self._asked_at = -math.inf

    def wants_list(self) -> bool:
        """Whether the list should be asked for now. If so, notes that it is."""
        now = time.monotonic()
        is_in_need = not any(self._is_well(address, now) for address in self._nodes)
        if now - self._asked_at < (_LIST_AGE_IN_NEED_S if is_in_need else _LIST_AGE_S_MAX):
            return False
        self._asked_at = now
        return True

    def learn(self, listed: Sequence[v1.NodeEndpoint]) -> None:
        """Keeps the near nodes of this list. A node that is no member yet has an empty list."""
        if not listed:
            return
        in_zone = (one.location for one in listed if self._is_in_zone(one.location))
        region = next((at.region for at in in_zone), self._region)
        known, self._nodes = self._nodes, {}
        for one in listed:
            is_in_zone = self._is_in_zone(one.location)
            is_spread_to = self._spreads and not one.location.read_replica
            is_near = is_in_zone or (one.location.region == region if region else is_spread_to)
            if is_near and is_address(one.address):
                self._nodes[one.address] = known.get(one.address) or _Node()
                self._nodes[one.address].is_in_zone = is_in_zone and not self._spreads
                # This starts its probe, so that it is ready for the next read.
                self._answers(one.address)

    def note_change(self) -> None:
        """Notes that the leader gets a change."""
        if self._spreads:
            self._spared = min(_SPARED_MAX, self._spared + _SPARED_PER_CHANGE)

    def spares_leader(self) -> bool:
        """Whether the next read should avoid the leader."""
        spares, self._spared = self._spared > 0, max(0, self._spared - 1)
        return spares

    def pick(self, shunned: str | None) -> str | None:
        """A near node that is well. It is `shunned` only if there is no other."""
        now = time.monotonic()
        self._rest_slow_nodes(now)
        ranks = {
            address: (address != shunned, node.is_in_zone)
            for address, node in self._nodes.items()
            if self._is_well(address, now)
        }
        best = [address for address, rank in ranks.items() if rank == max(ranks.values())]
        self._turn += 1
        return best[self._turn % len(best)] if best else None

    @contextmanager
    def timing(self, address: str) -> Iterator[None]:
        """Times an attempt on any node."""
        node, began = self._nodes.get(address) or _Node(), time.monotonic()
        if not node.waiting:
            node.silent_since = began
        node.waiting += 1
        try:
            yield
            # A node that has just failed rests, and a quick failure is no quick answer.
            if node.rests_until <= (now := time.monotonic()):
                node.silent_since = now
                # Calls that were under way together count once, or one slow batch would decide.
                if began >= node.timed:
                    node.timed = now
                    node.took.append(now - began)
        finally:
            node.waiting -= 1

    def failed(self, address: str) -> None:
        if node := self._nodes.get(address):
            node.rest()

    def _is_well(self, address: str, now: float) -> bool:
        return self._nodes[address].rests_until <= now and self._answers(address)

    def _is_in_zone(self, at: v1.Location) -> bool:
        return bool(self._zone) and at.zone == self._zone and self._region in ("", at.region)

    def _rest_slow_nodes(self, now: float) -> None:
        fastest = min((took for node in self._nodes.values() for took in node.took), default=0)
        slow = fastest * _SLOW_FACTOR + _SLOW_MARGIN_S
        for node in self._nodes.values():
            is_silent = node.waiting and now - node.silent_since > slow + _SILENCE_S_MAX
            is_slow = len(node.took) == _ANSWERS_KEPT and min(node.took) > slow
            if node.rests_until <= now and (is_silent or is_slow):
                node.rest()
