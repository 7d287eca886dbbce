"""Conditions and changes in up to 25 accounts, which take effect together or not at all."""

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Self, Unpack

from . import v1
from ._calls import Options
from ._edit import Edit
from ._values import Account, content_of, expiry_of, key_of

if TYPE_CHECKING:
    from ._async import AsyncClient


@dataclass(frozen=True)
class TransactionResult:
    item_etags: dict[str, str]
    """The new etag of the written items, by the ID of their account."""
    counters: list[int]
    """The sums, in the order of the calls of `increment`."""


class Steps:
    """The steps of a transaction. Those for items mean the same as in `client.items`."""

    def __init__(self, client: "AsyncClient") -> None:
        self._client = client
        self._parts: dict[str, v1.TransactionPart] = {}
        self._incremented: list[str] = []
        self._was_sent = False

    def put(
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
    ) -> Self:
        fields = content_of(value) | expiry_of(ttl, expire_time)
        self._write(account_id, collection, key, etag, **fields)
        return self.require_absent(account_id, collection, key) if if_absent else self

    def replace(
        self,
        account_id: str,
        collection: str,
        key: str,
        value: Any,
        *,
        ttl: timedelta | None = None,
        expire_time: datetime | None = None,
        etag: str | None = None,
    ) -> Self:
        """The transaction fails if the item is gone, as with `touch`."""
        expiry = expiry_of(ttl, expire_time)
        return self._write(account_id, collection, key, etag, update=content_of(value), **expiry)

    def touch(self, account_id: str, collection: str, key: str, ttl: timedelta) -> Self:
        return self._write(account_id, collection, key, None, update={}, ttl=ttl)

    def delete(
        self, account_id: str, collection: str, key: str, *, etag: str | None = None
    ) -> Self:
        return self._write(account_id, collection, key, etag, delete=True)

    def increment(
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
    ) -> Self:
        """The transaction fails with COUNTER_OUT_OF_BOUNDS if the sum is beyond a bound."""
        step = v1.ItemIncrement(delta=delta, minimum=minimum, maximum=maximum)
        expiry = expiry_of(ttl, expire_time)
        self._write(account_id, collection, key, None, increment=step, **expiry)
        self._incremented.append(account_id)
        return self

    def require_exists(self, account_id: str, collection: str, key: str) -> Self:
        return self._require(account_id, collection, key, exists=True)

    def require_absent(self, account_id: str, collection: str, key: str) -> Self:
        return self._require(account_id, collection, key, exists=False)

    def require_etag(self, account_id: str, collection: str, key: str, etag: str) -> Self:
        return self._require(account_id, collection, key, etag=etag)

    def require_unchanged(self, read: Account) -> Self:
        if not read.etag or read.message.name != self._client.name(read.id):
            raise ValueError("a transaction needs an account of its realm, with its etag")
        part = self._part(read.id)
        if part.account_etag not in ("", read.etag):
            raise ValueError("a transaction cannot require two etags of one account")
        part.account_etag = read.etag
        return self

    def update(self, read: Account, change: Callable[[Account], object]) -> Self:
        """Runs `change` once, now. The transaction fails if the account is no longer as read."""
        if read != Account.of(read.message):
            raise TypeError("update needs the account as it was read: change it in the function")
        edit = Edit(read)
        if inspect.isawaitable(returned := change(edit.draft)):
            raise TypeError("update cannot wait for its function in a transaction")
        request = edit.request(returned)
        part = self.require_unchanged(read)._part(read.id)
        if part.HasField("account"):
            raise ValueError("a transaction can update an account only once")
        if request:
            request.ClearField("etag")
            part.MergeFrom(v1.TransactionPart(**_fields(request)))
        return self

    def _refuse_if_sent(self) -> None:
        # A second commit would get a new request ID, and could take effect twice.
        if self._was_sent:
            raise ValueError(
                "the transaction was sent already; "
                "after an unknown outcome, use client.call(error.request)"
            )

    def _part(self, account_id: str) -> v1.TransactionPart:
        self._refuse_if_sent()
        if account_id not in self._parts:
            self._parts[account_id] = v1.TransactionPart(name=self._client.name(account_id))
        return self._parts[account_id]

    def _require(self, id: str, collection: str, key: str, **expected: Any) -> Self:
        condition = v1.ItemCondition(collection=collection, key=key_of(key), **expected)
        self._part(id).conditions.append(condition)
        return self

    def _write(self, id: str, collection: str, key: str, etag: str | None, **fields: Any) -> Self:
        write = v1.ItemWrite(collection=collection, key=key_of(key), **fields)
        if etag is not None:
            self.require_etag(id, collection, key, etag)
        self._part(id).writes.append(write)
        return self

    async def _commit(self, options: Options) -> TransactionResult:
        self._refuse_if_sent()
        self._was_sent = True
        ids, parts = list(self._parts), list(self._parts.values())
        # The response has the sums account by account.
        order = sorted(enumerate(self._incremented), key=lambda one: ids.index(one[1]))
        if len(parts) == 1:
            # Release 0.3.0 knows only this form.
            request = v1.TransactRequest(**_fields(parts[0]))
        else:
            request = v1.TransactRequest(parent=self._client.realm, parts=parts)
        response = await self._client.call(request, **options)
        etags = [one.item_etag for one in response.parts] or [response.item_etag]
        counters = [total for _, total in sorted(zip(order, response.counters, strict=True))]
        return TransactionResult(dict(zip(ids, etags, strict=True)), counters)


class AsyncTransaction(Steps):
    async def commit(self, **options: Unpack[Options]) -> TransactionResult:
        """Sends the steps. An error's `metadata["part"]` counts accounts by their first step."""
        return await self._commit(options)


def _fields(message: Any) -> dict[str, Any]:
    return {field.name: value for field, value in message.ListFields()}
