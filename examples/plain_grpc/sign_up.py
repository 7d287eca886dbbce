"""Create an account with gRPC alone, and retry while the cluster is unavailable.

Usage: sign_up.py HOST:PORT,HOST:PORT,... EMAIL

Set HOLDFAST_TLS_CA to use TLS, and HOLDFAST_TLS_CERT and HOLDFAST_TLS_KEY if the nodes
require a client certificate. The README.md in the parent folder explains how to generate
the imported modules.
"""

import os
import sys
import time
import uuid
from collections.abc import Callable
from pathlib import Path

import grpc
from google.rpc import error_details_pb2, status_pb2
from holdfast.v1 import account_pb2, account_service_pb2, account_service_pb2_grpc

SERVICE_CONFIG = Path(__file__).parents[2] / "proto/holdfast/v1/service_config.json"
# Codes after which a retry may succeed.
PASSING = (
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.RESOURCE_EXHAUSTED,
)


def connect(addresses: str) -> grpc.Channel:
    """Opens a channel to all nodes. The addresses are HOST:PORT,HOST:PORT,..."""
    options = [
        # Deadlines, retries, and health checks that avoid draining nodes.
        ("grpc.service_config", SERVICE_CONFIG.read_text()),
        # Every node's certificate contains this name. Client certificates must not.
        ("grpc.default_authority", "node.holdfast.internal"),
    ]
    target = "ipv4:" + addresses
    if ca := os.environ.get("HOLDFAST_TLS_CA"):
        key = os.environ.get("HOLDFAST_TLS_KEY")
        cert = os.environ.get("HOLDFAST_TLS_CERT")
        credentials = grpc.ssl_channel_credentials(
            Path(ca).read_bytes(),
            Path(key).read_bytes() if key else None,
            Path(cert).read_bytes() if cert else None,
        )
        return grpc.secure_channel(target, credentials, options)
    return grpc.insecure_channel(target, options)


def request_id() -> str:
    """A request ID must be a UUIDv7."""
    return str(uuid.uuid7())


def settle[Request, Response](
    call: Callable[[Request], Response], request: Request, patience_s: float = 60
) -> Response:
    """Repeats a call until its outcome is known.

    The channel itself makes up to five attempts. A request can be repeated any number of
    times with the same request_id, because it is applied at most once.
    """
    end = time.monotonic() + patience_s
    while True:
        try:
            return call(request)
        except grpc.RpcError as error:
            assert isinstance(error, grpc.Call)
            if error.code() not in PASSING or time.monotonic() > end:
                raise
            time.sleep(0.25)


def reason_and_outcome(error: grpc.Call) -> tuple[str, str]:
    """Reads why a call failed, and whether it may have been applied.

    For the possible values, see Reason and Outcome in holdfast/v1/errors.proto.
    """
    for key, value in error.trailing_metadata() or ():
        if key == "grpc-status-details-bin" and isinstance(value, bytes):
            info = error_details_pb2.ErrorInfo()
            for detail in status_pb2.Status.FromString(value).details:
                if detail.Unpack(info):
                    return info.reason, info.metadata["outcome"]
    # The error did not come from a node, so the outcome is unknown.
    return "", "UNKNOWN"


def sign_up_request(email: str) -> account_service_pb2.CreateAccountRequest:
    """Creates the request for an account with one email address and a generated id."""
    identifier = account_pb2.Identifier(
        kind=account_pb2.IDENTIFIER_KIND_EMAIL, value=email, primary=True
    )
    return account_service_pb2.CreateAccountRequest(
        parent="realms/default",
        account=account_pb2.Account(identifiers=[identifier]),
        request_id=request_id(),
    )


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    with connect(sys.argv[1]) as channel:
        accounts = account_service_pb2_grpc.AccountServiceStub(channel)
        try:
            created = settle(accounts.CreateAccount, sign_up_request(sys.argv[2]))
        except grpc.RpcError as error:
            assert isinstance(error, grpc.Call)
            reason, outcome = reason_and_outcome(error)
            sys.exit(f"{error.code().name}: {reason or error.details()}, {outcome}")
        print("created", created.account.name)


if __name__ == "__main__":
    main()
