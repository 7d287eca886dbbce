"""A login service on Holdfast: passwords, passkeys, sessions, support and deletion.

Usage: login_service.py http://HOST:PORT [ORIGIN]

It answers `POST /NAME` with JSON, for each method `post_NAME`. Only the web application may
call it: that sends the emails, and knows who works for support. ORIGIN is the address that
browsers see. All state is in Holdfast, so any number of these processes can run. The realm
needs the collections `refresh_tokens` and `challenges` (docs/logins.md).
"""

import hashlib
import json
import secrets
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

import comparison
from holdfast_json import CallError, Json, call, change
from webauthn.helpers.exceptions import WebAuthnException

ADDRESS, ORIGIN = sys.argv[1], sys.argv[-1]
REALM, EMAIL, ACTIVE = "realms/default", "IDENTIFIER_KIND_EMAIL", "ACCOUNT_STATE_ACTIVE"
# Why Holdfast refuses a login whose comparison has succeeded.
STALE = ("CREDENTIAL_USED", "CREDENTIAL_NOT_FOUND", "ETAG_MISMATCH", "STATE_FORBIDS")
STALE_STAMP = "SESSION_STAMP_OUTDATED"
# Why it refuses a token or a challenge.
GONE = ("ITEM_NOT_FOUND", "ACCOUNT_NOT_FOUND", "ACCOUNT_PURGED", "STATE_FORBIDS")
BAD_INPUT = (AttributeError, LookupError, TypeError, ValueError, WebAuthnException)
# The service's own account has the challenges of people who are not known yet.
OWN_ACCOUNT = "login-service"
# An import from Keycloak lists here what a person must do before the next login.
ACTIONS = "required_actions"
ACTIONS_MASK = f"attributes.{ACTIONS}"


@contextmanager
def unless(*reasons: str) -> Iterator[None]:
    """Continues after the block if a call in it fails for one of these reasons."""
    try:
        yield
    except CallError as error:
        if error.reason not in reasons:
            raise


def find_login(*kinds: str, **query: str) -> Json:
    """Reads an account and its credentials of these kinds. Without one, it has no state."""
    record: Json = {"state": None, "credentials": []}
    wanted = {"credentialKinds": [f"CREDENTIAL_KIND_{kind}" for kind in kinds]}
    with unless("IDENTIFIER_NOT_FOUND", "CREDENTIAL_NOT_FOUND", "INVALID_FIELD"):
        record |= call(
            "CredentialService/GetLoginRecord",
            parent=REALM,
            readMask=ACTIONS_MASK,
            **query,
            **wanted,
        )
    return record


def has_actions(answer: Json) -> bool:
    return ACTIONS in answer.get("account", {}).get("attributes", {})


def finish_actions(name: str, *done: str) -> None:
    """Removes these required actions. Any other one still stops each login."""
    account = call("AccountService/GetAccount", name=name)["account"]
    listed = account.get("attributes", {}).get(ACTIONS, {})
    actions = listed.get("stringListValue", {}).get("values", [])
    if (left := [one for one in actions if one not in done]) != actions:
        edit: Json = {"removeAttributes": [ACTIONS]}
        if left:
            edit = {"setAttributes": {ACTIONS: {"stringListValue": {"values": left}}}}
        rpc = "AccountService/UpdateAccount"
        change(rpc, account={"name": name}, etag=account["etag"], **edit)


def password_in(record: Json) -> Json:
    """The account's password. Empty if it has none."""
    return next((one for one in record["credentials"] if "passwordHash" in one), {})


def hash_in(record: Json) -> str:
    return str(password_in(record).get("passwordHash", {}).get("hash", ""))


def check_password(record: Json, password: str) -> Json | None:
    if (stored := hash_in(record)) and comparison.matches(password, stored):
        return {"password": comparison.use(password_in(record))}
    return None


def key(secret: str) -> str:
    """An item's key is a hash, so a list or an export shows no secret."""
    return hashlib.sha256(secret.encode()).hexdigest()


def item(account: str, collection: str, secret: str) -> str:
    return f"{account}/collections/{collection}/items/{key(secret)}"


def issue(account: str, collection: str) -> str:
    """Returns a new secret, which can be used once until its item expires."""
    secret = secrets.token_urlsafe(32)
    change("ItemService/PutItem", name=item(account, collection, secret), json="{}")
    return secret


def use_up(account: str, collection: str, secret: str) -> None:
    """Of all who come with a secret, at whichever process, only one gets past this."""
    with unless(*GONE, "INVALID_FIELD"):
        change("ItemService/TakeItem", name=item(account, collection, secret))
        return
    raise CallError(403, "LOGIN_FAILED", "wrong, or the account is locked")


def session(token: str) -> Json:
    """Names the session of a refresh token. Holdfast ends it at a ban or a reset."""
    return {"collection": "refresh_tokens", "key": key(token)}


def required_session(token: str) -> Json:
    """Makes a change of credentials fail if this session ends before it."""
    with unless(*GONE):
        found = call("ItemService/LookupItem", parent=REALM, **session(token))
        # A server that gives sessions no ID would ignore `required`.
        if found["item"].get("session", {}).get("id"):
            return {"keptSession": session(token) | {"required": True}}
        raise CallError(
            501, "UNIMPLEMENTED", "the server is too old; upgrade the servers first"
        )
    raise CallError(403, "LOGIN_FAILED", "wrong, or the account is locked")


def admit(record: Json, method: str, used: Json | None) -> Json:
    """Records a login with its session, and returns the account and the refresh token.

    It raises unless the login succeeds. All failures get the same answer.
    """
    if record["state"] == ACTIVE and not has_actions(record):
        login = {"name": record["name"], "method": method}
        with unless(*STALE, STALE_STAMP):
            if used:
                token, stamp = secrets.token_urlsafe(32), record["sessionStamp"]
                new = session(token) | {"json": "{}", "sessionStamp": stamp}
                success = {"result": "LOGIN_RESULT_SUCCESS", "session": new, **used}
                change("CredentialService/CompleteLogin", **login, **success)
                return {"account": record["name"], "refresh_token": token}
        change("CredentialService/RecordLogin", result="LOGIN_RESULT_FAILURE", **login)
    raise CallError(403, "LOGIN_FAILED", "wrong, or the account is locked")


def create_account(**account: object) -> str:
    created = change("AccountService/CreateAccount", parent=REALM, account=account)
    return str(created["account"]["name"])


def create_code(account: str, email: str, purpose: str, **more: Json) -> str:
    """Returns a code that proves, when it comes back, that a person reads this mail."""
    identifier = {"kind": EMAIL, "value": email}
    use = {"identifier": identifier, "method": "email_link", **more}
    rpc = "IdentifierService/CreateVerificationCode"
    return str(
        change(rpc, name=account, purpose=f"CODE_PURPOSE_{purpose}", **use)["code"]
    )


def redeem(account: str, code: str, *purposes: str, **more: Json) -> Json:
    """Carries out a code, which must have one of these purposes."""
    rpc, use = "IdentifierService/RedeemVerificationCode", {"code": code, **more}
    for purpose in purposes:
        with unless(
            "VERIFICATION_CODE_NOT_FOUND", "ACCOUNT_NOT_FOUND", "INVALID_FIELD"
        ):
            return change(rpc, name=account, purpose=f"CODE_PURPOSE_{purpose}", **use)
    raise CallError(403, "WRONG_CODE", "the code is for something else")


class LoginService(BaseHTTPRequestHandler):
    def post_sign_up(self, email: str, name: str = "") -> Json:
        """Returns a code and where to mail it. Also for a return or a forgotten password."""
        account, purpose = "", "SET_PASSWORD"
        with unless("IDENTIFIER_UNAVAILABLE"):
            identifier = {"kind": EMAIL, "value": email}
            account = create_account(displayName=name, identifiers=[identifier])
        if not account:
            record = find_login(identifier=email, identifierKind=EMAIL)
            # The typed spelling may be a stranger's mailbox: jeß@ finds jess@.
            email = record.get("matchedIdentifier", {}).get("value", email)
            if record["state"] in (None, "ACCOUNT_STATE_PENDING_DELETION"):
                purpose = "RETURN"
            # An address in quarantine has no account. Its code adds it to a new one.
            account = record.get("name") or create_account(displayName=name)
        # An unverified second address gets no code, and the answer must not show that.
        code = secrets.token_hex(16)
        with unless("IDENTIFIER_NOT_FOUND"):
            code = create_code(account, email, purpose)
        return {"code": f"{code}-{account.rpartition('/')[2]}", "email": email}

    def post_set_password(self, code: str, password: str, email: str = "") -> Json:
        """Redeems a code of `sign_up`. That names the account, so `email` is not needed."""
        code, _, account_id = code.partition("-")
        account = f"{REALM}/accounts/{account_id}"
        new = {"hash": comparison.hash_password(password)}
        redeem(account, code, "RETURN", "SET_PASSWORD", passwordHash=new)
        finish_actions(account, "UPDATE_PASSWORD", "VERIFY_EMAIL")
        listed = call("CredentialService/ListCredentials", name=account)["credentials"]
        [stored] = [one for one in listed if "passwordHash" in one]
        return {"account": account, "credential": stored}

    def post_log_in(self, email: str, password: str, code: str = "") -> Json:
        """Compares a password, and a code if the account has a second factor."""
        kinds = ("PASSWORD_HASH", "TOTP", "RECOVERY_CODES", "PASSKEY")
        record = find_login(*kinds, identifier=email)
        found = record["credentials"]
        factors = [one for one in found if comparison.is_second_factor(one, ORIGIN)]
        stored, used = hash_in(record), check_password(record, password)
        if used and factors:
            factor = comparison.check_code(code, factors)
            used = used | factor if factor else None
        if stored.startswith(comparison.SCRYPT):
            return admit(record, "password", used)
        # The hash is outdated or missing. A new one is computed even for a failure, because
        # a quick answer would reveal who has no account.
        new = {"passwordHash": {"hash": comparison.hash_password(password)}}
        answer = admit(record, "password", used)
        with suppress(CallError):  # The next login tries again.
            old = comparison.use(password_in(record), name=record["name"])
            rpc = "CredentialService/ReplaceCredential"
            change(rpc, credential=new, samePassword=True, **old)
        return answer

    def post_refresh(self, refresh_token: str) -> Json:
        """Exchanges a refresh token for a new one."""
        old, token = session(refresh_token), secrets.token_urlsafe(32)
        with unless(*GONE):
            rpc = "ItemService/LookupItem"
            found = call(rpc, parent=REALM, readMask=ACTIONS_MASK, **old)
            if not has_actions(found):
                account = f"{REALM}/accounts/{found['accountId']}"
                name = found["item"]["name"]
                change("ItemService/RotateSession", name=name, newKey=key(token))
                return {"account": account, "refresh_token": token}
        raise CallError(403, "LOGIN_FAILED", "wrong, or the account is locked")

    def post_log_out(self, account: str, keep: str = "") -> Json:
        """Ends all sessions of an account, but that of the refresh token in `keep`."""
        kept = {"keptSession": session(keep)} if keep else {}
        change("LifecycleService/EndSessions", name=account, **kept)
        return {}

    def post_devices(self, account: str) -> Json:
        """Lists the sessions of an account. Their collection's limit fits on one page."""
        parent = f"{account}/collections/refresh_tokens"
        items = call("ItemService/ListItems", parent=parent, pageSize=1000).get(
            "items", []
        )
        return {
            "devices": [
                {
                    "id": one["session"]["id"],
                    "start_time": one["session"]["startTime"],
                    "last_use_time": one["updateTime"],
                }
                for one in items
            ]
        }

    def post_end_device(self, account: str, id: str) -> Json:
        """Ends one session, whichever refresh token it has by now."""
        parent = f"{account}/collections/refresh_tokens"
        answer = change("ItemService/EndSession", parent=parent, sessionId=id)
        return {"ended": answer.get("ended", False)}

    def post_challenge(self, account: str = "") -> Json:
        """Returns a challenge: to add a passkey to `account`, or without one to log in."""
        account = account or f"{REALM}/accounts/{OWN_ACCOUNT}"
        return {"challenge": issue(account, "challenges")}

    def post_add_passkey(
        self,
        account: str,
        challenge: str,
        response: Json,
        user_handle: str = "",
        refresh_token: str | None = None,
    ) -> Json:
        """Stores a passkey that a browser has registered with `user_handle` as `user.id`.

        With `refresh_token`, a thief cannot add one after the owner's reset.
        """
        own = {} if refresh_token is None else required_session(refresh_token)
        use_up(account, "challenges", challenge)
        passkey = comparison.new_passkey(response, challenge, ORIGIN)
        new = {"passkey": passkey | {"userHandle": user_handle}}
        with unless("ITEM_NOT_FOUND"):
            rpc = "CredentialService/AddCredential"
            return change(rpc, name=account, credential=new, **own)
        raise CallError(403, "LOGIN_FAILED", "wrong, or the account is locked")

    def post_use_passkey(
        self,
        challenge: str,
        response: Json,
        id: str = "",
        email: str = "",
        password: str = "",
    ) -> Json:
        """Lets a person in whose passkey has signed. Its `id` or `email` finds the account.

        A key that this service has not registered also needs the `password`.
        """
        use_up(f"{REALM}/accounts/{OWN_ACCOUNT}", "challenges", challenge)
        query = {"passkeyRawId": id} if id else {"identifier": email}
        record = find_login("PASSKEY", "PASSWORD_HASH", **query)
        passkeys = [one for one in record["credentials"] if "passkey" in one]
        used = comparison.check_passkey(response, challenge, ORIGIN, passkeys)
        factors = [
            one["credentialId"]
            for one in passkeys
            if comparison.is_second_factor(one, ORIGIN)
        ]
        if used and used["passkey"]["credentialId"] in factors:
            matched = check_password(record, password)
            used = used | matched if matched else None
        return admit(record, "passkey", used)

    def post_new_email(self, account: str, old: str, new: str, code: str = "") -> Json:
        """Returns a code to mail to the new address. With the code, changes the address."""
        if code:
            return redeem(account, code, "NEW_IDENTIFIER")
        replaced = {"replacedIdentifier": {"kind": EMAIL, "value": old}}
        return {"code": create_code(account, new, "NEW_IDENTIFIER", **replaced)}

    def post_find(self, name: str) -> Json:
        """Finds accounts by the beginning of a name, for support."""
        query = {"parent": REALM, "field": "display_name", "prefix": name}
        return call("AccountService/SearchAccounts", **query)

    def post_delete(self, account: str) -> Json:
        """Deletes an account, which support can restore for 30 days."""
        return change("AccountService/DeleteAccount", name=account)

    def do_POST(self) -> None:
        try:
            fields = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            if self.headers["Content-Type"] != "application/json":
                raise ValueError("must be JSON")  # Browsers let no other site send it.
            status, answer = 200, getattr(self, f"post_{self.path[1:]}")(**fields)
        except CallError as error:
            status = error.status
            answer = {"reason": error.reason, "message": str(error)}
        except BAD_INPUT as error:
            status, answer = 400, {"reason": "BAD_REQUEST", "message": str(error)}
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())


if __name__ == "__main__":
    with unless("ACCOUNT_EXISTS"):
        change(
            "AccountService/CreateAccount",
            parent=REALM,
            accountId=OWN_ACCOUNT,
            account={},
        )
    url = urlsplit(ADDRESS)
    address = (url.hostname or "", url.port or 80)
    ThreadingHTTPServer(address, LoginService).serve_forever()
