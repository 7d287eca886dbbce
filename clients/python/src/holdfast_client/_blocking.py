"""The blocking client: the one for asyncio, on an event loop in a background thread.

The calls of all threads meet on that loop, and so share batches.
"""

import asyncio
import functools
import os
import threading
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from typing import Any, Concatenate, ParamSpec, Self, TypeVar, Unpack

from . import v1
from ._async import AsyncAccounts, AsyncClient, AsyncItems
from ._calls import Options, Request
from ._config import Config
from ._values import Account

P = ParamSpec("P")
R = TypeVar("R")

_loops: dict[int, asyncio.AbstractEventLoop] = {}
_loops_lock = threading.Lock()


def _loop() -> asyncio.AbstractEventLoop:
    """The loop of this process. A forked worker has not inherited its parent's thread."""
    with _loops_lock:
        if (pid := os.getpid()) not in _loops:
            _loops[pid] = asyncio.new_event_loop()
            threading.Thread(target=_loops[pid].run_forever, name="holdfast", daemon=True).start()
        return _loops[pid]


def _wait(work: Awaitable[R]) -> R:
    async def run() -> R:
        return await work

    future = asyncio.run_coroutine_threadsafe(run(), _loop())
    try:
        return future.result()
    finally:
        future.cancel()


def _iterate(source: AsyncGenerator[R, None]) -> Generator[R, None, None]:
    # If the caller leaves early, asyncio closes `source` on its loop once it is unreferenced.
    async def step() -> list[R]:
        async for one in source:
            return [one]
        return []

    while found := _wait(step()):
        yield found[0]


class _Blocking:
    def __init__(self, inner: Any) -> None:
        self._inner = inner


def _blocking(
    method: Callable[Concatenate[Any, P], Awaitable[R]],
) -> Callable[Concatenate[Any, P], R]:
    @functools.wraps(method)
    def call(self: _Blocking, /, *args: P.args, **kwargs: P.kwargs) -> R:
        return _wait(method(self._inner, *args, **kwargs))

    return call


def _iterating(
    method: Callable[Concatenate[Any, P], AsyncGenerator[R, None]],
) -> Callable[Concatenate[Any, P], Generator[R, None, None]]:
    @functools.wraps(method)
    def call(self: _Blocking, /, *args: P.args, **kwargs: P.kwargs) -> Generator[R, None, None]:
        return _iterate(method(self._inner, *args, **kwargs))

    return call


class Accounts(_Blocking):
    """The accounts of the client's realm. The calls of concurrent threads share batches."""

    create = _blocking(AsyncAccounts.create)
    get = _blocking(AsyncAccounts.get)
    lookup = _blocking(AsyncAccounts.lookup)
    delete = _blocking(AsyncAccounts.delete)
    list = _iterating(AsyncAccounts.list)

    def update(
        self,
        id: str,
        change: Callable[[Account], object],
        *,
        context: v1.RequestContext | None = None,
    ) -> Account:
        """Reads the account, lets `change` alter it in place, and stores the difference.

        If another caller was first, this begins again, until the client's timeout. So `change` may
        run several times. It runs in another thread, and may use the client.
        """
        inner: AsyncAccounts = self._inner
        return _wait(inner.update(id, lambda one: asyncio.to_thread(change, one), context=context))


class Items(_Blocking):
    """The items under accounts. The gets, puts and deletes of concurrent threads share batches."""

    get = _blocking(AsyncItems.get)
    put = _blocking(AsyncItems.put)
    delete = _blocking(AsyncItems.delete)
    take = _blocking(AsyncItems.take)
    increment = _blocking(AsyncItems.increment)
    list = _iterating(AsyncItems.list)


class Client(_Blocking):
    """A connection to a cluster. Keep one for all threads of a process.

    Without a `config`, it reads the HOLDFAST_ variables. It connects with its first call, so a
    server may create it before it forks its workers.
    """

    _inner: AsyncClient

    def __init__(self, config: Config | None = None) -> None:
        super().__init__(AsyncClient(config))
        self.config, self.realm, self.name = self._inner.config, self._inner.realm, self._inner.name
        self.accounts = Accounts(self._inner.accounts)
        self.items = Items(self._inner.items)

    def call(self, request: Request[R], **options: Unpack[Options]) -> R:
        """Calls the method that takes this request. A change gets a request ID if it has none."""
        return _wait(self._inner.call(request, **options))

    def pages(self, request: Request[R], **options: Unpack[Options]) -> Generator[R, None, None]:
        """All responses of a method that lists or searches. The timeout is for each page."""
        return _iterate(self._inner.pages(request, **options))

    def stream(self, request: Request[R], **options: Unpack[Options]) -> Generator[R, None, None]:
        """The messages of a stream, such as an export. It raises an error if it breaks."""
        return _iterate(self._inner.stream(request, **options))

    watch = _iterating(AsyncClient.watch)
    close = _blocking(AsyncClient.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
