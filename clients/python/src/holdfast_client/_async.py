"""The client for asyncio: any method of the API, and the typed calls."""

import asyncio
import math
import os
import time
from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import replace
from typing import Any, Self, Unpack

from grpc import StatusCode as Code

from . import _forks, v1
from ._accounts import AsyncAccounts
from ._caller import Caller
from ._calls import Call, Options, Request, backoff
from ._codes import AsyncCodes
from ._config import Config
from ._consents import AsyncConsents
from ._credentials import AsyncCredentials
from ._errors import HoldfastError, invalid
from ._items import AsyncItems
from ._logins import AsyncLogins
from ._observe import log
from ._sessions import AsyncSessions
from ._transaction import AsyncTransaction
from ._values import key_of


class AsyncClient:
    """A connection to a cluster. Keep one for all tasks of an event loop.

    Without a `config`, it reads the HOLDFAST_ variables. It connects with its first call.
    """

    def __init__(self, config: Config | None = None) -> None:
        self.config = config or Config.from_env()
        self.realm = f"realms/{self.config.realm}"
        """The realm's name, for the `parent` of requests."""
        self.accounts = AsyncAccounts(self)
        self.items = AsyncItems(self)
        self.logins = AsyncLogins(self)
        self.credentials = AsyncCredentials(self)
        self.codes = AsyncCodes(self)
        self.consents = AsyncConsents(self)
        self._pid, self._own_caller = os.getpid(), Caller(self.config)

    def sessions(self, collection: str) -> AsyncSessions:
        """The sessions of a collection that is declared with `--sessions`."""
        return AsyncSessions(self, collection)

    def transaction(self) -> AsyncTransaction:
        """Collects conditions and changes in up to 25 accounts. `commit` makes all or none."""
        return AsyncTransaction(self)

    async def call[R](self, request: Request[R], **options: Unpack[Options]) -> R:
        """Calls the method that takes this request. A change gets a request ID if it has none."""
        response: R = await self._caller.unary(Call(request, options, self.config))
        return response

    async def pages[R](self, request: Request[R], **options: Unpack[Options]) -> AsyncGenerator[R]:
        """All responses of a method that lists or searches. The timeout is for each page."""
        page: Any = type(request)()
        page.CopyFrom(request)
        while True:
            response = await self.call(page, **options)
            page.page_token = response.next_page_token
            yield response
            if not page.page_token:
                return

    def stream[R](self, request: Request[R], **options: Unpack[Options]) -> AsyncGenerator[R]:
        """The messages of a stream, such as an export. It raises an error if it breaks."""
        return self._caller.stream(Call(request, options, self.config))

    async def watch(
        self, request: v1.WatchAccountsRequest | None = None, **options: Unpack[Options]
    ) -> AsyncGenerator[v1.WatchAccountsResponse]:
        """Follows the changes of the realm, by default from now. No change is missed or repeated.

        Store each message's `cursor` once its changes are processed. A stream that breaks or falls
        silent is resumed on another node, however long that takes. The option `timeout` limits that
        time. A watch from now must open within the client's timeout, or it would begin later.
        Once it has opened, it also waits for a token that is missing or has expired.
        """
        position = v1.WatchAccountsRequest(parent=self.realm)
        position.MergeFrom(request or v1.WatchAccountsRequest())
        # Until a token has worked, its absence is more likely a wrong setting than an outage.
        failures, wait_until = 0, -math.inf
        while True:
            opened = False
            try:
                async with aclosing(self.stream(position, **options)) as messages:
                    async for message in messages:
                        opened, failures, position.cursor = True, 0, message.cursor
                        yield message
            except HoldfastError as error:
                is_patient = position.WhichOneof("start") and "timeout" not in options
                may_wait = time.monotonic() < wait_until and not self._caller.channels.closed
                awaits_token = _lacks_token(error) and (opened or may_wait)
                if not (awaits_token or (error.retryable and (opened or is_patient))):
                    raise
                if not opened:
                    log.warning("the watch of %s keeps trying: %s", position.parent, error)
            if opened:
                wait_until = time.monotonic() + options.get("timeout", math.inf)
            failures += 1
            await asyncio.sleep(backoff(failures))

    def name(self, account_id: str, collection: str | None = None, key: str | None = None) -> str:
        """The name of an account, a collection or an item, for requests."""
        if not isinstance(account_id, str):
            raise TypeError(f"an account ID must be a string, not {type(account_id).__name__}")
        # Such a part could turn the name into that of something else.
        for field, part in (("account_id", account_id), ("collection", collection or "")):
            if "/" in part:
                raise invalid(field, "must not contain a slash")
        # Unlike a format, `+` takes the value of an Enum, as the fields of a request do.
        name = self.realm + "/accounts/" + account_id
        name += "" if collection is None else "/collections/" + collection
        return name if key is None else f"{name}/items/{key_of(key)}"

    async def close(self) -> None:
        self._caller.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    @property
    def _caller(self) -> Caller:
        """A forked child has neither the threads nor the connections of its parent's calls."""
        if self._pid != os.getpid() and not self._own_caller.channels.closed:
            _forks.inherited.append(self._own_caller)
            config = replace(self.config, cluster=self._own_caller.wire.cluster)
            self._own_caller, self._pid = Caller(config), os.getpid()
        return self._own_caller


def _lacks_token(error: HoldfastError) -> bool:
    """Whether the source of tokens has given none, or one that has expired."""
    is_missing = error.code == Code.UNAUTHENTICATED and not error.reason
    return is_missing or error.reason == "TOKEN_EXPIRED"
