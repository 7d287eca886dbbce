//! The known hash formats, as regular expressions.
//!
//! A new format also needs a case in `examples/login_service/password_hashes.py`.

use self::SuffixRule::{Crypt, Is};

/// What follows the prefix of a hash format.
pub(super) enum SuffixRule {
    /// The rest of the hash must be valid in the modular crypt format.
    Crypt,
    /// The rest of the hash must match this regular expression.
    Is(&'static str),
}

/// Labels that Spring Security, LDAP servers and Dovecot put before a hash that names its scheme.
pub(super) const SCHEME_LABELS: &str =
    r"(?i:\{(?:bcrypt|argon2(?:id?)?|ldap|(?:blf-|md5-|sha256-|sha512-)?crypt)(?:@SpringSecurity_v5_8)?\})";

/// Each format has a name for reports, a prefix, and a pattern for the rest. See
/// [`expand_regex_abbreviations`] for the abbreviations.
#[rustfmt::skip]
pub(super) const HASH_FORMATS: &[(&str, &str, SuffixRule)] = &[
    // PHC strings and the schemes of crypt(3).
    ("bcrypt", r"\$2[aby]\$", Is(r"\d\d\$<C>{53}")),
    ("argon2id", r"\$argon2id\$", Crypt),
    ("argon2i", r"\$argon2i\$", Crypt),
    ("argon2d", r"\$argon2d\$", Crypt),
    ("scrypt", r"\$scrypt\$(?:ln|n|N)=", Crypt),
    ("pbkdf2-sha1", r"\$pbkdf2(?:-sha1)?\$", Crypt),
    ("pbkdf2-sha256", r"\$pbkdf2-sha256\$", Crypt),
    ("pbkdf2-sha512", r"\$pbkdf2-sha512\$", Crypt),
    ("pbkdf2", r"\$pbkdf2-(?:md5|sha224|sha384)\$", Crypt),
    ("md5-crypt", r"\$(?:1|apr1)\$", Is(r"<S>{0,8}\$<C>{22}")),
    ("sha256-crypt", r"\$5\$", Crypt),
    ("sha512-crypt", r"\$6\$", Crypt),
    ("passlib bcrypt-sha256", r"\$bcrypt-sha256\$", Is(r"(?:v=2,t=2b,r=|2[ab],)\d+\$<C>{22}\$<C>{31}")),
    // Hash formats of PHP applications.
    ("phpass", r"\$[PH]\$", Is(r"<C>{31}")),
    ("Drupal", r"U?\$S\$", Is(r"<C>{52}")),
    ("WordPress", r"\$wp\$", Is(r"2[aby]\$\d\d\$<C>{53}")),
    // Hash formats of Django.
    ("Django PBKDF2", r"pbkdf2_sha1\$", Is(r"\d+\$<S>+\$<B>{27}=")),
    ("Django PBKDF2", r"pbkdf2_sha256\$", Is(r"\d+\$<S>+\$<B>{43}=")),
    ("Django PBKDF2", r"pbkdf2_sha512\$", Is(r"\d+\$<S>+\$<B>{86}==")),
    ("Django Argon2", r"argon2\$argon2", Is(r"(?:id|i|d)\$(?:v=\d+\$)?m=\d+,t=\d+,p=\d+\$<B>+\$(?:<B>{22}|<B>{43}|<B>{86})")),
    ("Django bcrypt", r"bcrypt(?:_sha256)?\$\$", Is(r"2[aby]\$\d\d\$<C>{53}")),
    ("Django scrypt", r"scrypt\$", Is(r"\d+\$<S>+\$\d+\$\d+\$<B>{86}==")),
    // Old releases of Django and Werkzeug.
    ("salted digest", r"md5\$", Is(r"<S>*\$<H>{32}")),
    ("salted digest", r"sha1\$", Is(r"<S>*\$<H>{40}")),
    ("salted digest", r"sha256\$", Is(r"<S>*\$<H>{64}")),
    ("salted digest", r"sha512\$", Is(r"<S>*\$<H>{128}")),
    // Werkzeug, which Flask uses.
    ("Werkzeug PBKDF2", r"pbkdf2:", Is(r"sha1:\d+\$<S>+\$<H>{40}|sha224:\d+\$<S>+\$<H>{56}|sha256:\d+\$<S>+\$<H>{64}|sha384:\d+\$<S>+\$<H>{96}|sha512:\d+\$<S>+\$<H>{128}")),
    ("Werkzeug scrypt", r"scrypt:", Is(r"\d+:\d+:\d+\$<S>+\$<H>{128}")),
    // Hash formats of Spring Security.
    ("Spring scrypt", r"\{scrypt(?:@SpringSecurity_v5_8)?\}|\$s0\$", Is(r"\$?<H>{5,6}\$<B>+=*\$(?:<B>{43}=|<B>{86}==)")),
    ("Spring scrypt", r"\$<H>{1,2}0801\$", Crypt),
    ("Spring PBKDF2", r"\{pbkdf2\}", Is(r"<H>{80}")),
    ("Spring PBKDF2", r"\{pbkdf2@SpringSecurity_v5_8\}", Is(r"<H>{96}")),
    ("Spring digest", r"\{sha256\}", Is(r"<H>{80}")),
    ("Spring digest", r"\{MD5\}", Is(r"(?:\{<S>*\})?<H>{32}")),
    ("Spring digest", r"\{SHA-1\}", Is(r"(?:\{<S>*\})?<H>{40}")),
    ("Spring digest", r"\{SHA-256\}", Is(r"(?:\{<S>*\})?<H>{64}")),
    // LDAP servers. The salt follows the digest, and has at least four bytes.
    ("LDAP", r"(?i:\{MD5\})", Is(r"<B>{22}==")),
    ("LDAP", r"(?i:\{SHA\})", Is(r"<B>{27}=")),
    ("LDAP", r"(?i:\{SHA256\})", Is(r"<B>{43}=")),
    ("LDAP", r"(?i:\{SHA384\})", Is(r"<B>{64}")),
    ("LDAP", r"(?i:\{SHA512\})", Is(r"<B>{86}==")),
    ("LDAP", r"(?i:\{SMD5\})", Is(r"<B>{24}<BYTES>")),
    ("LDAP", r"(?i:\{SSHA\})", Is(r"<B>{28}<BYTES>")),
    ("LDAP", r"(?i:\{SSHA256\})", Is(r"<B>{44}<BYTES>")),
    ("LDAP", r"(?i:\{SSHA384\})", Is(r"<B>{68}<BYTES>")),
    ("LDAP", r"(?i:\{SSHA512\})", Is(r"<B>{88}<BYTES>")),
    ("LDAP PBKDF2", r"\{PBKDF2(?:-SHA1)?\}", Is(r"\d+\$<S>+\$[./+0-9A-Za-z]{27}=?")),
    ("LDAP PBKDF2", r"\{PBKDF2-SHA256\}", Is(r"\d+\$<S>+\$[./+0-9A-Za-z]{43}=?")),
    ("LDAP PBKDF2", r"\{PBKDF2-SHA512\}", Is(r"\d+\$<S>+\$[./+0-9A-Za-z]{86}(?:==)?")),
    ("Atlassian", r"\{PKCS5S2\}", Is(r"<B>{64}")),
    // ASP.NET Identity. The first byte is the version. In version 3, the algorithm and the
    // iterations follow.
    ("ASP.NET Identity", r"AQAAAA[AEI]A", Is(r"<B>{74}==")),
    ("ASP.NET Identity", r"A[A-P]<B>{64}==", Is("")),
    ("Better Auth", r"<H>{32}:", Is(r"<H>{128}")),
    // The formats in which an import stores a hash whose parts came in separate fields.
    ("md4", r"\$md4\$", Is(r"<PARTS>{22}")),
    ("md5", r"\$md5\$<PARTS>", Is(r"<B>{21}")),
    ("sha1", r"\$sha1\$<PARTS>{27}$", Is("")),
    ("sha224", r"\$sha224\$", Is(r"<PARTS>{38}")),
    ("sha256", r"\$sha256\$<PARTS>", Is(r"<B>{42}")),
    ("sha384", r"\$sha384\$", Is(r"<PARTS>{64}")),
    ("sha512", r"\$sha512\$<PARTS>", Is(r"<B>{85}")),
    ("hmac", r"\$hmac-(?:md4|md5|sha1|sha224|sha256|sha384|sha512)\$key=", Crypt),
    ("wrapped", r"\$wrapped\$", Crypt),
    ("firebase-scrypt", r"\$firebase-scrypt\$", Crypt),
];

/// Expands the abbreviations in a pattern, such as `<B>` for a Base64 digit.
pub(super) fn expand_regex_abbreviations(pattern: &str) -> String {
    [
        // In a hash that an import assembled from separate fields: the parameters, the salt, and
        // the first digit of the digest.
        ("<PARTS>", r"(?:(?:salt|pw)=<S>+\$)?<B>*\$<B>"),
        // One or more bytes in padded Base64.
        ("<BYTES>", "(?:<B>{4})*(?:<B>{4}|<B>{3}=|<B>{2}==)"),
        // A digit of Base64, of the Base64 of crypt(3), and of hexadecimal.
        ("<B>", "[+/0-9A-Za-z]"),
        ("<C>", "[./0-9A-Za-z]"),
        ("<H>", "[0-9A-Fa-f]"),
        // A character of a salt: printable, but no `$`.
        ("<S>", "[!-#%-~]"),
    ]
    .into_iter()
    .fold(pattern.to_owned(), |pattern, (short, long)| {
        pattern.replace(short, long)
    })
}
