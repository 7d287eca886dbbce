"""Conditions and changes in up to 25 accounts, which take effect together or not at all."""

import inspect
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, Self, Unpack

from . import v1
from ._calls import Options
from ._edit import Edit
from ._values import Account, Item, Value, content_of, expiry_of, key_of, new_account
lazy from ._async import AsyncClient

NEW_ACCOUNT = "#new"
"""Stands for the account that a transaction creates, if the cluster chooses its ID."""


@dataclass(frozen=True)
class TransactionResult:
    item_etags: dict[str, str]
    """The new etag of the written items, by the ID of their account."""
    counters: list[int]
    """The sums, in the order of the calls of `increment`."""
    taken: list[Item] = field(default_factory=list)
    """The items in the order of the calls of `take`, without their etags and expiries."""
    created: Account | None = None
    """The account of `create_account`."""


class Steps:
    """The steps of a transaction. Those for items mean the same as in `client.items`."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._parts: dict[str, v1.TransactionPart] = {}
        self._incremented: list[str] = []
        self._taken_from: list[str] = []
        self._creates = False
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
        session_stamp: str = "",
        second_factor_waiver: str = "",
    ) -> Self:
        fields = content_of(value) | expiry_of(ttl, expire_time)
        fields |= {"session_stamp": session_stamp, "second_factor_waiver": second_factor_waiver}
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

    def take(self, account_id: str, collection: str, key: str) -> Self:
        """The transaction fails if the item is gone. Its result has the item in `taken`."""
        self._write(account_id, collection, key, None, take=True)
        self._taken_from.append(account_id)
        return self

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

    def require_value(self, account_id: str, collection: str, key: str, value: Any) -> Self:
        """Compares the stored text or bytes. `JsonText(item.json)` is exactly what was read."""
        return self._require(account_id, collection, key, **content_of(value))

    def require_active(self, account_id: str) -> Self:
        self._part(account_id).conditions.add(account_active=True)
        return self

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

    def create_account(
        self,
        *,
        id: str = "",
        email: str | None = None,
        phone: str | None = None,
        username: str | None = None,
        external: tuple[str, str] | None = None,
        display_name: str = "",
        attributes: Mapping[str, Value] | None = None,
        email_verified_by: str | None = None,
        phone_verified_by: str | None = None,
    ) -> Self:
        """Other steps can write its items, with no condition except absence. They name it by `id`,
        or else by NEW_ACCOUNT."""
        if self._creates:
            raise ValueError("a transaction can create only one account")
        proofs = email_verified_by, phone_verified_by
        account = new_account(email, phone, username, external, display_name, attributes, *proofs)
        part = self._part(id or NEW_ACCOUNT)
        part.ClearField("name")
        part.new_account.CopyFrom(v1.NewAccount(account_id=id, account=account))
        self._creates = True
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
        parts = list(self._parts.values())
        for part in parts:
            if part.HasField("new_account"):
                # A new account has no items, and a node refuses conditions for it.
                kept = [one for one in part.conditions if one.exists or not one.HasField("exists")]
                part.ClearField("conditions")
                part.conditions.extend(kept)
        if len(parts) == 1 and not self._creates:
            # In this form, an error names its field without `parts[0]`.
            request = v1.TransactRequest(**_fields(parts[0]))
        else:
            request = v1.TransactRequest(parent=self._client.realm, parts=parts)
        response = await self._client.call(request, **options)
        etags = [one.item_etag for one in response.parts] or [response.item_etag]
        created = Account.of(response.account) if self._creates else None
        ids = [created.id if created and id == NEW_ACCOUNT else id for id in self._parts]
        return TransactionResult(
            dict(zip(ids, etags, strict=True)),
            self._in_order_of(self._incremented, response.counters),
            self._in_order_of(self._taken_from, map(Item.of, response.taken)),
            created,
        )

    def _in_order_of[R](self, steps: list[str], results: Iterable[R]) -> list[R]:
        """A response has its results account by account. `steps` has the account of each step."""
        order = [at for id in self._parts for at, step in enumerate(steps) if step == id]
        return [result for _, result in sorted(zip(order, results, strict=True))]


class AsyncTransaction(Steps):
    async def commit(self, **options: Unpack[Options]) -> TransactionResult:
        """Sends the steps. An error's `metadata["part"]` counts accounts by their first step."""
        return await self._commit(options)


def _fields(message: Any) -> dict[str, Any]:
    return {field.name: value for field, value in message.ListFields()}
