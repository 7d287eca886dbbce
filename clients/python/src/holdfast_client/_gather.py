"""Combines concurrent calls into batches, without ever delaying a call to fill one.

If fewer than two batches of a kind are on their way, a call is sent at once. Otherwise it joins the
next batch, so batches grow with the load. Nothing is cached: a batch is sent after its reads were
asked for, so each is as fresh as a call of its own.

A batch never makes a call fail that would have succeeded alone. A call without a final result is
sent again by itself, with the same request ID and the rest of its time.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

from grpc import StatusCode as Code

from . import v1
from ._caller import Caller
from ._calls import Call
from ._errors import Failure, HoldfastError, refusal

# The cluster can work on one batch while the other is in transit.
_FLIGHTS_MAX = 2
_BATCH_CALLS_MAX = 100
# A batch takes no more calls once it has this size. A node accepts four times as much.
_BATCH_BYTES = 1 << 20
CALLS_MAX = 10_000


@dataclass(frozen=True)
class Kind:
    """Calls that one method can carry together."""

    pack: Callable[[str, list[Any]], Any]
    """Makes the batch of these requests in a realm."""
    unpack: Callable[[list[Any], Any], Iterator[Any]]
    """For each request: its response, its BatchError, or None if the batch has no result."""


def _by_name(batch: Any, single: Any, field: str) -> Kind:
    def unpack(requests: list[Any], response: Any) -> Iterator[Any]:
        found = {name: single() for name in response.not_found_names}
        found |= {one.name: single(**{field: one}) for one in getattr(response, f"{field}s")}
        return (found.get(request.name) for request in requests)

    return Kind(lambda realm, each: batch(parent=realm, names={r.name for r in each}), unpack)


def _in_order(field: str, whole: Callable[[Any], Any], _: list[Any], batch: Any) -> Iterator[Any]:
    for one in batch.results:
        if one.HasField("error"):
            yield None if one.error.metadata.get("what") == "response_bytes" else one.error
        else:
            yield whole(one) if one.HasField(field) else None


def _change(request: Any) -> v1.BatchedChange:
    fields = v1.BatchedChange.DESCRIPTOR.fields
    name = next(field.name for field in fields if field.message_type == request.DESCRIPTOR)
    return v1.BatchedChange(**{name: request})


ACCOUNTS = _by_name(v1.BatchGetAccountsRequest, v1.GetAccountResponse, "account")
ITEMS = _by_name(v1.BatchGetItemsRequest, v1.GetItemResponse, "item")
LOOKUPS = Kind(
    lambda realm, each: v1.BatchLookupAccountsRequest(
        parent=realm, identifiers=[request.identifier for request in each]
    ),
    partial(_in_order, "account", lambda one: one),
)
CHANGES = Kind(
    lambda realm, each: v1.BatchChangeAccountsRequest(parent=realm, changes=map(_change, each)),
    partial(_in_order, "account", lambda one: one),
)
TRANSACTIONS = Kind(
    lambda realm, each: v1.BatchTransactRequest(parent=realm, transactions=each),
    partial(_in_order, "response", lambda one: one.response),
)

_Waiting = tuple[Call, "asyncio.Future[Any]"]


class Gather:
    """The calls of one kind. All have the same timeout, so the first is the most urgent."""

    def __init__(self, kind: Kind, caller: Caller, realm: str) -> None:
        self._kind, self._caller, self._realm = kind, caller, realm
        self._waiting: deque[_Waiting] = deque()
        self._flights = 0
        self._calls = 0
        # The event loop keeps only weak references to tasks.
        self._tasks: set[asyncio.Task[None]] = set()

    async def send(self, call: Call) -> Any:
        if max(self._calls, len(self._waiting)) >= CALLS_MAX:
            why = f"{CALLS_MAX} calls are already waiting in this client"
            raise refusal(Failure(Code.RESOURCE_EXHAUSTED, why))
        answer = asyncio.get_running_loop().create_future()
        self._waiting.append((call, answer))
        if self._flights < _FLIGHTS_MAX:
            self._flights += 1
            self._start(self._fly())
        self._calls += 1
        try:
            return await answer
        finally:
            self._calls -= 1

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _fly(self) -> None:
        try:
            while batch := self._board():
                await (self._alone(*batch[0]) if len(batch) == 1 else self._together(batch))
        finally:
            self._flights -= 1

    def _board(self) -> list[_Waiting]:
        batch: list[_Waiting] = []
        size = 0
        while self._waiting and len(batch) < _BATCH_CALLS_MAX and size < _BATCH_BYTES:
            call, answer = self._waiting.popleft()
            if not answer.cancelled():
                size += call.request.ByteSize()
                batch.append((call, answer))
        return batch

    async def _alone(self, call: Call, answer: "asyncio.Future[Any]") -> None:
        try:
            result = await self._caller.unary(call)
        except Exception as error:  # noqa: BLE001 - the caller gets it
            result = error
        _resolve(answer, result)

    async def _together(self, batch: list[_Waiting]) -> None:
        requests = [call.request for call, _ in batch]
        whole = Call(self._kind.pack(self._realm, requests), {}, self._caller.config, traced=False)
        whole.deadline, whole.may_have_applied = batch[0][0].deadline, False
        try:
            results = list(self._kind.unpack(requests, await self._caller.unary(whole)))
            if len(results) != len(batch):
                results = [None] * len(batch)
            answered = True
        except (HoldfastError, RuntimeError):
            results, answered = [None] * len(batch), False
        for (call, answer), result in zip(batch, results, strict=True):
            call.failure, call.may_have_applied = whole.failure, whole.may_have_applied
            if isinstance(result, v1.BatchError):
                call.note(Failure.of_item(result))
                result = None if call.failure.may_pass else call.error()
            elif result is None and answered:
                # It has taken effect, but its result did not fit into the response.
                call.may_have_applied = True
            if result is None:
                self._start(self._alone(call, answer))
            else:
                _resolve(answer, result)


def _resolve(answer: "asyncio.Future[Any]", result: Any) -> None:
    if answer.cancelled():
        return
    if isinstance(result, Exception):
        answer.set_exception(result)
    else:
        answer.set_result(result)
