"""The errors that callers see, and the failure of a single attempt from which they are made."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Self

from google.rpc import error_details_pb2, status_pb2
from grpc import StatusCode as Code

# A broken connection, a dead or frozen node, a reset stream, or a proxy.
_PASSING = {
    Code.UNAVAILABLE,
    Code.DEADLINE_EXCEEDED,
    Code.UNKNOWN,
    Code.INTERNAL,
    Code.CANCELLED,
    Code.RESOURCE_EXHAUSTED,
}
_NEVER_HANDLED = {Code.UNIMPLEMENTED, Code.UNAUTHENTICATED, Code.PERMISSION_DENIED}
# gRPC says only in words that it had no connection on which to send the request.
_NEVER_SENT = ("failed to connect to all addresses", "errors resolving", "DNS resolution failed")
_TLS_NEEDED = "this port needs TLS"
SERVER_TOO_OLD = "the server is older than this library; upgrade the servers first"


@dataclass(frozen=True)
class Failure:
    """Why one attempt has failed."""

    code: Code
    message: str
    reason: str = ""
    metadata: Mapping[str, str] = field(default_factory=dict)
    violations: Mapping[str, str] = field(default_factory=dict)
    retry_after: float | None = None
    never_sent: bool = False

    @classmethod
    def of(cls, code: Code, message: str, details: bytes, address: str) -> Self:
        """`details` is an encoded `google.rpc.Status`."""
        info, bad = error_details_pb2.ErrorInfo(), error_details_pb2.BadRequest()
        retry, retry_after = error_details_pb2.RetryInfo(), None
        for detail in status_pb2.Status.FromString(details).details:
            if not (detail.Unpack(info) or detail.Unpack(bad)) and detail.Unpack(retry):
                retry_after = retry.retry_delay.ToNanoseconds() / 1e9
        if code == Code.UNIMPLEMENTED:
            lack = f"{address} lacks this method" + (f" ({message})" if message else "")
            message = f"{lack}. If the port is right, {SERVER_TOO_OLD}"
        if info.domain != "holdfast.v1":
            if _TLS_NEEDED in message:
                code = Code.PERMISSION_DENIED
                message = f"{_TLS_NEEDED}: set tls_ca (HOLDFAST_TLS_CA)"
            never_sent = code in _NEVER_HANDLED or message.startswith(_NEVER_SENT)
            return cls(code, f"{address}: {message}", never_sent=never_sent)
        violations = {one.field: one.description for one in bad.field_violations}
        return cls(code, message, info.reason, dict(info.metadata), violations, retry_after)

    @property
    def is_foreign(self) -> bool:
        """Whether a node of another cluster has refused. It knows nothing of earlier attempts."""
        return self.reason == "WRONG_CLUSTER"

    @property
    def needs_new_token(self) -> bool:
        return self.reason == "TOKEN_EXPIRED"

    @property
    def had_no_effect(self) -> bool:
        """Whether this attempt changed nothing. An earlier one may have."""
        said = (self.metadata.get("outcome"), self.metadata.get("this_call"))
        return self.never_sent or self.is_foreign or "NOT_APPLIED" in said

    @property
    def settles(self) -> bool:
        """Whether the cluster says that no attempt with this request ID had an effect."""
        return self.metadata.get("outcome") == "NOT_APPLIED" and not (
            self.may_pass or self.is_foreign
        )

    @property
    def may_pass(self) -> bool:
        """Whether the same request can succeed later."""
        if not self.reason:
            return self.code in _PASSING
        return self.reason != "REQUEST_ID_EXPIRED" and (
            self.code in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED)
            or self.retry_after is not None
            or not self.had_no_effect
        )

    @property
    def is_about_node(self) -> bool:
        """Whether another node may succeed. An overloaded cluster refuses on all of them."""
        return self.is_foreign or (self.code in _PASSING and self.code != Code.RESOURCE_EXHAUSTED)


class HoldfastError(Exception):
    """A call has failed. It has changed nothing, unless this is an OutcomeUnknownError."""

    def __init__(self, failure: Failure, note: str = "") -> None:
        super().__init__(failure, note)
        self.code = failure.code
        self.reason = failure.reason
        """A name of `v1.Reason` without `REASON_`. Empty if no node has answered."""
        self.metadata = failure.metadata
        """The facts of the reason, such as `missing_role`."""
        self.violations = failure.violations
        """What is wrong with each invalid field."""
        self.retryable = failure.may_pass
        """Whether the same call can succeed later."""
        unsaid = (f"; {f}: {why}" for f, why in self.violations.items() if f not in failure.message)
        self._text = f"{self.reason or self.code.name}: {failure.message}{''.join(unsaid)}{note}"

    def __str__(self) -> str:
        return self._text

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._text!r})"


class OutcomeUnknownError(HoldfastError):
    """A change may have taken effect, or may still do so.

    `client.call(error.request)` finds out, and takes effect at most once. An operator's change has
    no request ID: read the state instead.
    """

    def __init__(self, failure: Failure, request: Any) -> None:
        self.request = request
        self.request_id: str | None = getattr(request, "request_id", None)
        of = f" of request {self.request_id}" if self.request_id else ""
        super().__init__(failure, f" (the outcome{of} is unknown)")

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.args[0], self.request)


class InvalidArgumentError(HoldfastError):
    """The request is wrong. See `violations`."""


class NotFoundError(HoldfastError):
    """The realm, the account or a part of it does not exist."""


class AlreadyExistsError(HoldfastError):
    """The ID, the identifier or the item is taken."""


class ConflictError(HoldfastError):
    """Another caller was first, so the etag no longer matches."""


class FailedPreconditionError(HoldfastError):
    """The state of the account or the cluster forbids the call."""


class PermissionDeniedError(HoldfastError):
    """The caller lacks a role, a valid certificate or a valid token."""


class UnavailableError(HoldfastError):
    """No node has carried out the call before its deadline."""


_TYPES: dict[Code, type[HoldfastError]] = {
    Code.INVALID_ARGUMENT: InvalidArgumentError,
    Code.NOT_FOUND: NotFoundError,
    Code.ALREADY_EXISTS: AlreadyExistsError,
    Code.ABORTED: ConflictError,
    Code.FAILED_PRECONDITION: FailedPreconditionError,
    Code.PERMISSION_DENIED: PermissionDeniedError,
    Code.UNAUTHENTICATED: PermissionDeniedError,
}


def refusal(failure: Failure) -> HoldfastError:
    """The error of a call that had no effect."""
    other = UnavailableError if failure.may_pass else HoldfastError
    return _TYPES.get(failure.code, other)(failure)


def server_too_old(lack: str) -> HoldfastError:
    """The error for a response that lacks a field which every supported server sets."""
    return refusal(Failure(Code.UNIMPLEMENTED, f"{lack}: {SERVER_TOO_OLD}", never_sent=True))


def invalid(name: str, why: str) -> HoldfastError:
    """The error for a field that a node would refuse in the same way."""
    return refusal(
        Failure(
            Code.INVALID_ARGUMENT, f"{name}: {why}", "INVALID_FIELD", {}, {name: why}, None, True
        )
    )
