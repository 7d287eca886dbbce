"""Carries out the commands of the suite for all clients: see tests/stories/clients/driver.rs.

With the argument `asyncio` it uses AsyncClient, and otherwise Client from many threads.
"""

import asyncio
import inspect
import os
import sys
import threading
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from holdfast_client import Account, AsyncClient, Client, HoldfastError, OutcomeUnknownError

client: Any = AsyncClient() if sys.argv[1:] == ["asyncio"] else Client()
threads = ThreadPoolExecutor(200)


async def do(method: Any, *args: Any, **kwargs: Any) -> Any:
    if inspect.iscoroutinefunction(method):
        return await method(*args, **kwargs)
    return await asyncio.wrap_future(threads.submit(method, *args, **kwargs))


async def each(source: Any) -> AsyncIterator[Any]:
    step = anext if isinstance(client, AsyncClient) else lambda *args: do(next, *args)
    while (one := await step(source, None)) is not None:
        yield one


def count(account: Account) -> int:
    value = account.attributes.get("count", 0)
    assert isinstance(value, int)
    return value


def bump(account: Account) -> None:
    account.attributes["count"] = count(account) + 1


async def results(words: list[str]) -> AsyncIterator[object]:
    match words:
        case ["create", id, email]:
            yield (await do(client.accounts.create, id=id, email=email)).id
        case ["get", id]:
            yield count(found) if (found := await do(client.accounts.get, id)) else "none"
        case ["lookup", email]:
            yield found.id if (found := await do(client.accounts.lookup, email)) else "none"
        case ["bump", id]:
            yield count(await do(client.accounts.update, id, bump))
        case ["add", id, key]:
            yield await do(client.items.increment, id, "things", key)
        case ["put", id, key, text]:
            await do(client.items.put, id, "things", key, text)
            yield "stored"
        case ["item", id, key]:
            yield (
                found.value if (found := await do(client.items.get, id, "things", key)) else "none"
            )
        case ["list"]:
            yield ",".join([one.id async for one in each(client.accounts.list(page_size=7))])
        case ["watch"]:
            async for message in each(client.watch()):
                yield ",".join(f"{c.name.split('/')[3]}:{c.revision}" for c in message.changes)


async def answer(tag: str, *words: str) -> None:
    try:
        async for result in results(list(words)):
            print(tag, "ok", result, flush=True)
    except HoldfastError as error:
        outcome = "unknown" if isinstance(error, OutcomeUnknownError) else "refused"
        text = " ".join(str(error).split())
        print(tag, "error", outcome, error.code.name, error.reason or "-", text, flush=True)
    except Exception as error:  # noqa: BLE001 - the suite shows it
        print(tag, "error crashed - -", repr(error), flush=True)


loop = asyncio.new_event_loop()
threading.Thread(target=loop.run_forever, daemon=True).start()
for line in sys.stdin:
    asyncio.run_coroutine_threadsafe(answer(*line.split()), loop)
os._exit(0)
