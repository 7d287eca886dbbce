"""Calls any method of the API, and repeats it until its deadline.

Nothing here knows a single method. The type of a request names its method, and the method's
`method_rules` in the protocol say which port serves it, how long it may take, and whether it is
safe to repeat. Reads are. So are changes with a request ID, because all attempts have the same one.
Other changes are repeated only while no attempt can have had an effect.

The channels are gRPC's blocking ones, whose futures work with any event loop.
"""

import asyncio
import contextlib
import random
import secrets
import time
import uuid
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any, Protocol, TypedDict, TypeVar

import grpc
from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message
from grpc import StatusCode as Code

from . import v1
from ._config import Config, is_address
from ._errors import Failure, HoldfastError, OutcomeUnknownError, refusal
from ._near import Nearby
from ._nodes import Channels, Nodes

R_co = TypeVar("R_co", covariant=True)
T = TypeVar("T")

TIMEOUT_S = 10
# After this long, a node may be frozen, and another one is tried.
_ATTEMPT_S = 3
# A shorter attempt would only make the outcome less certain.
_ATTEMPT_S_MIN = 0.02
# An idle watch has a message every five seconds.
_SILENCE_S_MAX = 30
_LIST_TIMEOUT_S = 5


class Request(Protocol[R_co]):
    """A request of `v1`. Only type checkers see this method."""

    def __response__(self) -> R_co: ...


class Options(TypedDict, total=False):
    """The options of one call."""

    timeout: float
    """Seconds for all attempts. For a stream, until its first message."""
    request_id: str
    """Repeats a change whose outcome is unknown."""
    consistency: v1.Consistency
    context: v1.RequestContext
    """Who asks for a change, and why."""
    node: str
    """The only `host:port` to call. Methods about one node, such as Drain, need it."""


@dataclass(frozen=True)
class Method:
    path: str
    response: type[Message]
    rules: v1.MethodRules
    is_admin: bool
    descriptor: MethodDescriptor


def _methods() -> Iterator[tuple[str, Method]]:
    rules: Any = v1.method_rules_pb2
    for module in vars(v1).values():
        for service in getattr(
            getattr(module, "DESCRIPTOR", None), "services_by_name", {}
        ).values():
            port = service.GetOptions().Extensions[rules.service_rules].port
            for method in service.methods:
                yield (
                    method.input_type.full_name,
                    Method(
                        f"/{service.full_name}/{method.name}",
                        message_factory.GetMessageClass(method.output_type),
                        method.GetOptions().Extensions[rules.method_rules],
                        port == v1.ServiceRules.PORT_ADMIN,
                        method,
                    ),
                )


_METHODS = dict(_methods())


def _new_request_id() -> str:
    """A UUIDv7 (RFC 9562)."""
    value = time.time_ns() // 1_000_000 << 80 | secrets.randbits(80)
    return str(uuid.UUID(int=value & ~(0xF << 76 | 0x3 << 62) | 0x7 << 76 | 0x2 << 62))


def _with_request_ids(message: Any) -> Iterator[Any]:
    """The request itself if it has the field, or else the requests in a batch."""
    if "request_id" in message.DESCRIPTOR.fields_by_name:
        yield message
        return
    for field, value in message.ListFields():
        if field.message_type and not field.message_type.GetOptions().map_entry:
            for part in [value] if isinstance(value, Message) else value:
                yield from _with_request_ids(part)


def backoff(attempts: int) -> float:
    """Seconds to wait. They are random, which spreads clients that have failed together."""
    return random.uniform(0, min(1, 0.0125 * 2 ** min(attempts, 10)))


class Call:
    """A request, and what is known about its attempts so far."""

    def __init__(self, request: Any, options: Options, config: Config) -> None:
        name = request.DESCRIPTOR.full_name
        if name not in _METHODS:
            raise TypeError(f"{name} is not the request of a method")
        if unknown := options.keys() - Options.__annotations__.keys():
            raise TypeError(f"unknown options: {', '.join(sorted(unknown))}")
        self.method = _METHODS[name]
        self.node = options.get("node")
        if self.method.rules.route == v1.MethodRules.ROUTE_CHOSEN_NODE and not self.node:
            raise ValueError(f"{self.method.path} is about one node: give the option `node`")
        if self.node and not is_address(self.node):
            raise ValueError(f"the node {self.node!r} must be host:port")
        # The caller's message stays without an ID, so that it can be sent again as a new change.
        fields = {key: value for key, value in options.items() if key not in ("timeout", "node")}
        self.request = type(request)()
        self.request.CopyFrom(request)
        self.request.MergeFrom(type(request)(**fields))
        usual = (
            TIMEOUT_S if self.method.descriptor.server_streaming else self.method.rules.deadline_s
        )
        timeout = options.get("timeout", config.timeout or max(TIMEOUT_S, usual))
        self.deadline = time.monotonic() + timeout
        self.failure = Failure(Code.DEADLINE_EXCEEDED, "no time was left to send the request")
        self.is_read = self.method.rules.effect == v1.MethodRules.EFFECT_READ
        self.is_repeatable = self.is_read
        self.may_have_applied = False
        if self.method.rules.effect == v1.MethodRules.EFFECT_ONCE:
            for change in _with_request_ids(self.request):
                self.is_repeatable = True
                # An earlier call may have used an ID that the caller has chosen.
                self.may_have_applied |= bool(change.request_id)
                change.request_id = change.request_id or _new_request_id()

    def left(self) -> float:
        return self.deadline - time.monotonic()

    def note(self, failure: Failure) -> None:
        self.failure = failure
        self.may_have_applied |= not failure.had_no_effect

    def error(self) -> HoldfastError:
        """The error of all attempts together."""
        if self.is_read or not self.may_have_applied or self.failure.settles:
            return refusal(self.failure)
        return OutcomeUnknownError(self.failure, self.request)


class Caller:
    """Makes the attempts of calls. It belongs to one event loop."""

    def __init__(self, config: Config) -> None:
        self.config = config
        self.channels = Channels(config)
        self._nodes = {False: Nodes(config.endpoints), True: Nodes(config.admin_endpoints)}
        self._metadata = (("holdfast-caller", config.caller),) if config.caller else ()
        self._nearby = Nearby(config.zone, config.region) if config.zone or config.region else None
        self._listings: set[asyncio.Task[None]] = set()

    def close(self) -> None:
        for listing in self._listings:
            listing.cancel()
        self.channels.close()

    async def unary(self, call: Call) -> Any:
        if call.method.descriptor.server_streaming:
            raise TypeError(f"{call.method.path} is a stream")

        async def attempt(address: str, limit: float) -> tuple[Any, Any]:
            send = self.channels.to(address).unary_unary(call.method.path, *_codec(call))
            rpc = send.future(call.request, timeout=limit, metadata=self._metadata)
            loop, done = asyncio.get_running_loop(), asyncio.Event()

            def wake(_: object) -> None:
                # The loop may have been closed after the call was cancelled.
                with contextlib.suppress(RuntimeError):
                    loop.call_soon_threadsafe(done.set)

            rpc.add_done_callback(wake)
            try:
                await done.wait()
            finally:
                rpc.cancel()
            if rpc.code() != Code.OK:
                raise rpc  # type: ignore[misc]
            return rpc, rpc.result()

        return await self._repeat(call, attempt)

    async def stream(self, call: Call) -> AsyncGenerator[Any, None]:
        """The messages of a stream. It is repeated like any call until the first has arrived."""
        if not call.method.descriptor.server_streaming or call.method.descriptor.client_streaming:
            raise TypeError(f"{call.method.path} is not a stream of responses to one request")
        reader = ThreadPoolExecutor(1, "holdfast-stream")

        async def read(rpc: Any, limit: float) -> Any:
            try:
                message = asyncio.get_running_loop().run_in_executor(reader, next, rpc, None)
                return await asyncio.wait_for(message, limit)
            except BaseException:
                rpc.cancel()
                raise

        async def attempt(address: str, limit: float) -> tuple[Any, Any]:
            send = self.channels.to(address).unary_stream(call.method.path, *_codec(call))
            rpc = send(call.request, metadata=self._metadata)
            return rpc, (address, rpc, await read(rpc, limit))

        address, rpc, message = await self._repeat(call, attempt)
        try:
            while message is not None:
                yield message
                message = await read(rpc, _SILENCE_S_MAX)
        except (grpc.RpcError, TimeoutError) as error:
            call.note(self._learn(call, address, error))
            raise call.error() from None
        finally:
            rpc.cancel()
            reader.shutdown(wait=False)

    async def _repeat(
        self, call: Call, attempt: Callable[[str, float], Awaitable[tuple[Any, T]]]
    ) -> T:
        nodes = self._nodes[call.method.is_admin]
        if not nodes and not call.node:
            raise ValueError(f"{call.method.path} needs admin_endpoints (HOLDFAST_ADMIN_ENDPOINTS)")
        is_stream = call.method.descriptor.server_streaming
        patience = _ATTEMPT_S if is_stream else max(_ATTEMPT_S, call.method.rules.deadline_s / 3)
        nearby = self._nearby_for(call)
        if nearby and nearby.wants_list():
            listing = asyncio.create_task(self._list_nodes(nearby))
            self._listings.add(listing)
            listing.add_done_callback(self._listings.discard)
        # Only a stream waits for the list, because it stays on its node.
        if nearby and is_stream and self._listings:
            await asyncio.wait(self._listings, timeout=call.left() / 2)
        attempts = 0
        while (left := call.left()) >= _ATTEMPT_S_MIN or (left > 0 and not attempts):
            attempts += 1
            # Streams leave the leader its time for writes.
            near = nearby.pick(nodes.leader if is_stream else None) if nearby else None
            address = call.node or near or nodes.pick(follower=is_stream)
            with nearby.timing(address) if nearby else contextlib.nullcontext():
                try:
                    rpc, result = await attempt(
                        address, min(left, patience) if call.is_repeatable else left
                    )
                except (grpc.RpcError, TimeoutError) as error:
                    failure = self._learn(call, address, error)
                else:
                    nodes.leader_is(_leader_in(rpc.initial_metadata()))
                    return result
            call.note(failure)
            # If all nodes are merely slow, attempts of the same length would never succeed.
            patience *= 2 if failure.code == Code.DEADLINE_EXCEEDED else 1
            if not failure.may_pass or (call.may_have_applied and not call.is_repeatable):
                break
            # Each of the other nodes is tried at once.
            if not failure.is_about_node or attempts >= len(nodes):
                wait = (failure.retry_after or 0) + backoff(attempts)
                if wait >= call.left():
                    break
                await asyncio.sleep(wait)
        raise call.error()

    def _nearby_for(self, call: Call) -> Nearby | None:
        return self._nearby if call.is_read and not (call.method.is_admin or call.node) else None

    async def _list_nodes(self, nearby: Nearby) -> None:
        """After a failure, such as that of an older node without the method, the old list stays."""
        call = Call(v1.ListNodesRequest(), {"timeout": _LIST_TIMEOUT_S}, self.config)
        with contextlib.suppress(HoldfastError):
            if not self.channels.closed:
                nearby.learn((await self.unary(call)).nodes)

    def _learn(self, call: Call, address: str, error: Any) -> Failure:
        nodes = self._nodes[call.method.is_admin]
        if isinstance(error, TimeoutError):
            failure = Failure(Code.DEADLINE_EXCEEDED, f"{address} has stopped sending")
            leader = None
        else:
            failure, leader = Failure.of_call(error, address), _leader_in(error.trailing_metadata())
        if failure.is_about_node:
            nodes.failed(address)
            if nearby := self._nearby_for(call):
                nearby.failed(address)
        nodes.leader_is(leader)
        return failure


def _codec(call: Call) -> tuple[Any, Any]:
    return type(call.request).SerializeToString, call.method.response.FromString


def _leader_in(metadata: Any) -> str | None:
    return next((value for key, value in metadata or () if key == "holdfast-leader"), None)
