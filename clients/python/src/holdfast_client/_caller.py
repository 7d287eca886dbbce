"""Makes the attempts of a call, until it has an answer or its deadline has passed.

The channels are gRPC's blocking ones, whose futures work with any event loop.
"""

import asyncio
import contextlib
import queue
import threading
import time
from collections.abc import AsyncGenerator, Callable, Coroutine
from typing import Any

import grpc
from grpc import StatusCode as Code

from . import _forks, v1
from ._calls import Call, Options, backoff
from ._channels import Channels, Connection
from ._config import Config
from ._errors import Failure, HoldfastError
from ._near import Nearby
from ._nodes import Nodes
from ._observe import Attempt, log, tell

# After this long, a node may be frozen, and another one is tried.
_ATTEMPT_S = 3
# A shorter attempt would only make the outcome less certain.
_ATTEMPT_S_MIN = 0.02
# gRPC reports a missed deadline itself, with its cause. This much later, it has hung.
_OVERDUE_S = 5
# An idle watch has a message every five seconds.
_SILENCE_S_MAX = 30
_LIST_TIMEOUT_S = 5
# How long a new stream waits for the probes of near nodes, one of which may be silent.
_PROBES_WAIT_S = 1


class Caller:
    """The nodes and connections of a client. It belongs to one event loop."""

    def __init__(self, config: Config) -> None:
        self.config = config
        self.channels = Channels(config)
        # Operators' calls are rare, so they keep to the endpoints.
        self._admin_ports = Nodes(config.admin_endpoints, lambda _: None)
        self._client_ports = Nodes(config.endpoints, self._probe)
        self._nearby = None
        if config.zone or config.region:
            self._nearby = Nearby(config.zone, config.region, self._client_ports.answers)
        self._listing: asyncio.Task[None] | None = None
        self._probes: dict[str, asyncio.Task[None]] = {}

    def close(self) -> None:
        for task in [self._listing, *self._probes.values()]:
            if task and not task.done():
                task.cancel()
        self.channels.close()

    async def unary(self, call: Call) -> Any:
        if call.method.descriptor.server_streaming:
            raise TypeError(f"{call.method.path} is a stream")
        return await self._repeat(call, self._send)

    async def stream(self, call: Call) -> AsyncGenerator[Any, None]:
        """The messages of a stream. It is repeated like any call until the first has arrived."""
        if not call.method.descriptor.server_streaming or call.method.descriptor.client_streaming:
            raise TypeError(f"{call.method.path} is not a stream of responses to one request")
        stream, message = await self._repeat(call, self._open)
        began = time.monotonic()
        try:
            while message is not None:
                yield message
                message = await stream.read(_SILENCE_S_MAX)
        except (grpc.RpcError, TimeoutError) as error:
            call.note(self._failed(call, stream.connection, began, error))
            raise call.error() from None
        finally:
            stream.close()

    async def _send(self, call: Call, connection: Connection, limit: float) -> tuple[Any, Any]:
        with _forks.lock:
            send = connection.channel.unary_unary(call.method.path, *_codec(call))
            rpc = send.future(call.request, timeout=limit, metadata=self._metadata(call))
            _forks.began(rpc, is_background=call.is_background)
        connection.rpcs.add(rpc)
        try:
            done = asyncio.get_running_loop().create_future()
            rpc.add_done_callback(lambda _: _resolve_from_thread(done, None))
            async with asyncio.timeout(limit + _OVERDUE_S):
                await done
        finally:
            self.channels.ended(connection, rpc)
        if rpc.code() != Code.OK:
            raise rpc  # type: ignore[misc]
        return rpc, rpc.result()

    async def _open(self, call: Call, connection: Connection, limit: float) -> tuple[Any, Any]:
        with _forks.lock:
            send = connection.channel.unary_stream(call.method.path, *_codec(call))
            rpc = send(call.request, metadata=self._metadata(call))
            _forks.began(rpc, is_background=False)
        stream = _Stream(self.channels, connection, rpc)
        try:
            return rpc, (stream, await stream.read(limit))
        except BaseException:
            stream.close()
            raise

    async def _repeat(self, call: Call, send: "_Send") -> Any:
        nodes = self._nodes_for(call)
        if not nodes and not call.node:
            raise ValueError(f"{call.method.path} needs admin_endpoints (HOLDFAST_ADMIN_ENDPOINTS)")
        is_stream = call.method.descriptor.server_streaming
        patience = _ATTEMPT_S if is_stream else max(_ATTEMPT_S, call.method.rules.deadline_s / 3)
        nearby = self._nearby_for(call)
        if nearby and nearby.wants_list() and (not self._listing or self._listing.done()):
            self._listing = asyncio.create_task(self._list_nodes(nearby))
        # Only a stream waits for the near nodes, because it stays on its node.
        if nearby and is_stream and self._listing:
            await asyncio.wait([self._listing], timeout=call.left() / 2)
            if probes := list(self._probes.values()):
                await asyncio.wait(probes, timeout=min(_PROBES_WAIT_S, call.left() / 2))
        while (left := call.left()) >= _ATTEMPT_S_MIN or (left > 0 and not call.attempts):
            # Streams leave the leader its time for writes.
            near = nearby.pick(nodes.leader if is_stream else None) if nearby else None
            address = call.node or near or nodes.pick(follower=is_stream)
            limit = min(left, patience) if call.is_repeatable else left
            with nearby.timing(address) if nearby else contextlib.nullcontext():
                result = await self._attempt(call, send, address, limit)
            if not isinstance(failure := result, Failure):
                return result
            call.note(failure)
            # If all nodes are merely slow, attempts of the same length would never succeed.
            patience *= 2 if failure.code == Code.DEADLINE_EXCEEDED else 1
            if not failure.may_pass or (call.may_have_applied and not call.is_repeatable):
                break
            # Each of the other nodes is tried at once.
            if not failure.is_about_node or call.attempts >= len(nodes):
                wait = (failure.retry_after or 0) + backoff(call.attempts)
                if wait >= call.left():
                    break
                await asyncio.sleep(wait)
        raise call.error()

    async def _attempt(self, call: Call, send: "_Send", address: str, limit: float) -> Any:
        """The result of one attempt, or its Failure."""
        connection, began = self.channels.to(address), time.monotonic()
        call.attempts += 1
        try:
            rpc, result = await send(call, connection, limit)
        except (grpc.RpcError, TimeoutError) as error:
            return self._failed(call, connection, began, error)
        self._heard(call, address, rpc.initial_metadata(), answered=True)
        self._tell(call, address, began, Code.OK, "")
        return result

    def _failed(self, call: Call, connection: Connection, began: float, error: Any) -> Failure:
        address, trailers = connection.address, None
        if isinstance(error, TimeoutError):
            failure = Failure(Code.DEADLINE_EXCEEDED, f"{address} has stopped sending")
        else:
            failure, trailers = Failure.of_call(error, address), error.trailing_metadata()
        if failure.is_about_node:
            self.channels.failed(connection, failure)
            self._nodes_for(call).failed(address)
            if nearby := self._nearby_for(call):
                nearby.failed(address)
        answered = bool(failure.reason) and not failure.is_about_node
        self._heard(call, address, trailers, answered=answered)
        self._tell(call, address, began, failure.code, failure.reason)
        return failure

    def _heard(self, call: Call, address: str, metadata: Any, *, answered: bool) -> None:
        nodes = self._nodes_for(call)
        if answered and self._may_choose(call.method.is_admin, address):
            nodes.answered(address)
        nodes.leader_is(dict(metadata or ()).get("holdfast-leader"))

    def _may_choose(self, is_admin: bool, address: str) -> bool:
        if is_admin:
            return address in self.config.admin_endpoints
        return not self.config.endpoints_only or address in self.config.endpoints

    def _tell(self, call: Call, address: str, began: float, code: Code, reason: str) -> None:
        if listener := self.config.on_attempt:
            method, took = call.method.path[1:], time.monotonic() - began
            tell(listener, Attempt(method, address, call.attempts, took, code, reason))

    def _probe(self, address: str) -> None:
        async def probe() -> None:
            call = self._in_background({"node": address})
            # Something else may listen there, so any failure counts.
            if isinstance(await self._attempt(call, self._send, address, _ATTEMPT_S), Failure):
                self._client_ports.failed(address)

        if self._may_choose(False, address) and not (
            self.channels.closed or address in self._probes
        ):
            self._probes[address] = asyncio.create_task(probe())
            self._probes[address].add_done_callback(lambda _: self._probes.pop(address))

    async def _list_nodes(self, nearby: Nearby) -> None:
        call = self._in_background({"timeout": _LIST_TIMEOUT_S})
        try:
            if not self.channels.closed:
                nearby.learn((await self.unary(call)).nodes)
        except HoldfastError as error:
            # An older node does not have the method.
            log.debug("the list of near nodes stays as it is: %s", error)

    def _in_background(self, options: Options) -> Call:
        call = Call(v1.ListNodesRequest(), options, self.config, traced=False)
        call.is_background = True
        return call

    def _nodes_for(self, call: Call) -> Nodes:
        return self._admin_ports if call.method.is_admin else self._client_ports

    def _nearby_for(self, call: Call) -> Nearby | None:
        return self._nearby if call.is_read and not (call.method.is_admin or call.node) else None

    def _metadata(self, call: Call) -> tuple[tuple[str, str], ...]:
        pairs = (("holdfast-caller", self.config.caller), ("traceparent", call.trace))
        return tuple((key, value) for key, value in pairs if value)


_Send = Callable[[Call, Connection, float], Coroutine[Any, Any, tuple[Any, Any]]]


class _Stream:
    """Reads a stream in a thread. A pool would take no work once the main thread has returned."""

    def __init__(self, channels: Channels, connection: Connection, rpc: Any) -> None:
        self._channels, self.connection, self._rpc = channels, connection, rpc
        self._wanted: queue.SimpleQueue[asyncio.Future[Any] | None] = queue.SimpleQueue()
        connection.rpcs.add(rpc)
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
            _resolve_from_thread(answer, result)


def _resolve_from_thread(answer: "asyncio.Future[Any]", result: Any) -> None:
    def resolve() -> None:
        if not answer.done():
            answer.set_result(result)

    # The loop may have been closed after the call was cancelled.
    with contextlib.suppress(RuntimeError):
        answer.get_loop().call_soon_threadsafe(resolve)


def _codec(call: Call) -> tuple[Any, Any]:
    return type(call.request).SerializeToString, call.method.response.FromString
