"""The typed calls for consent to the purposes that a realm declares."""

from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Unpack

from . import v1
from ._calls import Options
from ._secrets import Secret
from ._typed import Typed
from ._values import id_of

_GRANTED, _WITHDRAWN = v1.CONSENT_DECISION_GRANTED, v1.CONSENT_DECISION_WITHDRAWN


@dataclass(frozen=True)
class ConsentDecision:
    purpose: str
    granted: bool
    time: datetime
    text_version: str
    source: str
    merged_account_id: str | None


@dataclass(frozen=True)
class ConsentKey:
    """A key that exists while the person consents. Store its `id` with the data, never its `key`."""

    id: bytes
    key: Secret
    decrypt_only: bool


class AsyncConsents(Typed):
    async def grant(
        self,
        id: str,
        purpose: str,
        text_version: str,
        *,
        source: str = "",
        **options: Unpack[Options],
    ) -> None:
        """Records that the person agrees to this version of the text."""
        await self._record(
            id, purpose, options, decision=_GRANTED, text_version=text_version, source=source
        )

    async def withdraw(
        self, id: str, purpose: str, *, source: str = "", **options: Unpack[Options]
    ) -> None:
        """Also destroys the account's keys of this purpose, for good."""
        await self._record(id, purpose, options, decision=_WITHDRAWN, source=source)

    async def granted(self, id: str, **options: Unpack[Options]) -> set[str]:
        request = v1.ListConsentsRequest(name=self._client.name(id))
        return set((await self._client.call(request, **options)).granted_purposes)

    async def history(self, id: str, **options: Unpack[Options]) -> list[ConsentDecision]:
        """The last 16 decisions for each purpose, oldest first."""
        request = v1.ListConsentsRequest(name=self._client.name(id))
        return [
            ConsentDecision(
                one.purpose,
                one.decision == _GRANTED,
                one.time.ToDatetime(UTC),
                one.text_version,
                one.source,
                id_of(one.merged_account) or None,
            )
            for one in (await self._client.call(request, **options)).records
        ]

    async def keys(self, id: str, purpose: str, **options: Unpack[Options]) -> list[ConsentKey]:
        """The account's own key, and then those of merged accounts. Empty without consent."""
        request = v1.BatchGetPurposeKeysRequest(
            parent=self._client.realm, names=[self._client.name(id)], purpose=purpose
        )
        response = await self._client.call(request, **options)
        return [ConsentKey(one.id, Secret(one.key), one.decrypt_only) for one in response.keys]

    async def _record(self, id: str, purpose: str, options: Options, **fields: Any) -> None:
        request = v1.RecordConsentRequest(name=self._client.name(id), purpose=purpose, **fields)
        await self._client.call(request, **options)
