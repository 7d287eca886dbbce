"""Fixtures that give each test an empty realm on a real node. pytest finds them by itself."""

from collections.abc import Iterator

import pytest

from . import Client, Config
from .testing import Node


def pytest_configure(config: pytest.Config) -> None:
    for mark in (
        "holdfast_collections(*names): the collections of the realm",
        "holdfast_unique_keys(*names): its collections with unique keys",
        "holdfast_realm_collections(*names): its collections of items without an account",
        "holdfast_sessions(*names): its collections of sessions",
        "holdfast_purposes(*names): its purposes of consent",
    ):
        config.addinivalue_line("markers", mark)


@pytest.fixture(scope="session")
def holdfast_node() -> Iterator[Node]:
    """The node of all tests."""
    with Node() as node:
        yield node


@pytest.fixture
def holdfast_config(holdfast_node: Node, request: pytest.FixtureRequest) -> Iterator[Config]:
    """The settings for this test's realm, for an AsyncClient or for the code under test."""
    names = {
        kind: [name for mark in request.node.iter_markers(f"holdfast_{kind}") for name in mark.args]
        for kind in ("collections", "unique_keys", "realm_collections", "sessions", "purposes")
    }
    with holdfast_node.realm(**names) as config:
        yield config


@pytest.fixture
def holdfast(holdfast_config: Config) -> Iterator[Client]:
    """A client of this test's realm."""
    with Client(holdfast_config) as client:
        yield client
