"""Sends the concurrent calls of any batchable method in one request.

Only the sending of a call's first attempt changes. So deadlines, request IDs, traces and retries
are those of a single call. A batch takes what one turn of the event loop has brought for a
connection. `_lane` decides which calls arrive together.
"""

import asyncio
import math
import threading
import time
from collections.abc import Mapping
from typing import Any, NamedTuple

import grpc
from google.protobuf.message import DecodeError
from grpc import StatusCode as Code

from . import v1
from ._calls import Call
from ._channels import Connection
from ._config import Config
from ._errors import Failure
from ._secrets import Secret
from ._wire import LEADER, Reply, Wire, from_thread, resolve

BATCH_CALLS_MAX = 100
# A larger request is sent alone. So a full batch is within the lowest limit that a node can have.
_REQUEST_BYTES_MAX = 4 << 10
_CODES = {code.value[0]: code for code in Code}


class _Waiting(NamedTuple):
    call: Call
    deadline: float
    reply: asyncio.Future[Reply | None]
    """None: the call was not carried out, and must be sent alone."""


def fits_in_batch(call: Call) -> bool:
    """Whether a batch can carry the call."""
    return call.method.rules.batchable and call.request.ByteSize() <= _REQUEST_BYTES_MAX


class Gather:
    def __init__(self, wire: Wire, config: Config) -> None:
        self._wire, self._config = wire, config
        self._waiting: dict[Connection, list[_Waiting]] = {}

    async def send(self, call: Call, connection: Connection, limit: float) -> Reply:
        if call.attempts > 1:
            return await self._wire.send(call, connection, limit)
        loop = asyncio.get_running_loop()
        own = _Waiting(call, time.monotonic() + limit, loop.create_future())
        if connection not in self._waiting:
            self._waiting[connection] = []
            loop.call_soon(self._flush, connection)
        self._waiting[connection].append(own)
        # This keeps the connection open, even if it is replaced meanwhile.
        connection.rpcs.add(own.reply)
        timer = loop.call_later(limit, _expire, own, connection)
        try:
            reply = await own.reply
            return reply or await self._wire.send(call, connection, own.deadline - time.monotonic())
        finally:
            timer.cancel()
            self._wire.channels.ended(connection, own.reply)

    def _flush(self, connection: Connection) -> None:
        # A batch has one token, and a supplier may give each call another one.
        by_token: dict[Secret | None, list[_Waiting]] = {}
        for one in self._waiting.pop(connection):
            if not one.reply.done():
                by_token.setdefault(one.call.bearer, []).append(one)
        for waiting in by_token.values():
            self._in_batches(connection, waiting)

    def _in_batches(self, connection: Connection, waiting: list[_Waiting]) -> None:
        for start in range(0, len(waiting), BATCH_CALLS_MAX):
            calls = waiting[start : start + BATCH_CALLS_MAX]
            if len(calls) > 1 and not self._wire.channels.closed:
                _Batch(self._wire, self._config, connection, calls).start()
            else:
                for one in calls:
                    resolve(one.reply, None)


class _Batch:
    """A batch on its way. gRPC lets only a thread wait for its answers."""

    def __init__(
        self, wire: Wire, config: Config, connection: Connection, calls: list[_Waiting]
    ) -> None:
        self._channels, self._connection = wire.channels, connection
        self._unanswered, self._awaited = dict(enumerate(calls)), len(calls)
        self._loop, now = asyncio.get_running_loop(), time.monotonic()
        whole = Call(v1.BatchRequest(), {}, config, traced=False)
        whole.bearer = calls[0].call.bearer
        for call, deadline, reply in calls:
            whole.request.calls.add(
                method=call.method.path[1:],
                request=call.request.SerializeToString(),
                timeout_ms=max(1, math.ceil((deadline - now) * 1000)),
                traceparent=call.trace,
            )
            reply.add_done_callback(self._leave)
        # It needs no deadline, because it ends when its last caller leaves.
        self._rpc = wire.begin(whole, connection, None)

    def start(self) -> None:
        threading.Thread(target=self._read, name="holdfast-batch", daemon=True).start()

    def _leave(self, _: object) -> None:
        self._awaited -= 1
        if not self._awaited:
            self._channels.ended(self._connection, self._rpc)

    def _read(self) -> None:
        headers = dict(self._rpc.initial_metadata() or ())
        replies: list[tuple[_Waiting, Reply | None]] = []
        has_begun, rest = bool(headers), self._broken("it has no answer to this call")
        try:
            for response in self._rpc:
                has_begun = True
                for answer in response.answers:
                    if one := self._unanswered.pop(answer.index, None):
                        replies.append((one, self._reply(one.call, answer, headers)))
                # The last answers wait for the end of the stream, which would else be cancelled.
                if self._unanswered:
                    from_thread(self._loop, _deliver, replies)
                    replies = []
        except grpc.RpcError as error:
            # Calls that have begun have an unknown outcome, whatever the details say.
            rest = self._broken(error.details()) if has_begun else self._refused(error)
        replies += [(one, rest) for one in self._unanswered.values()]
        from_thread(self._loop, _deliver, replies)

    def _reply(self, call: Call, answer: v1.BatchedAnswer, headers: Mapping[str, Any]) -> Reply:
        address, metadata = self._connection.address, {**headers, LEADER: answer.leader}
        try:
            if not answer.code:
                return Reply(call.method.response.FromString(answer.response), metadata)
            code = _CODES.get(answer.code, Code.UNKNOWN)
            return Reply(Failure.of(code, answer.message, answer.details, address), metadata)
        except DecodeError as error:
            return Reply(Failure(Code.INTERNAL, f"{address}: {error}"), {})

    def _broken(self, why: str | None) -> Reply | None:
        text = f"{self._connection.address}: the batch broke off: {why}"
        return Reply(Failure(Code.UNAVAILABLE, text), {})

    def _refused(self, error: grpc.RpcError) -> Reply | None:
        reply = Reply.of_error(error, self._connection.address)
        if reply.result.had_no_effect and reply.result.code != Code.UNIMPLEMENTED:
            return None
        return reply


def _expire(waiting: _Waiting, connection: Connection) -> None:
    resolve(waiting.reply, Reply.of_error(TimeoutError(), connection.address))


def _deliver(replies: list[tuple[_Waiting, Reply | None]]) -> None:
    for one, reply in replies:
        resolve(one.reply, reply)
