"""How many requests are in flight, and which voters get them."""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
import pytest

from holdfast_client import AsyncClient, Config, _lane, _near, v1

READS_PER_CHANGE = 5
SLOW = "slow"
"""A read of this name in a batch is never answered."""


class Voter(grpc.GenericRpcHandler):
    """Answers each call with an empty response, and notes what it gets."""

    def __init__(self, addresses: list[str]) -> None:
        self.addresses = addresses
        """Those of all voters. The first leads."""
        self.requests: list[list[str]] = []
        """The methods of the calls in each request."""
        self.thawed = threading.Event()
        self.thawed.set()

    def service(self, details: grpc.HandlerCallDetails) -> Any:
        method = details.method.rpartition("/")[2]
        if method == "Batch":
            return grpc.unary_stream_rpc_method_handler(self._batch)

        def handle(_: bytes, context: Any) -> bytes:
            context.send_initial_metadata([("holdfast-leader", self.addresses[0])])
            if method == "ListNodes":
                nodes = [v1.NodeEndpoint(address=address) for address in self.addresses]
                return v1.ListNodesResponse(nodes=nodes).SerializeToString()
            self.requests.append([method])
            self.thawed.wait()
            return b""

        return grpc.unary_unary_rpc_method_handler(handle)

    def _batch(self, request: bytes, context: Any) -> Iterator[bytes]:
        calls, ended = v1.BatchRequest.FromString(request).calls, threading.Event()
        context.add_callback(ended.set)
        self.requests.append([call.method.rpartition("/")[2] for call in calls])
        self.thawed.wait()
        answers = [
            v1.BatchedAnswer(index=index, leader=self.addresses[0])
            for index, call in enumerate(calls)
            if not call.request.endswith(SLOW.encode())
        ]
        yield v1.BatchResponse(answers=answers).SerializeToString()
        if len(answers) < len(calls):
            ended.wait()

    def sizes(self) -> list[int]:
        return sorted(map(len, self.requests))

    def work(self) -> int:
        methods = (method for request in self.requests for method in request)
        return sum(1 if method == "GetAccount" else READS_PER_CHANGE for method in methods)


@pytest.fixture
def voters() -> Iterator[list[Voter]]:
    addresses: list[str] = []
    voters = [Voter(addresses) for _ in range(3)]
    servers = [grpc.server(ThreadPoolExecutor(64), [voter]) for voter in voters]
    for server in servers:
        addresses.append(f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}")
        server.start()
    yield voters
    for voter, server in zip(voters, servers, strict=True):
        voter.thawed.set()
        server.stop(None).wait()


@pytest.fixture
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Within a test, only an answer frees a slot, and a busy machine makes no node slow."""
    monkeypatch.setattr(_lane, "_WAIT_S_MAX", 100)
    monkeypatch.setattr(_near, "_SLOW_MARGIN_S", 100)
    monkeypatch.setattr("holdfast_client._caller._ATTEMPT_S", 1000)


def run(
    voters: list[Voter], story: Callable[[AsyncClient], Awaitable[None]], *, spreads: bool = False
) -> None:
    async def main() -> None:
        config = Config(voters[0].addresses[:1], timeout=1000, spread_reads=spreads)
        async with asyncio.timeout(60), AsyncClient(config) as client:
            while not all(voter.requests for voter in (voters if spreads else voters[:1])):
                await read(client)
            for voter in voters:
                voter.requests.clear()
            await story(client)

    asyncio.run(main())


def read(client: AsyncClient, name: str = "") -> asyncio.Future[Any]:
    return asyncio.ensure_future(client.call(v1.GetAccountRequest(name=name)))


def change(client: AsyncClient) -> asyncio.Future[Any]:
    return asyncio.ensure_future(client.call(v1.CreateAccountRequest()))


async def until(holds: Callable[[], object]) -> None:
    while not holds():
        await asyncio.sleep(0.002)


async def one_by_one(count: int, call: Callable[[], Awaitable[Any]]) -> list[Awaitable[Any]]:
    """Begins each call in a turn of its own."""
    calls = []
    for _ in range(count):
        calls.append(call())
        await asyncio.sleep(0.002)
    return calls


@pytest.mark.usefixtures("patient")
def test_two_requests_are_in_flight_and_a_lone_read_waits_for_no_change(
    voters: list[Voter],
) -> None:
    leader = voters[0]

    async def story(client: AsyncClient) -> None:
        leader.thawed.clear()
        calls = []
        for count in (1, 2):
            calls.append(change(client))
            while len(leader.requests) < count:
                await asyncio.sleep(0.002)
        calls += [asyncio.gather(*await one_by_one(40, lambda: change(client))), read(client)]
        await until(lambda: ["GetAccount"] in leader.requests)
        assert leader.sizes() == [1, 1, 1]
        leader.thawed.set()
        await asyncio.gather(*calls)
        assert leader.sizes() == [1, 1, 1, 40]

    run(voters, story)


@pytest.mark.usefixtures("patient")
def test_the_first_answer_of_a_batch_frees_its_slot(voters: list[Voter]) -> None:
    async def story(client: AsyncClient) -> None:
        slow = []
        for _ in range(5):
            slow.append(read(client, SLOW))
            await read(client)
        assert voters[0].sizes() == [2] * 5
        for one in slow:
            assert one.cancel()

    run(voters, story)


def test_requests_without_an_answer_lose_their_slots(voters: list[Voter]) -> None:
    async def story(client: AsyncClient) -> None:
        voters[0].thawed.clear()
        calls = await one_by_one(20, lambda: read(client))
        await until(lambda: sum(voters[0].sizes()) == 20)
        voters[0].thawed.set()
        await asyncio.gather(*calls)

    run(voters, story)


@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("changes", [0, 7])
def test_spread_reads_have_large_batches_and_make_the_voters_equally_busy(
    voters: list[Voter], changes: int
) -> None:
    async def story(client: AsyncClient) -> None:
        async def caller(number: int) -> None:
            for call in range(50):
                await (change if (number + call * 37) % 100 < changes else read)(client)

        await asyncio.gather(*map(caller, range(128)))

    run(voters, story, spreads=True)
    work = [voter.work() for voter in voters]
    assert max(work) < 1.15 * min(work)
    reads = [len(one) for voter in voters for one in voter.requests if "GetAccount" in one]
    assert sum(reads) / len(reads) >= 30


@pytest.mark.usefixtures("patient")
def test_a_leader_with_many_changes_is_still_measured(voters: list[Voter]) -> None:
    async def story(client: AsyncClient) -> None:
        for _ in range(100):
            await asyncio.gather(change(client), read(client))

    run(voters, story, spreads=True)
    assert 2 <= voters[0].requests.count(["GetAccount"]) <= 4


def test_a_frozen_voter_fails_no_read(voters: list[Voter]) -> None:
    async def story(client: AsyncClient) -> None:
        voters[1].thawed.clear()
        reads: list[Awaitable[Any]] = []
        while not voters[1].requests:
            reads += await one_by_one(20, lambda: read(client))
        await asyncio.gather(*reads)

    run(voters, story, spreads=True)
