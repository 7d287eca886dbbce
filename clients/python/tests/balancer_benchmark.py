"""Prints how soon calls succeed again after a balancer has dropped a node without a quorum.

Usage, on Linux: balancer_benchmark.py [COMMAND OF A DRIVER]

The driver decides which library is measured (tests/stories/clients/driver.rs). The default is
Python's. It reads and writes through one balanced address, in front of three real nodes. The links
between its node and the other two fall silent. The balancer then sends new connections elsewhere,
and leaves the old ones open. HOLDFAST_BIN names the program `holdfast`.
"""

import asyncio
import itertools
import os
import socket
import sys
import tempfile
import time
import uuid
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, closing, suppress
from pathlib import Path
from typing import Any

from proxy import Proxy

from holdfast_client import AsyncClient, Config, v1

NODES, PORTS = (1, 2, 3), ("client", "admin", "peer", "metrics")
STEP_S = 0.05
ENVIRONMENT = {name: text for name, text in os.environ.items() if not name.startswith("HOLDFAST_")}


@asynccontextmanager
async def running(*command: str, **options: Any) -> AsyncIterator[Process]:
    process = await asyncio.create_subprocess_exec(*command, **options)
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


def calls_from(process: Process, port: int) -> bool:
    """All nodes call a peer at the same address, so only the socket's owner tells them apart."""
    rows = map(str.split, Path(f"/proc/{process.pid}/net/tcp").read_text().splitlines())
    sockets = {f"socket:[{row[9]}]" for row in rows if row[1].endswith(f":{port:04X}")}
    for file in Path(f"/proc/{process.pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            if os.readlink(file) in sockets:
                return True
    return False


class Cluster:
    """Nodes that reach each other through relays."""

    def __init__(self) -> None:
        self.cut_off: int | None = None
        self._processes: dict[int, Process] = {}
        self._relays: set[asyncio.Task[None]] = set()
        self._addresses: dict[tuple[int, str], tuple[str, int]] = {}
        # Outgoing connections use 127.0.0.1, so they cannot take one of these ports.
        with ExitStack() as taken:
            for key in itertools.product(NODES, (*PORTS, "relay")):
                free = taken.enter_context(socket.create_server(("127.0.0.2", 0)))
                self._addresses[key] = free.getsockname()

    def address(self, node: int, port: str) -> str:
        return "{}:{}".format(*self._addresses[node, port])

    async def start(self, stack: AsyncExitStack) -> None:
        folder, cluster_id = Path(stack.enter_context(tempfile.TemporaryDirectory())), uuid.uuid4()
        members = ", ".join(
            f"{{ id = {node}, peer = '{self.address(node, 'relay')}', "
            f"client = '{self.address(node, 'client')}', admin = '{self.address(node, 'admin')}' }}"
            for node in NODES
        )
        for node in NODES:
            listen = ", ".join(f"{port} = '{self.address(node, port)}'" for port in PORTS)
            (config := folder / f"{node}.toml").write_text(f"""
                node = {{ id = {node}, data_dir = '{folder}/{node}' }}
                cluster = {{ id = '{cluster_id}', initial_members = [{members}] }}
                listen = {{ {listen} }}
                limits = {{ memory_budget_mib = 512 }}
                disk = {{ ballast_mib = 0 }}
                log = {{ level = 'off' }}
            """)
            program = os.environ.get("HOLDFAST_BIN", "holdfast")
            serve = running(program, "serve", "--config", str(config), env=ENVIRONMENT)
            self._processes[node] = await stack.enter_async_context(serve)
        for node in NODES:
            stack.enter_context(closing(await self._open_relay(node)))

    async def leader(self) -> int:
        config = Config([self.address(1, "client")], admin_endpoints=[self.address(1, "admin")])
        async with AsyncClient(config) as client:
            return (await client.call(v1.GetStatusRequest())).shards[0].leader_node_id

    async def await_readyz(self, node: int, status: int) -> None:
        while True:
            with suppress(ConnectionRefusedError):
                reader, writer = await asyncio.open_connection(*self._addresses[node, "metrics"])
                with closing(writer):
                    writer.write(b"GET /readyz HTTP/1.0\r\n\r\n")
                    if int((await reader.read()).split()[1]) == status:
                        return
            await asyncio.sleep(STEP_S)

    async def _open_relay(self, node: int) -> asyncio.Server:
        async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            port = writer.get_extra_info("peername")[1]
            with closing(writer), suppress(OSError):
                ends = {node, *(one for one in NODES if calls_from(self._processes[one], port))}
                answers, requests = await asyncio.open_connection(*self._addresses[node, "peer"])
                there, back = self._pipe(reader, requests, ends), self._pipe(answers, writer, ends)
                await asyncio.gather(there, back)

        return await asyncio.start_server(
            lambda reader, writer: self._relays.add(asyncio.create_task(relay(reader, writer))),
            *self._addresses[node, "relay"],
        )

    async def _pipe(
        self, source: asyncio.StreamReader, sink: asyncio.StreamWriter, ends: set[int]
    ) -> None:
        with closing(sink):
            while data := await source.read(1 << 16):
                if self.cut_off not in ends:
                    sink.write(data)


class Calls:
    """Begins a call at each step, whether or not the earlier ones have ended."""

    def __init__(self, driver: Process) -> None:
        assert driver.stdin and driver.stdout
        self._commands, self._answers = driver.stdin, driver.stdout
        self.begun = 0
        self.succeeded_at: dict[int, float] = {}
        self.failures: dict[int, bytes] = {}

    async def send(self) -> None:
        while True:
            tag = self.begun
            command = f"create a{tag} a{tag}@example.com" if tag % 2 else "get a1"
            self._commands.write(f"{tag} {command}\n".encode())
            self.begun += 1
            await asyncio.sleep(STEP_S)

    async def receive(self) -> None:
        async for line in self._answers:
            tag, result, *_ = line.split()
            if result == b"ok":
                self.succeeded_at[int(tag)] = time.monotonic()
            else:
                self.failures[int(tag)] = line
        raise RuntimeError("the driver has ended")

    async def await_first(self, count: int) -> None:
        while set(range(count)).difference(self.succeeded_at, self.failures):
            await asyncio.sleep(STEP_S)


async def measure(stack: AsyncExitStack, role: str, drop: str) -> str:
    """The figures of the calls that began between the cut and the first success after it."""
    cluster = Cluster()
    await cluster.start(stack)
    await asyncio.gather(*(cluster.await_readyz(node, 200) for node in NODES))
    leader = await cluster.leader()
    follower, other = (node for node in NODES if node != leader)
    node = leader if role == "leader" else follower
    balancer = stack.enter_context(Proxy(cluster.address(node, "client")))
    settings = {"HOLDFAST_ENDPOINTS": balancer.address, "HOLDFAST_ENDPOINTS_ONLY": "true"}
    command = sys.argv[1:] or [sys.executable, str(Path(__file__).with_name("driver.py"))]
    driver = running(*command, env=ENVIRONMENT | settings, stdin=PIPE, stdout=PIPE)
    calls = Calls(await stack.enter_async_context(driver))
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(calls.send()), group.create_task(calls.receive())]
        await calls.await_first(1)
        await calls.await_first(calls.begun + 20)
        if calls.failures:
            raise RuntimeError(f"calls have failed before the cut: {calls.failures}")
        cluster.cut_off, first = node, calls.begun
        if drop == "by /readyz":
            await cluster.await_readyz(node, 503)
        balancer.target, dropped_at = cluster.address(other, "client"), time.monotonic()
        while max(calls.succeeded_at) < first:
            await asyncio.sleep(STEP_S)
        await calls.await_first(end := calls.begun)
        for task in tasks:
            task.cancel()
    times = [at - dropped_at for tag, at in calls.succeeded_at.items() if first <= tag < end]
    return f"{min(times):11.2f} s{max(times):17.2f} s  {len(calls.failures)} of {end - first}"


async def main() -> None:
    print("The times count from the drop.")
    print("cut off   dropped     first success  last waiting call  failed")
    for drop, role in itertools.product(("by /readyz", "at once"), ("follower", "leader")):
        async with AsyncExitStack() as stack, asyncio.timeout(120):
            figures = await measure(stack, role, drop)
        print(f"{role:10}{drop:12}{figures}", flush=True)


if __name__ == "__main__":
    asyncio.run(main())
