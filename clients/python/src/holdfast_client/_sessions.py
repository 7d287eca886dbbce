"""Sessions that the store ends. The library makes each token, and sends only its hash."""

import hashlib
import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Unpack

from grpc import StatusCode as Code

from . import v1
from ._calls import Options
from ._errors import Failure, refusal
from ._factors import Password, StoredCredential
from ._items import ANY_ACCOUNT
from ._logins import CompletedLogin, LoginRecord, Proof, paths_of
from ._secrets import Secret
from ._typed import Typed, found
from ._values import Account, Item

if TYPE_CHECKING:
    from ._async import AsyncClient

_TOKEN_BYTES = 32
# None is a value: JSON's null.
_UNCHANGED: Any = object()


@dataclass(frozen=True)
class BegunSession:
    token: Secret
    """Give its `text()` to the person, as in a cookie. The store cannot tell it again."""
    login: CompletedLogin


@dataclass(frozen=True)
class CheckedSession:
    """A valid session, and its account at the same moment."""

    account_id: str
    account_state: v1.AccountState
    """SUSPENDED during a lockout, which refuses only new logins."""
    item: Item
    """Has the session's value and expiry."""
    account: Account | None
    """None unless `with_account` has asked for it."""


class AsyncSessions(Typed):
    """The sessions of one collection. A token may be any text, or None for a missing cookie."""

    def __init__(self, client: "AsyncClient", collection: str) -> None:
        super().__init__(client)
        self._collection = collection

    async def begin(
        self,
        record: LoginRecord,
        proof: Proof | str,
        value: Any,
        *,
        password: StoredCredential[Password] | None = None,
        ttl: timedelta | None = None,
        **options: Unpack[Options],
    ) -> BegunSession:
        """Records a login and stores its session under a new token, like `logins.complete`.

        `record` is the one that the login was checked against. The call fails with
        SESSION_STAMP_OUTDATED if the account's sessions have ended since it was read. After an
        unknown outcome nobody has the token, so the person must log in again.
        """
        if not record.session_stamp:
            why = "the login record has no session stamp: the upgrade to 0.6.0 is not final"
            code, reason = Code.FAILED_PRECONDITION, "UPGRADE_UNFINISHED"
            raise refusal(Failure(code, why, reason, never_sent=True))
        token = Secret(secrets.token_urlsafe(_TOKEN_BYTES))
        login = await self._client.logins.complete(
            record.account_id,
            proof,
            self._collection,
            _key_of(token),
            value,
            password=password,
            ttl=ttl,
            session_stamp=record.session_stamp,
            **options,
        )
        return BegunSession(token, login)

    async def check(
        self,
        token: Secret | str | None,
        *,
        with_account: bool | Sequence[str] = False,
        **options: Unpack[Options],
    ) -> CheckedSession | None:
        """The session, if it is valid. `with_account` also reads the account, or these fields."""
        if options.keys() & {"consistency", "staleness", "at_least"}:
            raise TypeError(
                "a check is always linearizable: a stale read can find an ended session"
            )
        request = v1.LookupItemRequest(
            parent=self._client.realm, collection=self._collection, key=_key_of(token)
        )
        if with_account:
            request.read_mask.paths.extend(paths_of(with_account))
        response = await found(self._client.call(request, **options))
        if not response:
            return None
        if not response.is_session:
            # No ban would end such an item.
            why = f"the collection {self._collection} is not declared with --sessions"
            raise refusal(Failure(Code.FAILED_PRECONDITION, why))
        account = Account.of(response.account) if response.HasField("account") else None
        item = Item.of(response.item)
        return CheckedSession(response.account_id, response.account_state, item, account)

    async def extend(
        self,
        token: Secret | str | None,
        ttl: timedelta,
        *,
        value: Any = _UNCHANGED,
        **options: Unpack[Options],
    ) -> bool:
        """Lets the session expire `ttl` from now, perhaps with a new value. False: it has ended."""
        items, at = self._client.items, (ANY_ACCOUNT, self._collection, _key_of(token))
        if value is _UNCHANGED:
            return await items.touch(*at, ttl, **options) is not None
        return await items.replace(*at, value, ttl=ttl, **options) is not None

    async def end(self, token: Secret | str | None, **options: Unpack[Options]) -> None:
        """Ends the session if it exists."""
        await self._client.items.delete(ANY_ACCOUNT, self._collection, _key_of(token), **options)

    async def end_everywhere(self, account_id: str, **options: Unpack[Options]) -> None:
        """Ends all sessions of the account, also those in other collections."""
        request = v1.EndSessionsRequest(name=self._client.name(account_id))
        await self._client.call(request, **options)

    def kept(self, token: Secret | str | None) -> v1.KeptSession:
        """Names the session for the option `keep` of a change of credentials. It makes no call."""
        return v1.KeptSession(collection=self._collection, key=_key_of(token))


def _key_of(token: Secret | str | None) -> str:
    """All libraries derive the same key, so a token works in every language."""
    # A stranger's cookie may have half a surrogate pair.
    given = token.encode(errors="replace") if isinstance(token, str) else token
    return hashlib.sha256(Secret(given or b"").bytes()).hexdigest()
