"""The library against a real node. Failing clusters are in tests/stories/clients."""

import asyncio
import json
import os
import pickle
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from http.client import HTTPConnection

import grpc
import pytest

from holdfast_client import (
    AlreadyExistsError,
    AsyncClient,
    Client,
    Config,
    ConflictError,
    HoldfastError,
    InvalidArgumentError,
    NotFoundError,
    OutcomeUnknownError,
    _turns,
    new_request_id,
    v1,
)

pytestmark = pytest.mark.holdfast_collections("things")


def calls(node, method):
    """How often the node has answered a method."""
    connection = HTTPConnection(node.metrics_endpoint)
    connection.request("GET", "/metrics")
    text = connection.getresponse().read().decode()
    connection.close()
    found = re.findall(
        rf'^holdfast_rpc_requests_total{{.*method=".*/{method}".*}} (\d+)$', text, re.MULTILINE
    )
    return sum(map(int, found))


def test_attributes_come_back_as_plain_values(holdfast):
    values = {
        "text": "ä",
        "number": -(2**63),
        "ratio": 0.5,
        "flag": False,
        "raw": b"\0",
        "time": datetime(2026, 1, 31, 12, 30, tzinfo=UTC),
        "names": ["a", "b"],
    }
    holdfast.accounts.create(id="ada", username="ada", phone="+41446681800", attributes=values)
    for found in (holdfast.accounts.lookup("ADA"), holdfast.accounts.lookup("+41 44 668 18 00")):
        assert found.attributes == values and found.is_active
        assert found.attributes["flag"] is False
    assert holdfast.accounts.get("grace") is None
    assert holdfast.accounts.lookup("grace@example.com") is None
    with pytest.raises(TypeError, match="'born'.*time zone"):
        holdfast.accounts.create(attributes={"born": datetime.fromisoformat("1815-12-10")})


def test_an_update_stores_the_difference_and_repeats_after_a_conflict(holdfast):
    holdfast.accounts.create(
        id="ada", email="a@example.com", attributes={"n": 1, "old": 1, "on": 1}
    )
    seen = []

    def change(account):
        seen.append(account.attributes["n"])
        if len(seen) == 1:
            holdfast.accounts.update("ada", lambda other: other.attributes.update(n=10))
        account.attributes["n"] += 1
        account.attributes["on"] = True
        del account.attributes["old"]
        account.display_name = "Ada"

    ada = holdfast.accounts.update("ada", change)
    assert (seen, ada.attributes, ada.display_name) == ([1, 10], {"n": 11, "on": True}, "Ada")
    assert ada.attributes["on"] is True
    assert holdfast.accounts.update("ada", lambda _: None).etag == ada.etag
    with pytest.raises(AttributeError):
        holdfast.accounts.update("ada", lambda one: setattr(one, "email", "b@example.com"))
    with pytest.raises(TypeError, match="in place"):
        holdfast.accounts.update("ada", lambda one: replace(one, display_name="A"))
    with pytest.raises(NotFoundError, match="ACCOUNT_NOT_FOUND"):
        holdfast.accounts.update("grace", change)
    with pytest.raises(ConflictError):
        holdfast.accounts.delete("ada", etag="1")
    assert not holdfast.accounts.delete("ada").is_active


def test_items_have_conditions_expiry_and_pages(holdfast):
    holdfast.accounts.create(id="ada", email="a@example.com")
    items = holdfast.items
    etag = items.put("ada", "things", "a/1", {"x": [1]}, if_absent=True, ttl=timedelta(hours=1))
    with pytest.raises(AlreadyExistsError):
        items.put("ada", "things", "a/1", 2, if_absent=True)
    item = items.get("ada", "things", "a/1")
    assert (item.key, item.value, item.etag) == ("a/1", {"x": [1]}, etag)
    assert item.expire_time > datetime.now(UTC)
    items.put("ada", "things", "a/1", b"", etag=etag)
    with pytest.raises(ConflictError):
        items.delete("ada", "things", "a/1", etag=etag)
    assert items.increment("ada", "things", "a/2", 5) == 5
    items.put("ada", "things", "b", None)
    listed = items.list("ada", "things", prefix="a/", page_size=1)
    assert [(item.key, item.value) for item in listed] == [("a/1", b""), ("a/2", 5)]
    assert items.take("ada", "things", "a/2").value == 5
    assert items.take("ada", "things", "a/2") is None
    items.delete("ada", "things", "b")
    assert items.get("ada", "things", "b") is None


def test_concurrent_calls_share_batches_and_keep_their_own_results(holdfast_config, holdfast_node):
    before = calls(holdfast_node, "Batch")
    ids = [f"p{n}" for n in range(150)]

    async def main():
        async with AsyncClient(holdfast_config) as client:
            accounts, items = client.accounts, client.items

            def together(call, ids):
                return asyncio.gather(*map(call, ids), return_exceptions=True)

            made = await together(lambda id: accounts.create(id=id, username=id), [*ids, "p0"])
            assert sum(isinstance(one, AlreadyExistsError) for one in made) == 1
            for read in (accounts.get, accounts.lookup):
                found = await together(read, [*ids, "p0", "absent"])
                assert [one and one.id for one in found] == [*ids, "p0", None]
            etags = await together(lambda id: items.put(id, "things", "k", id), [*ids, "absent"])
            assert isinstance(etags.pop(), NotFoundError)
            found = await together(lambda id: items.get(id, "things", "k"), ids)
            assert [(one.value, one.etag) for one in found] == list(zip(ids, etags, strict=True))
            assert calls(holdfast_node, "Batch") == before + 5 * 2

            good, bad = await together(accounts.get, ["p0", "x" * 999])
            assert good.id == "p0" and isinstance(bad, InvalidArgumentError)
            batches = calls(holdfast_node, "Batch")
            await accounts.get("p0")
            assert calls(holdfast_node, "Batch") == batches

    asyncio.run(main())


def test_large_requests_and_results_arrive_whole(holdfast_config):
    large = {f"a{n}": "x" * 4000 for n in range(14)}
    ids = [f"p{n}" for n in range(80)]

    async def main():
        async with AsyncClient(holdfast_config) as client:
            accounts = client.accounts
            await asyncio.gather(
                *(accounts.create(id=i, username=i, attributes=large) for i in ids)
            )
            for call in (accounts.get, accounts.lookup, accounts.delete):
                found = await asyncio.gather(*map(call, ids))
                assert [(one.id, one.attributes) for one in found] == [(id, large) for id in ids]

    asyncio.run(main())


def test_the_queue_is_bounded(holdfast_config, monkeypatch):
    monkeypatch.setattr(_turns, "CALLS_MAX", 5)

    async def main():
        async with AsyncClient(holdfast_config) as client:
            reads = (client.accounts.get("ada") for _ in range(6))
            *found, error = await asyncio.gather(*reads, return_exceptions=True)
            assert found == [None] * 5
            assert error.retryable and "already waiting" in str(error)
            assert await client.accounts.get("ada") is None

    asyncio.run(main())


def test_threads_share_a_client(holdfast):
    holdfast.accounts.create(id="ada", email="a@example.com")
    with ThreadPoolExecutor(8) as threads:
        counts = threads.map(lambda _: holdfast.items.increment("ada", "things", "n"), range(40))
    assert sorted(counts) == list(range(1, 41))


def test_any_method_gets_request_ids_and_its_port(holdfast):
    account = v1.Account(identifiers=[{"kind": "IDENTIFIER_KIND_USERNAME", "value": "ada"}])
    create = v1.CreateAccountRequest(parent=holdfast.realm, account_id="ada", account=account)
    batch = v1.BatchChangeAccountsRequest(parent=holdfast.realm, changes=[{"create": create}])
    assert holdfast.call(batch).results[0].revision == 1
    assert not batch.changes[0].create.request_id

    add = v1.IncrementItemRequest(name=holdfast.name("ada", "things", "n"), delta=1)
    assert [holdfast.call(add).value for _ in range(2)] == [1, 2]
    same = new_request_id()
    assert [holdfast.call(add, request_id=same).value for _ in range(2)] == [3, 3]

    assert holdfast.call(v1.GetRealmRequest(name=holdfast.realm)).realm.name == holdfast.realm
    export = holdfast.stream(v1.ExportAccountsRequest(parent=holdfast.realm))
    assert [one.account_id for message in export for one in message.batch.accounts] == ["ada"]
    with pytest.raises(ValueError, match="`node`"):
        holdfast.call(v1.DrainRequest())


def test_a_watch_continues_after_its_cursor(holdfast):
    first = next(holdfast.watch())
    holdfast.accounts.create(id="ada", email="a@example.com")
    messages = holdfast.watch(v1.WatchAccountsRequest(cursor=first.cursor))
    change = next(change for message in messages for change in message.changes)
    assert (change.name, change.kind) == (holdfast.name("ada"), v1.CHANGE_KIND_CREATED)
    with pytest.raises(InvalidArgumentError, match="cursor"):
        next(holdfast.watch(v1.WatchAccountsRequest(cursor=b"damaged")))


def test_errors_name_their_cause(holdfast, holdfast_config):
    with pytest.raises(InvalidArgumentError) as raised:
        holdfast.accounts.create(email="no address")
    assert "account.identifiers[0].value" in raised.value.violations and not raised.value.retryable
    assert str(pickle.loads(pickle.dumps(raised.value))) == str(raised.value)
    with pytest.raises(InvalidArgumentError, match="slash"):
        holdfast.items.get("ada/collections/other/items", "things", "k")
    elsewhere = Client(replace(holdfast_config, realm="absent"))
    with elsewhere, pytest.raises(NotFoundError, match="REALM_NOT_FOUND"):
        elsewhere.accounts.get("ada")
    with Client(Config(holdfast_config.admin_endpoints)) as client:
        with pytest.raises(HoldfastError, match="If the port is right, the server is older"):
            client.accounts.get("ada")
        with pytest.raises(ValueError, match="admin_endpoints"):
            client.call(v1.ListRealmsRequest())
    with pytest.raises(RuntimeError, match="closed"):
        client.accounts.get("ada")


def test_an_expired_request_id_leaves_the_outcome_unknown(holdfast):
    old = "01700000-0000-7000-8000-000000000000"
    with pytest.raises(OutcomeUnknownError, match=old) as raised:
        holdfast.accounts.create(email="a@example.com", request_id=old)
    assert (raised.value.reason, raised.value.retryable) == ("REQUEST_ID_EXPIRED", False)
    assert raised.value.request.request_id == old


def test_no_secret_is_printed(holdfast):
    ada = holdfast.accounts.create(id="ada", email="a@example.com", attributes={"pin": "hush"})
    holdfast.items.put("ada", "things", "hush", "hush")
    response = holdfast.call(v1.GetItemRequest(name=holdfast.name("ada", "things", "hush")))
    assert response.item.json == '"hush"'
    for shown in (ada, holdfast.items.get("ada", "things", "hush"), response, response.item):
        assert "hush" not in f"{shown} {shown!r}"


@pytest.mark.parametrize(
    ("name", "value", "why"),
    [
        ("ENDPOINTS", "", "HOLDFAST_ENDPOINTS"),
        ("ENDPOINTS", "db1", "host:port"),
        ("ENDPOINTS", "db1:70000", "host:port"),
        ("TIMEOUT", "soon", "HOLDFAST_TIMEOUT"),
        ("TLS_CERT", "a.pem", "tls_key"),
        ("TLS_CA", __file__.replace("test_client", "driver"), "not a PEM file"),
    ],
)
def test_wrong_settings_are_refused_at_once(name, value, why):
    with pytest.raises(ValueError, match=why):
        Client(Config.from_env({"HOLDFAST_ENDPOINTS": "db1:7101", f"HOLDFAST_{name}": value}))


@pytest.mark.parametrize("input", ["subprocess.PIPE", "subprocess.DEVNULL"])
def test_the_node_ends_with_its_parent_and_deletes_its_data(input):
    parent = f"""
import os, subprocess
command = [os.environ.get("HOLDFAST_BIN", "holdfast"), "test-node"]
node = subprocess.Popen(command, stdin={input}, stdout=subprocess.PIPE, text=True)
print(node.stdout.readline(), flush=True)
input()
"""
    with subprocess.Popen(
        [sys.executable, "-c", parent], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        home = os.path.dirname(json.loads(process.stdout.readline())["data_dir"])
        assert os.path.isdir(home)
        process.kill()
    end = time.monotonic() + 60
    while os.path.exists(home):
        assert time.monotonic() < end
        time.sleep(0.05)


def test_a_zone_changes_nothing_with_a_node_that_cannot_list_the_others():
    server = grpc.server(ThreadPoolExecutor(2))
    watch = {"WatchAccounts": grpc.unary_stream_rpc_method_handler(lambda *_: iter([b""]))}
    server.add_generic_rpc_handlers(
        [grpc.method_handlers_generic_handler("holdfast.v1.ChangeService", watch)]
    )
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    server.start()
    try:
        with Client(Config([address], zone="a")) as client:
            assert list(client.stream(v1.WatchAccountsRequest())) == [v1.WatchAccountsResponse()]
    finally:
        server.stop(None)
