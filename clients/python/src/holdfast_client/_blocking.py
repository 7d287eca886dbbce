"""The blocking client: the one for asyncio, on an event loop in a background thread.

The calls of all threads meet on that loop, and so share batches.
"""

import functools
import os
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from datetime import timedelta
from typing import Any, Concatenate, Self, Unpack

from . import _process, v1
from ._accounts import AccountUpdate, AsyncAccounts
from ._async import AsyncClient
from ._calls import Options, Request
from ._codes import AsyncCodes
from ._config import Config
from ._consents import AsyncConsents
from ._credentials import AsyncCredentials
from ._items import AsyncItems, ItemUpdate
from ._logins import AsyncLogins
from ._observe import current_trace, given_trace
from ._records import LoginRecord, Proof
from ._sessions import AsyncSessions, BegunSession
from ._tokens import Token
from ._transaction import Steps, TransactionResult
from ._values import Account, Item


class _Blocking:
    def __init__(self, inner: Any, config: Config) -> None:
        self._inner, self._config = inner, config

    def _wait[R](self, work: Callable[[], Awaitable[R]]) -> R:
        trace = current_trace(self._config.traceparent)

        async def run() -> R:
            given_trace.set(trace)
            return await work()

        return _process.wait(run())

    def _iterate[R](self, start: Callable[[], AsyncGenerator[R]]) -> Generator[R]:
        # If the caller leaves early, asyncio closes `source` on its loop once it is unreferenced.
        source: AsyncGenerator[R] | None = None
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


def _blocking[**P, R](
    method: Callable[Concatenate[Any, P], Awaitable[R]],
) -> Callable[Concatenate[Any, P], R]:
    @functools.wraps(method)
    def call(self: _Blocking, /, *args: P.args, **kwargs: P.kwargs) -> R:
        return self._wait(lambda: method(self._inner, *args, **kwargs))

    return call


def _iterating[**P, R](
    method: Callable[Concatenate[Any, P], AsyncGenerator[R]],
) -> Callable[Concatenate[Any, P], Generator[R]]:
    @functools.wraps(method)
    def call(self: _Blocking, /, *args: P.args, **kwargs: P.kwargs) -> Generator[R]:
        return self._iterate(lambda: method(self._inner, *args, **kwargs))

    return call


class Accounts(_Blocking):
    """The accounts of the client's realm."""

    create = _blocking(AsyncAccounts.create)
    get = _blocking(AsyncAccounts.get)
    lookup = _blocking(AsyncAccounts.lookup)
    delete = _blocking(AsyncAccounts.delete)
    lookup_external = _blocking(AsyncAccounts.lookup_external)
    undelete = _blocking(AsyncAccounts.undelete)
    restrict = _blocking(AsyncAccounts.restrict)
    unrestrict = _blocking(AsyncAccounts.unrestrict)
    secure = _blocking(AsyncAccounts.secure)
    merge = _blocking(AsyncAccounts.merge)
    add_identifier = _blocking(AsyncAccounts.add_identifier)
    replace_identifier = _blocking(AsyncAccounts.replace_identifier)
    verify_identifier = _blocking(AsyncAccounts.verify_identifier)
    remove_identifier = _blocking(AsyncAccounts.remove_identifier)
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
        update = AccountUpdate(self._inner._client, context)
        while True:
            edit = self._wait(lambda: update.read(id))
            if stored := self._wait(functools.partial(update.store, edit, change(edit.draft))):
                return stored


class Items(_Blocking):
    """The items of accounts and the realm. With an `etag`, a change needs an item that has it."""

    get = _blocking(AsyncItems.get)
    put = _blocking(AsyncItems.put)
    delete = _blocking(AsyncItems.delete)
    take = _blocking(AsyncItems.take)
    increment = _blocking(AsyncItems.increment)
    lookup = _blocking(AsyncItems.lookup)
    take_by_key = _blocking(AsyncItems.take_by_key)
    replace = _blocking(AsyncItems.replace)
    touch = _blocking(AsyncItems.touch)
    remove_expiry = _blocking(AsyncItems.remove_expiry)
    clear = _blocking(AsyncItems.clear)
    list = _iterating(AsyncItems.list)

    def update(
        self,
        account_id: str,
        collection: str,
        key: str,
        edit: Callable[[Any], object],
        *,
        context: v1.RequestContext | None = None,
    ) -> Item | None:
        """Stores what `edit` returns for the item's value, and keeps the expiry. None: it is gone.

        If another caller was first, this begins again, until the client's timeout. So `edit` may
        run several times. It runs on the caller's thread, and may use the client.
        """
        update = ItemUpdate(self._inner._client, context)
        while read := self.get(account_id, collection, key):
            store = functools.partial(update.store, read, edit(read.value))
            if stored := self._wait(store):
                return stored
        return None


class Logins(_Blocking):
    find = _blocking(AsyncLogins.find)
    find_by_id = _blocking(AsyncLogins.find_by_id)
    find_by_passkey = _blocking(AsyncLogins.find_by_passkey)
    find_external = _blocking(AsyncLogins.find_external)
    redeem = _blocking(AsyncLogins.redeem)
    pend = _blocking(AsyncLogins.pend)
    pending = _blocking(AsyncLogins.pending)
    succeeded = _blocking(AsyncLogins.succeeded)
    complete = _blocking(AsyncLogins.complete)
    failed = _blocking(AsyncLogins.failed)


class Sessions(_Blocking):
    """The sessions of one collection. A token may be any text, or None for a missing cookie."""

    _inner: AsyncSessions

    begin = _blocking(AsyncSessions.begin)
    check = _blocking(AsyncSessions.check)
    extend = _blocking(AsyncSessions.extend)
    save = _blocking(AsyncSessions.save)
    refresh = _blocking(AsyncSessions.refresh)
    rotate = _blocking(AsyncSessions.rotate)
    list = _blocking(AsyncSessions.list)
    end = _blocking(AsyncSessions.end)
    end_by_id = _blocking(AsyncSessions.end_by_id)
    end_others = _blocking(AsyncSessions.end_others)
    end_everywhere = _blocking(AsyncSessions.end_everywhere)
    required = _blocking(AsyncSessions.required)

    def finish(
        self,
        pending_login: Token,
        check: Callable[[LoginRecord], Proof | None],
        value: Any,
        *,
        ttl: timedelta | None = None,
    ) -> BegunSession | None:
        """Begins the session of a token from `logins.pend`, if `check` proves the second factor.

        Any other result of `check`, also an exception, counts as a wrong guess. None: the factor is
        wrong or used, the token has ended, or the account is locked. `check` runs on the caller's
        thread, and may use the client.
        """
        inner = self._inner
        if not (record := self._wait(lambda: inner._client.logins.pending(pending_login))):
            return None
        try:
            proof = check(record)
        except Exception:
            self._wait(lambda: inner._count_guess(record))
            raise
        return self._wait(lambda: inner._finish(record, proof, value, ttl))

    def kept(self, token: Token) -> v1.KeptSession:
        """Like `required` without a call, but the change works even if the session has ended."""
        return self._inner.kept(token)


class Credentials(_Blocking):
    add = _blocking(AsyncCredentials.add)
    replace = _blocking(AsyncCredentials.replace)
    rehash = _blocking(AsyncCredentials.rehash)
    rename = _blocking(AsyncCredentials.rename)
    revoke = _blocking(AsyncCredentials.revoke)
    list = _blocking(AsyncCredentials.list)
    set_password = _blocking(AsyncCredentials.set_password)


class Codes(_Blocking):
    create = _blocking(AsyncCodes.create)
    redeem = _blocking(AsyncCodes.redeem)


class Consents(_Blocking):
    grant = _blocking(AsyncConsents.grant)
    withdraw = _blocking(AsyncConsents.withdraw)
    granted = _blocking(AsyncConsents.granted)
    history = _blocking(AsyncConsents.history)
    keys = _blocking(AsyncConsents.keys)


class Transaction(Steps):
    def commit(self, **options: Unpack[Options]) -> TransactionResult:
        """Sends the steps. An error's `metadata["part"]` counts accounts by their first step."""
        return _Blocking(self, self._client.config)._wait(lambda: self._commit(options))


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
        self.logins = Logins(inner.logins, self.config)
        self.credentials = Credentials(inner.credentials, self.config)
        self.codes = Codes(inner.codes, self.config)
        self.consents = Consents(inner.consents, self.config)

    def sessions(self, collection: str) -> Sessions:
        """The sessions of a collection that is declared with `--sessions`."""
        return Sessions(self._inner.sessions(collection), self.config)

    def transaction(self) -> Transaction:
        """Collects conditions and changes in up to 25 accounts. `commit` makes all or none."""
        return Transaction(self._inner)

    def call[R](self, request: Request[R], **options: Unpack[Options]) -> R:
        """Calls the method that takes this request. A change gets a request ID if it has none."""
        return self._wait(lambda: self._inner.call(request, **options))

    def pages[R](self, request: Request[R], **options: Unpack[Options]) -> Generator[R]:
        """All responses of a method that lists or searches. The timeout is for each page."""
        return self._iterate(lambda: self._inner.pages(request, **options))

    def stream[R](self, request: Request[R], **options: Unpack[Options]) -> Generator[R]:
        """The messages of a stream, such as an export. It raises an error if it breaks."""
        return self._iterate(lambda: self._inner.stream(request, **options))

    watch = _iterating(AsyncClient.watch)
    close = _blocking(AsyncClient.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
