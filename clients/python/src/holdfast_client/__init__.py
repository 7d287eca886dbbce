"""The client of Holdfast: `Client` blocks, and `AsyncClient` is for asyncio.

Both are one implementation. `_caller` repeats any method of the API as its options in the protocol
allow, `_nodes` chooses the node, `_lane` limits the requests in flight, and `_gather` combines
concurrent calls into batches. `_async` puts the typed calls, pages and the watch on top, and
`_blocking` runs that in a background thread.
"""

from . import v1
from ._async import AsyncClient
from ._blocking import Client, Sessions, Transaction
from ._calls import new_request_id
from ._codes import Code
from ._config import Config
from ._consents import ConsentDecision, ConsentKey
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
from ._factors import Factor, Passkey, Password, RecoveryCode, RecoveryCodes, StoredCredential, Totp
from ._items import ANY_ACCOUNT, NO_ACCOUNT
from ._json import JsonText
from ._observe import Attempt
from ._records import CompletedLogin, LastLogins, LoginOutcome, LoginRecord, Proof
from ._secrets import Secret
from ._sessions import AsyncSessions, BegunSession, CheckedSession, ListedSession, RefreshedSession
from ._transaction import NEW_ACCOUNT, AsyncTransaction, TransactionResult
from ._values import Account, Item, OwnedItem, Value

__all__ = [
    "ANY_ACCOUNT",
    "NEW_ACCOUNT",
    "NO_ACCOUNT",
    "Account",
    "AlreadyExistsError",
    "AsyncClient",
    "AsyncSessions",
    "AsyncTransaction",
    "Attempt",
    "BegunSession",
    "CheckedSession",
    "Client",
    "Code",
    "CompletedLogin",
    "Config",
    "ConflictError",
    "ConsentDecision",
    "ConsentKey",
    "Factor",
    "FailedPreconditionError",
    "HoldfastError",
    "InvalidArgumentError",
    "Item",
    "JsonText",
    "LastLogins",
    "ListedSession",
    "LoginOutcome",
    "LoginRecord",
    "NotFoundError",
    "OutcomeUnknownError",
    "OwnedItem",
    "Passkey",
    "Password",
    "PermissionDeniedError",
    "Proof",
    "RecoveryCode",
    "RecoveryCodes",
    "RefreshedSession",
    "Secret",
    "Sessions",
    "StoredCredential",
    "Totp",
    "Transaction",
    "TransactionResult",
    "UnavailableError",
    "Value",
    "new_request_id",
    "v1",
]
