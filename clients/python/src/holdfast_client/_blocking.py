"""The blocking client: the one for asyncio, on an event loop in a background thread.

The calls of all threads meet on that loop, and so share batches.
"""

import functools
import os
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from typing import Any, Concatenate, ParamSpec, Self, TypeVar, Unpack

from . import _process, v1
from ._async import AsyncAccounts, AsyncClient, AsyncItems, Update
from ._calls import Options, Request
from ._config import Config
from ._observe import current_trace, given_trace
from ._values import Account

P = ParamSpec("P")
R = TypeVar("R")


class _Blocking:
    def __init__(self, inner: Any, config: Config) -> None:
        self._inner, self._config = inner, config

    def _wait(self, work: Callable[[], Awaitable[R]]) -> R:
        trace = current_trace(self._config.traceparent)

        async def run() -> R:
            given_trace.set(trace)
            return await work()

        return _process.wait(run())

    def _iterate(self, start: Callable[[], AsyncGenerator[R, None]]) -> Generator[R, None, None]:
        # If the caller leaves early, asyncio closes `source` on its loop once it is unreferenced.
        source: AsyncGenerator[R, None] | None = None
        pid = os.getpid()

        async def step() -> list[R]:
            nonlocal source
            source = source or start()
            async for one in source:
                return [one]
            return []

        while found := self._wait(step):
            yield found[0]
            if pid != os.getpid():
                raise RuntimeError("this iteration began before a fork: begin one in this process")


def _blocking(
    method: Callable[Concatenate[Any, P], Awaitable[R]],
) -> Callable[Concatenate[Any, P], R]:
    @functools.wraps(method)
    def call(self: _Blocking, /, *args: P.args, **kwargs: P.kwargs) -> R:
        return self._wait(lambda: method(self._inner, *args, **kwargs))

    return call


def _iterating(
    method: Callable[Concatenate[Any, P], AsyncGenerator[R, None]],
) -> Callable[Concatenate[Any, P], Generator[R, None, None]]:
    @functools.wraps(method)
    def call(self: _Blocking, /, *args: P.args, **kwargs: P.kwargs) -> Generator[R, None, None]:
        return self._iterate(lambda: method(self._inner, *args, **kwargs))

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
        run several times. It runs on the caller's thread, and may use the client.
        """
        update = Update(self._inner, id, context)
        while True:
            edit = self._wait(update.read)
            if stored := self._wait(functools.partial(update.store, edit, change(edit.draft))):
                return stored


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

    Without a `config`, it reads the HOLDFAST_ variables. It connects with its first call.
    A forked child opens its own connections, unless a call or a watch was in progress at the fork.
    """

    _inner: AsyncClient

    def __init__(self, config: Config | None = None) -> None:
        inner = AsyncClient(config)
        super().__init__(inner, inner.config)
        self.config, self.realm, self.name = inner.config, inner.realm, inner.name
        self.accounts = Accounts(inner.accounts, self.config)
        self.items = Items(inner.items, self.config)

    def call(self, request: Request[R], **options: Unpack[Options]) -> R:
        """Calls the method that takes this request. A change gets a request ID if it has none."""
        return self._wait(lambda: self._inner.call(request, **options))

    def pages(self, request: Request[R], **options: Unpack[Options]) -> Generator[R, None, None]:
        """All responses of a method that lists or searches. The timeout is for each page."""
        return self._iterate(lambda: self._inner.pages(request, **options))

    def stream(self, request: Request[R], **options: Unpack[Options]) -> Generator[R, None, None]:
        """The messages of a stream, such as an export. It raises an error if it breaks."""
        return self._iterate(lambda: self._inner.stream(request, **options))

    watch = _iterating(AsyncClient.watch)
    close = _blocking(AsyncClient.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
