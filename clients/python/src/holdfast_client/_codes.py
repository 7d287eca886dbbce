"""The typed calls for codes, which verify an identifier, log a person in or reset a password."""

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Unpack

from . import v1
from ._calls import Options
from ._secrets import Secret
from ._typed import Typed
from ._values import Account, reference_to, time_of

_METHODS = {v1.IDENTIFIER_KIND_EMAIL: "email_link", v1.IDENTIFIER_KIND_PHONE: "sms_link"}


@dataclass(frozen=True)
class Code:
    value: Secret
    expire_time: datetime | None
    recipient: str = ""
    """Where to send it: the identifier as it is stored, or the new one that the code adds."""


class AsyncCodes(Typed):
    async def create(
        self,
        id: str,
        purpose: v1.CodePurpose,
        identifier: str,
        *,
        replacing: str | None = None,
        ttl: timedelta | None = None,
        sent_by: str | None = None,
        **options: Unpack[Options],
    ) -> Code:
        """Creates a code to send to its `recipient`. By default it lasts a day.

        With NEW_IDENTIFIER, `replacing` names the old one. `sent_by` becomes the method of the
        verification, in place of `email_link`, `sms_link` or `link`. Another spelling of the
        account's address may be another mailbox, and fails with IDENTIFIER_SPELLING_DIFFERS.
        """
        reference = reference_to(identifier)
        request = v1.CreateVerificationCodeRequest(
            name=self._client.name(id),
            purpose=purpose,
            identifier=reference,
            replaced_identifier=None if replacing is None else reference_to(replacing),
            method=sent_by or _METHODS.get(reference.kind, "link"),
            ttl=ttl,
        )
        response = await self._client.call(request, **options)
        return Code(Secret(response.code), time_of(response, "expire_time"), response.recipient)

    async def redeem(
        self,
        id: str,
        purpose: v1.CodePurpose,
        code: Secret | str,
        *,
        password_hash: Secret | str | None = None,
        **options: Unpack[Options],
    ) -> Account:
        """Uses the code up, verifies its identifier and carries out its purpose, in one change.

        For a magic link, use `logins.redeem`.
        """
        request = v1.RedeemVerificationCodeRequest(
            name=self._client.name(id), purpose=purpose, code=Secret(code).text()
        )
        if password_hash is not None:
            request.password_hash.hash = Secret(password_hash).text()
        return Account.of((await self._client.call(request, **options)).account)
