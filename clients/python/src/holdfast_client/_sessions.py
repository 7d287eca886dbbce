"""Sessions that the store ends. The library makes each token, and sends only its hash."""

import hashlib
import secrets
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, Unpack

from grpc import StatusCode as Code

from . import v1
from ._calls import Options
from ._errors import SERVER_TOO_OLD, Failure, HoldfastError, refusal, server_too_old
from ._factors import Password, StoredCredential
from ._items import ANY_ACCOUNT
from ._logins import CompletedLogin, LoginRecord, Proof, paths_of
from ._observe import log
from ._secrets import Secret
from ._typed import Typed, found
from ._values import Account, Item, content_of
lazy from ._async import AsyncClient

_TOKEN_BYTES = 32
# How long a check waits for its slide.
_SLIDE_TIMEOUT_S = 1.0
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
    id: str = ""
    """As in `ListedSession`."""


@dataclass(frozen=True)
class ListedSession:
    """One of a person's devices. Nothing in it lets anyone in."""

    id: str
    """Stays the same when the session gets a new token."""
    start_time: datetime
    last_use_time: datetime
    """Its last slide or other write."""
    expire_time: datetime
    value: Any = field(repr=False)


class AsyncSessions(Typed):
    """The sessions of one collection. A token may be any text, or None for a missing cookie."""

    def __init__(self, client: AsyncClient, collection: str) -> None:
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
            raise server_too_old("the login record has no session stamp")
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
        slide: bool = False,
        **options: Unpack[Options],
    ) -> CheckedSession | None:
        """The session, if it is valid. `with_account` also reads the account, or these fields.

        With `slide`, the check restarts the idle timeout. It writes only if a tenth of that timeout
        has passed. It waits at most a second for the write, and only logs its failure.
        """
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
            raise self._not_declared()
        if not response.item.session.id:
            # Such a server would also ignore the `kept_session` of a later request.
            raise server_too_old("the session has no ID")
        account = Account.of(response.account) if response.HasField("account") else None
        if slide:
            try:
                await self._slide(response)
            except HoldfastError as error:
                # Otherwise another request has changed or ended the session since the check.
                if error.reason not in ("ETAG_MISMATCH", "ITEM_NOT_FOUND"):
                    log.warning("a session could not slide; its next check tries again: %s", error)
        item, id = Item.of(response.item), response.item.session.id
        return CheckedSession(response.account_id, response.account_state, item, account, id)

    async def _slide(self, checked: v1.LookupItemResponse) -> None:
        """Slides a session if that is due, and updates its item in `checked`."""
        item, time, client = checked.item, checked.check_time, self._client
        if time.ToNanoseconds() < item.session.slide_time.ToNanoseconds():
            return
        timeout = min(client.config.timeout or _SLIDE_TIMEOUT_S, _SLIDE_TIMEOUT_S)
        slide = v1.SlideSessionRequest(name=item.name, etag=item.etag, check_time=time)
        item.expire_time.CopyFrom((await client.call(slide, timeout=timeout)).expire_time)

    def _not_declared(self) -> HoldfastError:
        why = f"the collection {self._collection} is not declared with --sessions"
        return refusal(Failure(Code.FAILED_PRECONDITION, f"{why}. If it is, {SERVER_TOO_OLD}"))

    async def rotate(
        self, token: Secret | str | None, *, value: Any = _UNCHANGED, **options: Unpack[Options]
    ) -> Secret | None:
        """Gives the session a new token, and perhaps a new value. None: the session has ended.

        The old token is then invalid. After an unknown outcome, the person may have to log in again.
        """
        new = Secret(secrets.token_urlsafe(_TOKEN_BYTES))
        request = v1.RotateSessionRequest(
            name=self._client.name(ANY_ACCOUNT, self._collection, _key_of(token)),
            new_key=_key_of(new),
            **({} if value is _UNCHANGED else content_of(value)),
        )
        return None if await found(self._client.call(request, **options)) is None else new

    async def list(self, account_id: str, **options: Unpack[Options]) -> Sequence[ListedSession]:
        """The sessions of an account, oldest first."""
        if account_id == ANY_ACCOUNT:
            raise refusal(Failure(Code.INVALID_ARGUMENT, "`-` is no account", never_sent=True))
        parent = self._client.name(account_id, self._collection)
        pages = self._client.pages(v1.ListItemsRequest(parent=parent, page_size=1000), **options)
        listed = [self._listed(item) async for page in pages for item in page.items]
        return sorted(listed, key=lambda one: one.start_time)

    def _listed(self, item: v1.Item) -> ListedSession:
        if not item.session.id:
            raise self._not_declared()
        return ListedSession(
            item.session.id,
            item.session.start_time.ToDatetime(UTC),
            item.update_time.ToDatetime(UTC),
            item.expire_time.ToDatetime(UTC),
            Item.of(item).value,
        )

    async def end_by_id(self, account_id: str, session_id: str, **options: Unpack[Options]) -> bool:
        """Ends the account's session with this ID, whichever token it has. False: there is none."""
        parent = self._client.name(account_id, self._collection)
        request = v1.EndSessionRequest(parent=parent, session_id=_text_of(session_id))
        return (await self._client.call(request, **options)).ended

    async def end_others(self, token: Secret | str | None, **options: Unpack[Options]) -> bool:
        """Ends all other sessions of the token's account, also those in other collections.

        False: the token has no session, and nothing has ended.
        """
        session = await self.check(token)
        if not session:
            return False
        name = self._client.name(session.account_id)
        request = v1.EndSessionsRequest(name=name, kept_session=self.kept(token))
        return await found(self._client.call(request, **options)) is not None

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

    async def required(
        self, token: Secret | str | None, **options: Unpack[Options]
    ) -> v1.KeptSession:
        """Checks the session, and names it for the option `keep` of a change of credentials.

        The session outlives that change. Both calls raise ITEM_NOT_FOUND if it has ended, so a
        thief cannot overwrite the owner's reset.
        """
        if not await self.check(token, **options):
            why = "the session has ended"
            raise refusal(Failure(Code.NOT_FOUND, why, "ITEM_NOT_FOUND", never_sent=True))
        return v1.KeptSession(collection=self._collection, key=_key_of(token), required=True)

    def kept(self, token: Secret | str | None) -> v1.KeptSession:
        """Like `required` without a call, but the change works even if the session has ended."""
        return v1.KeptSession(collection=self._collection, key=_key_of(token))


def _text_of(typed: object) -> str:
    """A stranger's text may have half a surrogate pair, and parsed JSON may be of any type."""
    return typed.encode(errors="replace").decode() if isinstance(typed, str) else ""


def _key_of(token: Secret | str | None) -> str:
    """All libraries derive the same key, so a token works in every language."""
    given = token if isinstance(token, Secret | bytes) else _text_of(token)
    return hashlib.sha256(Secret(given).bytes()).hexdigest()
