"""A call of any method of the API, and what is known about its attempts.

Nothing here knows a single method. The type of a request names its method, and the method's
`method_rules` in the protocol say which port serves it, how long it may take, and whether it is
safe to repeat. Reads are. So are changes with a request ID, because all attempts have the same one.
Other changes are repeated only while no attempt can have had an effect.
"""

import base64
import random
import re
import secrets
import time
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Protocol, TypedDict

from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message
from grpc import StatusCode as Code

from . import v1
from ._config import Config, is_address
from ._errors import Failure, HoldfastError, OutcomeUnknownError, invalid, refusal
from ._observe import current_trace, given_trace, tell
from ._secrets import Secret

TIMEOUT_S = 10
_TOKEN = re.compile(r"([\w-]{4})*[\w-]{2,4}={0,2}", re.ASCII)


class Request[R](Protocol):
    """A request of `v1`. Only type checkers see this method."""

    def __response__(self) -> R: ...


class Options(TypedDict, total=False):
    """The options of one call."""

    timeout: float
    """Seconds for all attempts. For a stream, until its first message."""
    request_id: str
    """Repeats a change whose outcome is unknown."""
    consistency: v1.Consistency
    staleness: timedelta
    """Lets a read return a state of up to this age."""
    at_least: str
    """A token. The read sees at least its state, and need not ask the leader."""
    on_token: Callable[[str], object]
    """Gets the token of the response. It runs on the client's loop, and must not block."""
    context: v1.RequestContext
    """Who asks for a change, and why."""
    node: str
    """The only `host:port` to call. Methods about one node, such as Drain, need it."""


@dataclass(frozen=True)
class Method:
    path: str
    response: type[Message]
    rules: v1.MethodRules
    is_admin: bool
    descriptor: MethodDescriptor


def _methods() -> Iterator[tuple[str, Method]]:
    rules: Any = v1.method_rules_pb2
    for module in vars(v1).values():
        for service in getattr(
            getattr(module, "DESCRIPTOR", None), "services_by_name", {}
        ).values():
            port = service.GetOptions().Extensions[rules.service_rules].port
            for method in service.methods:
                yield (
                    method.input_type.full_name,
                    Method(
                        f"/{service.full_name}/{method.name}",
                        message_factory.GetMessageClass(method.output_type),
                        method.GetOptions().Extensions[rules.method_rules],
                        port == v1.ServiceRules.PORT_ADMIN,
                        method,
                    ),
                )


_METHODS = dict(_methods())


def new_request_id() -> str:
    """A UUIDv7 (RFC 9562), for the option `request_id` of one change."""
    # Not uuid.uuid7(): after a fast clock is corrected, its IDs stay in the future and are refused.
    value = time.time_ns() // 1_000_000 << 80 | secrets.randbits(80)
    return str(uuid.UUID(int=value & ~(0xF << 76 | 0x3 << 62) | 0x7 << 76 | 0x2 << 62))


def _with_request_ids(message: Any) -> Iterator[Any]:
    """The request itself if it has the field, or else the requests in a batch."""
    if "request_id" in message.DESCRIPTOR.fields_by_name:
        yield message
        return
    for field, value in message.ListFields():
        if field.message_type and not field.message_type.GetOptions().map_entry:
            for part in [value] if isinstance(value, Message) else value:
                yield from _with_request_ids(part)


def _fields(options: Options) -> dict[str, object]:
    """The fields of a request that these options stand for."""
    fields = {k: v for k, v in options.items() if k in ("request_id", "consistency", "context")}
    age, token = options.get("staleness"), options.get("at_least")
    if age is not None or token:
        if "consistency" in fields:
            raise TypeError("`consistency` cannot be combined with `staleness` or `at_least`")
        if token and not _TOKEN.fullmatch(token):
            raise invalid("consistency.at_least_token", "is not a token")
        fields["consistency"] = v1.Consistency(
            stale=v1.StaleRead(max_staleness=age),
            at_least_token=base64.urlsafe_b64decode(f"{token}==") if token else None,
        )
    return fields


def backoff(attempts: int) -> float:
    """Seconds to wait. They are random, which spreads clients that have failed together."""
    return random.uniform(0, min(1, 0.0125 * 2 ** min(attempts, 10)))


class Call:
    """A request, and what is known about its attempts so far."""

    def __init__(
        self, request: Any, options: Options, config: Config, *, traced: bool = True
    ) -> None:
        name = request.DESCRIPTOR.full_name
        if name not in _METHODS:
            raise TypeError(f"{name} is not the request of a method")
        if unknown := options.keys() - Options.__annotations__.keys():
            raise TypeError(f"unknown options: {', '.join(sorted(unknown))}")
        self.method = _METHODS[name]
        self.node = options.get("node")
        if self.method.rules.route == v1.MethodRules.ROUTE_CHOSEN_NODE and not self.node:
            raise ValueError(f"{self.method.path} is about one node: give the option `node`")
        if self.node and not is_address(self.node):
            raise ValueError(f"the node {self.node!r} must be host:port")
        # The caller's message stays without an ID, so that it can be sent again as a new change.
        self.request = type(request)()
        self.request.CopyFrom(request)
        if options:
            self.request.MergeFrom(type(request)(**_fields(options)))
        self._on_token = options.get("on_token")
        usual = (
            TIMEOUT_S if self.method.descriptor.server_streaming else self.method.rules.deadline_s
        )
        timeout = options.get("timeout", config.timeout or max(TIMEOUT_S, usual))
        self.deadline = time.monotonic() + timeout
        self.trace: str | None = None
        if traced and config.traceparent:
            try:
                self.trace = given_trace.get()
            except LookupError:
                self.trace = current_trace(config.traceparent)
        self.attempts = 0
        self.bearer: Secret | None = None
        """The bearer token of the latest attempt."""
        self.is_background = False
        self.failure = Failure(Code.DEADLINE_EXCEEDED, "no time was left to send the request")
        self.is_read = self.method.rules.effect == v1.MethodRules.EFFECT_READ
        self.is_repeatable = self.is_read
        self.may_have_applied = False
        if self.method.rules.effect == v1.MethodRules.EFFECT_ONCE:
            for change in _with_request_ids(self.request):
                self.is_repeatable = True
                # An earlier call may have used an ID that the caller has chosen.
                self.may_have_applied |= bool(change.request_id)
                change.request_id = change.request_id or new_request_id()

    def left(self) -> float:
        return self.deadline - time.monotonic()

    def answered(self, response: Any) -> None:
        if self._on_token and (token := getattr(response, "consistency_token", b"")):
            tell("on_token", self._on_token, base64.urlsafe_b64encode(token).decode().rstrip("="))

    def note(self, failure: Failure) -> None:
        self.failure = failure
        self.may_have_applied |= not failure.had_no_effect

    def error(self) -> HoldfastError:
        """The error of all attempts together."""
        if self.is_read or not self.may_have_applied or self.failure.settles:
            return refusal(self.failure)
        return OutcomeUnknownError(self.failure, self.request)
