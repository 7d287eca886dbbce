"""Makes hashes with the libraries that write them, and checks those that Holdfast returns.

Usage: hashes.py make FOLDER    writes files to import, and prints a list of them as JSON
       hashes.py check          reads {"EMAIL": "HASH"}, and prints what is wrong

Forms whose libraries are not Python's are built from their specifications.
"""

import csv
import hashlib
import hmac
import json
import os
import struct
import sys
from base64 import b64encode
from pathlib import Path
from typing import Any

import argon2
import bcrypt
import password_hashes
from django.conf import settings
from django.contrib.auth import hashers
from passlib import hash as passlib
from werkzeug.security import generate_password_hash

PASSWORD = "correct hörse"
SECRET, SALT = PASSWORD.encode(), b"sixteen byte slt"

# The example in the documentation of Firebase's scrypt, with its own password.
FIREBASE_PASSWORD = "user1password"
FIREBASE_USER = {
    "localId": "firebase",
    "email": "firebase@example.org",
    "salt": "42xEC+ixf3L2lw==",
    "passwordHash": "lSrfV15cpx95/sZS2W9c9Kp6i/LVgQNDNC/qzrCnh1SAyZvqmZqAjTdn3aoItz+VHjoZilo78198JAdRuid5lQ==",
}
FIREBASE_PROJECT = {
    "FIREBASE_SIGNER_KEY": "jxspr8Ki0RYycVU8zykbdLGjFQ3McFUH0uiiTvC8pVMXAn210wjLNmdZJzxUECKbm0QsEmYUSDzZvpjeJ9WmXA==",
    "FIREBASE_SALT_SEPARATOR": "Bw==",
    "FIREBASE_ROUNDS": "8",
    "FIREBASE_MEM_COST": "14",
}


def b64(raw: bytes) -> str:
    return b64encode(raw).decode()


def bcrypt_of(secret: bytes) -> str:
    return bcrypt.hashpw(secret, bcrypt.gensalt(4)).decode()


def pbkdf2(name: str, rounds: int, salt: bytes = SALT) -> bytes:
    return hashlib.pbkdf2_hmac(name, SECRET, salt, rounds, 32)


def of_django() -> dict[str, str]:
    settings.configure()
    cheap = {"iterations": 1_000, "rounds": 4, "memory_cost": 64, "work_factor": 1_024}
    made = {}
    for name in [
        "PBKDF2",
        "PBKDF2SHA1",
        "Argon2",
        "BCrypt",
        "BCryptSHA256",
        "Scrypt",
        "MD5",
    ]:
        hasher = getattr(hashers, f"{name}PasswordHasher")()
        vars(hasher).update(cheap)
        made[f"django-{name}"] = hasher.encode(PASSWORD, hasher.salt())
    return made


def of_passlib() -> dict[str, str]:
    rounds = {
        1_000: "pbkdf2_sha1 pbkdf2_sha256 pbkdf2_sha512 sha256_crypt sha512_crypt "
        "ldap_pbkdf2_sha1 ldap_pbkdf2_sha256 ldap_pbkdf2_sha512 ldap_sha512_crypt",
        8: "phpass scrypt",
        4: "bcrypt_sha256",
        0: "md5_crypt apr_md5_crypt ldap_md5 ldap_sha1 ldap_salted_md5 ldap_salted_sha1 "
        "ldap_salted_sha256 ldap_salted_sha512 django_salted_sha1 atlassian_pbkdf2_sha1",
    }
    made = {}
    for count, names in rounds.items():
        for name in names.split():
            scheme = getattr(passlib, name)
            scheme = scheme.using(rounds=count) if count else scheme
            made[f"passlib-{name}"] = scheme.hash(PASSWORD)
    return made


def of_other_libraries() -> dict[str, str]:
    made = {"bcrypt": bcrypt_of(SECRET)}
    for method in ("scrypt", "pbkdf2:sha256:1000", "pbkdf2:sha512:1000"):
        name = method.replace(":", "-")
        made[f"werkzeug-{name}"] = generate_password_hash(PASSWORD, method)
    for kind in argon2.Type:
        for version in (16, 19):
            raw = argon2.low_level.hash_secret(
                SECRET, SALT, 2, 64, 1, 32, kind, version
            )
            made[f"argon2-{kind.name}-{version}"] = raw.decode()
    return made


def of_specifications() -> dict[str, str]:
    def scrypt(salt: bytes, n: int, r: int, length: int) -> bytes:
        costs = {"n": n, "r": r, "p": 1, "maxmem": 1 << 26}
        return hashlib.scrypt(SECRET, salt=salt, dklen=length, **costs)

    version_3 = (
        b"\1" + struct.pack(">III", 2, 1_000, 16) + SALT + pbkdf2("sha512", 1_000)
    )
    wordpress = b64encode(hmac.digest(b"wp-sha384", SECRET, "sha384"))
    spring = SALT + pbkdf2("sha256", 310_000)
    better_auth = scrypt(SALT.hex().encode(), 16_384, 16, 64)
    return {
        "aspnet-2": b64(b"\0" + SALT + pbkdf2("sha1", 1_000)),
        "aspnet-3": b64(version_3),
        "better-auth": f"{SALT.hex()}:{better_auth.hex()}",
        "clerk": f"pbkdf2_sha256$1000${b64(SALT)}${b64(pbkdf2('sha256', 1_000))}",
        "spring-bcrypt": "{bcrypt}" + bcrypt_of(SECRET),
        "spring-md5": "{MD5}{salt}" + hashlib.md5(SECRET + b"{salt}").hexdigest(),
        "spring-pbkdf2": "{pbkdf2@SpringSecurity_v5_8}" + spring.hex(),
        "spring-scrypt": f"{{scrypt}}$a0801${b64(SALT)}${b64(scrypt(SALT, 1_024, 8, 32))}",
        "wordpress": "$wp" + bcrypt_of(wordpress),
    }


def of_auth0() -> dict[str, Any]:
    def hexadecimal(raw: bytes) -> dict[str, Any]:
        return {"value": raw.hex(), "encoding": "hex"}

    utf16 = {"encoding": "utf16le"}
    return {
        "auth0-utf16": {
            "algorithm": "sha1",
            "hash": hexadecimal(
                hashlib.sha1(SALT + PASSWORD.encode("utf-16-le")).digest()
            ),
            "salt": {"value": b64(SALT), "encoding": "base64"},
            "password": utf16,
        },
        "auth0-md4": {
            "algorithm": "md4",
            "hash": {"value": passlib.nthash.hash(PASSWORD), "encoding": "hex"},
            "password": utf16,
        },
        "auth0-salted-bcrypt": {
            "algorithm": "BCRYPT",
            "hash": {"value": bcrypt_of(SECRET + b"extra")},
            "salt": {"value": "extra", "position": "suffix"},
        },
        "auth0-hmac": {
            "algorithm": "hmac",
            "hash": hexadecimal(hmac.digest(b"k", SECRET, "sha256"))
            | {"digest": "sha256", "key": {"value": "k"}},
        },
        "auth0-scrypt": {
            "algorithm": "scrypt",
            "hash": hexadecimal(hashlib.scrypt(SECRET, salt=SALT, n=64, r=8, p=1)),
            "salt": {"value": SALT.decode()},
            "keylen": 64,
            "cost": 64,
        },
    }


def make(folder: Path) -> list[dict[str, Any]]:
    """Writes the files. Returns for each the arguments of its import, and its users."""

    def table(
        name: str, header: str, rows: list[list[Any]], *more: str
    ) -> dict[str, Any]:
        with (folder / name).open("w", newline="") as file:
            csv.writer(file).writerows([header.split(), *rows])
        arguments = [str(folder / name), "--from", "csv", *more]
        return {"arguments": arguments, "emails": [row[0] for row in rows]}

    def users(service: str, users: list[dict[str, Any]]) -> dict[str, Any]:
        (folder / service).write_text(json.dumps(users))
        arguments = [str(folder / service), "--from", service]
        return {"arguments": arguments, "emails": [user["email"] for user in users]}

    whole = of_django() | of_passlib() | of_other_libraries() | of_specifications()
    parts: list[list[Any]] = [
        ["parts-1@example.org", pbkdf2("sha256", 99).hex(), SALT.hex(), "PBKDF2-SHA256", 99],
        ["parts-2@example.org", b64(hashlib.sha512(SECRET + SALT).digest()), SALT.hex(), "SHA-512", ""],
    ]  # fmt: skip
    old_layout = {
        "type": "password",
        "hashedSaltedValue": b64(pbkdf2("sha1", 50)),
        "salt": b64(SALT),
        "hashIterations": 50,
        "algorithm": "pbkdf2",
    }
    keycloak = {"email": "keycloak@example.org", "enabled": True}
    auth0 = [
        {"email": f"{name}@example.org", "custom_password_hash": custom}
        for name, custom in of_auth0().items()
    ]
    rows = [[f"{name}@example.org", stored] for name, stored in whole.items()]
    unsaid = ("--hash", "salt_encoding=hex,salt_position=suffix")
    return [
        table("whole.csv", "email password", rows),
        table(
            "parts.csv", "email password_hash salt algorithm iterations", parts, *unsaid
        ),
        users("auth0", auth0),
        users("keycloak", [keycloak | {"credentials": [old_layout]}]),
        users("firebase", [FIREBASE_USER]),
    ]


def check(stored: dict[str, str]) -> list[str]:
    """Returns what is wrong."""
    wrong = []
    for unknown in (
        "$y$j9T$c2FsdA$aGFzaA",
        "$scrypt$x=1$$aGFzaA",
        "$firebase-scrypt$$AA",
    ):
        try:
            password_hashes.verify(PASSWORD, unknown)
            wrong.append(f"{unknown} cannot be checked, but there is no error")
        except password_hashes.UnknownHash:
            pass
    os.environ.update(FIREBASE_PROJECT)
    for email, one in stored.items():
        right = FIREBASE_PASSWORD if email == FIREBASE_USER["email"] else PASSWORD
        if not password_hashes.verify(right, one):
            wrong.append(f"{email}: the right password is refused")
        for other in ("", "correct horse", "\0\ud800" + "x" * 100):
            if password_hashes.verify(other, one):
                wrong.append(f"{email}: a wrong password is accepted")
    return wrong


if __name__ == "__main__":
    is_make = sys.argv[1] == "make"
    print(
        json.dumps(make(Path(sys.argv[2])) if is_make else check(json.load(sys.stdin)))
    )
