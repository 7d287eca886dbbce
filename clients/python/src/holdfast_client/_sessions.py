"""Sessions that the store ends. The library makes each token, and sends only its hash."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, Unpack

from grpc import StatusCode as Code

from . import v1
from ._calls import Options
from ._errors import SERVER_TOO_OLD, Failure, HoldfastError, NotFoundError, refusal, server_too_old
from ._factors import Password, StoredCredential
from ._items import ANY_ACCOUNT
from ._logins import paths_of
from ._observe import log
from ._records import CompletedLogin, LoginRecord, Proof
from ._secrets import Secret
from ._tokens import Token, first_key_of, key_of_token, new_token, text_of
from ._typed import Typed, awaited, found, unless
from ._values import Account, Item, content_of
lazy from ._async import AsyncClient

# How long a check waits for its slide.
_SLIDE_TIMEOUT_S = 1.0
# None is a value: JSON's null.
_UNCHANGED: Any = object()
# Why the store refuses to go on with a pending login.
_LOGIN_ENDED = ("PENDING_LOGIN_NOT_FOUND", "SESSION_STAMP_OUTDATED", "STATE_FORBIDS")
_PROOF_SPENT = ("CREDENTIAL_USED", "ETAG_MISMATCH")


@dataclass(frozen=True)
class BegunSession:
    token: Secret
    """Give its `text()` to the person, as in a cookie. The store cannot tell it again."""
    login: CompletedLogin
    account_id: str = ""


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
class RefreshedSession:
    token: Secret
    """It replaces the old one."""
    session: CheckedSession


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
        first_factor_verified: bool = False,
        second_factor_verified: bool = False,
        second_factor_waiver: str = "",
        **options: Unpack[Options],
    ) -> BegunSession:
        """Records a login and stores its session under a new token, like `logins.complete`.

        `record` is the one that the login was checked against. The call fails with
        SESSION_STAMP_OUTDATED if the account's sessions have ended since it was read, and with
        SECOND_FACTOR_REQUIRED if a factor is missing. After an unknown outcome nobody has the
        token, so the person must log in again.
        """
        token = new_token()
        login = await self._client.logins.complete(
            record,
            proof,
            self._collection,
            key_of_token(token),
            value,
            password=password,
            ttl=ttl,
            session_stamp=record.session_stamp,
            first_factor_verified=first_factor_verified,
            second_factor_verified=second_factor_verified,
            second_factor_waiver=second_factor_waiver,
            **options,
        )
        return BegunSession(token, login, record.account_id)

    async def finish(
        self,
        pending_login: Token,
        check: Callable[[LoginRecord], Proof | Awaitable[Proof | None] | None],
        value: Any,
        *,
        ttl: timedelta | None = None,
    ) -> BegunSession | None:
        """Begins the session of a token from `logins.pend`, if `check` proves the second factor.

        Any other result of `check`, also an exception, counts as a wrong guess. None: the factor is
        wrong or used, the token has ended, or the account is locked.
        """
        if not (record := await self._client.logins.pending(pending_login)):
            return None
        try:
            proof = await awaited(check(record))
        except Exception:
            await self._count_guess(record)
            raise
        return await self._finish(record, proof, value, ttl)

    async def _finish(
        self, record: LoginRecord, proof: object, value: Any, ttl: timedelta | None
    ) -> BegunSession | None:
        if isinstance(proof, Proof):
            begun = self.begin(record, proof, value, ttl=ttl)
            if session := await unless(found(begun), *_LOGIN_ENDED, *_PROOF_SPENT):
                return session
        await self._count_guess(record)
        if proof and not isinstance(proof, Proof):
            raise TypeError("the function of sessions.finish must return a Proof or None")
        return None

    async def _count_guess(self, record: LoginRecord) -> None:
        failure = found(self._client.logins.failed(record, "second_factor"))
        # A guesser could hang up to cancel the task, and so keep the guess from being counted.
        await asyncio.shield(unless(failure, *_LOGIN_ENDED))

    async def check(
        self,
        token: Token,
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
            parent=self._client.realm, collection=self._collection, key=key_of_token(token)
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
        if slide:
            try:
                await self._slide(response)
            except HoldfastError as error:
                # Otherwise another request has changed or ended the session since the check.
                if error.reason not in ("ETAG_MISMATCH", "ITEM_NOT_FOUND"):
                    log.warning("a session could not slide; its next check tries again: %s", error)
        return _checked(response)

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

    async def refresh(
        self,
        token: Token,
        *,
        value: Any = _UNCHANGED,
        with_account: bool | Sequence[str] = False,
        **options: Unpack[Options],
    ) -> RefreshedSession | None:
        """Checks a refresh token and replaces it, in one call. None: it has no session.

        A token that was replaced over ten seconds ago may be stolen. The call then ends the
        session, and fails with SESSION_TOKEN_REUSED. After an unknown outcome, the person may have
        to log in again.
        """
        new, request = self._rotation(token, value)
        if with_account:
            request.read_mask.paths.extend(paths_of(with_account))
        if not (response := await found(self._client.call(request, **options))):
            return None
        if not response.account_state:
            raise server_too_old("the rotation has not returned its session")
        return RefreshedSession(new, _checked(response)) if response.HasField("item") else None

    async def rotate(
        self, token: Token, *, value: Any = _UNCHANGED, **options: Unpack[Options]
    ) -> Secret | None:
        """Like `refresh`, but returns only the new token. It logs a reuse, and returns None."""
        new, request = self._rotation(token, value)
        try:
            return new if await found(self._client.call(request, **options)) else None
        except NotFoundError as error:
            if error.reason != "SESSION_TOKEN_REUSED":
                raise
            log.warning("a session has ended, because an earlier token was reused: %s", error)
        return None

    def _rotation(self, token: Token, value: Any) -> tuple[Secret, v1.RotateSessionRequest]:
        first_key = first_key_of(token)
        new = new_token(first_key)
        return new, v1.RotateSessionRequest(
            name=self._client.name(ANY_ACCOUNT, self._collection, key_of_token(token)),
            new_key=key_of_token(new),
            first_key=first_key,
            **({} if value is _UNCHANGED else content_of(value)),
        )

    async def save(self, token: Token, value: Any, **options: Unpack[Options]) -> bool:
        """Gives the session a new value, and keeps its expiry. False: it has ended."""
        at = ANY_ACCOUNT, self._collection, key_of_token(token)
        return await self._client.items.replace(*at, value, **options) is not None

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
        request = v1.EndSessionRequest(parent=parent, session_id=text_of(session_id))
        return (await self._client.call(request, **options)).ended

    async def end_others(self, token: Token, **options: Unpack[Options]) -> bool:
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
        token: Token,
        ttl: timedelta,
        *,
        value: Any = _UNCHANGED,
        **options: Unpack[Options],
    ) -> bool:
        """Lets the session expire `ttl` from now, perhaps with a new value. False: it has ended."""
        items, at = self._client.items, (ANY_ACCOUNT, self._collection, key_of_token(token))
        if value is _UNCHANGED:
            return await items.touch(*at, ttl, **options) is not None
        return await items.replace(*at, value, ttl=ttl, **options) is not None

    async def end(self, token: Token, **options: Unpack[Options]) -> None:
        """Ends the session if it exists."""
        await self._client.items.delete(
            ANY_ACCOUNT, self._collection, key_of_token(token), **options
        )

    async def end_everywhere(self, account_id: str, **options: Unpack[Options]) -> None:
        """Ends all sessions of the account, also those in other collections."""
        request = v1.EndSessionsRequest(name=self._client.name(account_id))
        await self._client.call(request, **options)

    async def required(self, token: Token, **options: Unpack[Options]) -> v1.KeptSession:
        """Checks the session, and names it for the option `keep` of a change that ends sessions.

        The session outlives that change. Both calls raise ITEM_NOT_FOUND if it has ended, so a
        thief cannot overwrite the owner's reset.
        """
        if not await self.check(token, **options):
            why = "the session has ended"
            raise refusal(Failure(Code.NOT_FOUND, why, "ITEM_NOT_FOUND", never_sent=True))
        return v1.KeptSession(collection=self._collection, key=key_of_token(token), required=True)

    def kept(self, token: Token) -> v1.KeptSession:
        """Like `required` without a call, but the change works even if the session has ended."""
        return v1.KeptSession(collection=self._collection, key=key_of_token(token))


def _checked(response: v1.LookupItemResponse | v1.RotateSessionResponse) -> CheckedSession:
    item, id = Item.of(response.item), response.item.session.id
    account = Account.of(response.account) if response.HasField("account") else None
    return CheckedSession(item.account_id, response.account_state, item, account, id)
