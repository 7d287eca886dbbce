"""Certificates, and a real node that uses them."""

import os
import shutil
import socket
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from holdfast_client import Config

_NAME = os.environ.get("HOLDFAST_BIN", "holdfast")
PROGRAM = os.path.abspath(shutil.which(_NAME) or _NAME)


def create_certificates(directory: Path, *commands: str) -> None:
    for words in ("ca", "node 127.0.0.1 --file node", *commands):
        command = [PROGRAM, "cert", *f"create-{words}".split(), "--dir", str(directory)]
        subprocess.run(command, check=True, capture_output=True)


@contextmanager
def tls_node(directory: Path, settings: str = "") -> Iterator[Config]:
    """Starts a node with the certificates in the directory. `settings` go into its `[tls]`."""
    with ExitStack() as stack:

        def reserve() -> str:
            # The node can listen on this port, but the kernel gives it to nobody else.
            held = stack.enter_context(socket.socket())
            held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            held.bind(("127.0.0.1", 0))
            return f"127.0.0.1:{held.getsockname()[1]}"

        address, admin = reserve(), reserve()
        ports = f'client = "{address}", admin = "{admin}", peer = "{reserve()}"'
        (directory / "node.toml").write_text(f"""
            node = {{ id = 1, data_dir = "data" }}
            cluster = {{ id = "{uuid.uuid4()}", initial_members = [{{ id = 1, {ports} }}] }}
            listen = {{ {ports}, metrics = "{reserve()}" }}
            limits = {{ memory_budget_mib = 256, worker_threads = 2 }}
            disk = {{ reserve_mib = 16, ballast_mib = 0 }}
            [tls]
            ca = "ca.pem"
            cert = "node.pem"
            key = "node.key"
            {settings}
        """)
        command = [PROGRAM, "serve", "--config=node.toml"]
        stack.callback(stack.enter_context(subprocess.Popen(command, cwd=directory, env={})).kill)
        yield Config([address], [admin], timeout=60, tls_ca=str(directory / "ca.pem"))
