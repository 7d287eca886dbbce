"""Another cluster gets no call. The suite in tests/stories/clients has the advertised one."""

import re
from collections.abc import Iterator
from dataclasses import replace

import pytest
from proxy import Proxy

from holdfast_client import (
    Client,
    Config,
    OutcomeUnknownError,
    PermissionDeniedError,
    UnavailableError,
    new_request_id,
)
from holdfast_client.testing import Node

NOBODY = "00000000-0000-4000-8000-000000000000"


@pytest.fixture(scope="module")
def other() -> Iterator[str]:
    with Node() as node:
        yield node.config.endpoints[0]


def cluster_at(address: str) -> str:
    config = Config.from_env({"HOLDFAST_ENDPOINTS": address, "HOLDFAST_CLUSTER": NOBODY})
    with Client(config) as client, pytest.raises(PermissionDeniedError, match=NOBODY) as raised:
        client.accounts.create(username="ada", timeout=60)
    (found,) = set(re.findall(r"[-\da-f]{36}", str(raised.value))) - {NOBODY}
    return str(found)


def test_the_first_cluster_is_kept(holdfast_config: Config, other: str) -> None:
    home = holdfast_config.endpoints[0]
    with Proxy(home) as tunnel:
        config = replace(holdfast_config, endpoints=[tunnel.address], endpoints_only=True)
        with Client(config) as client:
            # Even an error has the ID.
            assert client.accounts.get("ada") is None
            tunnel.target, tunnel.frozen = other, tunnel.accepted
            tunnel.cut()
            with pytest.raises(PermissionDeniedError, match=cluster_at(home)):
                next(client.watch())
            with pytest.raises(PermissionDeniedError, match=cluster_at(other)):
                client.accounts.create(username="ada")
            # The other cluster cannot know what an earlier attempt has done.
            with pytest.raises(OutcomeUnknownError, match="WRONG_CLUSTER"):
                client.accounts.create(username="ada", request_id=new_request_id())


def test_a_call_goes_on_with_the_other_endpoints(holdfast_config: Config, other: str) -> None:
    home = holdfast_config.endpoints[0]
    config = replace(holdfast_config, endpoints=[other, home], cluster=cluster_at(home))
    # Each client begins with a random endpoint.
    for n in range(12):
        with Client(config) as client:
            assert client.accounts.create(username=f"ada{n}").is_active
    with Proxy(None) as down, Client(replace(config, endpoints=[other, down.address])) as client:
        for _ in range(2):
            with pytest.raises(UnavailableError):
                client.accounts.get("ada", timeout=0.3)
