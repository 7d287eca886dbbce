"""What a login service does, without a message of the protocol."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, replace
from datetime import UTC, datetime, timedelta

import pytest

from holdfast_client import (
    Account,
    Client,
    HoldfastError,
    InvalidArgumentError,
    LoginRecord,
    Passkey,
    Password,
    Proof,
    RecoveryCodes,
    Totp,
    new_request_id,
    v1,
)

OLD, NEW = (f"$argon2id$v=19$m=19456,t=2,p=1$c2FsdHNhbHQ$hush{end * 39}" for end in "AE")
COSE_KEY = bytes.fromhex("a4010103272006215820" + "07" * 32)
EMAIL = "ada@example.com"


@pytest.fixture(autouse=True)
def ada(holdfast: Client) -> None:
    holdfast.accounts.create(id="ada", email=EMAIL, external=("google", "7"), display_name="Ada")


def read(client: Client) -> LoginRecord:
    record = client.logins.find_by_id("ada")
    assert record
    return record


def test_a_password_logs_in_until_it_is_replaced(holdfast: Client) -> None:
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(holdfast.credentials.set_password, ["ada"] * 4, [OLD] * 4))
    record = holdfast.logins.find("Ada@Example.com")
    assert record and record.password and record.is_active and not record.identifier_verified
    assert record.identifier == EMAIL
    assert (record.account_id, record.password.factor.hash.text()) == ("ada", OLD)
    last = holdfast.logins.failed("ada", "password").activity
    assert (last.failures_since_success, last.last_success) == (1, None)
    last = holdfast.logins.succeeded("ada", Proof.password(record.password)).activity
    assert (last.failures_since_success, last.last_success_method) == (0, "password")
    holdfast.credentials.replace("ada", record.password, Password(NEW))
    with pytest.raises(HoldfastError, match="ETAG_MISMATCH"):
        holdfast.logins.succeeded("ada", Proof.password(record.password))
    with pytest.raises(HoldfastError, match="ETAG_MISMATCH"):
        holdfast.credentials.replace("ada", record.password, Password(OLD))


@pytest.mark.holdfast_unique_keys("sessions")
def test_a_session_is_stored_only_with_its_login(holdfast: Client) -> None:
    logins, items = holdfast.logins, holdfast.items
    holdfast.credentials.set_password("ada", OLD)
    holdfast.credentials.add("ada", RecoveryCodes.of([OLD]))
    record, hour = read(holdfast), timedelta(hours=1)
    assert record.password and record.recovery_codes
    old, code = record.password, Proof.recovery_code(record.recovery_codes, 0)
    done = logins.complete("ada", Proof.password(old), "sessions", "a", {"n": 1}, ttl=hour)
    item = items.get("ada", "sessions", "a")
    assert item and item.value == {"n": 1} and item.expire_time
    assert (done.session_etag, done.session_expire_time) == (item.etag, item.expire_time)
    assert done.is_active and done.activity.last_success_method == "password"

    holdfast.credentials.set_password("ada", NEW)
    for proof, password in ((Proof.password(old), None), (code, old)):
        with pytest.raises(HoldfastError, match="ETAG_MISMATCH"):
            logins.complete("ada", proof, "sessions", "refused", {}, password=password)
    done = logins.complete("ada", code, "sessions", "b", b"\xff", password=read(holdfast).password)
    assert (done.activity.last_success_method, done.session_expire_time) == ("recovery_code", None)
    with pytest.raises(HoldfastError, match="CREDENTIAL_USED"):
        logins.complete("ada", code, "sessions", "refused", {})
    holdfast.accounts.restrict("ada", "fraud")
    with pytest.raises(HoldfastError, match="STATE_FORBIDS"):
        logins.complete("ada", "google", "sessions", "refused", {})
    assert [one.value for one in items.list("ada", "sessions")] == [{"n": 1}, b"\xff"]
    session = v1.LoginSession(key="hush", json='"hush"')
    assert "hush" not in f"{session} {v1.CompleteLoginRequest(session=session)!r}"


def test_other_factors_come_back_whole_and_work_once(holdfast: Client) -> None:
    totp = Totp(b"hush" * 5, v1.TOTP_ALGORITHM_SHA256, 8, timedelta(seconds=60))
    passkey = Passkey(b"raw", COSE_KEY, 3, ("usb",), backup_eligible=False, rp_id="example.com")
    factors = (Password(OLD), totp, RecoveryCodes.of([OLD, NEW]), passkey)
    ids = [holdfast.credentials.add("ada", one, display_name="first") for one in factors]
    record = holdfast.logins.find_by_passkey(b"raw")
    assert record and record.recovery_codes
    assert {one.id: one.factor for one in record.credentials} == dict(
        zip(ids, factors, strict=True)
    )
    assert "hush" not in f"{record} {asdict(record)} {factors}"
    for proof in (
        Proof.totp(record.totps[0], int(datetime.now(UTC).timestamp()) // 60),
        Proof.recovery_code(record.recovery_codes, 1),
        Proof.passkey(record.passkeys[0], 4, user_verified=True),
    ):
        assert holdfast.logins.succeeded("ada", proof).is_active
        with pytest.raises(HoldfastError, match="CREDENTIAL_USED"):
            holdfast.logins.succeeded("ada", proof)
    after = read(holdfast)
    assert after.passkeys[0].factor == replace(passkey, sign_count=4, user_verified=True)
    assert after.recovery_codes
    assert [bool(one.use_time) for one in after.recovery_codes.factor.codes] == [False, True]
    holdfast.credentials.rename("ada", ids[3], "phone")
    holdfast.credentials.revoke("ada", ids[1])
    names = {one.id: one.display_name for one in holdfast.credentials.list("ada")}
    assert names == {ids[0]: "first", ids[2]: "first", ids[3]: "phone"}


def test_a_late_retry_has_the_id_of_a_revoked_credential(holdfast: Client) -> None:
    same = new_request_id()
    added = holdfast.credentials.add("ada", Password(OLD), request_id=same)
    holdfast.credentials.revoke("ada", added)
    assert holdfast.credentials.add("ada", Password(OLD), request_id=same) == added


def test_a_record_has_what_was_asked_for(holdfast: Client) -> None:
    holdfast.credentials.set_password("ada", OLD)
    assert read(holdfast).account is None
    part = holdfast.logins.find_external("google", "7", only=[], with_account=["display_name"])
    assert part and part.account and not part.credentials
    assert (part.account.id, part.account.display_name, part.account.is_active) == (
        "ada",
        "Ada",
        True,
    )
    whole = holdfast.logins.find(EMAIL, with_account=True)
    assert whole and whole.account == holdfast.accounts.lookup_external("google", "7")


def test_what_strangers_type_finds_nobody(holdfast: Client) -> None:
    for typed in ("ada smith", "", "@", "12", "x" * 5000, "grace@example.com"):
        assert holdfast.accounts.lookup(typed) is None
        assert holdfast.logins.find(typed) is None
        assert holdfast.logins.find_by_passkey(typed.encode()) is None
    with pytest.raises(InvalidArgumentError, match="read_mask"):
        holdfast.logins.find(EMAIL, with_account=["no_such_field"])


def test_a_restricted_or_deleted_account_is_not_active(holdfast: Client) -> None:
    restricted = holdfast.accounts.restrict("ada", "fraud", timedelta(hours=1))
    assert restricted.message.restrictions[0].HasField("expire_time")
    assert (read(holdfast).is_active, read(holdfast).restrictions) == (False, ["fraud"])
    with pytest.raises(HoldfastError, match="STATE_FORBIDS"):
        holdfast.logins.succeeded("ada", "google")
    with pytest.raises(HoldfastError, match="RESTRICTION_WEAKENED"):
        holdfast.accounts.restrict("ada", "fraud", timedelta(minutes=1))
    shorter = holdfast.accounts.restrict("ada", "fraud", timedelta(minutes=1), shorten=True)
    ends = [one.message.restrictions[0].expire_time.seconds for one in (shorter, restricted)]
    assert ends[0] < ends[1]
    assert holdfast.accounts.unrestrict("ada", "fraud").is_active
    holdfast.accounts.delete("ada")
    assert not read(holdfast).is_active and holdfast.accounts.undelete("ada").is_active


def test_codes_reset_a_password_and_change_an_address(holdfast: Client) -> None:
    reset, move = v1.CODE_PURPOSE_SET_PASSWORD, v1.CODE_PURPOSE_NEW_IDENTIFIER
    holdfast.accounts.verify_identifier("ada", EMAIL, "email_code")
    code = holdfast.codes.create("ada", reset, EMAIL, ttl=timedelta(minutes=30))
    assert code.value.text() not in f"{code} {code.value}"
    assert code.expire_time and code.expire_time < datetime.now(UTC) + timedelta(hours=1)
    holdfast.codes.redeem("ada", reset, code.value.text(), password_hash=NEW)
    with pytest.raises(HoldfastError, match="VERIFICATION_CODE_USED"):
        holdfast.codes.redeem("ada", reset, code.value, password_hash=OLD)
    code = holdfast.codes.create("ada", move, "new@example.com", replacing=EMAIL)
    assert code.recipient == "new@example.com"
    holdfast.codes.redeem("ada", move, code.value)
    record = holdfast.logins.find("new@example.com")
    assert record and record.identifier_verified and record.credentials[0].factor == Password(NEW)
    holdfast.accounts.add_identifier("ada", "lovelace")
    left = holdfast.accounts.remove_identifier("ada", "7", issuer="google").message.identifiers
    assert {one.value: one.verification.method for one in left} == {
        "new@example.com": "email_link",
        "lovelace": "",
    }


def test_an_identifier_is_replaced_and_verified(holdfast: Client) -> None:
    def emails(account: Account) -> list[tuple[str, str]]:
        own = account.message.identifiers
        return [(one.value, one.verification.method) for one in own if not one.issuer]

    accounts, old, new = holdfast.accounts, "jess@example.com", "new@example.com"
    assert emails(accounts.replace_identifier("ada", EMAIL, old)) == [(old, "")]
    with pytest.raises(HoldfastError, match="IDENTIFIER_SPELLING_DIFFERS"):
        holdfast.codes.create("ada", v1.CODE_PURPOSE_LOG_IN, "jeß@example.com")
    assert emails(accounts.verify_identifier("ada", old, "call")) == [(old, "call")]
    assert emails(accounts.replace_identifier("ada", old, new, verified_by="pin")) == [(new, "pin")]


def test_a_merge_drops_a_value_only_if_asked(holdfast: Client) -> None:
    for id, credit in (("bob", 5), ("eve", 100)):
        holdfast.accounts.create(id=id, attributes={"credit": credit})
    with pytest.raises(HoldfastError, match="MERGE_CONFLICT"):
        holdfast.accounts.merge("bob", "eve")
    survivor = holdfast.accounts.merge("bob", "eve", keep_survivor_values=True)
    assert (survivor.id, survivor.attributes) == ("bob", {"credit": 5})


@pytest.mark.holdfast_unique_keys("tokens", "cards")
def test_an_account_is_secured_in_one_call(holdfast: Client) -> None:
    accounts, since = holdfast.accounts, datetime.now(UTC) - timedelta(hours=1)
    holdfast.credentials.set_password("ada", OLD)
    accounts.replace_identifier("ada", EMAIL, "thief@example.com")
    for collection in ("tokens", "cards"):
        holdfast.items.put("ada", collection, "key", 1)
    with pytest.raises(HoldfastError, match="COLLECTION_UNDECIDED"):
        accounts.secure("ada", since)
    with pytest.raises(TypeError, match="lists"):
        accounts.secure("ada", since, owner=EMAIL)
    secured = accounts.secure(
        "ada",
        since,
        owner=[EMAIL, ("google", "7")],
        empty_collections=["tokens"],
        keep_collections=["cards"],
        case_reference="case-1",
    ).message
    assert {one.value for one in secured.identifiers} == {EMAIL, "7"}
    assert [(one.code, one.case_reference) for one in secured.restrictions] == [
        ("takeover", "case-1")
    ]
    assert not read(holdfast).credentials
    assert not holdfast.items.get("ada", "tokens", "key")
    assert holdfast.items.get("ada", "cards", "key")


@pytest.mark.holdfast_purposes("news")
def test_consent_has_a_history_and_a_key(holdfast: Client) -> None:
    consents = holdfast.consents
    consents.grant("ada", "news", "v1", source="form")
    (key,) = consents.keys("ada", "news")
    assert (consents.granted("ada"), len(key.key.bytes())) == ({"news"}, 32)
    assert "key=<secret>" in str(key)
    consents.withdraw("ada", "news")
    assert (consents.granted("ada"), consents.keys("ada", "news")) == (set(), [])
    history = [(one.granted, one.text_version, one.source) for one in consents.history("ada")]
    assert history == [(True, "v1", "form"), (False, "", "")]


def test_a_token_leads_from_a_change_to_a_read(holdfast: Client) -> None:
    tokens: list[str] = []
    deleted = holdfast.accounts.delete("ada", on_token=tokens.append)
    assert holdfast.accounts.get("ada", at_least=tokens[0]) == deleted
    for damaged in (tokens[0][:4], "not a token"):
        with pytest.raises(InvalidArgumentError, match="token"):
            holdfast.accounts.lookup(EMAIL, at_least=damaged)
    with pytest.raises(InvalidArgumentError, match="max_staleness"):
        holdfast.accounts.get("ada", staleness=timedelta(seconds=-1))
