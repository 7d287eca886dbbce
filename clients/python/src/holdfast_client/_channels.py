"""Keeps a connection to each address, and replaces one that has failed.

An address may belong to a balancer, which chooses a node only for a new connection.
"""

import ssl
import time
from pathlib import Path
from typing import Any

import grpc

from . import _forks
from ._config import Config
from ._errors import Failure
from ._observe import log

# A connection is kept this long if its node refuses calls. That limits the rate of handshakes.
_AGE_S_MIN = 0.25
# It is kept longer without an answer, so that short timeouts cannot cut off every handshake.
_AGE_UNANSWERED_S_MIN = 2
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


class Connection:
    """A channel, and the calls in progress on it."""

    def __init__(self, address: str, channel: grpc.Channel) -> None:
        self.address, self.channel = address, channel
        self.opened_at = time.monotonic()
        self.rpcs: set[Any] = set()

    def close(self) -> None:
        with _forks.lock:
            self.channel.close()


class Channels:
    """The connections of a client. One that is replaced stays open until its calls have ended."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._current: dict[str, Connection] = {}
        self._open: set[Connection] = set()
        self._pems = self._read()
        self._check(self._pems)
        self._refused: object = None
        self._read_at = time.monotonic()
        self.closed = False

    def check_open(self) -> None:
        if self.closed:
            raise RuntimeError("the client is closed")

    def to(self, address: str) -> Connection:
        self.check_open()
        _forks.check()
        if self._config.tls_ca and time.monotonic() - self._read_at > _CERTIFICATES_EVERY_S:
            self._renew()
        if address not in self._current:
            with _forks.lock:
                self._current[address] = Connection(address, self._connect(address))
            self._open.add(self._current[address])
        return self._current[address]

    def ended(self, connection: Connection, rpc: Any) -> None:
        rpc.cancel()
        connection.rpcs.discard(rpc)
        self._close_if_spent(connection)

    def failed(self, connection: Connection, failure: Failure) -> None:
        age_min = _AGE_S_MIN if failure.reason else _AGE_UNANSWERED_S_MIN
        if time.monotonic() - connection.opened_at >= age_min:
            self._retire(connection)

    def close(self) -> None:
        self.closed = True
        self._current.clear()
        while self._open:
            self._open.pop().close()

    def _retire(self, connection: Connection) -> None:
        if self._current.get(connection.address) is connection:
            del self._current[connection.address]
            self._close_if_spent(connection)

    def _close_if_spent(self, connection: Connection) -> None:
        is_current = self._current.get(connection.address) is connection
        if not (is_current or connection.rpcs) and connection in self._open:
            self._open.remove(connection)
            connection.close()

    def _renew(self) -> None:
        """The files may be missing, or may not fit together, while they are renewed."""
        self._read_at = time.monotonic()
        try:
            if (pems := self._read()) != self._pems:
                self._check(pems)
                self._pems = pems
                for connection in list(self._current.values()):
                    self._retire(connection)
            self._refused = None
        except (OSError, ValueError) as error:
            if str(error) != self._refused:
                log.warning("the client keeps its old certificates: %s", error)
            self._refused = str(error)

    def _read(self) -> list[bytes | None]:
        files = (self._config.tls_ca, self._config.tls_key, self._config.tls_cert)
        pems = [Path(file).read_bytes() if file else None for file in files]
        for file, pem in zip(files, pems, strict=True):
            if pem is not None and b"-----END " not in pem:
                raise ValueError(f"{file} is not a PEM file")
        return pems

    def _check(self, pems: list[bytes | None]) -> None:
        """gRPC would notice a wrong file only in each handshake."""
        ca, cert, key = self._config.tls_ca, self._config.tls_cert, self._config.tls_key
        if not ca:
            return
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        try:
            context.load_verify_locations(ca)
        except ssl.SSLError as error:
            raise ValueError(f"{ca} has no valid certificates: {error}") from None
        try:
            if cert:
                # Without a password, OpenSSL would ask for one on the terminal.
                context.load_cert_chain(cert, key, password="")
        except ssl.SSLError as error:
            raise ValueError(f"{cert} and {key} are no certificate and its key: {error}") from None
        # The module `ssl` takes only files, so it may have seen other contents.
        if self._read() != pems:
            raise ValueError("the certificate files have changed while they were read")

    def _connect(self, address: str) -> grpc.Channel:
        target = f"dns:///{address}"
        if not self._config.tls_ca:
            # If the port needs TLS, gRPC would hide its refusal and reconnect until the deadline.
            return grpc.insecure_channel(target, [*_OPTIONS, ("grpc.enable_retries", 0)])
        name = self._config.tls_server_name
        named = [("grpc.ssl_target_name_override", name)] if name else []
        credentials = grpc.ssl_channel_credentials(*self._pems)
        return grpc.secure_channel(target, credentials, [*_OPTIONS, *named])
