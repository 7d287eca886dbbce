"""The client for asyncio: any method of the API, and short forms for accounts and items."""

import asyncio
import inspect
import os
import time
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing
from datetime import timedelta
from typing import Any, Self, TypeVar, Unpack

from . import _forks, _gather, v1
from ._caller import Caller
from ._calls import TIMEOUT_S, Call, Options, Request, backoff
from ._config import Config
from ._edit import Edit
from ._errors import ConflictError, HoldfastError, NotFoundError, invalid
from ._gather import Gather, Kind
from ._observe import is_sampled, log
from ._values import Account, Item, Value, attributes_of, item_write

R = TypeVar("R")

_ABSENT = {"ACCOUNT_NOT_FOUND", "ACCOUNT_PURGED", "IDENTIFIER_NOT_FOUND", "ITEM_NOT_FOUND"}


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
        self._pid, self._own_caller = os.getpid(), Caller(self.config)
        self._gathers: dict[Kind, Gather] = {}

    async def call(self, request: Request[R], **options: Unpack[Options]) -> R:
        """Calls the method that takes this request. A change gets a request ID if it has none."""
        response: R = await self._caller.unary(Call(request, options, self.config))
        return response

    async def pages(
        self, request: Request[R], **options: Unpack[Options]
    ) -> AsyncGenerator[R, None]:
        """All responses of a method that lists or searches. The timeout is for each page."""
        page: Any = type(request)()
        page.CopyFrom(request)
        while True:
            response = await self.call(page, **options)
            page.page_token = response.next_page_token
            yield response
            if not page.page_token:
                return

    def stream(self, request: Request[R], **options: Unpack[Options]) -> AsyncGenerator[R, None]:
        """The messages of a stream, such as an export. It raises an error if it breaks."""
        return self._caller.stream(Call(request, options, self.config))

    async def watch(
        self, request: v1.WatchAccountsRequest | None = None, **options: Unpack[Options]
    ) -> AsyncGenerator[v1.WatchAccountsResponse, None]:
        """Follows the changes of the realm, by default from now. No change is missed or repeated.

        Store each message's `cursor` once its changes are processed. A stream that breaks or falls
        silent is resumed on another node, however long that takes. The option `timeout` limits that
        time. A watch from now must open within the client's timeout, or it would begin later.
        """
        position = v1.WatchAccountsRequest(parent=self.realm)
        position.MergeFrom(request or v1.WatchAccountsRequest())
        failures = 0
        while True:
            opened = False
            try:
                async with aclosing(self.stream(position, **options)) as messages:
                    async for message in messages:
                        opened, failures, position.cursor = True, 0, message.cursor
                        yield message
            except HoldfastError as error:
                is_patient = position.WhichOneof("start") and "timeout" not in options
                if not (error.retryable and (opened or is_patient)):
                    raise
                if not opened:
                    log.warning("the watch of %s keeps trying: %s", position.parent, error)
            failures += 1
            await asyncio.sleep(backoff(failures))

    def name(self, account_id: str, collection: str | None = None, key: str | None = None) -> str:
        """The name of an account, a collection or an item, for requests."""
        # Such a part could turn the name into that of something else.
        for field, part in (("account_id", account_id), ("collection", collection or "")):
            if "/" in part:
                raise invalid(field, "must not contain a slash")
        name = f"{self.realm}/accounts/{account_id}"
        name += "" if collection is None else f"/collections/{collection}"
        return name if key is None else f"{name}/items/{key}"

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
            _forks.inherited.append((self._own_caller, self._gathers))
            self._own_caller, self._gathers, self._pid = Caller(self.config), {}, os.getpid()
        return self._own_caller

    async def _gathered(self, kind: Kind, request: Any, options: Options) -> Any:
        caller, call = self._caller, Call(request, options, self.config)
        # A batch has one deadline, consistency, node and trace for all of its calls.
        if options.keys() - {"context"} or is_sampled(call.trace):
            return await caller.unary(call)
        if kind not in self._gathers:
            self._gathers[kind] = Gather(kind, caller, self.realm)
        return await self._gathers[kind].send(call)


async def _found(response: Any, field: str) -> Any:
    """A field of an awaited response, or None if what was asked for does not exist."""
    try:
        response = await response
    except NotFoundError as error:
        if error.reason not in _ABSENT:
            raise
        return None
    return getattr(response, field) if response.HasField(field) else None


class AsyncAccounts:
    """The accounts of the client's realm. Concurrent calls share batches."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client

    async def create(
        self,
        *,
        id: str = "",
        email: str | None = None,
        phone: str | None = None,
        username: str | None = None,
        display_name: str = "",
        attributes: Mapping[str, Value] | None = None,
        **options: Unpack[Options],
    ) -> Account:
        """Creates an account. Without an `id`, the cluster chooses one."""
        given = {
            v1.IDENTIFIER_KIND_EMAIL: email,
            v1.IDENTIFIER_KIND_PHONE: phone,
            v1.IDENTIFIER_KIND_USERNAME: username,
        }
        account = v1.Account(
            identifiers=[v1.Identifier(kind=k, value=v) for k, v in given.items() if v is not None],
            display_name=display_name,
            attributes=attributes_of(attributes or {}),
        )
        request = v1.CreateAccountRequest(parent=self._client.realm, account_id=id, account=account)
        return await self._change(request, options)

    async def get(self, id: str, **options: Unpack[Options]) -> Account | None:
        request = v1.GetAccountRequest(name=self._client.name(id))
        found = await _found(self._client._gathered(_gather.ACCOUNTS, request, options), "account")
        return None if found is None else Account.of(found)

    async def lookup(
        self, identifier: str | v1.IdentifierReference, **options: Unpack[Options]
    ) -> Account | None:
        """Finds an account. Text is an email if it has an @, a user name if it has a letter, and
        otherwise a phone number."""
        if isinstance(identifier, str):
            kind = v1.IDENTIFIER_KIND_PHONE
            if "@" in identifier or "\uff20" in identifier:
                kind = v1.IDENTIFIER_KIND_EMAIL
            elif any(character.isalpha() for character in identifier):
                kind = v1.IDENTIFIER_KIND_USERNAME
            identifier = v1.IdentifierReference(kind=kind, value=identifier)
        request = v1.LookupAccountRequest(parent=self._client.realm, identifier=identifier)
        found = await _found(self._client._gathered(_gather.LOOKUPS, request, options), "account")
        return None if found is None else Account.of(found)

    async def update(
        self,
        id: str,
        change: Callable[[Account], object],
        *,
        context: v1.RequestContext | None = None,
    ) -> Account:
        """Reads the account, lets `change` alter it in place, and stores the difference.

        If another caller was first, this begins again, until the client's timeout. So `change` may
        run several times. It may be a coroutine function.
        """
        update = Update(self, id, context)
        while True:
            edit = await update.read()
            if stored := await update.store(edit, change(edit.draft)):
                return stored

    async def delete(self, id: str, *, etag: str = "", **options: Unpack[Options]) -> Account:
        """Deletes an account. It can be restored until it is purged."""
        request = v1.DeleteAccountRequest(name=self._client.name(id), etag=etag)
        return await self._change(request, options)

    async def list(
        self,
        *,
        states: Sequence[v1.AccountState] = (),
        page_size: int = 0,
        **options: Unpack[Options],
    ) -> AsyncGenerator[Account, None]:
        request = v1.ListAccountsRequest(
            parent=self._client.realm, states=states, page_size=page_size
        )
        async for page in self._client.pages(request, **options):
            for account in page.accounts:
                yield Account.of(account)

    async def _change(self, request: Any, options: Options) -> Account:
        return Account.of((await self._client._gathered(_gather.CHANGES, request, options)).account)


class Update:
    """The steps of `accounts.update`. Each client runs the caller's function between them."""

    def __init__(self, accounts: AsyncAccounts, id: str, context: v1.RequestContext | None) -> None:
        self._accounts, self._id = accounts, id
        self._options: Options = {} if context is None else {"context": context}
        self._deadline = time.monotonic() + (accounts._client.config.timeout or TIMEOUT_S)
        self._conflicts = 0

    async def read(self) -> Edit:
        if found := await self._accounts.get(self._id):
            return Edit(found)
        # This call raises the error that says why there is no account.
        client = self._accounts._client
        response = await client.call(v1.GetAccountRequest(name=client.name(self._id)))
        return Edit(Account.of(response.account))

    async def store(self, edit: Edit, returned: object) -> Account | None:
        """None if another caller was first, and the update must begin again."""
        while inspect.isawaitable(returned):
            returned = await returned
        if (request := edit.request(returned)) is None:
            return edit.read
        try:
            return await self._accounts._change(request, self._options)
        except ConflictError as error:
            if error.reason != "ETAG_MISMATCH" or time.monotonic() >= self._deadline:
                raise
        self._conflicts += 1
        await asyncio.sleep(backoff(self._conflicts))
        return None


class AsyncItems:
    """The items under accounts. Concurrent gets, puts and deletes share batches."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client

    async def get(
        self, account_id: str, collection: str, key: str, **options: Unpack[Options]
    ) -> Item | None:
        request = v1.GetItemRequest(name=self._client.name(account_id, collection, key))
        found = await _found(self._client._gathered(_gather.ITEMS, request, options), "item")
        return None if found is None else Item.of(found)

    async def put(
        self,
        account_id: str,
        collection: str,
        key: str,
        value: Any,
        *,
        ttl: timedelta | None = None,
        etag: str | None = None,
        if_absent: bool = False,
        **options: Unpack[Options],
    ) -> str:
        """Stores bytes as they are, and any other value as JSON. Returns the new etag.

        A value that JSON cannot keep is refused. The item expires as `ttl` or the collection says,
        whatever expiry it had before.
        """
        write = item_write(collection, key, value, ttl)
        return await self._write(account_id, write, etag, if_absent, options)

    async def delete(
        self,
        account_id: str,
        collection: str,
        key: str,
        *,
        etag: str | None = None,
        **options: Unpack[Options],
    ) -> None:
        """Deletes an item if it exists."""
        write = v1.ItemWrite(collection=collection, key=key, delete=True)
        await self._write(account_id, write, etag, False, options)

    async def take(
        self, account_id: str, collection: str, key: str, **options: Unpack[Options]
    ) -> Item | None:
        """Reads and deletes an item, so that only one caller gets it."""
        request = v1.TakeItemRequest(name=self._client.name(account_id, collection, key))
        found = await _found(self._client.call(request, **options), "item")
        return None if found is None else Item.of(found)

    async def increment(
        self,
        account_id: str,
        collection: str,
        key: str,
        delta: int = 1,
        *,
        ttl: timedelta | None = None,
        **options: Unpack[Options],
    ) -> int:
        """Adds to a counter, and returns its new value."""
        name = self._client.name(account_id, collection, key)
        request = v1.IncrementItemRequest(name=name, delta=delta, ttl=ttl)
        return (await self._client.call(request, **options)).value

    async def list(
        self,
        account_id: str,
        collection: str,
        *,
        prefix: str = "",
        page_size: int = 0,
        **options: Unpack[Options],
    ) -> AsyncGenerator[Item, None]:
        parent = self._client.name(account_id, collection)
        request = v1.ListItemsRequest(parent=parent, prefix=prefix, page_size=page_size)
        async for page in self._client.pages(request, **options):
            for item in page.items:
                yield Item.of(item)

    async def _write(
        self, account_id: str, write: v1.ItemWrite, etag: str | None, absent: bool, options: Options
    ) -> str:
        # Only transactions have a method for batches.
        request = v1.TransactRequest(name=self._client.name(account_id), writes=[write])
        if etag is not None:
            request.conditions.add(collection=write.collection, key=write.key, etag=etag)
        if absent:
            request.conditions.add(collection=write.collection, key=write.key, exists=False)
        return str((await self._client._gathered(_gather.TRANSACTIONS, request, options)).item_etag)
