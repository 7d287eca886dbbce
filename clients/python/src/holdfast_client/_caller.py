"""Makes the attempts of a call, until it has an answer or its deadline has passed."""

import asyncio
import contextlib
import time
from collections.abc import AsyncGenerator, Callable, Coroutine
from typing import Any

import grpc
from grpc import StatusCode as Code

from . import v1
from ._bearer import Bearer
from ._calls import Call, Options, backoff
from ._channels import Connection
from ._config import Config
from ._errors import Failure, HoldfastError
from ._gather import Gather, fits_in_batch
from ._lane import Lane
from ._near import Nearby
from ._nodes import Nodes
from ._observe import Attempt, log, tell
from ._turns import Turns
from ._wire import CLUSTER, LEADER, Reply, Wire

# After this long, a node may be frozen, and another one is tried.
_ATTEMPT_S = 3
# A shorter attempt would only make the outcome less certain.
_ATTEMPT_S_MIN = 0.02
# An idle watch has a message every five seconds.
_SILENCE_S_MAX = 30
_LIST_TIMEOUT_S = 5
# How long a new stream waits for the probes of near nodes, one of which may be silent.
_PROBES_WAIT_S = 1


class Caller:
    """The nodes and connections of a client. It belongs to one event loop."""

    def __init__(self, config: Config) -> None:
        self.config = config
        self.wire = Wire(config)
        self.channels = self.wire.channels
        self._bearer = Bearer(config)
        self._gather = Gather(self.wire, config)
        # Changes that wait for a leader must not hold up reads.
        self._reads, self._changes = Turns(), Turns()
        # Operators' calls are rare, so they keep to the endpoints.
        self._admin_ports = Nodes(config.admin_endpoints, lambda _: None)
        self._client_ports = Nodes(config.endpoints, self._probe)
        self._nearby = None
        if config.zone or config.region or config.spread_reads:
            self._nearby = Nearby(config, self._client_ports.answers)
        self._read_lane = Lane(lambda reads: self._choose(self._client_ports, self._nearby, reads))
        self._change_lane = Lane(lambda _: self._client_ports.pick(follower=False))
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
        if not call.method.rules.batchable:
            return await self._repeat(call, self.wire.send)
        turns = self._reads if call.is_read else self._changes
        await turns.take(call)
        try:
            if not fits_in_batch(call):
                return await self._repeat(call, self.wire.send)
            lane = self._read_lane if call.is_read else self._change_lane
            return await self._repeat(call, self._gather.send, None if call.node else lane)
        finally:
            turns.give_back()

    async def stream(self, call: Call) -> AsyncGenerator[Any]:
        """The messages of a stream. It is repeated like any call until the first has arrived."""
        if not call.method.descriptor.server_streaming or call.method.descriptor.client_streaming:
            raise TypeError(f"{call.method.path} is not a stream of responses to one request")
        stream, message = await self._repeat(call, self.wire.open)
        began = time.monotonic()
        try:
            while message is not None:
                yield message
                message = await stream.read(_SILENCE_S_MAX)
        except (grpc.RpcError, TimeoutError) as error:
            reply = Reply.of_error(error, stream.connection.address)
            self._ended(call, stream.connection, began, reply)
            call.note(reply.result)
            raise call.error() from None
        finally:
            stream.close()

    async def _repeat(self, call: Call, send: _Send, lane: Lane | None = None) -> Any:
        """The first attempt waits in `lane`, which then also chooses its node."""
        nodes = self._nodes_for(call)
        if not nodes and not call.node:
            raise ValueError(f"{call.method.path} needs admin_endpoints (HOLDFAST_ADMIN_ENDPOINTS)")
        is_stream = call.method.descriptor.server_streaming
        patience = _ATTEMPT_S if is_stream else max(_ATTEMPT_S, call.method.rules.deadline_s / 3)
        if self._nearby and not (call.is_read or call.method.is_admin):
            self._nearby.note_change()
        nearby = self._nearby_for(call)
        if nearby and self.config.spread_reads and not is_stream:
            # Any voter may be frozen, so a spread read keeps time for another.
            patience = min(patience, call.left() / 2)
        if nearby and nearby.wants_list() and (not self._listing or self._listing.done()):
            self._listing = asyncio.create_task(self._list_nodes(nearby))
        # Only a stream waits for the near nodes, because it stays on its node.
        if nearby and is_stream and self._listing:
            await asyncio.wait([self._listing], timeout=call.left() / 2)
            if probes := list(self._probes.values()):
                await asyncio.wait(probes, timeout=min(_PROBES_WAIT_S, call.left() / 2))
        foreign: set[str] = set()
        expired = None
        while (left := call.left()) >= _ATTEMPT_S_MIN or (left > 0 and not call.attempts):
            if not await self._authorize(call) or (expired and call.bearer == expired):
                break
            # A close must not hide that a change may have happened.
            if self.channels.closed and call.may_have_applied and not call.is_read:
                break
            departure = None
            if lane and not call.attempts:
                departure = await lane.join(min(call.left(), patience))
            if departure:
                address = departure.address
            else:
                address = call.node or self._choose(nodes, nearby, 1, is_stream=is_stream)
            limit = min(call.left(), patience) if call.is_repeatable else call.left()
            # A lone call need not wait for others a second time.
            way = self.wire.send if departure and departure.size == 1 else send
            try:
                with nearby.timing(address) if nearby else contextlib.nullcontext():
                    result = await self._attempt(call, way, address, limit)
            finally:
                if lane and departure:
                    lane.ended(departure)
            if not isinstance(failure := result, Failure):
                call.answered(result)
                return result
            expired = call.bearer if failure.needs_new_token else None
            if failure.is_foreign:
                foreign.add(address)
            # While an endpoint may lead to the right cluster, its failures are those of the call.
            if not failure.is_foreign or call.node or nodes.are_all_in(foreign):
                call.note(failure)
                is_safe = call.is_repeatable or not call.may_have_applied
                if not (is_safe and (failure.may_pass or expired)):
                    break
            # If all nodes are merely slow, attempts of the same length would never succeed.
            patience *= 2 if failure.code == Code.DEADLINE_EXCEEDED else 1
            # Each of the other nodes is tried at once.
            if not failure.is_about_node or call.attempts >= len(nodes):
                wait = (failure.retry_after or 0) + backoff(call.attempts)
                if wait >= call.left():
                    break
                await asyncio.sleep(wait)
        raise call.error()

    def _choose(
        self, nodes: Nodes, nearby: Nearby | None, calls: int, *, is_stream: bool = False
    ) -> str:
        """The node for so many calls in one request."""
        # Streams leave the leader its time for writes.
        near = nearby.pick(nodes.leader, avoids_leader=is_stream, reads=calls) if nearby else None
        return near or nodes.pick(follower=is_stream)

    async def _authorize(self, call: Call) -> bool:
        """Gives the call the token for its next attempt. False: it must not be sent."""
        if isinstance(token := await self._bearer.token(call.left()), Failure):
            call.note(token)
            return False
        call.bearer = token
        return True

    async def _attempt(self, call: Call, send: _Send, address: str, limit: float) -> Any:
        """The result of one attempt, or its Failure."""
        connection, began = self.channels.to(address), time.monotonic()
        call.attempts += 1
        try:
            reply = await send(call, connection, limit)
        except (grpc.RpcError, TimeoutError) as error:
            reply = Reply.of_error(error, address)
        self._ended(call, connection, began, reply)
        return reply.result

    def _ended(self, call: Call, connection: Connection, began: float, reply: Reply) -> None:
        """Learns from the end of an attempt."""
        address, nodes = connection.address, self._nodes_for(call)
        failure = reply.result if isinstance(reply.result, Failure) else None
        if not (failure and failure.is_foreign):
            self.wire.cluster = self.wire.cluster or reply.metadata.get(CLUSTER, "")
            nodes.leader_is(reply.metadata.get(LEADER))
        if failure and failure.needs_new_token:
            self._bearer.expired(call.bearer)
        if failure and failure.is_about_node:
            self.channels.failed(connection, failure)
            nodes.failed(address)
            if nearby := self._nearby_for(call):
                nearby.failed(address)
        elif (not failure or failure.reason) and self._may_choose(call.method.is_admin, address):
            nodes.answered(address)
        if listener := self.config.on_attempt:
            method, took = call.method.path[1:], time.monotonic() - began
            code, reason = (failure.code, failure.reason) if failure else (Code.OK, "")
            tell(
                "on_attempt", listener, Attempt(method, address, call.attempts, took, code, reason)
            )

    def _may_choose(self, is_admin: bool, address: str) -> bool:
        if is_admin:
            return address in self.config.admin_endpoints
        return not self.config.endpoints_only or address in self.config.endpoints

    def _probe(self, address: str) -> None:
        async def probe() -> None:
            call = self._in_background({"node": address})
            # Something else may listen there, so any failure counts.
            if not await self._authorize(call) or isinstance(
                await self._attempt(call, self.wire.send, address, _ATTEMPT_S), Failure
            ):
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
            log.debug("the list of near nodes stays as it is: %s", error)

    def _in_background(self, options: Options) -> Call:
        call = Call(v1.ListNodesRequest(), options, self.config, traced=False)
        call.is_background = True
        return call

    def _nodes_for(self, call: Call) -> Nodes:
        return self._admin_ports if call.method.is_admin else self._client_ports

    def _nearby_for(self, call: Call) -> Nearby | None:
        return self._nearby if call.is_read and not (call.method.is_admin or call.node) else None


_Send = Callable[[Call, Connection, float], Coroutine[Any, Any, Reply]]
