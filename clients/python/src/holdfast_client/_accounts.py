"""The typed calls for accounts."""

from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, Unpack

from . import v1
from ._calls import Options
from ._edit import Edit
from ._errors import ConflictError
from ._typed import Rounds, Typed, awaited, found
from ._values import Account, Value, new_account, reference_to, verification_by, zoned


class AsyncAccounts(Typed):
    """The accounts of the client's realm."""

    async def create(
        self,
        *,
        id: str = "",
        email: str | None = None,
        phone: str | None = None,
        username: str | None = None,
        external: tuple[str, str] | None = None,
        display_name: str = "",
        attributes: Mapping[str, Value] | None = None,
        email_verified_by: str | None = None,
        phone_verified_by: str | None = None,
        **options: Unpack[Options],
    ) -> Account:
        """Creates an account. Without an `id`, the cluster chooses one.

        `external` is the issuer and the subject of a social login. `email_verified_by` and
        `phone_verified_by` say how the person has proved control, such as `email_code`.
        """
        proofs = email_verified_by, phone_verified_by
        account = new_account(email, phone, username, external, display_name, attributes, *proofs)
        request = v1.CreateAccountRequest(parent=self._client.realm, account_id=id, account=account)
        return await self._change(request, options)

    async def get(self, id: str, **options: Unpack[Options]) -> Account | None:
        request = v1.GetAccountRequest(name=self._client.name(id))
        response = await found(self._client.call(request, **options))
        return Account.of(response.account) if response else None

    async def lookup(
        self, identifier: str | v1.IdentifierReference, **options: Unpack[Options]
    ) -> Account | None:
        """Finds an account. Text is an email if it has an @, a user name if it has a letter, and
        otherwise a phone number. Returns None if no account has it, or if it is malformed."""
        if isinstance(identifier, str):
            identifier = reference_to(identifier)
        request = v1.LookupAccountRequest(parent=self._client.realm, identifier=identifier)
        response = await found(self._client.call(request, **options), "identifier.value")
        return Account.of(response.account) if response else None

    async def lookup_external(
        self, issuer: str, subject: str, **options: Unpack[Options]
    ) -> Account | None:
        return await self.lookup(reference_to(subject, issuer), **options)

    async def update(
        self,
        id: str,
        change: Callable[[Account], object],
        *,
        context: v1.RequestContext | None = None,
    ) -> Account:
        """Reads the account, lets `change` alter it in place, and stores the difference.

        If another caller was first, this begins again, until the client's timeout. So `change` may
        run several times. It may be a coroutine function.
        """
        update = AccountUpdate(self._client, context)
        while True:
            edit = await update.read(id)
            if stored := await update.store(edit, change(edit.draft)):
                return stored

    async def delete(self, id: str, *, etag: str = "", **options: Unpack[Options]) -> Account:
        """Deletes an account. It can be restored until it is purged."""
        request = v1.DeleteAccountRequest(name=self._client.name(id), etag=etag)
        return await self._change(request, options)

    async def undelete(self, id: str, **options: Unpack[Options]) -> Account:
        return await self._change(v1.UndeleteAccountRequest(name=self._client.name(id)), options)

    async def restrict(
        self,
        id: str,
        code: str,
        length: timedelta | None = None,
        *,
        shorten: bool = False,
        **options: Unpack[Options],
    ) -> Account:
        """Suspends an account for this long, or until `unrestrict`.

        Only with `shorten` may that end earlier than the account's restriction with this code.
        """
        request = v1.AddRestrictionRequest(
            name=self._client.name(id), code=code, duration=length, shorten=shorten
        )
        return await self._change(request, options)

    async def unrestrict(self, id: str, code: str, **options: Unpack[Options]) -> Account:
        request = v1.RemoveRestrictionRequest(name=self._client.name(id), code=code)
        return await self._change(request, options)

    async def secure(
        self,
        id: str,
        since: datetime,
        *,
        owner: Sequence[str | tuple[str, str]] = (),
        empty_collections: Sequence[str] = (),
        keep_collections: Sequence[str] = (),
        case_reference: str = "",
        **options: Unpack[Options],
    ) -> Account:
        """Takes an account back from an intruder who got in after `since`, as one change.

        It restricts the account with `takeover`, and ends its sessions, codes, credentials, tokens
        and newer identifiers. The account keeps or regains those in `owner`, where a pair is the
        issuer and the subject of a social login. COLLECTION_UNDECIDED names the collections that
        must be in `empty_collections` or `keep_collections`.
        """
        if any(isinstance(one, str) for one in (owner, empty_collections, keep_collections)):
            raise TypeError("owner, empty_collections and keep_collections must be lists")
        request = v1.SecureAccountRequest(
            name=self._client.name(id),
            since_time=zoned("since", since),
            owner_identifiers=[
                reference_to(one) if isinstance(one, str) else reference_to(one[1], one[0])
                for one in owner
            ],
            empty_collections=empty_collections,
            keep_collections=keep_collections,
            case_reference=case_reference,
        )
        return await self._change(request, options)

    async def merge(
        self,
        id: str,
        other_id: str,
        *,
        keep_survivor_values: bool = False,
        **options: Unpack[Options],
    ) -> Account:
        """Merges the other account into this one, the survivor.

        If both have a value for a key, it needs `keep_survivor_values`, or fails with
        MERGE_CONFLICT.
        """
        request = v1.MergeAccountsRequest(
            name=self._client.name(id),
            merged_account=self._client.name(other_id),
            keep_survivor_values=keep_survivor_values,
        )
        return await self._change(request, options)

    async def add_identifier(
        self, id: str, value: str, *, issuer: str | None = None, **options: Unpack[Options]
    ) -> Account:
        """Adds an unverified identifier. With an `issuer`, it is the subject of a social login."""
        change = v1.IdentifierChange(add=_identifier(value, issuer, None))
        return await self._change_identifier(id, change, None, options)

    async def replace_identifier(
        self,
        id: str,
        old: str,
        new: str,
        *,
        issuer: str | None = None,
        verified_by: str | None = None,
        keep: v1.KeptSession | None = None,
        **options: Unpack[Options],
    ) -> Account:
        """Replaces an identifier by one of its kind. `keep` is as in `remove_identifier`.

        `verified_by` says how the person has proved control of the new one, such as `email_code`.
        """
        both = v1.IdentifierReplacement(
            old_identifier=reference_to(old, issuer),
            new_identifier=_identifier(new, issuer, verified_by),
        )
        return await self._change_identifier(id, v1.IdentifierChange(replace=both), keep, options)

    async def verify_identifier(
        self, id: str, value: str, method: str, **options: Unpack[Options]
    ) -> Account:
        """Records that the person has proved control of this spelling of an identifier."""
        return await self.replace_identifier(id, value, value, verified_by=method, **options)

    async def remove_identifier(
        self,
        id: str,
        value: str,
        *,
        issuer: str | None = None,
        keep: v1.KeptSession | None = None,
        **options: Unpack[Options],
    ) -> Account:
        """Removing a social login ends the account's sessions, except `keep`."""
        change = v1.IdentifierChange(remove=reference_to(value, issuer))
        return await self._change_identifier(id, change, keep, options)

    async def list(
        self,
        *,
        states: Sequence[v1.AccountState] = (),
        page_size: int = 0,
        **options: Unpack[Options],
    ) -> AsyncGenerator[Account]:
        request = v1.ListAccountsRequest(
            parent=self._client.realm, states=states, page_size=page_size
        )
        async for page in self._client.pages(request, **options):
            for account in page.accounts:
                yield Account.of(account)

    async def _change_identifier(
        self, id: str, change: v1.IdentifierChange, keep: v1.KeptSession | None, options: Options
    ) -> Account:
        request = v1.ChangeIdentifiersRequest(
            name=self._client.name(id), changes=[change], kept_session=keep
        )
        return await self._change(request, options)

    async def _change(self, request: Any, options: Options) -> Account:
        return Account.of((await self._client.call(request, **options)).account)


def _identifier(value: str, issuer: str | None, verified_by: str | None) -> v1.Identifier:
    kind, proof = reference_to(value, issuer).kind, verification_by(verified_by)
    return v1.Identifier(kind=kind, issuer=issuer, value=value, verification=proof)


class AccountUpdate(Rounds):
    """The steps of `accounts.update`. Each client runs the caller's function between them."""

    async def read(self, id: str) -> Edit:
        response = await self._client.call(v1.GetAccountRequest(name=self._client.name(id)))
        return Edit(Account.of(response.account))

    async def store(self, edit: Edit, returned: object) -> Account | None:
        """None if another caller was first, and the update must begin again."""
        if (request := edit.request(await awaited(returned))) is None:
            return edit.read
        try:
            return Account.of((await self._client.call(request, **self.options)).account)
        except ConflictError as error:
            await self.again_after(error, "ETAG_MISMATCH")
        return None
