"""A call in a batch ends as it would alone."""

import asyncio
from dataclasses import replace
from typing import Any

import pytest
from proxy import Proxy, stand_in

from holdfast_client import (
    AsyncClient,
    Attempt,
    Client,
    Config,
    HoldfastError,
    OutcomeUnknownError,
    UnavailableError,
    _turns,
)

pytestmark = pytest.mark.holdfast_collections("things")


@pytest.mark.parametrize(
    ("kind", "is_repeated"), [("passed", False), ("broken", True), ("cut short", True)]
)
def test_each_call_takes_effect_once(
    holdfast: Client, holdfast_config: Config, kind: Any, is_repeated: bool
) -> None:
    attempts: list[Attempt] = []
    trace = f"00-{'a' * 32}-{'b' * 16}-01"

    async def main(config: Config) -> None:
        async with AsyncClient(config) as client:
            for done in (0, 4):
                adds = (client.items.increment("ada", "things", "n") for _ in range(4))
                assert sorted(await asyncio.gather(*adds)) == [done + n for n in (1, 2, 3, 4)]

    holdfast.accounts.create(id="ada", username="ada")
    with stand_in(holdfast_config.endpoints[0]) as node:
        node.batches = kind
        config = replace(holdfast_config, endpoints=[node.address], on_attempt=attempts.append)
        asyncio.run(main(replace(config, traceparent=lambda: trace)))
    assert (node.batch_count, set(node.seen)) == (2, {("IncrementItem", trace)})
    assert any(one.code.name == "UNAVAILABLE" for one in attempts) == is_repeated


def test_a_server_without_batches_is_too_old(holdfast_config: Config) -> None:
    async def main(config: Config) -> None:
        async with AsyncClient(config) as client:
            reads = (client.accounts.get(id) for id in "ab")
            for error in await asyncio.gather(*reads, return_exceptions=True):
                assert isinstance(error, HoldfastError) and not error.retryable
                assert "upgrade the servers first" in str(error)

    with stand_in(holdfast_config.endpoints[0]) as node:
        node.batches = "unknown"
        asyncio.run(main(replace(holdfast_config, endpoints=[node.address])))
    assert node.seen == []


def test_each_call_has_its_own_end(
    holdfast_config: Config, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_turns, "_RUNNING_MAX", 3)

    async def main(proxy: Proxy) -> None:
        config = replace(holdfast_config, endpoints=[proxy.address], endpoints_only=True)
        async with AsyncClient(config) as client:
            await client.accounts.get("ada")
            proxy.frozen = 1000
            cancelled, patient, hasty, without_a_turn = (
                asyncio.create_task(client.accounts.create(username="ada", timeout=timeout))
                for timeout in (60, 60, 1, 0.2)
            )
            with pytest.raises(UnavailableError):
                await without_a_turn
            cancelled.cancel()
            with pytest.raises(OutcomeUnknownError, match="DEADLINE_EXCEEDED"):
                await hasty
            assert not patient.done()
        with pytest.raises(OutcomeUnknownError):
            await patient

    with Proxy(holdfast_config.endpoints[0]) as proxy:
        asyncio.run(main(proxy))
