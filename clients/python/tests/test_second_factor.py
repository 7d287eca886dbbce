"""Logins with two factors, and magic links."""

import asyncio
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from holdfast_client import (
    AsyncClient,
    Client,
    Config,
    FailedPreconditionError,
    LoginRecord,
    Passkey,
    Password,
    Proof,
    Secret,
    Totp,
    v1,
)

HASH = f"$argon2id$v=19$m=19456,t=2,p=1$c2FsdHNhbHQ$hush{'A' * 39}"
COSE_KEY = bytes.fromhex("a4010103272006215820" + "07" * 32)
EMAIL = "ada@example.com"

pytestmark = pytest.mark.holdfast_sessions("web")


@pytest.fixture(autouse=True)
def ada(holdfast: Client) -> None:
    holdfast.accounts.create(id="ada", email=EMAIL, email_verified_by="email_code")
    for factor in (Password(HASH), Totp(b"hush" * 5)):
        holdfast.credentials.add("ada", factor)


def read(client: Client, id: str = "ada") -> LoginRecord:
    record = client.logins.find_by_id(id)
    assert record
    return record


def pend(client: Client) -> Secret:
    return client.logins.pend(read(client), "password")


def right(record: LoginRecord) -> Proof:
    return Proof.totp(record.totps[0], int(time.time()) // 30)


def test_a_password_alone_begins_no_session(holdfast: Client) -> None:
    web, logins = holdfast.sessions("web"), holdfast.logins
    record = logins.find(EMAIL, only=[v1.CREDENTIAL_KIND_PASSWORD_HASH])
    assert record and record.password and record.needs_second_factor
    password, stamp = Proof.password(record.password), record.session_stamp
    steps: list[Callable[..., object]] = [
        lambda **how: web.begin(record, password, 1, **how),
        lambda **how: web.begin(record, "google", 1, first_factor_verified=True, **how),
        lambda **how: logins.succeeded(record, password, **how),
        lambda **how: holdfast.items.put("ada", "web", "key", 1, session_stamp=stamp, **how),
    ]
    for step in steps:
        with pytest.raises(FailedPreconditionError, match="SECOND_FACTOR_REQUIRED"):
            step()
    assert not web.list("ada")
    for step in steps:
        step(second_factor_waiver="trusted_device")
    assert len(web.list("ada")) == 3


@pytest.mark.parametrize("first", ["password", "first_factor_verified"])
def test_one_form_has_both_factors(holdfast: Client, first: str) -> None:
    web, record = holdfast.sessions("web"), read(holdfast)
    with pytest.raises(FailedPreconditionError, match="SECOND_FACTOR_REQUIRED"):
        web.begin(record, right(record), 1)
    how: dict[str, Any] = {first: record.password if first == "password" else True}
    assert web.check(web.begin(record, right(record), 1, **how).token)


def test_a_pending_login_is_no_session_and_works_once(holdfast: Client) -> None:
    web, logins, first = holdfast.sessions("web"), holdfast.logins, read(holdfast)
    assert first.password
    with pytest.raises(ValueError, match="no first factor"):
        logins.pend(first, right(first))
    token = logins.pend(first, Proof.password(first.password)).text()
    record = logins.pending(token)
    assert record and (record.account_id, record.first_method) == ("ada", "password")
    assert token not in str(record) and web.check(token) is None
    proof = right(record)
    begun = web.finish(token, lambda _: proof, {"n": 1})
    assert begun and begun.account_id == "ada"
    session = web.check(begun.token)
    assert session and session.item.value == {"n": 1}
    assert logins.pending(token) is None
    assert web.finish(pend(holdfast), lambda _: proof, 1) is None
    assert read(holdfast).activity.second_factor_failures == 1

    ended = pend(holdfast)
    web.end_everywhere("ada")
    forged: list[Any] = [None, "", "a.b", "\ud800", "x" * 5_000_000, 5, b"\xff", token, ended]
    for one in forged:
        assert web.finish(one, lambda _: pytest.fail("it was checked"), 1) is None


def test_each_wrong_guess_counts_until_the_lockout(holdfast: Client) -> None:
    web, logins, token = holdfast.sessions("web"), holdfast.logins, pend(holdfast)
    assert logins.failed(read(holdfast), "totp").activity.second_factor_failures == 0
    logins.failed("ada", "totp", first_factor_verified=True)
    record = logins.pending(token)
    assert record and logins.failed(record, "totp").activity.second_factor_failures == 2
    careless: list[Any] = [lambda _: True, lambda record: record.passkeys[0]]
    for check in careless:
        with pytest.raises((TypeError, IndexError)):
            web.finish(token, check, 1)
    for _ in range(6):
        assert web.finish(pend(holdfast), lambda _: None, 1) is None
    assert read(holdfast).restrictions == ["login_failures"]
    assert web.finish(token, right, 1) is None


def test_a_factor_that_the_store_lacks_resets_the_failures(holdfast: Client) -> None:
    record = holdfast.logins.pending(pend(holdfast))
    assert record and holdfast.logins.failed(record, "sms").activity.second_factor_failures == 1
    begun = holdfast.sessions("web").begin(record, "sms", 1, second_factor_verified=True)
    assert begun.login.activity.second_factor_failures == 0


def test_a_check_can_be_a_coroutine(holdfast: Client, holdfast_config: Config) -> None:
    token = pend(holdfast)

    async def broken(record: LoginRecord) -> Proof:
        raise LookupError

    async def slow(record: LoginRecord) -> Proof:
        await asyncio.sleep(0)
        assert record.activity.second_factor_failures == 2
        return right(record)

    async def run() -> None:
        async with AsyncClient(holdfast_config) as client:
            web = client.sessions("web")
            assert await web.finish(token, lambda _: None, 1) is None
            with pytest.raises(LookupError):
                await web.finish(token, broken, 1)
            assert await web.finish(token, slow, 1)

    asyncio.run(run())


def test_only_a_passkey_that_is_a_second_factor_requires_one(holdfast: Client) -> None:
    holdfast.accounts.create(id="bob")
    for is_second in (False, True):
        key = Passkey(bytes([is_second]), COSE_KEY, second_factor=is_second)
        holdfast.credentials.add("bob", key)
        record = read(holdfast, "bob")
        assert record.needs_second_factor == is_second
        assert key in [one.factor for one in record.passkeys]


def test_a_past_login_lets_nobody_in(holdfast: Client) -> None:
    then = datetime.now(UTC).replace(microsecond=0) - timedelta(hours=1)
    holdfast.accounts.restrict("ada", "fraud")
    outcome = holdfast.logins.succeeded("ada", "google", time=then, is_past=True)
    assert (outcome.is_active, outcome.activity.last_success) == (False, then)


def test_a_magic_link_is_a_first_factor(holdfast: Client) -> None:
    web, logins = holdfast.sessions("web"), holdfast.logins
    code = holdfast.codes.create("ada", v1.CODE_PURPOSE_LOG_IN, EMAIL.upper())
    assert code.recipient == EMAIL
    with pytest.raises(ValueError, match="LOG_IN or RETURN"):
        logins.redeem("ada", code.value, purpose=v1.CODE_PURPOSE_VERIFY)
    record = logins.redeem("ada", code.value)
    assert record.needs_second_factor and web.finish(logins.pend(record, "email_link"), right, 1)


def test_a_link_logs_in_with_the_stamp_of_its_redemption(
    holdfast: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    web, call = holdfast.sessions("web"), AsyncClient.call
    holdfast.accounts.create(id="bob", email="bob@example.com")
    holdfast.credentials.add("bob", Totp(b"a stranger's secret!"))

    def follow_link() -> LoginRecord:
        code = holdfast.codes.create("bob", v1.CODE_PURPOSE_LOG_IN, "bob@example.com")
        return holdfast.logins.redeem("bob", code.value.text(), with_account=True)

    async def with_logout_between(client: AsyncClient, request: Any, **options: Any) -> Any:
        if isinstance(request, v1.GetLoginRecordRequest):
            await call(client, v1.EndSessionsRequest(name=request.name))
        return await call(client, request, **options)

    record = follow_link()
    assert record.account and web.check(web.begin(record, "email_link", 1).token)
    monkeypatch.setattr(AsyncClient, "call", with_logout_between)
    with pytest.raises(FailedPreconditionError, match="SESSION_STAMP_OUTDATED"):
        web.begin(follow_link(), "email_link", 1)
