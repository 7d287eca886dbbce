"""Chooses the node for an attempt.

Any node can handle any request, but calling the leader saves a hop. Responses name it. Its address
may be behind a firewall, and followers keep naming a dead leader for a while. So calls go to such
an address only once it has answered, and a probe in the background finds that out.
"""

import math
import random
import time
from collections import deque
from collections.abc import Callable, Sequence

from ._config import is_address

_PROBE_PAUSE_S = 1.5


class Nodes:
    """The addresses of one kind of port."""

    def __init__(self, endpoints: Sequence[str], probe: Callable[[str], None]) -> None:
        self._turn = deque(random.sample(endpoints, len(endpoints)))
        self._probe = probe
        self.leader: str | None = None
        self._answering: set[str] = set()
        self._failed_at: dict[str, float] = {}

    def __len__(self) -> int:
        return len(self._turn)

    def are_all_in(self, addresses: set[str]) -> bool:
        return addresses.issuperset(self._turn)

    def pick(self, *, follower: bool) -> str:
        """The leader, or with `follower` another node, if one is known to work."""
        if follower:
            others = (one for one in self._turn if one != self.leader)
            well = (one for one in others if one not in self._failed_at or self.answers(one))
            return next(well, self._turn[0])
        return self.leader if self.leader and self.answers(self.leader) else self._turn[0]

    def answers(self, address: str) -> bool:
        """Whether the address has answered since its last failure. If not, it is probed."""
        if address in self._answering:
            return True
        if time.monotonic() - self._failed_at.get(address, -math.inf) > _PROBE_PAUSE_S:
            self._probe(address)
        return False

    def leader_is(self, address: str | None) -> None:
        if address and address != self.leader and is_address(address):
            self.leader = address

    def answered(self, address: str) -> None:
        self._answering.add(address)
        self._failed_at.pop(address, None)

    def failed(self, address: str) -> None:
        self._answering.discard(address)
        self._failed_at[address] = time.monotonic()
        if address in self._turn:
            self._turn.remove(address)
            self._turn.append(address)
