"""The client of Holdfast: `Client` blocks, and `AsyncClient` is for asyncio.

Both are one implementation. `_caller` repeats any method of the API as its options in the protocol
allow, `_nodes` chooses the node, and `_gather` combines concurrent calls into batches. `_async` puts
the short forms, pages and the watch on top, and `_blocking` runs that in a background thread.
"""

from . import v1
from ._async import AsyncClient
from ._blocking import Client
from ._config import Config
from ._errors import (
    AlreadyExistsError,
    ConflictError,
    FailedPreconditionError,
    HoldfastError,
    InvalidArgumentError,
    NotFoundError,
    OutcomeUnknownError,
    PermissionDeniedError,
    UnavailableError,
)
from ._json import JsonText
from ._observe import Attempt
from ._values import Account, Item, Value

__all__ = [
    "Account",
    "AlreadyExistsError",
    "AsyncClient",
    "Attempt",
    "Client",
    "Config",
    "ConflictError",
    "FailedPreconditionError",
    "HoldfastError",
    "InvalidArgumentError",
    "Item",
    "JsonText",
    "NotFoundError",
    "OutcomeUnknownError",
    "PermissionDeniedError",
    "UnavailableError",
    "Value",
    "v1",
]
