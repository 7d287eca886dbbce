"""The blocking client inside servers: threads, forks and gevent."""

import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest
from proxy import Proxy, stand_in

from holdfast_client import Account, Client, Config, _process


def run(config: Config, *arguments: str | Path) -> str:
    env = os.environ | {
        "HOLDFAST_ENDPOINTS": config.endpoints[0],
        "HOLDFAST_REALM": config.realm,
        "HOLDFAST_TIMEOUT": "60s",
    }
    done = subprocess.run(
        [sys.executable, *arguments],
        check=False,
        env=env,
        capture_output=True,
        text=True,
        timeout=90,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_updates_run_on_their_callers_threads_and_may_nest(holdfast: Client) -> None:
    # That is more than any pool of asyncio has threads.
    all_inside = threading.Barrier(33, timeout=60)

    def nest(id: str) -> Account:
        caller = threading.current_thread()

        def change(account: Account) -> None:
            assert threading.current_thread() is caller
            all_inside.wait()
            account.display_name = holdfast.accounts.update("ada", lambda _: None).id

        holdfast.accounts.create(id=id, username=id)
        return holdfast.accounts.update(id, change)

    holdfast.accounts.create(id="ada", username="ada")
    with ThreadPoolExecutor(33) as threads:
        assert {one.display_name for one in threads.map(nest, (f"p{n}" for n in range(33)))} == {
            "ada"
        }


def test_a_stuck_loop_is_an_error(holdfast_config: Config, monkeypatch: pytest.MonkeyPatch) -> None:
    free = threading.Event()
    with Client(replace(holdfast_config, on_attempt=lambda _: free.wait(60))) as client:
        with monkeypatch.context() as patch, pytest.raises(RuntimeError, match="stuck"):
            patch.setattr(_process, "STUCK_S", 1)
            client.accounts.get("ada")
        free.set()


def test_threads_work_after_the_main_thread_has_returned(holdfast_config: Config) -> None:
    program = """
import threading
from holdfast_client import Client

def late():
    threading.main_thread().join()
    next(client.watch())
    print(client.accounts.update("ada", lambda one: setattr(one, "locale", "de")).locale)

client = Client()
client.accounts.create(id="ada", username="ada")
threading.Thread(target=late).start()
"""
    assert run(holdfast_config, "-c", program) == "de\n"


def test_the_child_of_an_idle_client_works_despite_a_probe(holdfast_config: Config) -> None:
    program = """
import os, signal
from holdfast_client import Client

client = Client()
# The second call starts a probe of the silent address.
client.accounts.get("ada")
client.accounts.get("ada")
if not (child := os.fork()):
    signal.alarm(60)
    client.accounts.create(id="ada", username="ada")
    os._exit(0)
print(os.waitpid(child, 0)[1], client.accounts.get("ada").id)
"""
    with Proxy(None) as silent, stand_in(holdfast_config.endpoints[0], silent.address) as node:
        assert run(replace(holdfast_config, endpoints=[node.address]), "-c", program) == "0 ada\n"


def test_a_child_that_was_forked_during_a_watch_is_refused(holdfast_config: Config) -> None:
    program = """
import os, signal
from holdfast_client import Client

client = Client()
watch = client.watch()
next(watch)
if not (child := os.fork()):
    signal.alarm(60)
    for use in (client, Client()):
        try:
            with use:
                use.accounts.get("ada")
        except RuntimeError as error:
            print("forked during" in str(error), flush=True)
    try:
        next(watch)
    except RuntimeError as error:
        print("before a fork" in str(error), flush=True)
    os._exit(0)
print(os.waitpid(child, 0)[1])
client.accounts.create(id="ada", username="ada")
print(next(one for message in watch for one in message.changes).name == client.name("ada"))
"""
    assert run(holdfast_config, "-c", program).split() == ["True", "True", "True", "0", "True"]


# With `--preload`, gunicorn imports the application before gevent patches anything.
@pytest.mark.parametrize("preload", ["", "import holdfast_client"])
def test_greenlets_see_no_event_loop_and_run_beside_a_watch(
    holdfast_config: Config, preload: str
) -> None:
    program = """
from gevent import monkey
monkey.patch_all()
import asyncio, gevent
from holdfast_client import Client

def sign_up(name):
    account = client.accounts.create(username=name)
    client.accounts.update(account.id, lambda one: setattr(one, "locale", "de"))
    # Django refuses queries if this finds a loop.
    assert asyncio._get_running_loop() is None

def follow():
    changes = (one for message in watch for one in message.changes)
    return len([next(changes) for _ in range(40)])

client = Client()
gevent.joinall([gevent.spawn(client.accounts.get, "ada") for _ in range(2)], raise_error=True)
watch = client.watch()
next(watch)
follower = gevent.spawn(follow)
gevent.joinall([gevent.spawn(sign_up, f"p{n}") for n in range(20)], raise_error=True)
print(follower.get())
"""
    assert run(holdfast_config, "-c", preload + program) == "40\n"
