"""Chooses a near node for a read: one of the caller's zone, or else of its region.

A batch or a lone read goes to the node that has been given the least work. One that has failed is
left out for a while. So is one that is much slower than another near node, or has stopped
answering. Without a near node that is well, reads go where they would go without a zone.

A client that spreads its reads prefers no zone. Without a region, all voters are near to it.
It also counts the changes that it gives the leader, so that all nodes are equally busy.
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
# If reads are spread, a slow node may take this much longer still. A busy follower waits for
# commits, and excluding it would send its reads to the leader, which is busier.
_SPREAD_MARGIN_S = 0.05
_SILENCE_S_MAX = 0.5
# A change costs the leader as much as this many reads, beyond what it costs a follower.
_READS_PER_CHANGE = 5
# How much work a node can be ahead of the others, in reads. So a burst is soon forgotten.
_LEAD_MAX = 1000
# A node is chosen after it was passed over this often, so that its latency stays known.
_PASSES_MAX = 32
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
    unanswered: int = 0
    """How many requests it has been given since its last answer."""
    lead: int = 0
    """How much more work it has been given than the least busy node, in reads."""
    passes: int = 0
    """How often in a row another node was chosen."""

    def silence(self, now: float) -> float:
        return now - self.silent_since if self.waiting else 0

    def is_late(self, now: float, slow: float) -> bool:
        """Whether it may be frozen. A single request without an answer may just be a slow read."""
        return self.unanswered > 1 and self.silence(now) > slow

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
        self._changes = 0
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
            self._changes += 1

    def pick(self, leader: str | None, *, avoids_leader: bool, reads: int) -> str | None:
        """A near node that is well, for so many reads. An avoided leader is the last resort."""
        now = time.monotonic()
        slow = self._rest_slow_nodes(now)
        if leader in self._nodes:
            self._nodes[leader].lead += self._changes * _READS_PER_CHANGE
        self._changes = 0
        ranks = {
            address: (not (avoids_leader and address == leader), node.is_in_zone)
            for address, node in self._nodes.items()
            if self._is_well(address, now)
        }
        best = [address for address, rank in ranks.items() if rank == max(ranks.values())]
        if not best:
            return None
        least = min(self._nodes[address].lead for address in best)
        for node in (self._nodes[address] for address in best):
            node.lead = min(_LEAD_MAX, node.lead - least)
            node.passes += 1

        def burden(address: str) -> tuple[bool, bool, int]:
            node = self._nodes[address]
            # A frozen node would soon hold the reads of all callers.
            return node.is_late(now, slow), node.passes <= _PASSES_MAX, node.lead

        first = self._turn % len(best)
        chosen = min(best[first:] + best[:first], key=burden)
        node = self._nodes[chosen]
        node.lead, node.passes, node.unanswered = node.lead + reads, 0, node.unanswered + 1
        return chosen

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
                node.silent_since, node.unanswered = now, 0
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

    def _rest_slow_nodes(self, now: float) -> float:
        """Returns the latency above which a node is slow."""
        fastest = min((took for node in self._nodes.values() for took in node.took), default=0)
        slow = fastest * _SLOW_FACTOR + _SLOW_MARGIN_S
        latency_max = slow + _SPREAD_MARGIN_S if self._spreads else slow
        for node in self._nodes.values():
            is_silent = node.silence(now) > slow + _SILENCE_S_MAX
            is_slow = len(node.took) == _ANSWERS_KEPT and min(node.took) > latency_max
            if node.rests_until <= now and (is_silent or is_slow):
                node.rest()
        return slow
