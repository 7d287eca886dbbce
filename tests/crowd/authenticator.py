"""A passkey of the package soft-webauthn, and the browser that asks for it."""

import hashlib
import secrets
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Callable
from typing import Any
from urllib.parse import urlsplit

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from soft_webauthn import SoftWebauthnDevice  # type: ignore[import-untyped]

Json = dict[str, Any]

# Flags of an authenticator's data: user verified, backup eligible, backed up.
UNLOCKED, MAY_SYNC, SYNCED = 0x04, 0x08, 0x10


def encode(value: bytes) -> str:
    return urlsafe_b64encode(value).decode().rstrip("=")


class Authenticator:
    """The device only ever says that a person is present, so this class adds `flags`."""

    def __init__(
        self, origin: str, post: Callable[..., Json], flags: int = UNLOCKED
    ) -> None:
        self.origin, self.post, self.flags = origin, post, flags
        self.site = str(urlsplit(origin).hostname)
        self.device = SoftWebauthnDevice()
        self.device.cred_init(self.site, secrets.token_bytes(16))

    def challenge(self, account: str = "") -> bytes:
        text = self.post("challenge", account=account)["challenge"]
        return urlsafe_b64decode(f"{text}==")

    def register(self, account: str) -> Json:
        """Creates a new passkey, and returns the fields for `add_passkey`."""
        challenge, handle = self.challenge(account), self.device.user_handle
        options = {
            "challenge": challenge,
            "rp": {"id": self.site},
            "user": {"id": handle},
            "pubKeyCredParams": [{"alg": -7, "type": "public-key"}],
        }
        response = self.device.create({"publicKey": options}, self.origin)["response"]
        response["attestationObject"] = self.flagged(response["attestationObject"])
        fields = self.fields(challenge, response)
        fields["response"]["transports"] = ["internal"]
        return fields | {"account": account, "user_handle": encode(handle)}

    def sign(self) -> Json:
        """Signs a new challenge, and returns the fields for `use_passkey`."""
        challenge = self.challenge()
        options = {"challenge": challenge, "rpId": self.site}
        response = self.device.get({"publicKey": options}, self.origin)["response"]
        if self.flags:
            data = self.flagged(response["authenticatorData"])
            signed = data + hashlib.sha256(response["clientDataJSON"]).digest()
            signature = self.device.private_key.sign(signed, ec.ECDSA(SHA256()))
            response |= {"authenticatorData": data, "signature": signature}
        return self.fields(challenge, response) | {
            "id": encode(self.device.credential_id)
        }

    def flagged(self, data: bytes) -> bytes:
        """Sets the flags, which follow the hash of the site."""
        at = data.index(hashlib.sha256(self.site.encode()).digest()) + 32
        return data[:at] + bytes([data[at] | self.flags]) + data[at + 1 :]

    def fields(self, challenge: bytes, response: dict[str, bytes]) -> Json:
        texts = {name: encode(value) for name, value in response.items()}
        return {"challenge": encode(challenge), "response": texts}
