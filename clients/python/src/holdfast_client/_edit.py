"""Turns what the function of `accounts.update` has done into a request, or refuses it."""

import copy
import inspect
from collections.abc import Mapping

from . import v1
from ._values import Account, attributes_of

_CHANGEABLE = ("display_name", "locale", "time_zone", "labels")
_STORED = (*_CHANGEABLE, "attributes")


class Edit:
    """An account as it was read, and the draft of it that the function may change."""

    def __init__(self, read: Account) -> None:
        self.read = read
        self.draft = Account.of(copy.deepcopy(read.message))

    def request(self, returned: object) -> v1.UpdateAccountRequest | None:
        """The request that stores the draft. None if nothing was changed."""
        read, draft = self.read, self.draft
        if self._is_lost(returned):
            raise TypeError("update needs a change in place, not a changed copy")
        for name in ("id", "etag", "message"):
            if getattr(draft, name) != getattr(read, name):
                raise TypeError(
                    f"update cannot store a change of `{name}`, only of {', '.join(_STORED)}. "
                    "Use add_identifier, remove_identifier, restrict or unrestrict"
                )
        fields = {
            f: getattr(draft, f) for f in _CHANGEABLE if getattr(draft, f) != getattr(read, f)
        }
        before, after = attributes_of(read.attributes), attributes_of(draft.attributes)
        request = v1.UpdateAccountRequest(
            account=v1.Account(name=read.message.name, **fields),
            update_mask={"paths": list(fields)},
            set_attributes={name: one for name, one in after.items() if one != before.get(name)},
            remove_attributes=sorted(before.keys() - after.keys()),
            etag=read.etag,
        )
        return request if fields or request.set_attributes or request.remove_attributes else None

    def _is_lost(self, returned: object) -> bool:
        """Whether the change is only in the return value. A lambda returns values by chance."""
        draft = self.draft
        if any(returned is one for one in (draft, draft.labels, draft.attributes)):
            return False
        if isinstance(returned, Account):
            is_copy = (returned.id, returned.etag) == (draft.id, draft.etag)
            return is_copy and returned not in (draft, self.read)
        if isinstance(returned, Mapping):
            # `account.attributes | {…}` makes a new dict, and leaves the draft as it was.
            names = {*_STORED, *draft.attributes, *draft.labels}
            return draft == self.read and not names.isdisjoint(returned)
        return inspect.isgenerator(returned) or inspect.isasyncgen(returned)
