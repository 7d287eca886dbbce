"""A program that was written against release 0.3.0. It must keep working, so never adapt it."""

import asyncio
from datetime import timedelta

from holdfast_client import (
    Account,
    AlreadyExistsError,
    AsyncClient,
    Client,
    Config,
    ConflictError,
    FailedPreconditionError,
    HoldfastError,
    InvalidArgumentError,
    Item,
    NotFoundError,
    OutcomeUnknownError,
    PermissionDeniedError,
    UnavailableError,
    Value,
    v1,
)
from holdfast_client.testing import Node

errors: list[type] = [
    AlreadyExistsError,
    ConflictError,
    FailedPreconditionError,
    InvalidArgumentError,
]
errors += [NotFoundError, OutcomeUnknownError, PermissionDeniedError, UnavailableError]
assert all(issubclass(one, HoldfastError) for one in errors) and callable(Node.realm)
env = Config.from_env()
config = Config(env.endpoints, (), env.realm, "shop", 60, None, None, None, None, "", "")
attributes: dict[str, Value] = {"plan": "free", "logins": 0}


async def rename(account: Account) -> None:
    account.display_name = "Ada"


def translate(account: Account) -> dict[str, str]:
    account.locale = "de"
    return {"locale": account.locale}


with Client(config) as client:
    messages = client.watch(timeout=60)
    next(messages)
    client.accounts.create(id="ada", email="ada@example.com", attributes=attributes)
    assert next(c for one in messages for c in one.changes).name == client.name("ada")
    context = v1.RequestContext(actor="shop")
    client.accounts.update("ada", lambda one: one.attributes.update(plan="gold"), context=context)
    client.accounts.update("ada", lambda one: one.attributes.pop("logins"))
    client.accounts.update("ada", translate)
    client.accounts.update("ada", lambda _: {"changed": False})
    ada = client.accounts.update("ada", rename)
    assert (ada.display_name, ada.attributes, ada.is_active) == ("Ada", {"plan": "gold"}, True)
    assert ada == client.accounts.lookup("Ada@Example.com") == Account.of(ada.message)
    assert list(client.accounts.list(page_size=1)) == [ada]

    etag = client.items.put("ada", "things", "a", {7: (1, 0.5)}, if_absent=True)
    assert client.items.get("ada", "things", "a") == Item("a", {"7": [1, 0.5]}, etag, None)
    client.items.delete("ada", "things", "a", etag=etag)
    assert client.items.increment("ada", "things", "n", 2, ttl=timedelta(hours=1)) == 2
    assert [one.value for one in client.items.list("ada", "things")] == [2]
    assert client.items.take("ada", "things", "n")

    assert len(list(client.pages(v1.ListAccountsRequest(parent=client.realm)))) == 1
    assert list(client.stream(v1.ExportAccountsRequest(parent=client.realm)))
    try:
        client.accounts.create(email="ada@example.com")
        raise AssertionError("the address is taken")
    except AlreadyExistsError as error:
        assert (error.reason, error.retryable) == ("IDENTIFIER_UNAVAILABLE", False)


async def main() -> None:
    async with AsyncClient(config) as client:
        assert not (await client.accounts.delete("ada")).is_active
        await client.call(v1.UndeleteAccountRequest(name=client.name("ada")), timeout=60)
        assert (await client.accounts.update("ada", rename)).is_active


asyncio.run(main())
print("done")
