"""Sends one request on one connection.

The channels are gRPC's blocking ones, whose futures work with any event loop.
"""

import asyncio
import contextlib
import queue
import threading
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, Self

from grpc import StatusCode as Code

from . import _forks
from ._calls import Call
from ._channels import Channels, Connection
from ._config import Config
from ._errors import Failure

CLUSTER = "holdfast-cluster"
LEADER = "holdfast-leader"
# gRPC reports a missed deadline itself, with its cause. This much later, it has hung.
_OVERDUE_S = 5


class Reply(NamedTuple):
    """How an attempt has ended."""

    result: Any
    """The response, or a Failure."""
    metadata: Mapping[str, Any]

    @classmethod
    def of_error(cls, error: Any, address: str) -> Self:
        if isinstance(error, TimeoutError):
            return cls(Failure(Code.DEADLINE_EXCEEDED, f"{address} has stopped sending"), {})
        metadata = dict(error.initial_metadata() or ()) | dict(error.trailing_metadata() or ())
        details = metadata.get("grpc-status-details-bin", b"")
        return cls(Failure.of(error.code(), error.details() or "", details, address), metadata)


class Wire:
    """The connections of a client, and what all of its requests say about it."""

    def __init__(self, config: Config) -> None:
        self.channels = Channels(config)
        self.cluster = config.cluster
        self._caller = config.caller

    async def send(self, call: Call, connection: Connection, limit: float) -> Reply:
        rpc = self.begin(call, connection, limit)
        try:
            loop = asyncio.get_running_loop()
            done = loop.create_future()
            rpc.add_done_callback(lambda _: from_thread(loop, resolve, done, None))
            async with asyncio.timeout(limit + _OVERDUE_S):
                await done
        finally:
            self.channels.ended(connection, rpc)
        if rpc.code() != Code.OK:
            raise rpc
        return Reply(rpc.result(), dict(rpc.initial_metadata() or ()))

    async def open(self, call: Call, connection: Connection, limit: float) -> Reply:
        """The result is a Stream and its first message."""
        rpc = self.begin(call, connection, None)
        stream = Stream(self.channels, connection, rpc)
        try:
            return Reply((stream, await stream.read(limit)), dict(rpc.initial_metadata() or ()))
        except BaseException:
            stream.close()
            raise

    def begin(self, call: Call, connection: Connection, limit: float | None) -> Any:
        """Begins a gRPC call. It keeps the connection open until `channels.ended`."""
        self.channels.check_open()
        method, channel = call.method, connection.channel
        said = {"holdfast-caller": self._caller, CLUSTER: self.cluster, "traceparent": call.trace}
        if call.bearer:
            said["authorization"] = f"Bearer {call.bearer.text()}"
        metadata = tuple((key, value) for key, value in said.items() if value)
        codec = type(call.request).SerializeToString, method.response.FromString
        with _forks.lock:
            send: Any = (
                channel.unary_stream(method.path, *codec)
                if method.descriptor.server_streaming
                else channel.unary_unary(method.path, *codec).future
            )
            rpc = send(call.request, timeout=limit, metadata=metadata)
            _forks.began(rpc, is_background=call.is_background)
        connection.rpcs.add(rpc)
        return rpc


class Stream:
    """Reads a stream in a thread. A pool would take no work once the main thread has returned."""

    def __init__(self, channels: Channels, connection: Connection, rpc: Any) -> None:
        self._channels, self.connection, self._rpc = channels, connection, rpc
        self._wanted: queue.SimpleQueue[asyncio.Future[Any] | None] = queue.SimpleQueue()
        threading.Thread(target=self._serve, name="holdfast-stream", daemon=True).start()

    async def read(self, limit: float) -> Any:
        """The next message, or None at the end."""
        answer = asyncio.get_running_loop().create_future()
        self._wanted.put(answer)
        async with asyncio.timeout(limit):
            result = await answer
        if isinstance(result, Exception):
            raise result
        return result

    def close(self) -> None:
        self._wanted.put(None)
        self._channels.ended(self.connection, self._rpc)

    def _serve(self) -> None:
        while (answer := self._wanted.get()) is not None:
            try:
                result = next(self._rpc, None)
            except Exception as error:  # noqa: BLE001 - the reader gets it
                result = error
            from_thread(answer.get_loop(), resolve, answer, result)


def resolve(answer: asyncio.Future[Any], result: Any) -> None:
    if not answer.done():
        answer.set_result(result)


def from_thread(loop: asyncio.AbstractEventLoop, work: Callable[..., None], *args: Any) -> None:
    # The loop may have been closed after the call was cancelled.
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(work, *args)
