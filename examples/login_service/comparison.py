"""Compares what a person presents with the credentials that Holdfast stores.

A comparison that succeeds returns the field of `CompleteLogin` that names the credential.
Holdfast then decides whether the code or signature was used before.
"""

import hmac
import logging
import secrets
import time
import uuid
from base64 import b32encode, b64decode, b64encode
from urllib.parse import urlsplit

import password_hashes
import pyotp
import webauthn
from holdfast_json import Json
from webauthn.helpers import base64url_to_bytes, bytes_to_base64url
from webauthn.helpers.exceptions import WebAuthnException

# The scheme and settings of new hashes. Other hashes are replaced at the next login.
SCRYPT = "$scrypt$ln=14,r=8,p=5$"


def hash_password(password: str) -> str:
    """Hashes a new password."""
    secret, salt = password.encode(errors="surrogatepass"), secrets.token_bytes(18)
    key = password_hashes.scrypt(secret, salt, n=1 << 14, r=8, p=5, length=32)
    return f"{SCRYPT}{encode(salt)}${encode(key).rstrip('=')}"


def matches(secret: str, stored: str) -> bool:
    """A hash that cannot be checked matches nothing. Only the log says why."""
    try:
        return password_hashes.verify(secret, stored)
    except password_hashes.UnknownHash as why:
        logging.getLogger(__name__).warning("a login has failed: %s", why)
        return False


def use(credential: Json, /, **details: object) -> Json:
    """Names a credential as it was read, so that a request fails if it has changed."""
    return {key: credential[key] for key in ("credentialId", "etag")} | details


def check_code(code: str, credentials: list[Json]) -> Json | None:
    """Compares a code with the authenticator apps, and then with the recovery codes."""
    for one in credentials:
        if "totp" in one and (step := time_step(code, one["totp"])):
            return {"totp": use(one, timeStep=step)}
    for one in credentials:
        for index, stored in enumerate(one.get("recoveryCodes", {}).get("codes", [])):
            if code and "useTime" not in stored and matches(code, stored["hash"]):
                return {"recoveryCode": use(one, index=index)}
    return None


def time_step(code: str, totp: Json) -> int | None:
    """Returns the time step of a code. The app's clock may be off by one step."""
    secret = b32encode(b64decode(totp["secret"])).decode()
    digest = totp.get("algorithm", "SHA1").removeprefix("TOTP_ALGORITHM_").lower()
    app = pyotp.TOTP(secret, digits=totp.get("digits", 6), digest=digest)
    now = int(time.time()) // int(totp.get("period", "30s").removesuffix("s"))
    for step in (now + 1, now, now - 1):
        if hmac.compare_digest(app.generate_otp(step).encode(), code.encode()):
            return step
    return None


def new_passkey(response: Json, challenge: str, origin: str) -> Json:
    """Checks what `navigator.credentials.create` returned, for `Credential.passkey`."""
    # The library takes the ID from the attestation object.
    new = webauthn.verify_registration_response(
        **ceremony(response, challenge, origin), require_user_verification=True
    )
    return {
        "rawId": encode(new.credential_id),
        "publicKey": encode(new.credential_public_key),
        "signCount": new.sign_count,
        "transports": response.get("transports", []),
        "backupEligible": new.credential_device_type == "multi_device",
        "backupState": new.credential_backed_up,
        "userVerified": new.user_verified,
        "aaguid": encode(uuid.UUID(new.aaguid).bytes),
        "rpId": urlsplit(origin).hostname,
        "attestationObject": encode(new.attestation_object),
        "attestationClientDataJson": response["clientDataJSON"],
    }


def check_passkey(
    response: Json,
    challenge: str,
    origin: str,
    credentials: list[Json],
    is_second: bool,
) -> Json | None:
    """Finds the passkey that has signed what `navigator.credentials.get` returned.

    Unless it is the second factor, the person must have unlocked it.
    """
    handle = base64url_to_bytes(response.get("userHandle") or "")
    for one in credentials:
        passkey = one["passkey"]
        # After a merge, the handle is still that of the registration.
        stored_handle = b64decode(passkey.get("userHandle", ""))
        if handle and stored_handle and handle != stored_handle:
            continue
        try:
            signed = webauthn.verify_authentication_response(
                **ceremony(response, challenge, origin, b64decode(passkey["rawId"])),
                credential_public_key=b64decode(passkey["publicKey"]),
                credential_current_sign_count=0,  # Holdfast compares the counters.
                require_user_verification=not is_second,
            )
        except WebAuthnException, LookupError, ValueError:
            continue
        flags = {
            "backupState": signed.credential_backed_up,
            "userVerified": signed.user_verified,
        }
        return {"passkey": use(one, signCount=signed.new_sign_count, **flags)}
    return None


def ceremony(response: Json, challenge: str, origin: str, raw_id: bytes = b"?") -> Json:
    """The arguments that both checks of the library share."""
    ids = dict.fromkeys(("id", "rawId"), bytes_to_base64url(raw_id))
    return {
        "credential": {"type": "public-key", "response": response, **ids},
        "expected_challenge": base64url_to_bytes(challenge),
        "expected_origin": origin,
        "expected_rp_id": urlsplit(origin).hostname,
    }


def encode(value: bytes) -> str:
    return b64encode(value).decode()
