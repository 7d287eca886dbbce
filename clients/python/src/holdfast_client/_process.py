"""The event loop behind the blocking client, also under gevent and after a fork."""

import asyncio
import concurrent.futures
import os
import sys
import threading
from collections.abc import Coroutine
from typing import Any

from . import _forks

# Each call ends by its own deadline while the loop runs. A loop that is silent this long is stuck.
STUCK_S = 30


class _Loop:
    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        self.thread = threading.Thread(target=self._run, name="holdfast", daemon=True)

    def _run(self) -> None:
        if _is_patched_by_gevent():
            _share_thread_with_greenlets(self.loop)
        self.loop.run_forever()


_loop: _Loop | None = None
_lock = threading.Lock()


def _forget_loop() -> None:
    """A forked child has not inherited the loop's thread, nor one that held the lock."""
    global _loop, _lock
    _forks.inherited.append(_loop)
    _loop, _lock = None, threading.Lock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_loop)


def wait[R](work: Coroutine[Any, Any, R]) -> R:
    """Runs `work` on the loop of this process."""
    global _loop
    with _lock:
        is_new = _loop is None
        own = _loop = _loop or _Loop()
    # This switches greenlets. If the lock is older than gevent's patches, it would block them all.
    if is_new:
        own.thread.start()
    if threading.current_thread() is own.thread:
        work.close()
        raise RuntimeError("a blocking call on the client's own thread would never return")
    future = asyncio.run_coroutine_threadsafe(work, own.loop)
    try:
        alive, silent_s = threading.Event(), 0
        while not concurrent.futures.wait([future], timeout=1).done:
            silent_s = 0 if alive.is_set() else silent_s + 1
            if silent_s > STUCK_S:
                raise RuntimeError(
                    f"the client's thread has been stuck for {STUCK_S} s, perhaps in on_attempt "
                    "or after a fork. A change may still take effect"
                )
            alive.clear()
            own.loop.call_soon_threadsafe(alive.set)
        return future.result()
    finally:
        future.cancel()


def _is_patched_by_gevent() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def _share_thread_with_greenlets(loop: asyncio.AbstractEventLoop) -> None:
    """Under gevent, the loop's thread is a greenlet beside those of the application.

    asyncio marks the whole thread as running a loop. Django then refuses all queries, so the mark
    must follow the greenlet.
    """
    import greenlet
    from grpc.experimental import gevent

    # Without this, gRPC blocks all greenlets while it waits for the network.
    gevent.init_gevent()
    own, outside = greenlet.getcurrent(), None

    def switched(event: str, between: Any) -> None:
        nonlocal outside
        origin, target = between
        if target is own:
            outside = asyncio._get_running_loop()
            asyncio._set_running_loop(loop)
        elif origin is own:
            asyncio._set_running_loop(outside)
        if earlier:
            earlier(event, between)

    earlier = greenlet.settrace(switched)
