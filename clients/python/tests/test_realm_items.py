"""Items without an account, ranges, and transactions that use up a code."""

import asyncio
from datetime import timedelta
from typing import Any
from uuid import uuid4

import pytest

from holdfast_client import (
    NEW_ACCOUNT,
    NO_ACCOUNT,
    AsyncClient,
    Client,
    HoldfastError,
    Proof,
    Transaction,
    v1,
)

pytestmark = [
    pytest.mark.holdfast_collections("things"),
    pytest.mark.holdfast_realm_collections("codes"),
]
CODES = (NO_ACCOUNT, "codes")
A, B = (*CODES, "a"), (*CODES, "b")


@pytest.fixture(autouse=True)
def fill(holdfast: Client) -> None:
    holdfast.transaction().create_account(id="ada", username="ada").put(
        "ada", "things", "t", 0
    ).commit()
    holdfast.items.put(*A, 1, if_absent=True)
    holdfast.items.put(*B, b"2")


def keys(client: Client, **listing: Any) -> list[str]:
    return [item.key for item in client.items.list(*CODES, **listing)]


def test_all_calls_work_without_an_account(holdfast: Client) -> None:
    items = holdfast.items
    items.replace(*A, 2)
    items.update(*A, lambda old: old * 10)
    assert items.increment(*A, maximum=21) == 21
    with pytest.raises(HoldfastError, match="COUNTER_OUT_OF_BOUNDS"):
        items.increment(*A, maximum=21)
    with pytest.raises(HoldfastError, match="COUNTER_OUT_OF_BOUNDS"):
        items.increment(*A, -22, minimum=0)
    etag = items.touch(*A, timedelta(hours=1))
    assert etag and items.remove_expiry(*A, etag=etag)
    taken = items.take(*A)
    assert taken and (taken.account_id, taken.value, taken.expire_time) == (NO_ACCOUNT, 21, None)
    items.delete(*A)
    items.delete(*B)
    items.increment(*CODES, "n")
    assert keys(holdfast) == ["n"]
    items.clear(*CODES)
    assert keys(holdfast) == []


def test_a_list_has_a_range_and_an_order(holdfast: Client) -> None:
    for key in "cde":
        holdfast.items.put(*CODES, key, 1)
    assert keys(holdfast, start_key="b", end_key="e") == list("bcd")
    assert keys(holdfast, start_key="b", end_key="e", descending=True, page_size=1) == list("dcb")
    assert [item.collection for item in holdfast.items.list("-", "-")] == ["things"]
    assert len(list(holdfast.items.list("-", "-", include_realm_items=True))) == 6


def test_a_code_is_used_exactly_when_its_account_is_created(holdfast: Client) -> None:
    def sign_up(username: str) -> Transaction:
        steps = holdfast.transaction().take(*A).create_account(username=username)
        return steps.put(NEW_ACCOUNT, "things", "t", 1)

    with pytest.raises(HoldfastError, match="IDENTIFIER_UNAVAILABLE"):
        sign_up("ada").commit()
    done = sign_up("bob").commit()
    assert done.created and (item := holdfast.items.get(done.created.id, "things", "t"))
    assert item.etag == done.item_etags[done.created.id]
    with pytest.raises(HoldfastError, match="ITEM_NOT_FOUND"):
        sign_up("eve").commit()
    assert not holdfast.accounts.lookup("eve")
    with pytest.raises(ValueError, match="only one"):
        sign_up("eve").create_account()


@pytest.mark.parametrize("policy", ["LOOKUP_AND_HOLD", "HOLD_ONLY"])
def test_a_sign_up_with_a_code_ends_with_a_login_and_a_reset(holdfast: Client, policy: str) -> None:
    rules = v1.RealmConfig(unverified=f"UNVERIFIED_POLICY_{policy}")
    realm = v1.Realm(name=holdfast.realm, config=rules)
    etag = holdfast.call(v1.GetRealmRequest(name=realm.name)).realm.etag
    mask = {"paths": ["config.unverified"]}
    holdfast.call(v1.UpdateRealmRequest(realm=realm, update_mask=mask, etag=etag))
    email, phone = "lena@example.org", "+4915112345678"
    old = "$pbkdf2-sha256$i=1000$c2FsdA$c3RhbmQtaW4gZm9yIGEgaGFzaA"
    new = old.replace("1000", "2000")

    def log_in(hash: str) -> None:
        record = holdfast.logins.find("Lena@Example.org")
        assert record and record.is_active and record.identifier_verified
        assert record.password and record.password.factor.hash.text() == hash
        holdfast.logins.succeeded(record.account_id, Proof.password(record.password))

    code = (*CODES, f"code/{email}")
    holdfast.items.put(*code, "481516")
    holdfast.items.increment(*CODES, f"tries/{email}", maximum=5)
    steps = holdfast.transaction().require_value(*code, "481516").take(*code)
    lena = steps.create_account(email=email, email_verified_by="email_code").commit().created
    assert lena
    holdfast.credentials.set_password(lena.id, old)
    log_in(old)

    # Beside a verified number, an unverified address would get no code for a reset.
    sms = holdfast.codes.create(lena.id, v1.CODE_PURPOSE_NEW_IDENTIFIER, phone)
    holdfast.codes.redeem(lena.id, v1.CODE_PURPOSE_NEW_IDENTIFIER, sms.value)
    link = holdfast.codes.create(lena.id, v1.CODE_PURPOSE_SET_PASSWORD, email)
    holdfast.codes.redeem(lena.id, v1.CODE_PURPOSE_SET_PASSWORD, link.value, password_hash=new)
    log_in(new)


def test_a_proof_verifies_only_its_own_identifier(holdfast: Client) -> None:
    create = holdfast.accounts.create
    made = create(email="mia@example.org", phone="+4915112345678", phone_verified_by="sms_code")
    assert [one.verification.method for one in made.message.identifiers] == ["", "sms_code"]
    with pytest.raises(ValueError, match="email_verified_by needs email"):
        create(username="noah", email_verified_by="email_code")


def test_takes_need_their_conditions_and_keep_their_order(holdfast: Client) -> None:
    async def run() -> None:
        async with AsyncClient(holdfast.config) as client:
            await client.items.update(*A, lambda old: old + 2)
            with pytest.raises(HoldfastError, match="ITEM_VALUE_MISMATCH"):
                await client.transaction().require_value(*A, 1).take(*A).commit()
            steps = client.transaction().require_value(*A, 3).require_value(*B, b"2")
            steps.require_active("ada").take(*B).take("ada", "things", "t").take(*A)
            done = await steps.commit()
            assert [item.value for item in done.taken] == [b"2", 0, 3] and not done.created

    asyncio.run(run())
    holdfast.accounts.restrict("ada", "fraud")
    with pytest.raises(HoldfastError, match="STATE_FORBIDS"):
        holdfast.transaction().require_active("ada").put(*A, 1).commit()


def test_the_items_of_a_new_account_are_absent(holdfast: Client) -> None:
    def put(id: str) -> Transaction:
        return holdfast.transaction().put(id, "things", "t", 1, if_absent=True)

    def create() -> Transaction:
        return holdfast.transaction().create_account(id="eve")

    with pytest.raises(HoldfastError, match="ITEM_EXISTS"):
        put("ada").create_account().commit()
    for steps in (create().require_exists("eve", "things", "t"), create().require_active("eve")):
        with pytest.raises(HoldfastError, match="only with"):
            steps.commit()
    for steps in (
        put(NEW_ACCOUNT).create_account(),
        put("bob").create_account(id="bob"),
        create().put("eve", "things", "t", 1, if_absent=True),
    ):
        created = steps.commit().created
        assert created and holdfast.items.get(created.id, "things", "t")


def test_an_account_id_must_be_a_string(holdfast: Client) -> None:
    ids: list[Any] = [uuid4(), 7, None]
    for id in ids:
        with pytest.raises(TypeError, match="account ID must be a string"):
            holdfast.accounts.get(id)
        with pytest.raises(TypeError, match="account ID must be a string"):
            holdfast.items.put(id, "things", "t", 1)
