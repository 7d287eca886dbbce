"""Sessions that the store ends."""

import asyncio
import hashlib
import re
import time
from collections.abc import Callable
from dataclasses import asdict, replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from holdfast_client import (
    AsyncClient,
    Attempt,
    Client,
    Config,
    FailedPreconditionError,
    HoldfastError,
    LoginRecord,
    Password,
    Proof,
    RecoveryCodes,
    Totp,
    v1,
)

OLD, NEW = (f"$argon2id$v=19$m=19456,t=2,p=1$c2FsdHNhbHQ$hush{end * 39}" for end in "AE")
EMAIL = "ada@example.com"
DAY = timedelta(days=1)
# All libraries test this pair: the SHA-256 of "abc", from FIPS 180.
TOKEN, KEY = "abc", "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"

pytestmark = pytest.mark.holdfast_sessions("web", "app")


@pytest.fixture(autouse=True)
def ada(holdfast: Client) -> None:
    holdfast.accounts.create(id="ada", email=EMAIL, display_name="Ada", attributes={"plan": "free"})
    holdfast.credentials.add("ada", Password(OLD), display_name="first")


def read(client: Client) -> LoginRecord:
    record = client.logins.find_by_id("ada")
    assert record
    return record


def log_in(client: Client, collection: str = "web") -> str:
    record = read(client)
    assert record.password
    return (
        client.sessions(collection).begin(record, Proof.password(record.password), 1).token.text()
    )


def test_a_session_begins_is_extended_and_ends(holdfast: Client) -> None:
    web = holdfast.sessions("web")
    begun = web.begin(read(holdfast), "google", {"n": 1}, ttl=timedelta(minutes=5))
    token = begun.token.text()
    assert re.fullmatch(r"[\w-]{43}", token) and token != log_in(holdfast)
    session = web.check(token)
    assert session and (session.account_id, session.account) == ("ada", None)
    assert session.item.key == hashlib.sha256(token.encode()).hexdigest()
    assert session.item.value == {"n": 1}
    assert session.item.expire_time == begun.login.session_expire_time
    assert session.item.expire_time and session.item.expire_time < datetime.now(UTC) + DAY / 48
    assert token not in f"{begun} {asdict(begun)} {session} {web} {web.kept(token)}"
    assert holdfast.sessions("app").check(token) is None

    assert web.save(token, {"n": 2})
    saved = web.check(token)
    assert saved and (saved.item.value, saved.item.expire_time) == (
        {"n": 2},
        session.item.expire_time,
    )
    assert web.save(token, {"n": 1}) and web.extend(token, DAY)
    session = web.check(begun.token, with_account=["display_name"])
    assert session and session.account and session.item.value == {"n": 1}
    assert (session.account.display_name, session.account.attributes) == ("Ada", {})
    assert session.item.expire_time and session.item.expire_time > datetime.now(UTC) + DAY / 2
    assert web.extend(token, DAY, value=None)
    session = web.check(token, with_account=True)
    assert session and session.item.value is None
    assert session.account and session.account.attributes == {"plan": "free"}

    web.end(token)
    web.end(token)
    assert not web.extend(token, DAY, value=2) and not web.save(token, 2)
    assert web.check(token) is None


def test_each_step_is_one_call_also_with_asyncio(holdfast: Client, holdfast_config: Config) -> None:
    record = read(holdfast)
    attempts: list[Attempt] = []

    async def run() -> None:
        async with AsyncClient(replace(holdfast_config, on_attempt=attempts.append)) as client:
            web = client.sessions("web")
            token = (await web.begin(record, "google", b"\xff")).token
            session = await web.check(token, with_account=True)
            assert session and session.item.value == b"\xff"
            assert await web.extend(token, DAY) and await web.save(token, 1)
            refreshed = await web.refresh(token, with_account=True)
            assert refreshed
            token = refreshed.token
            await web.end(token)
            await web.end_everywhere("ada")

    asyncio.run(run())
    methods = [one.method.rpartition("/")[2] for one in attempts]
    assert methods == [
        "CompleteLogin",
        "LookupItem",
        "UpdateItem",
        "UpdateItem",
        "RotateSession",
        "DeleteItem",
        "EndSessions",
    ]


def test_any_cookie_is_no_session(holdfast: Client) -> None:
    web = holdfast.sessions("web")
    stolen_key = hashlib.sha256(log_in(holdfast).encode()).hexdigest()
    for cookie in (None, "", "a/b", "\0", "\ud800", "x" * 5_000_000, stolen_key):
        assert web.check(cookie) is None and not web.extend(cookie, DAY)
        assert web.refresh(cookie) is None and not web.save(cookie, 1)
        web.end(cookie)
    with pytest.raises(TypeError, match="linearizable"):
        web.check("", staleness=DAY)


def test_the_store_ends_sessions_for_good(holdfast: Client) -> None:
    web, app, accounts = holdfast.sessions("web"), holdfast.sessions("app"), holdfast.accounts
    events: list[tuple[Callable[[], object], Callable[[], object]]] = [
        (lambda: web.end_everywhere("ada"), lambda: None),
        (lambda: holdfast.credentials.set_password("ada", NEW), lambda: None),
        (lambda: accounts.restrict("ada", "fraud"), lambda: accounts.unrestrict("ada", "fraud")),
        (lambda: accounts.delete("ada"), lambda: accounts.undelete("ada")),
    ]
    for event in events:
        before, first, second = read(holdfast), log_in(holdfast), log_in(holdfast, "app")
        for step in event:
            step()
            assert web.check(first) is None and app.check(second) is None
            assert not web.extend(first, DAY)
            app.end(second)
        with pytest.raises(FailedPreconditionError, match="SESSION_STAMP_OUTDATED"):
            web.begin(before, "google", 1)


def test_a_lockout_leaves_a_session_valid(holdfast: Client) -> None:
    web, token = holdfast.sessions("web"), log_in(holdfast)
    holdfast.accounts.restrict("ada", "login_failures", DAY)
    session = web.check(token)
    assert session and session.account_state == v1.ACCOUNT_STATE_SUSPENDED
    assert web.extend(token, DAY)


@pytest.mark.holdfast_unique_keys("plain")
def test_other_collections_fail_closed(holdfast: Client) -> None:
    holdfast.items.put("ada", "plain", KEY, 1)
    with pytest.raises(FailedPreconditionError, match="plain is not declared with --sessions"):
        holdfast.sessions("plain").check(TOKEN)


def test_puts_and_logins_pass_a_stamp(holdfast: Client) -> None:
    stamp = read(holdfast).session_stamp
    with pytest.raises(FailedPreconditionError, match="SESSION_STAMP_MISSING"):
        holdfast.items.put("ada", "web", KEY, 1)
    holdfast.items.put("ada", "web", KEY, 1, session_stamp=stamp)
    holdfast.logins.complete("ada", "google", "app", KEY, 1, session_stamp=stamp)
    assert holdfast.sessions("web").check(TOKEN) and holdfast.sessions("app").check(TOKEN)


def test_a_change_of_credentials_keeps_one_session(holdfast: Client) -> None:
    web, credentials = holdfast.sessions("web"), holdfast.credentials
    codes_id = credentials.add("ada", RecoveryCodes.of([OLD]))
    record = read(holdfast)
    assert record.password and record.recovery_codes
    old, code = record.password, Proof.recovery_code(record.recovery_codes, 0)
    own = web.begin(record, code, 1, password=old).token
    changes: list[Callable[[], None]] = [
        lambda: credentials.replace("ada", old, Password(NEW), keep=web.kept(own)),
        lambda: credentials.set_password("ada", OLD, keep=web.kept(own)),
        lambda: credentials.revoke("ada", codes_id, keep=web.kept(own)),
    ]
    for change in changes:
        other = log_in(holdfast)
        change()
        assert web.check(own) and web.check(other) is None


def test_a_required_session_must_be_valid_at_the_change(holdfast: Client) -> None:
    web, credentials = holdfast.sessions("web"), holdfast.credentials
    thief = log_in(holdfast)
    stolen = web.required(thief)
    credentials.set_password("ada", NEW)
    reset = read(holdfast).password
    assert reset
    changes: list[Callable[[], object]] = [
        lambda: web.required(thief),
        lambda: credentials.set_password("ada", OLD, keep=stolen),
        lambda: credentials.replace("ada", reset, Password(OLD), keep=stolen),
        lambda: credentials.add("ada", RecoveryCodes.of([OLD]), keep=stolen),
        lambda: credentials.revoke("ada", reset.id, keep=stolen),
    ]
    for change in changes:
        with pytest.raises(HoldfastError, match="ITEM_NOT_FOUND"):
            change()

    own = log_in(holdfast)
    credentials.revoke("ada", reset.id, keep=web.required(own))
    with pytest.raises(HoldfastError, match="ITEM_NOT_FOUND"):
        credentials.set_password("ada", OLD, keep=stolen)
    other = web.begin(read(holdfast), "google", 1).token
    credentials.set_password("ada", OLD, keep=web.required(own))
    assert web.check(own) and web.check(other) is None


def test_a_rehash_ends_nothing(holdfast: Client) -> None:
    web, token = holdfast.sessions("web"), log_in(holdfast)
    code = holdfast.codes.create("ada", v1.CODE_PURPOSE_SET_PASSWORD, EMAIL)
    before = read(holdfast)
    holdfast.credentials.rehash(before, NEW)
    old, new = before.password, read(holdfast).password
    assert old and new and old.last_use_time and web.check(token)
    assert (new.factor, new.display_name) == (Password(NEW), "first")
    assert new.last_use_time == old.last_use_time
    with pytest.raises(HoldfastError, match="ETAG_MISMATCH"):
        holdfast.credentials.rehash(before, OLD)
    holdfast.codes.redeem("ada", v1.CODE_PURPOSE_SET_PASSWORD, code.value, password_hash=OLD)


def test_an_older_server_is_refused(holdfast: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    web, token = holdfast.sessions("web"), log_in(holdfast)
    call, sent = AsyncClient.call, []

    async def without_new_fields(client: AsyncClient, request: Any, **options: Any) -> Any:
        sent.append(request.DESCRIPTOR.name.removesuffix("Request"))
        response: Any = await call(client, request, **options)
        match response:
            case v1.LookupItemResponse():
                response.item.ClearField("session")
            case v1.GetLoginRecordResponse():
                response.ClearField("second_factor_required")
            case v1.RotateSessionResponse():
                return v1.RotateSessionResponse(etag=response.etag)
        return response

    monkeypatch.setattr(AsyncClient, "call", without_new_fields)
    steps: list[Callable[[], object]] = [
        lambda: holdfast.logins.find(EMAIL),
        lambda: web.check(token, slide=True),
        lambda: web.end_others(token),
        lambda: web.required(token),
        lambda: web.refresh(token),
    ]
    for step in steps:
        with pytest.raises(HoldfastError, match="older than this library; upgrade the servers"):
            step()
    assert sent == ["GetLoginRecord", *["LookupItem"] * 3, "RotateSession"]


def test_a_reused_token_ends_its_session(
    holdfast: Client, caplog: pytest.LogCaptureFixture
) -> None:
    web, stamp = holdfast.sessions("web"), read(holdfast).session_stamp
    holdfast.items.put("ada", "web", KEY, 1, session_stamp=stamp)
    tokens = [TOKEN]
    for _ in range(3):
        refreshed = web.refresh(tokens[-1], with_account=["display_name"])
        assert refreshed and re.fullmatch(rf"{KEY}\.[\w-]{{43}}", refreshed.token.text())
        assert refreshed.session == web.check(refreshed.token, with_account=["display_name"])
        tokens.append(refreshed.token.text())
    # Two tabs may race.
    assert web.refresh(tokens[-2]) is None and web.check(tokens[-1])
    other = log_in(holdfast)
    rotated = web.rotate(other)
    time.sleep(10.5)
    with pytest.raises(HoldfastError, match="SESSION_TOKEN_REUSED"):
        web.refresh(tokens[1])
    assert web.check(tokens[-1]) is None and web.check(rotated)
    assert web.rotate(other) is None and web.check(rotated) is None
    assert "was reused" in caplog.text and other not in caplog.text


def test_unlinking_and_enrolling_keep_one_session(holdfast: Client) -> None:
    web, accounts, own = holdfast.sessions("web"), holdfast.accounts, log_in(holdfast)
    accounts.add_identifier("ada", "7", issuer="google")
    keep, app = web.required(own), Totp(b"hush" * 5)
    changes: list[Callable[[], object]] = [
        lambda: accounts.replace_identifier("ada", "7", "8", issuer="google", keep=keep),
        lambda: accounts.remove_identifier("ada", "8", issuer="google", keep=keep),
        lambda: holdfast.credentials.add("ada", app, end_sessions=True, keep=keep),
    ]
    for change in changes:
        other = log_in(holdfast)
        change()
        assert web.check(own) and web.check(other) is None


def test_devices_are_listed_rotated_and_ended(holdfast: Client) -> None:
    web = holdfast.sessions("web")
    first, second, third = (log_in(holdfast) for _ in range(3))
    other = log_in(holdfast, "app")
    ids = [one.id for one in web.list("ada")]
    rotated = web.rotate(first, value={"mfa": True})
    session = web.check(rotated)
    assert session and (session.id, session.item.value) == (ids[0], {"mfa": True})
    assert web.check(first) is None and web.rotate(first) is None
    assert [one.id for one in web.list("ada")] == ids
    assert web.end_by_id("ada", ids[0]) and web.check(rotated) is None
    assert not any(web.end_by_id("ada", id) for id in (ids[0], "", "\ud800"))
    assert not web.end_others(first) and web.check(third)
    assert web.end_others(second)
    assert [one.id for one in web.list("ada")] == [ids[1]]
    assert holdfast.sessions("app").check(other) is None
    malformed: list[Any] = [5, ["a"], {}, b"\xff"]
    assert not any(web.check(token, slide=True) for token in malformed)


def test_a_sliding_check_seldom_writes(holdfast: Client, holdfast_config: Config) -> None:
    attempts: list[Attempt] = []
    with Client(replace(holdfast_config, on_attempt=attempts.append)) as client:
        web = client.sessions("web")
        assert web.check(log_in(holdfast), slide=True)
        begun = holdfast.sessions("web").begin(
            read(holdfast), "google", 1, ttl=timedelta(seconds=20)
        )
        time.sleep(2.2)
        session = web.check(begun.token, slide=True)
    assert session and session.item.expire_time and begun.login.session_expire_time
    assert session.item.expire_time - begun.login.session_expire_time >= timedelta(seconds=2)
    methods = [one.method.rpartition("/")[2] for one in attempts]
    assert methods == ["LookupItem", "LookupItem", "SlideSession"]
