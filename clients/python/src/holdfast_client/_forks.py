"""Decides whether a forked child can use gRPC.

gRPC prepares for a fork only while no call is in progress. Otherwise the first call of the child
hangs, or aborts the process. So such a child gets an error instead. The library's own calls in the
background are cancelled before a fork, because the application does not know of them.
"""

import os
import threading
import time
from typing import Any

_CANCEL_WAIT_S = 2

lock = threading.RLock()
"""Delays a fork. Hold it to open or close a channel, and to begin a call."""

inherited: list[object] = []
"""What a forked child shares with its parent. Freeing it would close the parent's connections."""

# The calls in progress in this process, and whether each is in the background.
_rpcs: dict[Any, bool] = {}
_is_broken = False


def began(rpc: Any, *, is_background: bool) -> None:
    _rpcs[rpc] = is_background
    rpc.add_done_callback(lambda _: _rpcs.pop(rpc, None))


def check() -> None:
    if _is_broken:
        raise RuntimeError(
            "this process was forked during a call or a watch, so gRPC does not work in it. "
            "Fork while all clients are idle, or start the process with `spawn`"
        )


def _before_fork() -> None:
    lock.acquire()
    if _is_broken:
        return
    # gRPC's thread may still be busy with a call that has ended or was cancelled.
    ending = {rpc for rpc, is_background in _rpcs.copy().items() if is_background or rpc.done()}
    for rpc in ending:
        rpc.cancel()
    end = time.monotonic() + _CANCEL_WAIT_S
    while any(rpc in _rpcs for rpc in ending) and time.monotonic() < end:
        time.sleep(0.001)


def _in_child() -> None:
    global lock, _is_broken
    lock, _is_broken = threading.RLock(), _is_broken or bool(_rpcs)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_before_fork, after_in_parent=lambda: lock.release(), after_in_child=_in_child
    )
