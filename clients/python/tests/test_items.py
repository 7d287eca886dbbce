"""Sessions with unique keys, and transactions across accounts."""

import asyncio
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from enum import Enum
from typing import Any, cast
from uuid import UUID

import pytest

from holdfast_client import (
    ANY_ACCOUNT,
    Account,
    AsyncClient,
    Client,
    ConflictError,
    HoldfastError,
    InvalidArgumentError,
    Secret,
)

pytestmark = [
    pytest.mark.holdfast_collections("things"),
    pytest.mark.holdfast_unique_keys("sessions"),
]
HOUR = timedelta(hours=1)


@pytest.fixture(autouse=True)
def ada(holdfast: Client) -> Account:
    holdfast.accounts.create(id="bob", username="bob")
    return holdfast.accounts.create(id="ada", username="ada", attributes={"old": 1})


Named = Enum("Named", {"KEY": "named"}, type=str)


@pytest.mark.parametrize(
    ("key", "text"),
    [(b"c2lk", "c2lk"), (7, "7"), (UUID(int=1), str(UUID(int=1))), (Named.KEY, "named")],
)
def test_all_calls_read_a_key_alike(holdfast: Client, key: Any, text: str) -> None:
    items, at = holdfast.items, ("ada", "sessions", key)
    items.put(*at, 1, if_absent=True)
    assert items.increment(*at) == 2
    assert items.touch(ANY_ACCOUNT, "sessions", key, HOUR)
    assert items.lookup("sessions", key) and items.get(*at)
    assert [one.key for one in items.list("ada", "sessions", prefix=key)] == [text]
    assert [one.key for one in items.list("ada", "sessions", start_key=key)] == [text]
    assert not list(items.list("ada", "sessions", end_key=key))
    items.delete(ANY_ACCOUNT, "sessions", key)
    assert items.lookup("sessions", text) is None


@pytest.mark.parametrize("key", [b"\xffhush", "\ud800", 1.5, True, ["hush"], Secret("hush")])
def test_all_calls_refuse_a_key_that_is_no_text(holdfast: Client, key: Any) -> None:
    items, at = holdfast.items, ("ada", "sessions", key)
    calls: list[Callable[[], object]] = [
        lambda: items.get(*at),
        lambda: items.put(*at, 1),
        lambda: items.replace(*at, 1),
        lambda: items.touch(*at, HOUR),
        lambda: items.update(*at, lambda old: old),
        lambda: items.increment(*at),
        lambda: items.take(*at),
        lambda: items.delete(*at),
        lambda: items.delete(ANY_ACCOUNT, "sessions", key),
        lambda: items.lookup("sessions", key),
        lambda: items.take_by_key("sessions", key),
        lambda: list(items.list("ada", "sessions", prefix=key)),
        lambda: holdfast.transaction().require_absent(*at),
        lambda: holdfast.transaction().require_value(*at, 1),
        lambda: holdfast.transaction().take(*at),
        lambda: items.remove_expiry(*at),
        lambda: items.increment(*at, maximum=1),
        lambda: list(items.list("ada", "sessions", start_key=key)),
        lambda: list(items.list("ada", "sessions", end_key=key)),
    ]
    for call in calls:
        with pytest.raises((TypeError, ValueError)) as refused:
            call()
        assert "hush" not in repr(refused.value)
    assert items.lookup("sessions", cast(str, None)) is None


def test_a_malformed_key_from_a_link_finds_nothing(holdfast: Client) -> None:
    items = holdfast.items
    for key in ("", "é" * 257):
        at = (ANY_ACCOUNT, "sessions", key)
        assert not (items.get(*at) or items.take(*at) or items.touch(*at, HOUR))
        assert not items.take_by_key("sessions", key)
        items.delete(*at)
        with pytest.raises(InvalidArgumentError):
            items.increment(*at)
    with pytest.raises(InvalidArgumentError, match="unique keys"):
        items.take_by_key("things", "k")


def test_an_update_by_key_notices_that_the_key_has_moved(holdfast: Client) -> None:
    items, at = holdfast.items, (ANY_ACCOUNT, "sessions", "s")
    etag = items.put("ada", "sessions", "s", 1)

    def edit(old: int) -> int:
        if old == 1:
            items.delete(*at)
            assert items.put("bob", "sessions", "s", 5) == etag
        return old * 10

    stored = items.update(*at, edit)
    assert stored and stored.account_id == "bob" and stored == items.get(*at)
    assert items.increment(*at) == 51


def test_a_session_keeps_its_expiry_and_never_comes_back(holdfast: Client) -> None:
    items, at = holdfast.items, (ANY_ACCOUNT, "sessions", "hush")
    end = datetime.now(UTC).replace(microsecond=0) + HOUR
    first = items.put("ada", "sessions", "hush", 1, expire_time=end)
    with pytest.raises(HoldfastError, match="ITEM_KEY_UNAVAILABLE"):
        items.put("bob", "sessions", "hush", 1)
    second = items.replace(*at, 2, etag=first)
    found = items.lookup("sessions", "hush")
    assert found and found.is_active and "hush" not in str(found)
    assert (found.account_id, found.item.etag, found.item.expire_time) == ("ada", second, end)
    with pytest.raises(ConflictError):
        items.touch(*at, HOUR, etag=first)
    with pytest.raises(ConflictError):
        items.delete(*at, etag=first)
    with pytest.raises(InvalidArgumentError, match="etag"):
        items.replace(*at, 3, etag="")
    items.touch(*at, 2 * HOUR)
    holdfast.accounts.restrict("ada", "fraud")
    assert not items.lookup("sessions", "hush") and not items.take_by_key("sessions", "hush")
    found = items.lookup("sessions", "hush", include_inactive=True)
    assert found and not found.is_active
    holdfast.accounts.unrestrict("ada", "fraud")
    taken = items.take_by_key("sessions", "hush")
    assert taken and taken.is_active and taken.item.value == 2
    assert taken.item.expire_time and taken.item.expire_time > end
    assert (items.replace(*at, 3), items.touch(*at, HOUR)) == (None, None)
    assert [items.lookup("sessions", key) for key in ("hush", "", "x" * 999)] == [None] * 3
    with pytest.raises(HoldfastError, match="unique"):
        items.lookup("things", "hush")


def test_one_session_ends_or_all(holdfast: Client) -> None:
    for key in "abc":
        holdfast.items.put("ada", "sessions", key, 1)
    for _ in range(2):
        holdfast.items.delete(ANY_ACCOUNT, "sessions", "a")
    assert [one.key for one in holdfast.items.list("ada", "sessions")] == ["b", "c"]
    assert {one.account_id for one in holdfast.items.list(ANY_ACCOUNT, "sessions")} == {"ada"}
    holdfast.items.clear("ada", "sessions")
    assert not list(holdfast.items.list("ada", "sessions"))


def test_an_update_loses_no_edit(holdfast: Client) -> None:
    items, at = holdfast.items, ("ada", "things", "k")

    async def together() -> None:
        async with AsyncClient(holdfast.config) as client:
            await asyncio.gather(*(client.items.update(*at, lambda old: [*old, 1]) for _ in "abc"))

    def log_out(old: object) -> object:
        items.delete(*at)
        return old

    items.put(*at, [], ttl=HOUR)
    asyncio.run(together())
    stored = items.update(*at, lambda old: [*old, 2])
    assert stored and stored.expire_time and stored.value == [1, 1, 1, 2]
    with pytest.raises(TypeError, match="must return"):
        items.update(*at, lambda old: old.append(3))
    assert items.get(*at) == stored
    assert (items.update(*at, log_out), items.get(*at)) == (None, None)


@pytest.mark.parametrize(
    "edit",
    [
        lambda cart: cart.pop("coupon"),
        lambda cart: cart.pop("address"),
        lambda cart: cart.pop("absent", 0),
        lambda cart: cart.setdefault("address", {}),
    ],
)
def test_no_part_replaces_the_item(holdfast: Client, edit: Callable[[Any], object]) -> None:
    at, cart = ("ada", "things", "cart"), {"coupon": "x", "address": {"city": "Bern"}}
    holdfast.items.put(*at, cart)
    with pytest.raises(TypeError, match="must return"):
        holdfast.items.update(*at, edit)
    stored = holdfast.items.update(*at, lambda old: old.update(paid=True) or old)
    assert stored and stored.value == {**cart, "paid": True}


def test_a_transaction_is_sent_once(holdfast: Client) -> None:
    at = ("ada", "things", "n")
    steps = holdfast.transaction().increment(*at)
    steps.commit()
    with pytest.raises(ValueError, match="sent already"):
        steps.commit()
    with pytest.raises(ValueError, match="sent already"):
        steps.increment(*at)
    stored = holdfast.items.get(*at)
    assert stored and stored.value == 1


def test_a_transaction_changes_all_accounts_or_none(holdfast: Client, ada: Account) -> None:
    def change(account: Account) -> None:
        account.locale, account.attributes = "de", {"new": 2}

    begin, a, b = holdfast.transaction, ("ada", "things", "n"), ("bob", "things", "n")
    steps = begin().increment(*a, 10).increment(*b, 20).increment("ada", "things", "m", 30)
    done = steps.update(ada, change).commit()
    changed = holdfast.accounts.get("ada")
    assert changed and (changed.locale, changed.attributes) == ("de", {"new": 2})
    assert done.counters == [10, 20, 30]
    for reason, failing in (
        ("COUNTER_OUT_OF_BOUNDS", begin().increment(*a, -11, minimum=0)),
        ("COUNTER_OUT_OF_BOUNDS", begin().increment(*a, maximum=0)),
        ("ETAG_MISMATCH", begin().require_unchanged(ada)),
        ("ITEM_EXISTS", begin().require_absent(*a)),
        ("ITEM_NOT_FOUND", begin().require_exists("ada", "things", "absent")),
        ("ITEM_NOT_FOUND", begin().replace("ada", "things", "absent", 1)),
    ):
        with pytest.raises(HoldfastError, match=reason):
            failing.increment(*b, 11).commit()
    begin().replace(*b, b"", etag=done.item_etags["bob"]).touch(*a, HOUR).commit()
    found = [holdfast.items.get(*one) for one in (a, b)]
    assert [(one.value, bool(one.expire_time)) for one in found if one] == [
        (10, True),
        (b"", False),
    ]
    begin().update(changed, lambda one: one.attributes.update(new=3)).commit()
    assert holdfast.accounts.update("ada", lambda _: None).attributes == {"new": 3}
    with pytest.raises(ValueError, match="only once"):
        begin().update(ada, change).update(ada, change)
    change(ada)
    with pytest.raises(TypeError, match="as it was read"):
        begin().update(ada, lambda _: None)
