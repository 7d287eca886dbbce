"""Checks a password against a hash in any of the forms that Holdfast lists.

Call `verify`, and replace an imported hash by one of your own after the first login. Many of
these forms are too weak to keep. The module needs the packages bcrypt and cryptography, and
argon2-cffi for hashes of Argon2 1.0.

Firebase's hashes need the hash parameters of the project, which its console shows. Set them as
FIREBASE_SIGNER_KEY, FIREBASE_SALT_SEPARATOR, FIREBASE_ROUNDS and FIREBASE_MEM_COST. If the old
program appended a pepper to each password, as Devise can, append it before you call `verify`.
"""

import hashlib
import hmac
import importlib
import os
import re
import struct
import unicodedata
from base64 import b64decode, b64encode
from collections.abc import Callable

import bcrypt
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.kdf import argon2

# Gets the password, and the groups of its form's pattern.
Check = Callable[..., bool]

FORMS: list[tuple[re.Pattern[str], Check]] = []
CRYPT_DIGITS = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
DIGESTS = "md4|md5|sha1|sha224|sha256|sha384|sha512"
# A field between dollar signs.
FIELD = r"([^$]*)"


class UnknownHash(Exception):
    """The hash cannot be checked. The message never contains it."""


def verify(password: str, stored: str) -> bool:
    """Returns whether the password is that of the hash, or raises `UnknownHash`."""
    try:
        return matches(password.encode(errors="surrogatepass"), stored)
    except UnicodeError:
        return False  # The old program could not have encoded this password.
    except ValueError, LookupError, OverflowError, struct.error, UnsupportedAlgorithm:
        raise UnknownHash("the hash is damaged, or has unknown settings") from None


def matches(secret: bytes, stored: str) -> bool:
    for pattern, check in FORMS:
        if found := pattern.fullmatch(stored):
            return check(secret, *found.groups(""))
    raise UnknownHash("the hash has an unknown form")


def form(pattern: str) -> Callable[[Check], Check]:
    """Registers the function that checks hashes with this pattern."""

    def register(check: Check) -> Check:
        FORMS.append((re.compile(pattern), check))
        return check

    return register


def same(computed: bytes, stored: bytes) -> bool:
    return bool(stored) and hmac.compare_digest(computed, stored)


def decode(text: str) -> bytes:
    """Reads Base64 with or without padding, also in the alphabets of URLs and passlib."""
    text = text.rstrip("=").translate(str.maketrans("-_.", "+/+"))
    return b64decode(text + "=" * (-len(text) % 4), validate=True)


def settings_of(text: str, *known: str) -> dict[str, str]:
    """Reads `a=1,b=2`. An unknown setting might change the result, so it is an error."""
    settings = dict(pair.split("=", 1) for pair in text.split(",") if pair)
    if not settings.keys() <= set(known):
        raise UnknownHash("the hash has an unknown setting")
    return settings


def digest(name: str, data: bytes) -> bytes:
    return md4(data) if name == "md4" else hashlib.new(name, data).digest()


def is_pbkdf2(secret: bytes, name: str, rounds: int, salt: bytes, key: bytes) -> bool:
    return same(hashlib.pbkdf2_hmac(name, secret, salt, rounds, len(key)), key)


def scrypt(secret: bytes, salt: bytes, n: int, r: int, p: int, length: int) -> bytes:
    memory = 128 * r * (n + p + 2)
    return hashlib.scrypt(secret, salt=salt, n=n, r=r, p=p, maxmem=memory, dklen=length)


def is_scrypt(secret: bytes, salt: bytes, n: int, r: int, p: int, key: bytes) -> bool:
    return same(scrypt(secret, salt, n, r, p, len(key)), key)


# Labels that only repeat what the hash says: Spring Security, LDAP, Dovecot and Django.


@form(r"(?i:\{(?:bcrypt|argon2(?:id?)?|ldap|(?:\w+-)?crypt)(?:@\w+)?\})([${].*)")
@form(r"argon2(\$argon2.*)")
@form(r"bcrypt\$(\$2.*)")
def labelled(secret: bytes, stored: str) -> bool:
    return matches(secret, stored)


# bcrypt, and what programs do to a password before it.


@form(r"(\$2[aby]\$\d\d\$[./A-Za-z0-9]{53})")
def plain_bcrypt(secret: bytes, stored: str) -> bool:
    # Some old libraries set unused bits of the salt, which today's refuse.
    digits = CRYPT_DIGITS[:2] + CRYPT_DIGITS[12:] + CRYPT_DIGITS[2:12]
    salt = stored[:28] + digits[digits.index(stored[28]) & 0x30]
    computed = bcrypt.hashpw(secret[:72], salt.encode())  # bcrypt ignores the rest.
    return same(computed[29:], stored[29:].encode())


@form(r"bcrypt_sha256\$(\$2.*)")
def django_bcrypt(secret: bytes, stored: str) -> bool:
    return matches(hashlib.sha256(secret).hexdigest().encode(), stored)


@form(r"\$wp(\$2.*)")
def wordpress(secret: bytes, stored: str) -> bool:
    return matches(b64encode(hmac.digest(b"wp-sha384", secret, "sha384")), stored)


@form(rf"\$bcrypt-sha256\$(v=2,t=)?(2[ab]),(?:r=)?(\d+)\${FIELD}\${FIELD}")
def passlib_bcrypt(
    secret: bytes, keyed: str, variant: str, cost: str, salt: str, key: str
) -> bool:
    short = digest("sha256", secret)
    if keyed:
        short = hmac.digest(salt.encode(), secret, "sha256")
    return matches(b64encode(short), f"${variant}${int(cost):02}${salt}{key}")


# Argon2.


@form(rf"\$argon2(id|i|d)\$(?:v=(\d+)\$)?{FIELD}\${FIELD}\${FIELD}")
def phc_argon2(
    secret: bytes, kind: str, version: str, settings: str, salt: str, key: str
) -> bool:
    given = settings_of(settings, "m", "t", "p")
    memory, rounds, lanes = (int(given[name]) for name in "mtp")
    length = len(decode(key))
    if version == "19" and (function := getattr(argon2, f"Argon2{kind}", None)):
        costs = {"iterations": rounds, "lanes": lanes, "memory_cost": memory}
        computed = function(salt=decode(salt), length=length, **costs).derive(secret)
        return same(computed, decode(key))
    try:
        library = importlib.import_module("argon2.low_level")
    except ImportError:
        raise UnknownHash("this variant of Argon2 needs argon2-cffi") from None
    variant = (library.Type[kind.upper()], int(version or 16))
    computed = library.hash_secret_raw(
        secret, decode(salt), rounds, memory, lanes, length, *variant
    )
    return same(computed, decode(key))


# PBKDF2.


@form(rf"\$pbkdf2(?:-(\w+))?\${FIELD}\${FIELD}\${FIELD}")
@form(rf"\{{PBKDF2(?:-(\w+))?\}}(\d+)\${FIELD}\${FIELD}")
def phc_pbkdf2(secret: bytes, name: str, settings: str, salt: str, key: str) -> bool:
    rounds = settings if settings.isdigit() else settings_of(settings, "i", "l")["i"]
    name = name.lower() or "sha1"
    return is_pbkdf2(secret, name, int(rounds), decode(salt), decode(key))


@form(rf"pbkdf2_(\w+)\$(\d+)\${FIELD}\${FIELD}")
def django_pbkdf2(secret: bytes, name: str, rounds: str, salt: str, key: str) -> bool:
    salts = [salt.encode()]
    # Clerk has the same form, but with the salt in Base64.
    if len(salt) % 4 == 0 and re.fullmatch(r"[+/A-Za-z0-9]+={0,2}", salt):
        salts.append(decode(salt))
    return any(is_pbkdf2(secret, name, int(rounds), one, decode(key)) for one in salts)


@form(rf"pbkdf2:(\w+):(\d+)\${FIELD}\${FIELD}")
def werkzeug_pbkdf2(secret: bytes, name: str, rounds: str, salt: str, key: str) -> bool:
    return is_pbkdf2(secret, name, int(rounds), salt.encode(), bytes.fromhex(key))


@form(r"\{pbkdf2(@SpringSecurity_v5_8)?\}([0-9a-fA-F]+)")
def spring_pbkdf2(secret: bytes, is_new: str, encoded: str) -> bool:
    name, rounds = ("sha256", 310_000) if is_new else ("sha1", 185_000)
    raw = bytes.fromhex(encoded)
    return is_pbkdf2(secret, name, rounds, raw[:-32], raw[-32:])


@form(r"\{PKCS5S2\}(.*)")
def atlassian(secret: bytes, encoded: str) -> bool:
    raw = decode(encoded)
    return is_pbkdf2(secret, "sha1", 10_000, raw[:16], raw[16:])


@form(r"(AQAAAA[+/A-Za-z0-9]{76}==|A[A-P][+/A-Za-z0-9]{64}==)")
def aspnet_identity(secret: bytes, encoded: str) -> bool:
    raw = decode(encoded)
    if raw[0] == 0:
        return is_pbkdf2(secret, "sha1", 1_000, raw[1:17], raw[17:])
    function, rounds, length = struct.unpack(">III", raw[1:13])
    name = ("sha1", "sha256", "sha512")[function]
    return is_pbkdf2(secret, name, rounds, raw[13 : 13 + length], raw[13 + length :])


# scrypt.


@form(rf"\$scrypt\${FIELD}\${FIELD}\${FIELD}")
def phc_scrypt(secret: bytes, settings: str, salt: str, key: str) -> bool:
    given = settings_of(settings.lower(), "ln", "n", "r", "p")
    n = 1 << int(given["ln"]) if "ln" in given else int(given["n"])
    r, p = int(given["r"]), int(given["p"])
    return is_scrypt(secret, decode(salt), n, r, p, decode(key))


@form(rf"scrypt\$(\d+)\${FIELD}\$(\d+)\$(\d+)\${FIELD}")
def django_scrypt(secret: bytes, n: str, salt: str, r: str, p: str, key: str) -> bool:
    return is_scrypt(secret, salt.encode(), int(n), int(r), int(p), decode(key))


@form(rf"scrypt:(\d+):(\d+):(\d+)\${FIELD}\${FIELD}")
def werkzeug_scrypt(secret: bytes, n: str, r: str, p: str, salt: str, key: str) -> bool:
    return is_scrypt(secret, salt.encode(), int(n), int(r), int(p), bytes.fromhex(key))


@form(rf"(?:\{{scrypt(?:@\w+)?\}}|\$s0)?\$([0-9a-f]{{5,6}})\${FIELD}\${FIELD}")
def spring_scrypt(secret: bytes, settings: str, salt: str, key: str) -> bool:
    ln, r, p = int(settings, 16).to_bytes(3, "big")
    return is_scrypt(secret, decode(salt), 1 << ln, r, p, decode(key))


@form(r"([0-9a-fA-F]{32}):([0-9a-fA-F]{128})")
def better_auth(secret: bytes, salt: str, key: str) -> bool:
    normal = unicodedata.normalize("NFKC", secret.decode()).encode()
    return is_scrypt(normal, salt.encode(), 16_384, 16, 1, bytes.fromhex(key))


@form(rf"\$firebase-scrypt\${FIELD}\${FIELD}")
def firebase(secret: bytes, salt: str, key: str) -> bool:
    names = ("SIGNER_KEY", "SALT_SEPARATOR", "ROUNDS", "MEM_COST")
    try:
        signer, separator, rounds, cost = (os.environ[f"FIREBASE_{n}"] for n in names)
    except KeyError as name:
        raise UnknownHash(f"a hash of Firebase needs the variable {name}") from None
    whole_salt = decode(salt) + decode(separator)
    derived = scrypt(secret, whole_salt, 1 << int(cost), int(rounds), 1, 32)
    cipher = Cipher(algorithms.AES(derived), modes.CTR(bytes(16))).encryptor()
    return same(cipher.update(decode(signer)), decode(key))


# Single digests.


@form(r"\{sha256\}([0-9a-fA-F]{80})")
def spring_standard(secret: bytes, encoded: str) -> bool:
    raw = bytes.fromhex(encoded)
    value = raw[:8] + secret
    for _ in range(1_024):
        value = digest("sha256", value)
    return same(value, raw[8:])


@form(r"\{(MD5|SHA-1|SHA-256)\}(\{.*\})?([0-9a-fA-F]{32,64})")
def spring_digest(secret: bytes, name: str, salt: str, key: str) -> bool:
    name = name.lower().replace("-", "")
    return same(digest(name, secret + salt.encode()), bytes.fromhex(key))


@form(r"(?i)\{S?(MD5|SHA|SHA256|SHA384|SHA512)\}(.*)")
def ldap(secret: bytes, name: str, encoded: str) -> bool:
    name = "sha1" if name.lower() == "sha" else name.lower()
    raw, length = decode(encoded), hashlib.new(name).digest_size
    return same(digest(name, secret + raw[length:]), raw[:length])


@form(rf"(md5|sha1|sha256|sha512)\${FIELD}\$([0-9a-fA-F]+)")
def salted_digest(secret: bytes, name: str, salt: str, key: str) -> bool:
    django = digest(name, salt.encode() + secret)
    werkzeug = hmac.digest(salt.encode(), secret, name)
    return same(django, bytes.fromhex(key)) or same(werkzeug, bytes.fromhex(key))


# What an import makes of a hash whose parts are in separate fields. The setting `pw` is the
# encoding of the password, and `salt` says whether the salt is its prefix or its suffix.


def prepared(secret: bytes, settings: dict[str, str], salt: str) -> bytes:
    if "pw" in settings:
        secret = secret.decode().encode(settings["pw"].replace("utf16le", "utf-16-le"))
    salted = {"prefix": decode(salt) + secret, "suffix": secret + decode(salt)}
    return salted[settings.get("salt", "prefix")]


@form(rf"\$({DIGESTS})\$(?:(\w+=[^$]+)\$)?{FIELD}\${FIELD}")
def parts_digest(secret: bytes, name: str, settings: str, salt: str, key: str) -> bool:
    data = prepared(secret, settings_of(settings, "salt", "pw"), salt)
    return same(digest(name, data), decode(key))


@form(rf"\$hmac-({DIGESTS})\${FIELD}\${FIELD}\${FIELD}")
def parts_hmac(secret: bytes, name: str, settings: str, salt: str, key: str) -> bool:
    given = settings_of(settings, "key", "salt", "pw")
    data = prepared(secret, given, salt)
    return same(hmac.digest(decode(given["key"]), data, name), decode(key))


@form(rf"\$wrapped\${FIELD}\${FIELD}\${FIELD}")
def wrapped(secret: bytes, settings: str, salt: str, inner: str) -> bool:
    data = prepared(secret, settings_of(settings, "salt", "pw"), salt)
    return matches(data, decode(inner).decode())


# phpass and the schemes of crypt(3). Python no longer has a module for them.


def crypt_text(raw: bytes) -> bytes:
    """Encodes bytes as crypt(3) does, the lowest bits first."""
    number, length = int.from_bytes(raw, "little"), (len(raw) * 8 + 5) // 6
    return "".join(CRYPT_DIGITS[number >> 6 * at & 63] for at in range(length)).encode()


def repeated(data: bytes, length: int) -> bytes:
    return (data * (length // len(data) + 1))[:length]


def stretched(name: str, value: bytes, secret: bytes, salt: bytes, count: int) -> bytes:
    """The rounds that MD5-crypt and SHA-crypt share."""
    for at in range(count):
        first, last = (secret, value) if at % 2 else (value, secret)
        middle = (salt if at % 3 else b"") + (secret if at % 7 else b"")
        value = digest(name, first + middle + last)
    return value


@form(r"(U?)\$([PHS])\$(.)(.{8})(.{22}|.{43})")
def phpass(secret: bytes, old: str, kind: str, cost: str, salt: str, key: str) -> bool:
    if old:  # Drupal 7 has hashed the MD5 digests of Drupal 6 again.
        secret = digest("md5", secret).hex().encode()
    name = "sha512" if kind == "S" else "md5"
    value = digest(name, salt.encode() + secret)
    for _ in range(1 << CRYPT_DIGITS.index(cost)):
        value = digest(name, value + secret)
    return same(crypt_text(value)[:43], key.encode())


@form(rf"(\$1\$|\$apr1\$){FIELD}\${FIELD}")
def md5_crypt(secret: bytes, scheme: str, salt_text: str, key: str) -> bool:
    salt = salt_text.encode()
    data = secret + scheme.encode() + salt
    data += repeated(digest("md5", secret + salt + secret), len(secret))
    for bit in range(len(secret).bit_length()):
        data += b"\0" if len(secret) >> bit & 1 else secret[:1]
    value = stretched("md5", digest("md5", data), secret, salt, 1_000)
    order = (12, 6, 0, 13, 7, 1, 14, 8, 2, 15, 9, 3, 5, 10, 4, 11)
    return same(crypt_text(bytes(value[at] for at in order)), key.encode())


@form(rf"\$([56])\$(?:rounds=(\d+)\$)?{FIELD}\${FIELD}")
def sha_crypt(secret: bytes, scheme: str, count: str, salt_text: str, key: str) -> bool:
    if len(secret) > 4_096:  # The time grows with the square of the length.
        return False
    name, salt = "sha256" if scheme == "5" else "sha512", salt_text.encode()
    other = digest(name, secret + salt + secret)
    data = secret + salt + repeated(other, len(secret))
    for bit in range(len(secret).bit_length()):
        data += other if len(secret) >> bit & 1 else secret
    value = digest(name, data)
    secret = repeated(digest(name, secret * len(secret)), len(secret))
    salt = repeated(digest(name, salt * (16 + value[0])), len(salt))
    value = stretched(name, value, secret, salt, int(count or 5_000))
    # The bytes are written in groups of three, each rotated once more than the one before.
    third, turn = len(value) // 3, -1 if scheme == "5" else 1
    order = [
        at + (place + turn * at) % 3 * third
        for at in range(third)
        for place in (2, 1, 0)
    ]
    order += range(3 * third, len(value))
    return same(crypt_text(bytes(value[at] for at in order)), key.encode())


def md4(data: bytes) -> bytes:
    """MD4 (RFC 1320), which OpenSSL 3 has turned off."""
    mask = 0xFFFF_FFFF
    data += b"\x80" + bytes(-(len(data) + 9) % 64) + struct.pack("<Q", len(data) * 8)
    state = [0x67452301, 0xEFCDAB89, 0x98BADCFE, 0x10325476]
    shifts = ((3, 7, 11, 19), (3, 5, 9, 13), (3, 9, 11, 15))
    for words in struct.iter_unpack("<16I", data):
        a, b, c, d = state
        for step in range(48):
            phase, at = divmod(step, 16)
            mixed = (
                (b & c | ~b & d) + words[at],
                (b & c | b & d | c & d) + words[at % 4 * 4 + at // 4] + 0x5A827999,
                (b ^ c ^ d) + words[int(f"{at:04b}"[::-1], 2)] + 0x6ED9EBA1,
            )[phase]
            total, shift = (a + mixed) & mask, shifts[phase][at % 4]
            a, b, c, d = d, (total << shift | total >> 32 - shift) & mask, b, c
        state = [(old + new) & mask for old, new in zip(state, (a, b, c, d))]
    return struct.pack("<4I", *state)
