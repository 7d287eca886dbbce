"""Calls Holdfast with JSON over HTTP. Needs only the standard library.

HOLDFAST_ENDPOINTS names the nodes, as for the command `holdfast`. Set HOLDFAST_TLS_CA to
use TLS, and HOLDFAST_TLS_CERT and HOLDFAST_TLS_KEY if the nodes require a certificate.
"""

import json
import os
import secrets
import ssl
import time
import uuid
from collections import deque
from http.client import HTTPException
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

Json = dict[str, Any]

LOCAL = "127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103"
# Requests go to the first node. If it fails, it moves to the end.
NODES = deque(os.environ.get("HOLDFAST_ENDPOINTS", LOCAL).split(","))
PATIENCE_S = 60


class CallError(Exception):
    """Why a call has failed. For the reasons, see Reason in holdfast/v1/errors.proto.

    Without a reason, no node has answered in time, and the call may have had an effect.
    """

    def __init__(self, status: int, reason: str, message: str) -> None:
        super().__init__(message)
        self.status = status
        self.reason = reason


def read_certificates() -> ssl.SSLContext | None:
    if not (ca := os.environ.get("HOLDFAST_TLS_CA")):
        return None
    context = ssl.create_default_context(cafile=ca)
    if certificate := os.environ.get("HOLDFAST_TLS_CERT"):
        context.load_cert_chain(certificate, os.environ["HOLDFAST_TLS_KEY"])
    return context


TLS = read_certificates()


def call(rpc: str, /, **fields: Any) -> Json:
    """Calls a method that reads, such as `AccountService/GetAccount`.

    If a node does not answer, or asks for a retry, the next one gets the same request.
    """
    end = time.monotonic() + PATIENCE_S
    headers = {"Content-Type": "application/json", "Connect-Timeout-Ms": "5000"}
    while True:
        node = NODES[0]
        url = f"{'https' if TLS else 'http'}://{node}/holdfast.v1.{rpc}"
        request = Request(url, json.dumps(fields).encode(), headers)
        try:
            with urlopen(request, timeout=6, context=TLS) as response:
                answer: Json = json.load(response)
                return answer
        except HTTPError as response:
            error, may_pass = read_error(response)
        except (OSError, HTTPException) as why:
            error, may_pass = CallError(503, "", f"{node}: {why}"), True
        if not may_pass or time.monotonic() > end:
            raise error
        if NODES[0] == node:
            NODES.rotate(-1)
        time.sleep(0.1)


def change(rpc: str, /, **fields: Any) -> Json:
    """Calls a method that changes something. However often it is sent, it has one effect."""
    # Not uuid.uuid7(): after a fast clock is corrected, its IDs stay in the future and are refused.
    value = time.time_ns() // 1_000_000 << 80 | secrets.randbits(80)
    value = value & ~(0xF << 76 | 0x3 << 62) | 0x7 << 76 | 0x2 << 62
    return call(rpc, requestId=str(uuid.UUID(int=value)), **fields)


def read_error(response: HTTPError) -> tuple[CallError, bool]:
    """Reads an error, and whether the same request may succeed later."""
    try:
        answer = json.load(response)
        details = {detail["type"]: detail["debug"] for detail in answer["details"]}
        reason = details["google.rpc.ErrorInfo"]["reason"]
    except HTTPException, LookupError, OSError, ValueError:
        # The response did not come from a node, but from a proxy, for example.
        return CallError(response.code, "", str(response)), response.code >= 500
    error = CallError(response.code, reason, answer["message"])
    return error, "google.rpc.RetryInfo" in details
