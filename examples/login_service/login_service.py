"""A login service on Holdfast: passwords, second factors, passkeys, links and sessions.

Usage: login_service.py http://HOST:PORT [ORIGIN]

It answers `POST /NAME` with JSON, for each method `post_NAME`. Only the web application may
call it: that sends the emails, and knows who works for support. ORIGIN is the address that
browsers see. All state is in Holdfast, so any number of these processes can run. The realm
needs the collections `refresh_tokens` and `challenges` (docs/logins.md).
"""

import hashlib
import json
import re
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
REALM, EMAIL = "realms/default", "IDENTIFIER_KIND_EMAIL"
FAILED = 403, "LOGIN_FAILED", "wrong, or the account is locked"
# Why Holdfast refuses a token, a challenge or a login.
GONE = ("ITEM_NOT_FOUND", "PENDING_LOGIN_NOT_FOUND", "ACCOUNT_NOT_FOUND")
CLOSED = ("ACCOUNT_PURGED", "STATE_FORBIDS", "SESSION_STAMP_OUTDATED")
SPENT = ("CREDENTIAL_USED", "CREDENTIAL_NOT_FOUND", "ETAG_MISMATCH")
REFUSED = (*GONE, *CLOSED, *SPENT)
# Why an account gets no code for an address.
NO_CODE = ("IDENTIFIER_NOT_FOUND", "IDENTIFIER_SPELLING_DIFFERS", "STATE_FORBIDS")
# Restrictions that are no bans.
NO_BANS = {"login_failures", "credentials_outdated"}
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
    """Reads an account and its credentials of these kinds. Without one, it has no name."""
    record: Json = {"credentials": []}
    wanted = {"credentialKinds": [f"CREDENTIAL_KIND_{kind}" for kind in kinds]}
    with unless(*REFUSED, "IDENTIFIER_NOT_FOUND", "INVALID_FIELD"):
        rpc = "CredentialService/GetLoginRecord"
        record |= call(rpc, parent=REALM, readMask=ACTIONS_MASK, **query, **wanted)
        if "secondFactorRequired" not in record:
            raise CallError(501, "UNIMPLEMENTED", "upgrade the servers first")
    return record


def has_actions(answer: Json) -> bool:
    return ACTIONS in answer.get("account", {}).get("attributes", {})


def finish_actions(account: Json, *done: str) -> None:
    """Removes these required actions. Any other one still stops each login."""
    listed = account.get("attributes", {}).get(ACTIONS, {})
    actions = listed.get("stringListValue", {}).get("values", [])
    if (left := [one for one in actions if one not in done]) != actions:
        edit: Json = {"removeAttributes": [ACTIONS]}
        if left:
            edit = {"setAttributes": {ACTIONS: {"stringListValue": {"values": left}}}}
        rpc = "AccountService/UpdateAccount"
        change(rpc, account={"name": account["name"]}, etag=account["etag"], **edit)


def key(secret: str) -> str:
    """An item's key is a hash, so a list or an export shows no secret."""
    return hashlib.sha256(secret.encode()).hexdigest()


def item(account: str, collection: str, secret: str) -> str:
    return f"{account}/collections/{collection}/items/{key(secret)}"


def use_up(account: str, challenge: str) -> None:
    """Of all who come with a challenge, at whichever process, only one gets past this."""
    with unless(*REFUSED, "INVALID_FIELD"):
        change("ItemService/TakeItem", name=item(account, "challenges", challenge))
        return
    raise CallError(*FAILED)


def session(token: str) -> Json:
    """Names the session of a refresh token. Holdfast ends it at a ban or a reset."""
    return {"collection": "refresh_tokens", "key": key(token)}


def admit(record: Json, method: str, used: Json | None, pending: str = "") -> Json:
    """Returns a refresh token, or a pending login if a second factor must follow.

    `used` has the credentials that matched. None counts as a failure. Holdfast limits the
    guesses of a `pending` login, and refuses a locked account. All get the same answer.
    """
    if "name" not in record or has_actions(record):
        raise CallError(*FAILED)
    login = {"name": record["name"], "method": method}
    stamp = {"sessionStamp": record["sessionStamp"]}
    is_first = used is not None and used.keys() <= {"password"}
    with unless(*REFUSED):
        if is_first and record["secondFactorRequired"]:
            begun = call("CredentialService/BeginLogin", **login, **stamp)
            return {"pending_login": begun["pendingLogin"]}
        token = secrets.token_urlsafe(32)
        change(
            "CredentialService/CompleteLogin",
            result="LOGIN_RESULT_FAILURE" if used is None else "LOGIN_RESULT_SUCCESS",
            session=session(token) | stamp | {"json": "{}"},
            otherFactors={"pendingLogin": pending} if pending else {},
            **login | (used or {}),
        )
        if used is not None:
            return {"account": record["name"], "refresh_token": token}
    raise CallError(*FAILED)


def create_account(**account: object) -> str:
    created = change("AccountService/CreateAccount", parent=REALM, account=account)
    return str(created["account"]["name"])


def create_code(account: str, email: str, purpose: str, **more: Json) -> Json:
    """Returns a code, which also names its account, and the address to mail it to."""
    identifier = {"kind": EMAIL, "value": email}
    use = {"identifier": identifier, "method": "email_link", **more}
    rpc = "IdentifierService/CreateVerificationCode"
    new = change(rpc, name=account, purpose=f"CODE_PURPOSE_{purpose}", **use)
    code = f"{new['code']}-{account.rpartition('/')[2]}"
    return {"code": code, "email": new["recipient"]}


def redeem(code: str, *purposes: str, **more: Json) -> Json:
    """Carries out a code, which must have one of these purposes."""
    code, _, account_id = code.partition("-")
    use = {"name": f"{REALM}/accounts/{account_id}", "code": code, **more}
    rpc = "IdentifierService/RedeemVerificationCode"
    for purpose in purposes:
        with unless(*GONE, "VERIFICATION_CODE_NOT_FOUND", "INVALID_FIELD"):
            return change(rpc, purpose=f"CODE_PURPOSE_{purpose}", **use)
    raise CallError(403, "WRONG_CODE", "the code is for something else")


class LoginService(BaseHTTPRequestHandler):
    def post_sign_up(self, email: str, name: str = "") -> Json:
        """Returns a code and where to mail it. Also for a return or a forgotten password."""
        with unless("IDENTIFIER_UNAVAILABLE"):
            own = [{"kind": EMAIL, "value": email}]
            account = create_account(displayName=name, identifiers=own)
            return create_code(account, email, "SET_PASSWORD")
        record = find_login(identifier=email, identifierKind=EMAIL)
        bans = {one["code"] for one in record.get("restrictions", [])} - NO_BANS
        proof = record.get("matchedIdentifier", {}).get("verification", {})
        is_verified = proof.get("state") == "VERIFICATION_STATE_VERIFIED"
        if "name" in record and (is_verified or not bans):
            is_deleted = record["state"] == "ACCOUNT_STATE_PENDING_DELETION"
            with unless(*NO_CODE):
                purpose = "RETURN" if is_deleted else "SET_PASSWORD"
                return create_code(record["name"], email, purpose)
        # This code moves the address to a new account, unless another one has verified it.
        return create_code(create_account(displayName=name), email, "RETURN")

    def post_set_password(self, code: str, password: str) -> Json:
        """Redeems a code of `sign_up`."""
        new = {"hash": comparison.hash_password(password)}
        done = redeem(code, "RETURN", "SET_PASSWORD", passwordHash=new)
        finish_actions(done["account"], "UPDATE_PASSWORD", "VERIFY_EMAIL")
        return {"account": done["account"]["name"]}

    def post_log_in(self, email: str, password: str) -> Json:
        """Compares a password, and replaces its hash if that is outdated."""
        record = find_login("PASSWORD_HASH", identifier=email)
        [old] = record["credentials"] or [{}]
        stored = old.get("passwordHash", {}).get("hash", "")
        is_right = stored and comparison.matches(password, stored)
        used = {"password": comparison.use(old)} if is_right else None
        if stored.startswith(comparison.SCRYPT):
            return admit(record, "password", used)
        # A new hash is computed even for a failure, because a quick answer would reveal who
        # has no account.
        new = {"passwordHash": {"hash": comparison.hash_password(password)}}
        answer = admit(record, "password", used)
        with suppress(CallError):  # The next login tries again.
            same = comparison.use(old, name=record["name"], samePassword=True)
            change("CredentialService/ReplaceCredential", credential=new, **same)
        return answer

    def post_send_link(self, email: str) -> Json:
        """Returns the code of a magic link and where to mail it, or nothing to mail."""
        if account := find_login(identifier=email, identifierKind=EMAIL).get("name"):
            with unless(*NO_CODE):
                return create_code(account, email, "LOG_IN")
        return {}

    def post_use_link(self, code: str) -> Json:
        """A link is a first factor. Its stamp makes the login fail after a later reset."""
        done = redeem(code, "LOG_IN")
        record = find_login(name=done["account"]["name"])
        return admit(record | {"sessionStamp": done["sessionStamp"]}, "email_link", {})

    def post_second_factor(self, pending_login: str, code: str) -> Json:
        """Finishes a login with the code of an authenticator app, or a recovery code."""
        record = find_login("TOTP", "RECOVERY_CODES", pendingLogin=pending_login)
        used = comparison.check_code(code, record["credentials"])
        return admit(record, "second_factor", used, pending_login)

    def post_refresh(self, refresh_token: str) -> Json:
        """Exchanges a refresh token for a new one. Reusing an old one ends the session."""
        # Each new token carries the session's first key, so that Holdfast notices a reuse.
        rotated = re.match(r"([0-9a-f]{64})\.", refresh_token)
        first = rotated[1] if rotated else key(refresh_token)
        token = f"{first}.{secrets.token_urlsafe(32)}"
        name = item(f"{REALM}/accounts/-", "refresh_tokens", refresh_token)
        with unless(*REFUSED):
            new = {"newKey": key(token), "firstKey": first, "readMask": ACTIONS_MASK}
            done = change("ItemService/RotateSession", name=name, **new)
            if "item" in done and not has_actions(done):
                return {"account": done["account"]["name"], "refresh_token": token}
        raise CallError(*FAILED)

    def post_log_out(self, account: str, keep: str = "") -> Json:
        """Ends all sessions of an account, but that of the refresh token in `keep`."""
        kept = {"keptSession": session(keep)} if keep else {}
        change("LifecycleService/EndSessions", name=account, **kept)
        return {}

    def post_devices(self, account: str) -> Json:
        """Lists the sessions of an account. Their collection's limit fits on one page."""
        parent = f"{account}/collections/refresh_tokens"
        page = call("ItemService/ListItems", parent=parent, pageSize=1000)
        return {
            "devices": [
                {
                    "id": one["session"]["id"],
                    "start_time": one["session"]["startTime"],
                    "last_use_time": one["updateTime"],
                }
                for one in page.get("items", [])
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
        new = secrets.token_urlsafe(32)
        change("ItemService/PutItem", name=item(account, "challenges", new), json="{}")
        return {"challenge": new}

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
        own: Json = {}
        if refresh_token is not None:
            own["keptSession"] = session(refresh_token) | {"required": True}
        use_up(account, challenge)
        passkey = comparison.new_passkey(response, challenge, ORIGIN)
        new = {"passkey": passkey | {"userHandle": user_handle}}
        with unless("ITEM_NOT_FOUND"):
            rpc = "CredentialService/AddCredential"
            return change(rpc, name=account, credential=new, **own)
        raise CallError(*FAILED)

    def post_use_passkey(
        self,
        challenge: str,
        response: Json,
        id: str = "",
        email: str = "",
        pending_login: str = "",
    ) -> Json:
        """Lets a person in whose passkey has signed. One of the last three finds the account."""
        use_up(f"{REALM}/accounts/{OWN_ACCOUNT}", challenge)
        query = {"passkeyRawId": id} if id else {"identifier": email}
        if is_second := bool(pending_login):
            query = {"pendingLogin": pending_login}
        record = find_login("PASSKEY", **query)
        keys = record["credentials"]
        used = comparison.check_passkey(response, challenge, ORIGIN, keys, is_second)
        return admit(record, "passkey", used, pending_login)

    def post_new_email(self, account: str, old: str, new: str) -> Json:
        """Returns a code to mail to the new address."""
        replaced = {"kind": EMAIL, "value": old}
        return create_code(account, new, "NEW_IDENTIFIER", replacedIdentifier=replaced)

    def post_confirm_email(self, code: str) -> Json:
        """Redeems a code of `new_email`, which changes the address."""
        return {"account": redeem(code, "NEW_IDENTIFIER")["account"]["name"]}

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
        own = {"accountId": OWN_ACCOUNT, "account": {}}
        change("AccountService/CreateAccount", parent=REALM, **own)
    url = urlsplit(ADDRESS)
    address = (url.hostname or "", url.port or 80)
    ThreadingHTTPServer(address, LoginService).serve_forever()
