"""A real node for tests, with a realm for each of them. `pytest_plugin` has fixtures for it."""

import json
import os
import secrets
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import timedelta
from typing import Self

from . import Client, Config, FailedPreconditionError, v1


class Node:
    """Runs `holdfast test-node`: the program HOLDFAST_BIN, or else the one in PATH.

    The node ends with this process at the latest, and deletes its data.
    """

    def __init__(self) -> None:
        command = [os.environ.get("HOLDFAST_BIN") or "holdfast", "test-node"]
        try:
            self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        except FileNotFoundError:
            raise RuntimeError(f"{command[0]} was not found: set PATH or HOLDFAST_BIN") from None
        assert self._process.stdout
        if not (line := self._process.stdout.readline()):
            self._process.communicate()
            raise RuntimeError(
                f"{' '.join(command)} has ended with code {self._process.returncode}"
            )
        ready = json.loads(line)
        # Machines that run tests are often busy.
        self.config = Config([ready["endpoint"]], [ready["admin_endpoint"]], timeout=60)
        self.metrics_endpoint: str = ready["metrics_endpoint"]
        self._admin = Client(self.config)

    @contextmanager
    def realm(
        self,
        collections: Iterable[str] = (),
        *,
        unique_keys: Iterable[str] = (),
        realm_collections: Iterable[str] = (),
        sessions: Iterable[str] = (),
        purposes: Iterable[str] = (),
    ) -> Iterator[Config]:
        """Creates an empty realm with these collections of items, and deletes it afterwards.

        `unique_keys` names collections whose keys lead to their accounts. The realm owns those in
        `realm_collections`, whose items need no account and no expiry. Those in `sessions` have
        sessions, which last for an hour by default.
        """
        realm = f"test-{secrets.token_hex(8)}"
        own = v1.Collection(owner=v1.COLLECTION_OWNER_REALM, no_personal_data=True)
        hourly = v1.Collection(sessions=True, default_ttl=timedelta(hours=1))
        rules = v1.RealmConfig(
            collections={name: v1.Collection() for name in collections}
            | {name: v1.Collection(unique_keys=True) for name in unique_keys}
            | dict.fromkeys(realm_collections, own)
            | dict.fromkeys(sessions, hourly),
            purposes={name: v1.Purpose() for name in purposes},
        )
        new = v1.Realm(name=f"realms/{realm}", config=rules)
        mask = {"paths": ["config.collections", "config.purposes"]}
        self._admin.call(v1.CreateRealmRequest(realm=new, update_mask=mask))
        try:
            yield replace(self.config, realm=realm)
        finally:
            # A cluster has at most 1,000 realms. One with a legal hold cannot be deleted, and stays.
            with suppress(FailedPreconditionError):
                self._admin.call(
                    v1.DeleteRealmRequest(name=new.name, confirm=realm, grace=timedelta())
                )

    def close(self) -> None:
        self._admin.close()
        self._process.terminate()
        # The end of its input would count as a second signal, and cut its clean-up short.
        self._process.wait()
        self._process.communicate()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
