"""Balancers, firewalls, outages and renewed certificates."""

import shutil
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest
from grpc import StatusCode
from proxy import Proxy, eventually, stand_in
from tls_node import create_certificates, tls_node

from holdfast_client import (
    Attempt,
    Client,
    Config,
    HoldfastError,
    UnavailableError,
    _caller,
    _channels,
    v1,
)

SAMPLED = f"00-{'a' * 32}-{'b' * 16}-01"


def test_a_balancer_can_lead_away_from_a_node_without_a_quorum(holdfast_config: Config) -> None:
    node = holdfast_config.endpoints[0]
    with stand_in(node) as first, stand_in(node) as second, Proxy(first.address) as balancer:
        config = replace(holdfast_config, endpoints=[balancer.address], timeout=20)
        with Client(config) as client:
            assert client.accounts.get("ada") is None
            first.has_quorum, balancer.target = False, second.address
            assert client.accounts.create(id="ada", username="ada").id == "ada"
            eventually(lambda: balancer.open == 1)


def test_a_balancer_can_lead_away_from_a_frozen_node(
    holdfast_config: Config, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_caller, "_ATTEMPT_S", 0.1)
    with stand_in(holdfast_config.endpoints[0]) as node, Proxy(node.address) as balancer:
        config = replace(holdfast_config, endpoints=[balancer.address], timeout=20)
        with Client(config) as client:
            assert client.accounts.get("ada") is None
            balancer.frozen = balancer.accepted
            assert client.accounts.get("ada") is None


@pytest.mark.parametrize("zone", ["", "a"])
def test_an_advertised_address_gets_calls_once_it_answers(
    holdfast_config: Config, zone: str
) -> None:
    attempts: list[Attempt] = []

    def read_from() -> set[str]:
        attempts.clear()
        client.accounts.get("ada")
        return {one.node for one in attempts if one.method.endswith("/GetAccount")}

    node = holdfast_config.endpoints[0]
    with Proxy(None) as hidden, stand_in(node, hidden.address) as open:
        config = replace(holdfast_config, endpoints=[open.address], zone=zone)
        with (
            stand_in(node, hidden.address) as leader,
            Client(replace(config, on_attempt=attempts.append)) as client,
        ):
            eventually(lambda: read_from() != {open.address} or hidden.accepted)
            assert [read_from() for _ in range(5)] == [{open.address}] * 5
            hidden.target = leader.address
            hidden.cut()
            eventually(lambda: read_from() == {hidden.address})


def test_endpoints_only_connects_to_nothing_else(holdfast_config: Config) -> None:
    node = holdfast_config.endpoints[0]
    with Proxy(node) as other, stand_in(node, other.address) as own:
        env = {"HOLDFAST_ENDPOINTS": own.address, "HOLDFAST_ENDPOINTS_ONLY": "true"}
        with Client(replace(Config.from_env(env), zone="a", timeout=60)) as client:
            for _ in range(20):
                client.accounts.get("ada")
        assert other.accepted == 0
    with pytest.raises(ValueError, match="HOLDFAST_ENDPOINTS_ONLY"):
        Config.from_env(env | {"HOLDFAST_ENDPOINTS_ONLY": "maybe"})


def test_a_watch_outlasts_an_outage(
    holdfast: Client, holdfast_config: Config, caplog: pytest.LogCaptureFixture
) -> None:
    start = v1.WatchAccountsRequest(cursor=next(holdfast.watch()).cursor)
    with Proxy(holdfast_config.endpoints[0]) as proxy, ThreadPoolExecutor(1) as thread:
        config = replace(holdfast_config, endpoints=[proxy.address], endpoints_only=True)
        with Client(replace(config, timeout=0.5)) as client:
            messages = client.watch(start)
            next(messages)
            caplog.clear()
            node, proxy.target = proxy.target, None
            proxy.cut()
            change = thread.submit(lambda: next(c for one in messages for c in one.changes))
            for impatient in (client.watch(), client.watch(start, timeout=0.1)):
                with pytest.raises(UnavailableError):
                    next(impatient)
            eventually(lambda: "keeps trying" in caplog.text or change.done())
            holdfast.accounts.create(id="ada", username="ada")
            proxy.target = node
            proxy.cut()
            assert change.result(60).name == holdfast.name("ada")


def test_a_port_that_needs_tls_names_the_setting(tmp_path: Path) -> None:
    create_certificates(tmp_path)
    with tls_node(tmp_path) as config:
        with Client(config) as client:
            client.call(v1.ListNodesRequest())
        config = replace(config, tls_ca=None)
        with Client(config) as client, pytest.raises(HoldfastError) as refused:
            client.accounts.create(username="ada")
        assert "HOLDFAST_TLS_CA" in str(refused.value) and not refused.value.retryable


def test_the_old_certificate_stays_until_its_successor_has_its_key(
    holdfast_config: Config,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(_channels, "_CERTIFICATES_EVERY_S", 0)
    create_certificates(tmp_path, "client old", "client new")
    ca, cert, key = (str(tmp_path / name) for name in ("ca.pem", "old.pem", "old.key"))
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ca)
    tls.load_cert_chain(tmp_path / "node.pem", tmp_path / "node.key")
    tls.verify_mode = ssl.CERT_REQUIRED
    tls.set_alpn_protocols(["h2"])
    with Proxy(holdfast_config.endpoints[0], tls) as proxy:
        config = replace(holdfast_config, endpoints=[proxy.address], endpoints_only=True)
        config = replace(config, tls_ca=ca, tls_cert=cert, tls_key=key, timeout=20)
        with Client(config) as client:
            client.accounts.get("ada")
            shutil.copy(tmp_path / "new.pem", cert)
            client.accounts.get("ada")
            assert "keeps its old certificates" in caplog.text
            with pytest.raises(ValueError, match="its key"):
                Client(config)
            before = proxy.accepted
            shutil.copy(tmp_path / "new.key", key)
            client.accounts.get("ada")
            assert proxy.accepted > before


def test_traces_are_passed_on_and_attempts_are_told(
    holdfast: Client, holdfast_config: Config, caplog: pytest.LogCaptureFixture
) -> None:
    holdfast.accounts.create(id="ada", username="ada")
    local, attempts = threading.local(), []

    def listen(attempt: Attempt) -> None:
        attempts.append(attempt)
        node.has_quorum = True
        client.accounts.get("a call from here is refused")

    def read(trace: str) -> None:
        local.trace = trace
        client.accounts.get("ada")

    with stand_in(holdfast_config.endpoints[0]) as node:
        config = replace(holdfast_config, endpoints=[node.address], on_attempt=listen)
        with Client(replace(config, traceparent=lambda: getattr(local, "trace", None))) as client:
            node.has_quorum = False
            read(SAMPLED)
            assert [(one.number, one.code, one.reason) for one in attempts[:1]] == [
                (1, StatusCode.UNAVAILABLE, "NO_LEADER")
            ]
            assert (attempts[-1].number, attempts[-1].code) == (len(attempts), StatusCode.OK)
            assert "would never return" in caplog.text
            traces = [SAMPLED.replace("b", digit) for digit in "12345678"]
            with ThreadPoolExecutor(8) as threads:
                list(threads.map(read, traces))
            assert set(node.seen) == {("GetAccount", trace) for trace in [SAMPLED, *traces]}
            read("no\ntrace")
            assert node.seen[-1] == ("GetAccount", None) and "no W3C" in caplog.text
