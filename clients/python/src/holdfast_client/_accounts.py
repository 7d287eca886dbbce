"""The typed calls for accounts."""

from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from datetime import timedelta
from typing import Any, Unpack

from . import v1
from ._calls import Options
from ._edit import Edit
from ._errors import ConflictError
from ._typed import Rounds, Typed, awaited, found
from ._values import Account, Value, new_account, reference_to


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
        self, id: str, code: str, length: timedelta | None = None, **options: Unpack[Options]
    ) -> Account:
        """Suspends an account for this long, or until `unrestrict`."""
        request = v1.AddRestrictionRequest(name=self._client.name(id), code=code, duration=length)
        return await self._change(request, options)

    async def unrestrict(self, id: str, code: str, **options: Unpack[Options]) -> Account:
        request = v1.RemoveRestrictionRequest(name=self._client.name(id), code=code)
        return await self._change(request, options)

    async def add_identifier(
        self, id: str, value: str, *, issuer: str | None = None, **options: Unpack[Options]
    ) -> Account:
        """Adds an unverified identifier. With an `issuer`, it is the subject of a social login."""
        new = v1.Identifier(kind=reference_to(value, issuer).kind, issuer=issuer, value=value)
        request = v1.ChangeIdentifiersRequest(name=self._client.name(id), changes=[{"add": new}])
        return await self._change(request, options)

    async def remove_identifier(
        self, id: str, value: str, *, issuer: str | None = None, **options: Unpack[Options]
    ) -> Account:
        old = reference_to(value, issuer)
        request = v1.ChangeIdentifiersRequest(name=self._client.name(id), changes=[{"remove": old}])
        return await self._change(request, options)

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

    async def _change(self, request: Any, options: Options) -> Account:
        return Account.of((await self._client.call(request, **options)).account)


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
