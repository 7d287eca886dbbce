"""Chooses the node for an attempt, and keeps a channel to each.

Any node can handle any request, but calling the leader saves a hop. Responses name it. Followers
keep naming a dead leader until they have elected another, so an address that has just failed is
not believed for a while.
"""

import contextlib
import random
import time
from collections import deque
from collections.abc import Sequence
from pathlib import Path

import grpc

from ._config import Config, is_address

_DISTRUST_S = 1.5
_CERTIFICATES_EVERY_S = 1.0
_OPTIONS = [
    ("grpc.max_receive_message_length", 16 << 20),
    # The list of invalid fields travels in the trailers.
    ("grpc.max_metadata_size", 64 << 10),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.enable_http_proxy", 0),
    ("grpc.service_config_disable_resolution", 1),
    ("grpc.use_local_subchannel_pool", 1),
]


class Nodes:
    """The addresses of one kind of port."""

    def __init__(self, addresses: Sequence[str]) -> None:
        self._turn = deque(random.sample(addresses, len(addresses)))
        self.leader: str | None = None
        self._failed_at: dict[str, float] = {}

    def __len__(self) -> int:
        return len(self._turn)

    def pick(self, *, follower: bool) -> str:
        """The leader, or with `follower` another node, if one is known to work."""
        if follower:
            others = (one for one in self._turn if one != self.leader and self._trusts(one))
            return next(others, self._turn[0])
        return self.leader or self._turn[0]

    def leader_is(self, address: str | None) -> None:
        if address and address != self.leader and self._trusts(address) and is_address(address):
            self.leader = address

    def failed(self, address: str) -> None:
        self._failed_at[address] = time.monotonic()
        if self.leader == address:
            self.leader = None
        if address in self._turn:
            self._turn.remove(address)
            self._turn.append(address)

    def _trusts(self, address: str) -> bool:
        failed_at = self._failed_at.get(address)
        return failed_at is None or time.monotonic() - failed_at > _DISTRUST_S


class Channels:
    """The channels of a client. They are replaced when the certificate files change."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._open: dict[str, grpc.Channel] = {}
        self._pems = self._read()
        self._read_at = time.monotonic()
        self.closed = False

    def to(self, address: str) -> grpc.Channel:
        if self.closed:
            raise RuntimeError("the client is closed")
        if self._config.tls_ca and time.monotonic() - self._read_at > _CERTIFICATES_EVERY_S:
            self._read_at = time.monotonic()
            # A file may be missing for a moment while it is renewed.
            with contextlib.suppress(OSError, ValueError):
                if (pems := self._read()) != self._pems:
                    # gRPC closes each old channel once its last call has ended.
                    self._pems, self._open = pems, {}
        if address not in self._open:
            self._open[address] = self._connect(address)
        return self._open[address]

    def close(self) -> None:
        self.closed = True
        while self._open:
            self._open.popitem()[1].close()

    def _read(self) -> list[bytes | None]:
        files = (self._config.tls_ca, self._config.tls_key, self._config.tls_cert)
        pems = [Path(file).read_bytes() if file else None for file in files]
        for file, pem in zip(files, pems, strict=True):
            if pem is not None and b"-----END " not in pem:
                raise ValueError(f"{file} is not a PEM file")
        return pems

    def _connect(self, address: str) -> grpc.Channel:
        target = f"dns:///{address}"
        if not self._config.tls_ca:
            return grpc.insecure_channel(target, _OPTIONS)
        name = self._config.tls_server_name
        named = [("grpc.ssl_target_name_override", name)] if name else []
        credentials = grpc.ssl_channel_credentials(*self._pems)
        return grpc.secure_channel(target, credentials, [*_OPTIONS, *named])
