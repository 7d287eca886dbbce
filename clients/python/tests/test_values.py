"""An edit or a value is kept, or it is refused."""

import copy
from collections.abc import Callable, Iterator
from dataclasses import replace
from decimal import Decimal
from typing import Any

import pytest

from holdfast_client import Account, Client, JsonText, v1

pytestmark = pytest.mark.holdfast_collections("things")


def test_an_edit_that_cannot_be_stored_is_refused(holdfast: Client) -> None:
    def generator(account: Account) -> Iterator[None]:
        account.display_name = "Ada"
        yield

    def beside_a_stored_one(account: Account) -> None:
        account.display_name = "Ada"
        account.message.state = v1.ACCOUNT_STATE_SUSPENDED

    ada = holdfast.accounts.create(id="ada", email="a@example.com", attributes={"n": 1})
    edits: list[Callable[[Account], object]] = [
        lambda one: setattr(one.message.identifiers[0], "value", "b@example.com"),
        lambda one: one.message.restrictions.add(code="fraud"),
        lambda one: setattr(one.message, "display_name", "Ada"),
        lambda one: one.message.attributes.clear(),
        lambda one: setattr(one, "message", v1.Account()),
        lambda one: setattr(one, "id", "grace"),
        lambda one: setattr(one, "etag", "7"),
        lambda one: replace(copy.deepcopy(one), locale="de"),
        lambda one: one.attributes | {"n": 2},
        lambda _: {"display_name": "Ada"},
        generator,
        beside_a_stored_one,
    ]
    for edit in edits:
        with pytest.raises(TypeError, match="update"):
            holdfast.accounts.update("ada", edit)
    assert holdfast.accounts.get("ada") == ada


def test_json_keeps_its_numbers_and_its_size(holdfast: Client) -> None:
    def stored(value: Any) -> Any:
        holdfast.items.put("ada", "things", "k", value)
        return holdfast.items.get("ada", "things", "k")

    holdfast.accounts.create(id="ada", email="a@example.com")
    assert stored("ж" * 12_000).value == "ж" * 12_000
    text = '{"id":1234567890123456789012,"pi":3.14159265358979323846,"one":1.0,"tiny":1E-400}'
    item = stored(JsonText(text))
    assert (item.json, item.value["pi"]) == (text, Decimal("3.14159265358979323846"))
    assert stored(item.value).json == text
    assert stored(JsonText("[0.10000000000000001, 1.50, 0e0]")).value == [0.1, 1.5, 0]
    assert stored(('\n"\\', True, None, {})).value == ['\n"\\', True, None, {}]
    assert (stored(bytearray(b"a")).value, stored(b"a").json) == (b"a", None)
    for value in ({1: "a", "1": "b"}, [{None: 1}], {1}, [b"a"], float("nan"), [Decimal("inf")]):
        with pytest.raises((TypeError, ValueError), match="JSON"):
            stored(value)
    with pytest.raises(ValueError):
        holdfast.items.put("ada", "things", "half\ud83d", 1)
