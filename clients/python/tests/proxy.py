"""A balancer and stand-ins for nodes, on loopback."""

import asyncio
import contextlib
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Literal, Self

import grpc
from google.rpc import error_details_pb2, status_pb2

from holdfast_client import v1

_BATCH = "/holdfast.v1.BatchService/Batch"
_DETAILS = "grpc-status-details-bin"


def eventually(holds: Callable[[], object]) -> None:
    end = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < end
        time.sleep(0.02)


class Proxy:
    """Sends each new connection to `target`. Without a target, it accepts and stays silent."""

    def __init__(self, target: str | None, tls: ssl.SSLContext | None = None) -> None:
        self.target, self.accepted, self.open = target, 0, 0
        self.frozen = 0
        """So many of the first connections pass nothing on."""
        self._tls, self._socket = tls, socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._socket.getsockname()[1]}"
        self._writers: list[asyncio.StreamWriter] = []
        self._loop, self._stop = asyncio.new_event_loop(), asyncio.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()

    def cut(self) -> None:
        self._loop.call_soon_threadsafe(self._abort)

    def _abort(self) -> None:
        while self._writers:
            self._writers.pop().transport.abort()

    def _run(self) -> None:
        async def serve() -> None:
            server = await asyncio.start_server(self._accept, sock=self._socket, ssl=self._tls)
            await self._stop.wait()
            server.close()
            self._abort()

        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            runner.run(serve())

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        async def pipe(source: asyncio.StreamReader, sink: asyncio.StreamWriter | None) -> None:
            with contextlib.suppress(OSError):
                while data := await source.read(1 << 16):
                    if sink and number > self.frozen:
                        sink.write(data)
            (sink or writer).close()

        number = self.accepted = self.accepted + 1
        self.open += 1
        self._writers.append(writer)
        with contextlib.suppress(asyncio.CancelledError):
            if self.target:
                host, port = self.target.split(":")
                answers, requests = await asyncio.open_connection(host, port)
                self._writers.append(requests)
                await asyncio.gather(pipe(reader, requests), pipe(answers, writer))
            else:
                await pipe(reader, None)
        self.open -= 1


class StandIn(grpc.GenericRpcHandler):
    """Passes calls on to a real node, and advertises another address. It can lose its quorum."""

    def __init__(self, node: grpc.Channel, advertised: str) -> None:
        self._node, self._advertised = node, advertised
        self.address, self.has_quorum = "", True
        self.seen: list[tuple[str, object]] = []
        """The method and the traceparent of each call."""
        self.batches: Literal["passed", "unknown", "broken", "cut short"] = "passed"
        """An old server does not know them. The last two kinds take effect, and get no answers."""
        self.batch_count = 0

    def _batch(self, request: bytes, context: Any) -> Iterator[bytes]:
        self.batch_count += 1
        if self.batches == "unknown":
            context.abort(grpc.StatusCode.UNIMPLEMENTED, "")
        for call in v1.BatchRequest.FromString(request).calls:
            self.seen.append((call.method.rpartition("/")[2], call.traceparent or None))
        send: grpc.UnaryStreamMultiCallable[bytes, bytes] = self._node.unary_stream(_BATCH)
        for response in map(v1.BatchResponse.FromString, send(request)):
            if self.batches != "passed":
                response.Clear()
            for answer in response.answers:
                answer.leader = self._advertised
            yield response.SerializeToString()
        if self.batches == "broken":
            context.abort(grpc.StatusCode.PERMISSION_DENIED, "this would mean no effect")

    def service(self, details: grpc.HandlerCallDetails) -> Any:
        if details.method == _BATCH:
            return grpc.unary_stream_rpc_method_handler(self._batch)

        def handle(request: bytes, context: Any) -> Any:
            method = details.method.rpartition("/")[2]
            self.seen.append((method, dict(details.invocation_metadata).get("traceparent")))
            leader = ("holdfast-leader", self._advertised)
            if not self.has_quorum:
                status = status_pb2.Status()
                info = error_details_pb2.ErrorInfo(domain="holdfast.v1", reason="NO_LEADER")
                status.details.add().Pack(info)
                context.set_trailing_metadata([(_DETAILS, status.SerializeToString())])
                context.abort(grpc.StatusCode.UNAVAILABLE, "no leader")
            context.send_initial_metadata([leader])
            if method == "ListNodes":
                near = v1.NodeEndpoint(address=self._advertised, location={"zone": "a"})
                return v1.ListNodesResponse(nodes=[near]).SerializeToString()
            send: grpc.UnaryUnaryMultiCallable[bytes, bytes] = self._node.unary_unary(
                details.method
            )
            try:
                return send(request)
            except grpc.RpcError as error:
                kept = [one for one in error.trailing_metadata() if one.key == _DETAILS]
                context.set_trailing_metadata([*kept, leader])
                return context.abort(error.code(), error.details())

        return grpc.unary_unary_rpc_method_handler(handle)


@contextlib.contextmanager
def stand_in(node: str, advertised: str = "") -> Iterator[StandIn]:
    with grpc.insecure_channel(node, [("grpc.enable_http_proxy", 0)]) as channel:
        handler = StandIn(channel, advertised)
        server = grpc.server(ThreadPoolExecutor(4), [handler])
        handler.address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        server.start()
        try:
            yield handler
        finally:
            server.stop(None).wait()
