//! Verifies bearer tokens (JWTs), and determines their callers.
//!
//! A call never waits here. Known tokens come from a cache, and keys are fetched in the background.
//! The claims are checked before the signature, because only the signature is expensive.

mod claims;
mod fetching;
mod issuer;
mod signatures;

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::config::IssuerSection;
use holdfast_api::{TOKEN_BYTES_MAX, TOKEN_KEY};
use holdfast_types::Millis;
use holdfast_wire::status::{Problem, Reason};
use jsonwebtoken::{AlgorithmFamily, Header};
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use tonic::metadata::MetadataMap;

use self::claims::Claims;
use self::issuer::{Issuer, Key};
use super::token::{Token, invalid_token_error, require_unexpired};

/// Maximum number of cached tokens. Each takes less than 500 bytes.
const CACHED_TOKENS_MAX: usize = 20_000;
/// How many invalid signatures are checked per connection and second. More would take CPU time from
/// other callers. A new connection costs its client a handshake.
const BAD_SIGNATURES_PER_SECOND: u32 = 10;

/// The issuers that this node trusts, and the tokens that it has accepted.
pub(super) struct Tokens {
    issuers: Vec<Issuer>,
    known: Cache<blake3::Hash, Arc<Token>>,
}

/// Counts one connection's invalid token signatures per second: the start of the current second,
/// and the count.
#[derive(Default)]
pub(super) struct BadSignatureCount(Mutex<Option<(Instant, u32)>>);

impl BadSignatureCount {
    /// Adds to the count of the current second, and returns the count.
    fn add(&self, more: u32) -> u32 {
        let mut counted = self.0.lock();
        counted.take_if(|(began, _)| began.elapsed() >= Duration::from_secs(1));
        let (_, count) = counted.get_or_insert((Instant::now(), 0));
        *count += more;
        *count
    }
}

impl Tokens {
    /// Creates a token verifier for these issuers. `None`: there are no issuers.
    ///
    /// # Errors
    /// If a file with keys or an address cannot be used.
    pub(super) fn new(issuers: &[IssuerSection]) -> Result<Option<Self>, String> {
        let issuers: Vec<_> = issuers.iter().map(Issuer::new).collect::<Result<_, _>>()?;
        Ok((!issuers.is_empty()).then(|| Tokens {
            issuers,
            known: Cache::new(CACHED_TOKENS_MAX),
        }))
    }

    /// The token of a call, if it has one. It may have expired: see [`Token::check`].
    pub(super) fn of_call(
        &self,
        metadata: &MetadataMap,
        wrong: &BadSignatureCount,
        now: Millis,
    ) -> Result<Option<Arc<Token>>, Problem> {
        let mut headers = ["authorization", TOKEN_KEY]
            .into_iter()
            .flat_map(|key| metadata.get_all(key));
        let Some(header) = headers.next() else {
            return Ok(None);
        };
        let text = match header.as_bytes().split_at_checked("Bearer ".len()) {
            Some((scheme, text)) if scheme.eq_ignore_ascii_case(b"Bearer ") && headers.next().is_none() => {
                text.trim_ascii()
            }
            _ => {
                return Err(invalid_token_error(
                    "format",
                    "must be in one header, `authorization` or `holdfast-authorization`, as `Bearer TOKEN`",
                ));
            }
        };
        if text.len() > TOKEN_BYTES_MAX {
            return Err(invalid_token_error(
                "size",
                format!("has more than {TOKEN_BYTES_MAX} bytes"),
            ));
        }
        let hash = blake3::hash(text);
        if let Some(known) = self
            .known
            .get(&hash)
            .filter(|known| known.is_key_still_published())
        {
            return Ok(Some(known));
        }
        let token = Arc::new(self.verify(text, wrong, now)?);
        self.known.insert(hash, token.clone());
        Ok(Some(token))
    }

    fn verify(&self, text: &[u8], wrong: &BadSignatureCount, now: Millis) -> Result<Token, Problem> {
        let claims = Claims::decode_unverified(text)?;
        let header = jsonwebtoken::decode_header(text).ok();
        let Some(header) = header.filter(|header| header.alg.family() != AlgorithmFamily::Hmac) else {
            return Err(invalid_token_error(
                "algorithm",
                "must be signed with RSA, ES256, ES384 or EdDSA",
            ));
        };
        if header.crit.is_some() {
            return Err(invalid_token_error(
                "format",
                "has extensions in `crit`, which Holdfast does not know",
            ));
        }
        let issuer = self.issuer_of(&claims)?;
        let (caller, expires) = (claims.caller(&issuer.section)?, claims.expiry(now)?);
        // The signature of an expired token is verified too, so that the audit log can name its
        // holder.
        let signer = signing_key(issuer, (text, &header), &claims, wrong);
        let key = signer.or_else(|problem| require_unexpired(expires, now).and(Err(problem)))?;
        Ok(Token::new(caller, expires, &key.trust))
    }

    fn issuer_of(&self, claims: &Claims) -> Result<&Issuer, Problem> {
        let named = || self.issuers.iter().filter(|one| claims.is_from(&one.section));
        let Some(first) = named().next() else {
            return Err(invalid_token_error(
                "issuer",
                "is from an issuer that is not in tls.issuers",
            ));
        };
        let found = named().find(|one| claims.claim_contains("aud", &one.section.audience));
        found.ok_or_else(|| {
            invalid_token_error(
                "audience",
                format!("lacks the audience {:?}", first.section.audience),
            )
        })
    }

    /// Keeps the keys of all issuers up to date.
    pub(super) async fn refresh_issuers(&self) {
        futures::future::join_all(self.issuers.iter().map(Issuer::refresh_keys)).await;
    }

    /// A message for each issuer whose CA file cannot be read.
    pub(super) fn unreadable_ca_files(&self) -> impl Iterator<Item = String> {
        self.issuers.iter().filter_map(|Issuer { section, .. }| {
            let why = fetching::read_ca_file(section.ca.as_ref()?).err()?;
            Some(format!("issuer {}: {why}", section.name))
        })
    }

    /// A message for each issuer whose keys cannot be read.
    pub(super) fn fetch_errors(&self) -> Vec<String> {
        self.issuers.iter().filter_map(Issuer::fetch_error).collect()
    }
}

/// The key that has signed a token.
fn signing_key(
    issuer: &Issuer,
    (text, header): (&[u8], &Header),
    claims: &Claims,
    wrong: &BadSignatureCount,
) -> Result<Arc<Key>, Problem> {
    let keys = issuer.keys_for(header);
    if keys.is_empty() {
        return Err(issuer.unknown_key_error(claims.issued_at()));
    }
    if wrong.add(0) >= BAD_SIGNATURES_PER_SECOND {
        let why =
            "the token was not checked, because this connection has sent too many with wrong signatures";
        return Err(Problem::new(Reason::TokenNotChecked, why));
    }
    let signer = keys
        .into_iter()
        .find(|key| signatures::is_valid(text, header.alg, &key.public));
    signer.ok_or_else(|| {
        wrong.add(1);
        // Fetch the issuer's keys again: it may have a new key with the same key ID, or without an
        // ID.
        issuer.request_fetch();
        invalid_token_error("signature", "has a wrong signature")
    })
}
