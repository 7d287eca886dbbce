"""The settings of a client, and the environment variables that it shares with the command."""

import os
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Self

from ._observe import Attempt

_SECONDS = {"ms": 0.001, "": 1, "s": 1, "m": 60, "h": 3600, "d": 86400}
# A JWT begins with `{"` in Base64.
TOKEN_IN_TEXT = re.compile(r"eyJ[\w-]+\.[\w-]+\.[\w-]*")


@dataclass(frozen=True)
class Config:
    """Where the cluster is, and who calls it. Invalid settings raise ValueError."""

    endpoints: Sequence[str]
    """The client ports of the nodes, as `host:port`. One that works is enough."""
    admin_endpoints: Sequence[str] = ()
    """The admin ports. Only calls about realms, roles and the cluster need them."""
    realm: str = "default"
    caller: str = ""
    """The caller's name if it has no certificate or token. Request IDs belong to a caller."""
    timeout: float | None = None
    """Seconds for a call with all its attempts. None: 10, or more if the method needs it."""
    tls_ca: str | None = None
    """The PEM file of the authorities that sign the nodes' certificates. It enables TLS."""
    tls_cert: str | None = None
    tls_key: str | None = None
    tls_server_name: str | None = None
    """The name in the nodes' certificates, if it is not the host of the endpoint."""
    zone: str = ""
    """The caller's zone, as `node.zone` names it. Reads go to its nodes while they work."""
    region: str = ""
    """The region for reads if no node of the zone works. By default that of the zone's nodes."""
    endpoints_only: bool = False
    """Never connects to the addresses that nodes advertise. Set it behind a tunnel."""
    traceparent: Callable[[], str | None] | None = None
    """Returns the W3C `traceparent` of the caller's current span. It runs in the caller's thread or
    task."""
    on_attempt: Callable[[Attempt], object] | None = None
    """Is told of each attempt that has ended. It runs on the client's loop, and must not block."""
    cluster: str = ""
    """The ID of the only cluster that may get calls. By default the first that answers."""
    token_file: str | None = None
    """The file with the caller's bearer token, a JWT. A renewed file needs no restart."""
    token_supplier: Callable[[], str | Awaitable[str]] | None = field(default=None, repr=False)
    """Returns the bearer token for each attempt, so it should cache. A coroutine function runs on
    the client's loop. Any other function runs in a thread of its own, and may block."""
    spread_reads: bool = False
    """Reads are spread over all voters, or over all nodes of the caller's region."""

    def __post_init__(self) -> None:
        if not self.endpoints or isinstance(self.endpoints, str):
            raise ValueError("endpoints (HOLDFAST_ENDPOINTS) must be a list of host:port")
        for endpoint in [*self.endpoints, *self.admin_endpoints]:
            if not is_address(endpoint):
                raise ValueError(f"the endpoint {endpoint!r} must be host:port, as in db1:7101")
        for name, text in (("caller", self.caller), ("cluster", self.cluster)):
            if not (text.isascii() and text.isprintable()):
                raise ValueError(f"{name} must be printable ASCII")
        if self.timeout is not None and not self.timeout > 0:
            raise ValueError("timeout must be more than 0 seconds")
        for name in ("endpoints_only", "spread_reads"):
            if getattr(self, name) not in (True, False):
                raise ValueError(f"{name} must be True or False")
        if not all(hook is None or callable(hook) for hook in (self.traceparent, self.on_attempt)):
            raise ValueError("traceparent and on_attempt must be functions")
        if bool(self.tls_cert) != bool(self.tls_key):
            raise ValueError("tls_cert and tls_key need each other")
        if (self.tls_cert or self.tls_server_name) and not self.tls_ca:
            raise ValueError("TLS needs tls_ca (HOLDFAST_TLS_CA)")
        if any("-----BEGIN" in (file or "") for file in (self.tls_ca, self.tls_cert, self.tls_key)):
            raise ValueError("tls_ca, tls_cert and tls_key are names of files, not their contents")
        self._check_token()

    def _check_token(self) -> None:
        if self.token_file is None and self.token_supplier is None:
            return
        if self.token_file is None:
            if not callable(self.token_supplier):
                raise ValueError("token_supplier must be a function")
        elif self.token_supplier is not None:
            raise ValueError("set only one of token_file (HOLDFAST_TOKEN_FILE) and token_supplier")
        elif not self.token_file or TOKEN_IN_TEXT.search(str(self.token_file)):
            raise ValueError("token_file (HOLDFAST_TOKEN_FILE) must be the name of a file")
        if not self.tls_ca:
            raise ValueError("a token needs TLS: set tls_ca (HOLDFAST_TLS_CA)")

    @classmethod
    def from_env(cls, env: Mapping[str, str] = os.environ) -> Self:
        """Reads each setting from HOLDFAST_ and its name in capitals. Lists have commas."""

        def get(name: str) -> str | None:
            return env.get(f"HOLDFAST_{name}") or None

        def addresses(name: str) -> list[str]:
            return [part.strip() for part in (get(name) or "").split(",") if part.strip()]

        def flag(name: str) -> bool:
            if (text := get(name) or "false") not in ("true", "false"):
                raise ValueError(f"HOLDFAST_{name}: {text!r} is neither true nor false")
            return text == "true"

        timeout = None
        if text := get("TIMEOUT"):
            if not (found := re.fullmatch(r"(\d+(?:\.\d+)?)(ms|[smhd]?)", text)):
                raise ValueError(f"HOLDFAST_TIMEOUT: {text!r} is not like 500ms, 10s or 2m")
            timeout = float(found[1]) * _SECONDS[found[2]]
        return cls(
            endpoints=addresses("ENDPOINTS"),
            admin_endpoints=addresses("ADMIN_ENDPOINTS"),
            realm=get("REALM") or "default",
            caller=get("CALLER") or "",
            timeout=timeout,
            tls_ca=get("TLS_CA"),
            tls_cert=get("TLS_CERT"),
            tls_key=get("TLS_KEY"),
            tls_server_name=get("TLS_SERVER_NAME"),
            zone=get("ZONE") or "",
            region=get("REGION") or "",
            endpoints_only=flag("ENDPOINTS_ONLY"),
            spread_reads=flag("SPREAD_READS"),
            cluster=get("CLUSTER") or "",
            token_file=get("TOKEN_FILE"),
        )


def is_address(text: str) -> bool:
    found = re.fullmatch(r"(?:[\w.-]+|\[[\da-fA-F:.]+\]):(\d{1,5})", text)
    return found is not None and 0 < int(found[1]) < 65536
