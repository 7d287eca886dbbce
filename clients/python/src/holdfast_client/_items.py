"""The typed calls for items."""

from collections.abc import AsyncGenerator, Callable
from datetime import datetime, timedelta
from typing import Any, Unpack

from . import _json, v1
from ._calls import Options
from ._errors import ConflictError, NotFoundError, invalid
from ._typed import Rounds, Typed, awaited, found
from ._values import Item, OwnedItem, content_of, expiry_of, key_of

ANY_ACCOUNT = "-"
"""Stands for the account that has a unique key, except in `put`, `clear` and transactions."""
NO_ACCOUNT = "-"
"""Takes the place of the account in all calls, if the collection belongs to the realm."""

_KEY_BYTES_MAX = 512


class AsyncItems(Typed):
    """The items of accounts and the realm. With an `etag`, a change needs an item that has it."""

    async def get(
        self, account_id: str, collection: str, key: str, **options: Unpack[Options]
    ) -> Item | None:
        request = v1.GetItemRequest(name=self._client.name(account_id, collection, key))
        response = await found(self._client.call(request, **options), _malformed(request.name))
        return Item.of(response.item) if response else None

    async def lookup(
        self,
        collection: str,
        key: str,
        *,
        include_inactive: bool = False,
        **options: Unpack[Options],
    ) -> OwnedItem | None:
        """Finds an item in a collection with unique keys. A malformed key finds nothing.

        So does the key of a banned or deleted account, except with `include_inactive`.
        """
        request = v1.LookupItemRequest(
            parent=self._client.realm,
            collection=collection,
            key=key_of(key),
            include_inactive=include_inactive,
        )
        return _owned(await found(self._client.call(request, **options), "key"))

    async def put(
        self,
        account_id: str,
        collection: str,
        key: str,
        value: Any,
        *,
        ttl: timedelta | None = None,
        expire_time: datetime | None = None,
        etag: str | None = None,
        if_absent: bool = False,
        session_stamp: str = "",
        second_factor_waiver: str = "",
        **options: Unpack[Options],
    ) -> str:
        """Stores bytes as they are, and any other value as JSON. Returns the new etag.

        A value that JSON cannot keep is refused. The item expires as this call or the collection
        says, whatever expiry it had before. A new session needs its login record's `session_stamp`,
        and a `second_factor_waiver` if its account requires a second factor.
        """
        write = self._client.transaction()
        write.put(
            account_id,
            collection,
            key,
            value,
            ttl=ttl,
            expire_time=expire_time,
            etag=etag,
            if_absent=if_absent,
            session_stamp=session_stamp,
            second_factor_waiver=second_factor_waiver,
        )
        return (await write.commit(**options)).item_etags[account_id]

    async def replace(
        self,
        account_id: str,
        collection: str,
        key: str,
        value: Any,
        *,
        ttl: timedelta | None = None,
        expire_time: datetime | None = None,
        etag: str | None = None,
        **options: Unpack[Options],
    ) -> str | None:
        """Changes the value, and keeps the expiry unless one is given. Returns the new etag, or
        None if the item is gone. So a late save does not bring back a session."""
        name = self._client.name(account_id, collection, key)
        return await self._change(
            name, content_of(value) | expiry_of(ttl, expire_time), etag, options
        )

    async def touch(
        self,
        account_id: str,
        collection: str,
        key: str,
        ttl: timedelta,
        *,
        etag: str | None = None,
        **options: Unpack[Options],
    ) -> str | None:
        """Lets the item expire `ttl` from now. Returns the new etag, or None if it is gone."""
        name = self._client.name(account_id, collection, key)
        return await self._change(name, {"ttl": ttl}, etag, options)

    async def remove_expiry(
        self,
        account_id: str,
        collection: str,
        key: str,
        *,
        etag: str | None = None,
        **options: Unpack[Options],
    ) -> str | None:
        """Keeps the item from expiring. Returns the new etag, or None if it is gone."""
        name = self._client.name(account_id, collection, key)
        return await self._change(name, {"remove_expiry": True}, etag, options)

    async def update(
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
        run several times. It may be a coroutine function.
        """
        update = ItemUpdate(self._client, context)
        while read := await self.get(account_id, collection, key):
            if stored := await update.store(read, edit(read.value)):
                return stored
        return None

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
        if account_id != ANY_ACCOUNT:
            write = self._client.transaction().delete(account_id, collection, key, etag=etag)
            await write.commit(**options)
            return
        name = self._client.name(account_id, collection, key)
        deletion = self._client.call(
            v1.DeleteItemRequest(name=name, etag=_checked(etag)), **options
        )
        await (deletion if etag else found(deletion, _malformed(name)))

    async def clear(self, account_id: str, collection: str, **options: Unpack[Options]) -> None:
        """Deletes all items that the account or the realm has in a collection, at once."""
        request = v1.DeleteCollectionRequest(name=self._client.name(account_id, collection))
        await self._client.call(request, **options)

    async def take(
        self, account_id: str, collection: str, key: str, **options: Unpack[Options]
    ) -> Item | None:
        """Reads and deletes an item, so that only one caller gets it."""
        request = v1.TakeItemRequest(name=self._client.name(account_id, collection, key))
        response = await found(self._client.call(request, **options), _malformed(request.name))
        return Item.of(response.item) if response and response.HasField("item") else None

    async def take_by_key(
        self, collection: str, key: str, **options: Unpack[Options]
    ) -> OwnedItem | None:
        """Like `take`, in a collection with unique keys."""
        request = v1.TakeItemRequest(name=self._client.name(ANY_ACCOUNT, collection, key))
        return _owned(await found(self._client.call(request, **options), _malformed(request.name)))

    async def increment(
        self,
        account_id: str,
        collection: str,
        key: str,
        delta: int = 1,
        *,
        minimum: int | None = None,
        maximum: int | None = None,
        ttl: timedelta | None = None,
        expire_time: datetime | None = None,
        **options: Unpack[Options],
    ) -> int:
        """Adds to a counter, and returns its new value. Only a new counter gets the expiry.

        A sum beyond a bound fails with COUNTER_OUT_OF_BOUNDS.
        """
        name = self._client.name(account_id, collection, key)
        request = v1.IncrementItemRequest(name=name, **expiry_of(ttl, expire_time))
        if minimum is None and maximum is None:
            request.delta = delta
        else:
            request.increment.CopyFrom(
                v1.ItemIncrement(delta=delta, minimum=minimum, maximum=maximum)
            )
        return (await self._client.call(request, **options)).value

    async def list(
        self,
        account_id: str,
        collection: str,
        *,
        prefix: str = "",
        start_key: str = "",
        end_key: str = "",
        descending: bool = False,
        include_realm_items: bool = False,
        page_size: int = 0,
        **options: Unpack[Options],
    ) -> AsyncGenerator[Item]:
        """The items from `start_key` up to but without `end_key`, which is the greater of the two.

        `include_realm_items` is for a list with `-` as both its account and its collection.
        """
        request = v1.ListItemsRequest(
            parent=self._client.name(account_id, collection),
            prefix=key_of(prefix),
            start_key=key_of(start_key),
            end_key=key_of(end_key),
            descending=descending,
            include_realm_items=include_realm_items,
            page_size=page_size,
        )
        async for page in self._client.pages(request, **options):
            for item in page.items:
                yield Item.of(item)

    async def _change(
        self, name: str, fields: dict[str, Any], etag: str | None, options: Options
    ) -> str | None:
        request = v1.UpdateItemRequest(name=name, etag=_checked(etag), **fields)
        response = await found(self._client.call(request, **options), _malformed(request.name))
        return response.etag if response else None


class ItemUpdate(Rounds):
    """The write of `items.update`. Each client runs the caller's function before it."""

    async def store(self, read: Item, returned: object) -> Item | None:
        """None if another caller was first, and the update must begin again."""
        if (value := await awaited(returned)) is None or _is_by_chance(read, value):
            raise TypeError(
                "the function of items.update must return the whole new value: "
                "its changed argument, or else a copy of the same type"
            )
        content = content_of(value)
        # A unique key may have moved to another account, and have the same etag there.
        name = self._client.name(read.account_id, read.collection, read.key)
        request = v1.UpdateItemRequest(name=name, etag=read.etag, **content)
        try:
            stored = await self._client.call(request, **self.options)
        except (ConflictError, NotFoundError) as error:
            await self.again_after(error, "ETAG_MISMATCH", "ITEM_NOT_FOUND")
            return None
        expiry = stored.expire_time if stored.HasField("expire_time") else None
        return Item.of(v1.Item(name=name, etag=stored.etag, expire_time=expiry, **content))


def _malformed(name: str) -> str:
    """The field for `found`, if a name has no account and an empty or overlong key."""
    match name.split("/", 7):
        case [_, _, _, "-", _, _, _, key] if not 0 < len(key.encode()) <= _KEY_BYTES_MAX:
            return "name"
    return ""


def _is_by_chance(read: Item, returned: object) -> bool:
    """`lambda old: old.pop("a")` would put one part in place of the whole value."""
    given = read.value
    if read.json is None or not isinstance(given, dict | list) or returned is given:
        return False
    if isinstance(returned, _json.JsonText):
        return False
    is_alike = isinstance(returned, dict if isinstance(given, dict) else list | tuple)
    return not is_alike or given != _json.parse(read.json) or _contains(given, returned)


def _contains(whole: object, part: object) -> bool:
    inner = whole.values() if isinstance(whole, dict) else whole if isinstance(whole, list) else ()
    return any(one is part or _contains(one, part) for one in inner)


def _checked(etag: str | None) -> str | None:
    # A node would take it for no condition.
    if etag == "":
        raise invalid("etag", "must not be empty")
    return etag


def _owned(response: v1.LookupItemResponse | v1.TakeItemResponse | None) -> OwnedItem | None:
    if not response or not response.HasField("item"):
        return None
    return OwnedItem(response.account_id, response.account_state, Item.of(response.item))
