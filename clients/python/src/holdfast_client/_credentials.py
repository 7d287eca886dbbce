"""The typed calls that manage credentials."""

from typing import Any, Unpack

from . import v1
from ._calls import Call, Options
from ._errors import HoldfastError
from ._factors import Factor, Password, StoredCredential, credential_of, message_of
from ._records import LoginRecord
from ._secrets import Secret
from ._typed import Rounds, Typed


class AsyncCredentials(Typed):
    """Holdfast stores credentials. The application hashes passwords and checks them.

    `set_password` ends the account's sessions, and so does replacing or revoking a credential. For
    a person who changes their own, pass `keep=sessions.required(token)`.
    """

    async def add(
        self,
        id: str,
        factor: Factor,
        *,
        display_name: str = "",
        end_sessions: bool = False,
        keep: v1.KeptSession | None = None,
        **options: Unpack[Options],
    ) -> str:
        """Returns the ID of the new credential.

        `end_sessions` ends the account's sessions except `keep`, as when a person enrolls TOTP.
        """
        request = v1.AddCredentialRequest(
            name=self._client.name(id),
            credential=message_of(factor, display_name),
            kept_session=keep,
            end_sessions=end_sessions,
        )
        # The ID is that of the request. A late retry has no credential if it was revoked since.
        call = Call(request, options, self._client.config)
        response = await self._client._caller.unary(call)
        return str(response.credential.credential_id or call.request.request_id)

    async def replace(
        self,
        id: str,
        old: StoredCredential[Factor],
        factor: Factor,
        *,
        keep: v1.KeptSession | None = None,
        **options: Unpack[Options],
    ) -> None:
        """Replaces a credential unless it has changed."""
        new = message_of(factor, old.display_name)
        await self._replace(id, old.id, old.etag, new, options, kept_session=keep)

    async def rehash(
        self, record: LoginRecord, hash: Secret | str, **options: Unpack[Options]
    ) -> None:
        """Stores another hash of the record's password, unless that has changed.

        It ends no session and no code. Record the login first, because this changes the etag.
        """
        if not (old := record.password):
            raise ValueError("the login record has no password")
        new = message_of(Password(hash), old.display_name)
        await self._replace(record.account_id, old.id, old.etag, new, options, same_password=True)

    async def rename(
        self, id: str, credential_id: str, display_name: str, **options: Unpack[Options]
    ) -> None:
        await self._replace(
            id, credential_id, "", v1.Credential(display_name=display_name), options
        )

    async def revoke(
        self,
        id: str,
        credential_id: str,
        *,
        keep: v1.KeptSession | None = None,
        **options: Unpack[Options],
    ) -> None:
        request = v1.RevokeCredentialRequest(
            name=self._client.name(id), credential_id=credential_id, kept_session=keep
        )
        await self._client.call(request, **options)

    async def list(
        self, id: str, **options: Unpack[Options]
    ) -> list[StoredCredential[Factor | None]]:
        """The credentials without their secrets, oldest first."""
        request = v1.ListCredentialsRequest(name=self._client.name(id))
        response = await self._client.call(request, **options)
        return [credential_of(one) for one in response.credentials]

    async def set_password(
        self,
        id: str,
        hash: Secret | str,
        *,
        keep: v1.KeptSession | None = None,
        context: v1.RequestContext | None = None,
    ) -> None:
        """Adds the hash of a password, or replaces the one that the account has."""
        rounds, password = Rounds(self._client, context), Password(hash)
        while True:
            old = [one for one in await self.list(id) if isinstance(one.factor, Password)]
            try:
                if old:
                    new = message_of(password, old[0].display_name)
                    await self._replace(id, old[0].id, "", new, rounds.options, kept_session=keep)
                else:
                    await self.add(id, password, end_sessions=True, keep=keep, **rounds.options)
                return
            except HoldfastError as error:
                await rounds.again_after(error, "CREDENTIAL_EXISTS", "CREDENTIAL_NOT_FOUND")

    async def _replace(
        self,
        id: str,
        credential_id: str,
        etag: str,
        new: v1.Credential,
        options: Options,
        **more: Any,
    ) -> None:
        request = v1.ReplaceCredentialRequest(
            name=self._client.name(id),
            credential_id=credential_id,
            etag=etag,
            credential=new,
            **more,
        )
        await self._client.call(request, **options)
