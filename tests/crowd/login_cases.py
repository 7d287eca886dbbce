"""Single cases of the login service. They also call Holdfast, as support or an import would.

Usage: login_cases.py http://HOST:PORT

HOLDFAST_ENDPOINTS names the nodes. The realm has to have its default rules, and the
collections of the service.
"""

import hashlib
import json
import sys
import time
import unittest
import uuid
from base64 import b32encode, b64decode, b64encode
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pyotp
from authenticator import MAY_SYNC, SYNCED, UNLOCKED, Authenticator, encode
from holdfast_json import CallError, Json, call, change
from people import People

ORIGIN, EMAIL = sys.argv[1], "IDENTIFIER_KIND_EMAIL"
RIGHT, WRONG = "correct horse", "battery staple"
FAILED, ENDED = "LOGIN_FAILED", "VERIFICATION_CODE_EXPIRED"
VERIFIED = {"state": "VERIFICATION_STATE_VERIFIED", "method": "email_link"}
SECRET = b"twenty bytes, secret"
post = People(ORIGIN).post


def text(value: bytes) -> str:
    return b64encode(value).decode().rstrip("=")


def quick_hash(secret: str) -> Json:
    """A hash as an import may store it: with other settings, and 64 bytes long."""
    key = hashlib.scrypt(secret.encode(), salt=b"some salt", n=16, r=8, p=1, dklen=64)
    return {"hash": f"$scrypt$ln=4,r=8,p=1${text(b'some salt')}${text(key)}"}


def new_address() -> str:
    return f"{uuid.uuid4().hex}@example.com"


def person(is_verified: bool = True, /, **credentials: Json) -> tuple[str, str]:
    """Creates an account with credentials, and returns its name and its address."""
    email = f"jess{new_address()}"
    proof = VERIFIED if is_verified else None
    new = {"identifiers": [{"kind": EMAIL, "value": email, "verification": proof}]}
    created = change(
        "AccountService/CreateAccount", parent="realms/default", account=new
    )
    name = created["account"]["name"]
    for kind, value in credentials.items():
        change("CredentialService/AddCredential", name=name, credential={kind: value})
    return name, email


def sign_up(email: str) -> str:
    """Every sign-up has to get a code and an address, and nothing else."""
    answer = post("sign_up", email=email)
    assert list(answer) == ["code", "email"], answer
    return str(answer["code"])


def move(account: str, old: str, new: str) -> str:
    """Changes an address, and returns the code that did it."""
    sent = post("new_email", account=account, old=old, new=new)
    assert sent["email"] == new, sent
    post("confirm_email", code=sent["code"])
    return str(sent["code"])


def log_in(email: str, refusal: str = "") -> Any:
    return post("log_in", refusal, email=email, password=RIGHT).get("account")


def pend(email: str) -> str:
    """The password has to give a pending login, and nothing else."""
    answer = post("log_in", email=email, password=RIGHT)
    assert list(answer) == ["pending_login"], answer
    return str(answer["pending_login"])


def finish(pending: str, code: str, refusal: str = "") -> Any:
    return post("second_factor", refusal, pending_login=pending, code=code).get(
        "account"
    )


def require(account: str, *actions: str) -> None:
    """Leaves required actions as an import from Keycloak does."""
    listed = {"required_actions": {"stringListValue": {"values": actions}}}
    change(
        "AccountService/UpdateAccount", account={"name": account}, setAttributes=listed
    )


class RequiredActions(unittest.TestCase):
    def test_a_temporary_password_needs_a_reset(self) -> None:
        account, email = person(passwordHash=quick_hash(RIGHT))
        require(account, "UPDATE_PASSWORD", "VERIFY_EMAIL")
        log_in(email, FAILED)
        post("set_password", code=sign_up(email), password=RIGHT)
        self.assertEqual(log_in(email), account)

    def test_a_temporary_password_stays_temporary_in_a_merge(self) -> None:
        survivor, email = person()
        other, _ = person(passwordHash=quick_hash(WRONG))
        require(survivor, "VERIFY_EMAIL")
        require(other, "UPDATE_PASSWORD")
        both = {"name": survivor, "mergedAccount": other}
        with self.assertRaisesRegex(CallError, "attributes.required_actions"):
            change("LifecycleService/MergeAccounts", **both)
        change("LifecycleService/MergeAccounts", keepSurvivorValues=True, **both)
        post("log_in", FAILED, email=email, password=WRONG)
        post("set_password", code=sign_up(email), password=RIGHT)
        post("log_in", FAILED, email=email, password=WRONG)
        self.assertEqual(log_in(email), survivor)

    def test_another_action_stops_each_way_in_even_after_a_reset(self) -> None:
        (account, email), passkey = person(), Authenticator(ORIGIN, post)
        post("add_passkey", **passkey.register(account))
        token = post("use_passkey", **passkey.sign())["refresh_token"]
        require(account, "UPDATE_PASSWORD", "CONFIGURE_TOTP")
        post("refresh", FAILED, refresh_token=token)
        post("use_passkey", FAILED, **passkey.sign())
        post("set_password", code=sign_up(email), password=RIGHT)
        log_in(email, FAILED)


class Codes(unittest.TestCase):
    def test_a_code_goes_to_the_stored_spelling(self) -> None:
        _, email = person()
        for name in ("sign_up", "send_link"):
            self.assertEqual(post(name, email=email.upper())["email"], email)

    def test_another_spelling_gets_no_way_in(self) -> None:
        account, email = person(passwordHash=quick_hash(RIGHT))
        other = email.replace("ss", "ß")
        self.assertEqual(post("send_link", email=other), {})
        post(
            "set_password",
            "IDENTIFIER_UNAVAILABLE",
            code=sign_up(other),
            password=WRONG,
        )
        self.assertEqual(log_in(email), account)

    def test_a_link_works_once_and_ends_with_the_sessions(self) -> None:
        account, email = person()
        code = post("send_link", email=email)["code"]
        post("refresh", refresh_token=post("use_link", code=code)["refresh_token"])
        post("use_link", "VERIFICATION_CODE_USED", code=code)
        post("use_link", "WRONG_CODE", code=sign_up(email))
        code = post("send_link", email=email)["code"]
        post("log_out", account=account)
        post("use_link", ENDED, code=code)
        self.assertEqual(post("send_link", email=new_address()), {})

    def test_the_first_link_of_an_owner_shuts_a_stranger_out(self) -> None:
        account, email = person(False, passwordHash=quick_hash(RIGHT))
        stranger = post("log_in", email=email, password=RIGHT)["refresh_token"]
        totp = {"totp": {"secret": text(SECRET)}}
        change("CredentialService/AddCredential", name=account, credential=totp)
        owner = post("use_link", code=post("send_link", email=email)["code"])
        post("refresh", refresh_token=owner["refresh_token"])
        post("refresh", FAILED, refresh_token=stranger)
        log_in(email, FAILED)

    def test_a_new_password_ends_older_links(self) -> None:
        email = new_address()
        older, newer = sign_up(email), sign_up(email)
        post("set_password", code=newer, password=RIGHT)
        post("set_password", ENDED, code=older, password=WRONG)
        log_in(email)

    def test_many_sign_ups_do_not_block_the_owner(self) -> None:
        account, email = person()
        codes = [sign_up(email) for _ in range(34)]
        stored = post("set_password", code=codes[-1], password=RIGHT)
        self.assertEqual(stored["account"], account)

    def test_a_code_for_an_address_works_once(self) -> None:
        (account, first), second = person(), new_address()
        there = move(account, first, second)
        move(account, second, first)
        post("confirm_email", "VERIFICATION_CODE_USED", code=there)
        [kept] = call("AccountService/GetAccount", name=account)["account"][
            "identifiers"
        ]
        self.assertEqual(kept["value"], first)

    def test_codes_for_other_purposes_set_no_password(self) -> None:
        account, email = person()
        use = {"identifier": {"kind": EMAIL, "value": email}, "method": "email_link"}
        other = change("IdentifierService/CreateVerificationCode", name=account, **use)
        for code in (
            f"{other['code']}-{account.rpartition('/')[2]}",
            post("new_email", account=account, old=email, new=new_address())["code"],
            post("send_link", email=email)["code"],
        ):
            post("set_password", "WRONG_CODE", code=code, password=RIGHT)


class PeopleWhoReturn(unittest.TestCase):
    def come_back(self, email: str) -> Any:
        post("set_password", code=sign_up(email), password=RIGHT)
        return log_in(email)

    def test_after_a_deletion_the_account_is_restored(self) -> None:
        account, email = person(passwordHash=quick_hash(WRONG))
        post("delete", account=account)
        self.assertEqual(self.come_back(email), account)

    def test_after_a_purge_the_account_is_new(self) -> None:
        account, email = person()
        change(
            "LifecycleService/PurgeAccount", name=account, context={"reason": "asked"}
        )
        self.assertNotEqual(self.come_back(email), account)

    def test_a_stranger_cannot_block_an_address(self) -> None:
        (stranger, _), email = person(), new_address()
        added = [{"add": {"kind": EMAIL, "value": email}}]
        change("AccountService/ChangeIdentifiers", name=stranger, changes=added)
        self.assertNotEqual(self.come_back(email), stranger)
        banned, email = person(False)
        change("LifecycleService/AddRestriction", name=banned, code="fraud")
        self.assertNotEqual(self.come_back(email), banned)

    def test_a_lockout_does_not_cost_an_unverified_owner_the_account(self) -> None:
        account, email = person(False)
        change("LifecycleService/AddRestriction", name=account, code="login_failures")
        stored = post("set_password", code=sign_up(email), password=RIGHT)
        self.assertEqual(stored["account"], account)

    def test_a_banned_owner_stays_banned(self) -> None:
        account, email = person()
        change("LifecycleService/AddRestriction", name=account, code="fraud")
        stored = post("set_password", code=sign_up(email), password=RIGHT)
        self.assertEqual(stored["account"], account)
        log_in(email, FAILED)

    def test_a_former_address_does_not_open_its_former_account(self) -> None:
        account, email = person()
        move(account, email, new_address())
        self.assertNotEqual(self.come_back(email), account)


class Passwords(unittest.TestCase):
    def test_an_imported_hash_is_checked_and_replaced(self) -> None:
        key = hashlib.pbkdf2_hmac("sha256", RIGHT.encode(), b"some salt", 1000)
        passlib = (
            f"$pbkdf2-sha256$1000${text(b'some salt')}${text(key).replace('+', '.')}"
        )
        for stored in (quick_hash(RIGHT), {"hash": passlib}):
            account, email = person(passwordHash=stored)
            self.assertEqual(log_in(email), account)
            query = {
                "name": account,
                "credentialKinds": ["CREDENTIAL_KIND_PASSWORD_HASH"],
            }
            [now] = call("CredentialService/GetLoginRecord", **query)["credentials"]
            self.assertRegex(now["passwordHash"]["hash"], r"^\$scrypt\$ln=14,")

    def test_all_failures_get_the_same_answer(self) -> None:
        deleted, deleted_email = person(passwordHash=quick_hash(RIGHT))
        post("delete", account=deleted)
        banned, banned_email = person(
            passwordHash=quick_hash(RIGHT), totp={"secret": text(SECRET)}
        )
        change("LifecycleService/AddRestriction", name=banned, code="fraud")
        yescrypt = {"hash": f"$y$j9T${'a' * 22}${'b' * 43}"}
        answers = set()
        for email in (
            new_address(),
            "not an address",
            deleted_email,
            person()[1],
            person(passwordHash=quick_hash(WRONG))[1],
            person(passwordHash=yescrypt)[1],
            banned_email,
        ):
            body = json.dumps({"email": email, "password": RIGHT}).encode()
            headers = {"Content-Type": "application/json"}
            with self.assertRaises(HTTPError) as refused:
                urlopen(Request(f"{ORIGIN}/log_in", body, headers), timeout=120)
            with refused.exception as answer:
                answers.add((answer.code, answer.read()))
        self.assertEqual([status for status, _ in answers], [403], answers)


class SecondFactors(unittest.TestCase):
    def test_a_code_of_an_app_is_needed_and_works_once(self) -> None:
        base32 = b32encode(SECRET).decode()
        other = {"algorithm": "TOTP_ALGORITHM_SHA256", "digits": 8, "period": "60s"}
        for settings, app in (
            ({}, pyotp.TOTP(base32)),
            (other, pyotp.TOTP(base32, digits=8, digest=hashlib.sha256, interval=60)),
        ):
            totp = {"secret": text(SECRET), **settings}
            account, email = person(passwordHash=quick_hash(RIGHT), totp=totp)
            pending, code = pend(email), app.now()
            post("refresh", FAILED, refresh_token=pending)
            finish(pending, app.at(int(time.time()) - 600), FAILED)
            self.assertEqual(finish(pending, code), account)
            finish(pend(email), code, FAILED)

    def with_codes(self) -> tuple[str, str]:
        return person(
            passwordHash=quick_hash(RIGHT),
            totp={"secret": text(SECRET)},
            recoveryCodes={"codes": [quick_hash("first"), quick_hash("second")]},
        )

    def test_a_recovery_code_and_a_pending_login_work_once(self) -> None:
        account, email = self.with_codes()
        post("log_in", FAILED, email=email, password=WRONG)
        for forged in ("", "guessed", pend(email)[:-1]):
            finish(forged, "second", FAILED)
        self.assertEqual(finish(pending := pend(email), "second"), account)
        finish(pending, "first", FAILED)
        finish(pend(email), "second", FAILED)
        self.assertEqual(finish(pend(email), "first"), account)

    def test_a_link_is_only_a_first_factor(self) -> None:
        account, email = self.with_codes()
        answer = post("use_link", code=post("send_link", email=email)["code"])
        self.assertEqual(list(answer), ["pending_login"])
        self.assertEqual(finish(answer["pending_login"], "first"), account)

    def test_ten_wrong_codes_lock_the_account_despite_right_passwords(self) -> None:
        _, email = self.with_codes()
        for pending in (pend(email) for _ in range(2)):
            for _ in range(5):
                finish(pending, "wrong", FAILED)
        finish(pending, "first", FAILED)
        log_in(email, FAILED)


class Sessions(unittest.TestCase):
    def setUp(self) -> None:
        self.account, self.email = person(passwordHash=quick_hash(RIGHT))
        self.token = post("log_in", email=self.email, password=RIGHT)["refresh_token"]

    def test_a_new_password_ends_them(self) -> None:
        post("set_password", code=sign_up(self.email), password=WRONG)
        post("refresh", FAILED, refresh_token=self.token)

    def test_a_new_password_needs_no_logout_to_end_them(self) -> None:
        listed = call("CredentialService/ListCredentials", name=self.account)
        change(
            "CredentialService/ReplaceCredential",
            name=self.account,
            credentialId=listed["credentials"][0]["credentialId"],
            credential={"passwordHash": quick_hash(WRONG)},
        )
        post("refresh", FAILED, refresh_token=self.token)

    def test_a_logout_during_a_refresh_ends_the_new_token(self) -> None:
        for _ in range(10):
            token = post("log_in", email=self.email, password=RIGHT)["refresh_token"]
            body = json.dumps({"refresh_token": token}).encode()
            headers = {"Content-Type": "application/json"}
            request = Request(f"{ORIGIN}/refresh", body, headers)
            with ThreadPoolExecutor() as threads:
                refresh = threads.submit(urlopen, request, timeout=120)
                post("log_out", account=self.account)
            try:
                with refresh.result() as answer:
                    token = json.load(answer)["refresh_token"]
            except HTTPError as refused:
                with refused:
                    self.assertEqual(refused.code, 403)
            post("refresh", FAILED, refresh_token=token)

    def test_a_reused_token_ends_its_session(self) -> None:
        stolen = token = post("refresh", refresh_token=self.token)["refresh_token"]
        for _ in range(3):
            token = post("refresh", refresh_token=token)["refresh_token"]
        time.sleep(10.5)
        post("refresh", "SESSION_TOKEN_REUSED", refresh_token=stolen)
        post("refresh", FAILED, refresh_token=token)

    def test_devices_are_listed_and_ended(self) -> None:
        second, third = (post("log_in", email=self.email, password=RIGHT) for _ in "ab")
        devices = post("devices", account=self.account)["devices"]
        oldest = min(devices, key=lambda one: datetime.fromisoformat(one["start_time"]))
        token = post("refresh", refresh_token=self.token)["refresh_token"]
        for ended in (True, False):
            answer = post("end_device", account=self.account, id=oldest["id"])
            self.assertEqual(answer, {"ended": ended})
        post("refresh", FAILED, refresh_token=token)
        post("log_out", account=self.account, keep=second["refresh_token"])
        post("refresh", FAILED, refresh_token=third["refresh_token"])
        post("refresh", refresh_token=second["refresh_token"])

    def test_a_suspended_account_gets_no_new_token(self) -> None:
        change("LifecycleService/AddRestriction", name=self.account, code="fraud")
        post("refresh", FAILED, refresh_token=self.token)

    def test_a_lifted_ban_brings_no_token_back(self) -> None:
        for rpc in ("AddRestriction", "RemoveRestriction"):
            change(f"LifecycleService/{rpc}", name=self.account, code="fraud")
        post("refresh", FAILED, refresh_token=self.token)

    def test_a_lockout_stops_only_new_logins(self) -> None:
        rpc = "LifecycleService/AddRestriction"
        change(rpc, name=self.account, code="login_failures")
        log_in(self.email, FAILED)
        post("refresh", refresh_token=self.token)

    def test_a_renewed_hash_ends_no_session_and_no_code(self) -> None:
        account, email = person(passwordHash=quick_hash(RIGHT))
        passkey = Authenticator(ORIGIN, post)
        post("add_passkey", **passkey.register(account))
        token, code = post("use_passkey", **passkey.sign()), sign_up(email)
        log_in(email)
        post("refresh", refresh_token=token["refresh_token"])
        post("set_password", code=code, password=WRONG)

    def test_only_the_token_itself_finds_its_account(self) -> None:
        stored_key = hashlib.sha256(self.token.encode()).hexdigest()
        for wrong in ("", self.token[:-1], stored_key):
            post("refresh", FAILED, refresh_token=wrong)
        answer = post("refresh", refresh_token=self.token)
        self.assertEqual(answer["account"], self.account)


class Passkeys(unittest.TestCase):
    def setUp(self) -> None:
        self.account, self.email = person()
        self.passkey = Authenticator(ORIGIN, post, UNLOCKED | MAY_SYNC)
        self.passkey.device.aaguid = b"a model of a key"
        self.registration = self.passkey.register(self.account)
        post("add_passkey", **self.registration)

    def stored(self) -> Any:
        query = {"name": self.account, "credentialKinds": ["CREDENTIAL_KIND_PASSKEY"]}
        [one] = call("CredentialService/GetLoginRecord", **query)["credentials"]
        return one["passkey"]

    def test_the_whole_record_is_stored(self) -> None:
        stored, response = self.stored(), self.registration["response"]
        for field, sent in {
            "rawId": encode(self.passkey.device.credential_id),
            "aaguid": encode(self.passkey.device.aaguid),
            "userHandle": self.registration["user_handle"],
            "attestationObject": response["attestationObject"],
            "attestationClientDataJson": response["clientDataJSON"],
        }.items():
            self.assertEqual(encode(b64decode(stored[field])), sent, field)
        rest = ("rpId", "transports", "userVerified", "backupEligible", "backupState")
        expected = [self.passkey.site, ["internal"], True, True, False]
        self.assertEqual([stored[field] for field in rest], expected)

    def test_the_id_finds_the_account_and_a_signature_works_once(self) -> None:
        self.passkey.flags |= SYNCED
        signed = self.passkey.sign()
        self.assertEqual(post("use_passkey", **signed)["account"], self.account)
        post("use_passkey", FAILED, **signed)
        stored = self.stored()
        self.assertEqual((stored["signCount"], stored["backupState"]), (1, True))

    def test_its_session_is_renewed_with_and_without_a_password(self) -> None:
        for _ in range(2):
            token = post("use_passkey", **self.passkey.sign())["refresh_token"]
            post("refresh", refresh_token=token)
            post("set_password", code=sign_up(self.email), password=RIGHT)

    def test_its_owner_may_still_use_the_password_alone(self) -> None:
        post("set_password", code=sign_up(self.email), password=RIGHT)
        self.assertEqual(log_in(self.email), self.account)

    def test_a_security_key_and_the_password_need_each_other(self) -> None:
        key = {
            "rawId": text(uuid.uuid4().bytes),
            "publicKey": self.stored()["publicKey"],
            "secondFactor": True,
        }
        account, email = person(passwordHash=quick_hash(RIGHT), passkey=key)
        its, self.passkey.flags = {"id": key["rawId"]}, 0
        # The first success changes the stored key, which must not change the rule.
        for _ in range(2):
            post("use_passkey", FAILED, **self.passkey.sign() | its)
            post("use_passkey", FAILED, pending_login="guessed", **self.passkey.sign())
            answer = post(
                "use_passkey", pending_login=pend(email), **self.passkey.sign()
            )
            self.assertEqual(answer["account"], account)

    def test_wrong_responses_are_refused(self) -> None:
        stranger = Authenticator(ORIGIN, post)
        stranger.device.user_handle = self.passkey.device.user_handle
        post("use_passkey", FAILED, **stranger.sign())
        post(
            "use_passkey", FAILED, **stranger.sign() | {"id": self.passkey.sign()["id"]}
        )
        post("use_passkey", FAILED, **self.passkey.sign() | {"challenge": "b3RoZXI"})
        signed = self.passkey.sign()
        signed["response"]["userHandle"] = encode(b"someone else")
        post("use_passkey", FAILED, **signed)
        self.passkey.flags = 0
        post("use_passkey", FAILED, **self.passkey.sign())
        post("add_passkey", "BAD_REQUEST", **self.passkey.register(self.account))

    def test_only_a_valid_session_of_the_account_adds_one(self) -> None:
        token = post("use_passkey", **self.passkey.sign())["refresh_token"]

        def add(account: str, *refusal: str) -> None:
            new = Authenticator(ORIGIN, post).register(account)
            post("add_passkey", *refusal, refresh_token=token, **new)

        add(self.account)
        add(person()[0], FAILED)
        post("log_out", account=self.account)
        add(self.account, FAILED)

    def test_a_second_account_cannot_have_the_id(self) -> None:
        other, _ = person()
        # A challenge works once and for one account, so the other one gets the same.
        key = hashlib.sha256(self.registration["challenge"].encode()).hexdigest()
        name = f"{other}/collections/challenges/items/{key}"
        again = self.registration | {"account": other}
        post("add_passkey", FAILED, **again)
        change("ItemService/PutItem", name=name, json="{}")
        post("add_passkey", "CREDENTIAL_EXISTS", **again)
        self.assertEqual(
            post("use_passkey", **self.passkey.sign())["account"], self.account
        )

    def test_after_a_merge_it_opens_the_survivor(self) -> None:
        survivor, _ = person()
        change(
            "LifecycleService/MergeAccounts", name=survivor, mergedAccount=self.account
        )
        self.assertEqual(
            post("use_passkey", **self.passkey.sign())["account"], survivor
        )


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1])
