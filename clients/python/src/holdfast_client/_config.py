"""The settings of a client, and the environment variables that it shares with the command."""

import os
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Self

from ._observe import Attempt

_SECONDS = {"ms": 0.001, "": 1, "s": 1, "m": 60, "h": 3600, "d": 86400}


@dataclass(frozen=True)
class Config:
    """Where the cluster is, and who calls it. Invalid settings raise ValueError."""

    endpoints: Sequence[str]
    """The client ports of the nodes, as `host:port`. One that works is enough."""
    admin_endpoints: Sequence[str] = ()
    """The admin ports. Only calls about realms, roles and the cluster need them."""
    realm: str = "default"
    caller: str = ""
    """The caller's name if it has no certificate. Request IDs belong to a caller."""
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
        if self.endpoints_only not in (True, False):
            raise ValueError("endpoints_only must be True or False")
        if not all(hook is None or callable(hook) for hook in (self.traceparent, self.on_attempt)):
            raise ValueError("traceparent and on_attempt must be functions")
        if bool(self.tls_cert) != bool(self.tls_key):
            raise ValueError("tls_cert and tls_key need each other")
        if (self.tls_cert or self.tls_server_name) and not self.tls_ca:
            raise ValueError("TLS needs tls_ca (HOLDFAST_TLS_CA)")
        if any("-----BEGIN" in (file or "") for file in (self.tls_ca, self.tls_cert, self.tls_key)):
            raise ValueError("tls_ca, tls_cert and tls_key are names of files, not their contents")

    @classmethod
    def from_env(cls, env: Mapping[str, str] = os.environ) -> Self:
        """Reads each setting from HOLDFAST_ and its name in capitals. Lists have commas."""

        def get(name: str) -> str | None:
            return env.get(f"HOLDFAST_{name}") or None

        def addresses(name: str) -> list[str]:
            return [part.strip() for part in (get(name) or "").split(",") if part.strip()]

        timeout = None
        if text := get("TIMEOUT"):
            if not (found := re.fullmatch(r"(\d+(?:\.\d+)?)(ms|[smhd]?)", text)):
                raise ValueError(f"HOLDFAST_TIMEOUT: {text!r} is not like 500ms, 10s or 2m")
            timeout = float(found[1]) * _SECONDS[found[2]]
        if (only := get("ENDPOINTS_ONLY") or "false") not in ("true", "false"):
            raise ValueError(f"HOLDFAST_ENDPOINTS_ONLY: {only!r} is neither true nor false")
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
            endpoints_only=only == "true",
            cluster=get("CLUSTER") or "",
        )


def is_address(text: str) -> bool:
    found = re.fullmatch(r"(?:[\w.-]+|\[[\da-fA-F:.]+\]):(\d{1,5})", text)
    return found is not None and 0 < int(found[1]) < 65536
