//! The keys of one issuer. They stay in use while the issuer cannot be reached.

use std::sync::Arc;
use std::time::Duration;

use crate::clock::SystemClock;
use crate::config::IssuerSection;
use holdfast_types::{Clock, Millis};
use holdfast_wire::status::{Problem, Reason};
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Header};
use parking_lot::RwLock;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::Notify;

use super::fetching;
use crate::transport::token::invalid_token_error;

/// The minimum time between two fetches, however many tokens have unknown keys.
const KEY_FETCH_PAUSE_MS: u64 = 5_000;
const KEY_FETCH_PAUSE: Duration = Duration::from_millis(KEY_FETCH_PAUSE_MS);
/// The wait between periodic key fetches, in addition to [`KEY_FETCH_PAUSE`]. A token with an
/// unknown key ends this wait early.
const KEY_REFRESH_DELAY: Duration = Duration::from_secs(55);

pub(super) struct Issuer {
    pub(super) section: IssuerSection,
    state: RwLock<KeySet>,
    wanted: Notify,
}

#[derive(Default)]
struct KeySet {
    keys: Vec<Arc<Key>>,
    /// When the fetch of these keys began.
    fetched: Millis,
    /// Why the last fetch has failed.
    trouble: Option<String>,
}

/// A public key for signatures.
pub(super) struct Key {
    published: Jwk,
    pub(super) public: DecodingKey,
    /// Tokens signed with this key become invalid when this is dropped.
    pub(super) trust: Arc<()>,
}

impl Key {
    /// Parses a JWK. `None`: it is for encryption, symmetric, or of an unknown type, which RFC 7517
    /// says to ignore.
    fn from_jwk(json: &Value) -> Option<Self> {
        let published = Jwk::deserialize(json).ok()?;
        let public = DecodingKey::from_jwk(&published).ok()?;
        let signs = match &published.common.public_key_use {
            None | Some(PublicKeyUse::Signature) => true,
            // A SPIFFE bundle also has keys for X.509 certificates. Use only those for JWTs.
            Some(PublicKeyUse::Other(purpose)) => purpose == "jwt-svid",
            Some(PublicKeyUse::Encryption) => false,
        };
        (signs && public.family() != AlgorithmFamily::Hmac).then(|| Key {
            published,
            public,
            trust: Arc::default(),
        })
    }

    fn matches(&self, header: &Header) -> bool {
        let about = &self.published.common;
        (header.kid.is_none() || header.kid == about.key_id)
            && self.public.family() == header.alg.family()
            && about
                .key_algorithm
                .as_ref()
                .is_none_or(|only| *only == header.alg.into())
    }
}

impl Issuer {
    /// Reads a file with keys at once, so that a mistake in it stops the start.
    pub(super) fn new(section: &IssuerSection) -> Result<Self, String> {
        let issuer = Issuer {
            section: section.clone(),
            state: RwLock::default(),
            wanted: Notify::new(),
        };
        let checked = match &section.keys_file {
            Some(file) => {
                fetching::read_key_set_file(file).and_then(|set| issuer.replace_keys(&set, Millis(0)))
            }
            None => fetching::key_set_or_discovery_url(section).map(drop),
        };
        checked.map_err(|why| format!("issuer {}: {why}", section.name))?;
        Ok(issuer)
    }

    /// The keys that may have signed a token with this header.
    pub(super) fn keys_for(&self, header: &Header) -> Vec<Arc<Key>> {
        let state = self.state.read();
        state
            .keys
            .iter()
            .filter(|key| key.matches(header))
            .cloned()
            .collect()
    }

    /// The error for a token that is signed with an unknown key. The error is retryable, unless the
    /// issuer's keys were fetched very recently and after the token was issued.
    pub(super) fn unknown_key_error(&self, issued: Option<Millis>) -> Problem {
        let (name, fetched) = (&self.section.name, self.state.read().fetched);
        // Times in tokens are rounded down to seconds.
        let is_older = issued.is_none_or(|issued| issued.plus(1_000) <= fetched);
        if is_older && SystemClock.now() < fetched.plus(KEY_FETCH_PAUSE_MS) {
            return invalid_token_error(
                "key",
                format!("has a key that the issuer {name} does not publish"),
            );
        }
        self.request_fetch();
        let why = format!("this node does not know the token's key, and is asking the issuer {name} for it");
        Problem::new(Reason::TokenNotChecked, why)
    }

    /// Requests a fetch of the keys as soon as the minimum pause allows.
    pub(super) fn request_fetch(&self) {
        self.wanted.notify_one();
    }

    pub(super) fn fetch_error(&self) -> Option<String> {
        let why = self.state.read().trouble.clone()?;
        Some(format!(
            "the keys of the issuer {} cannot be read: {why}",
            self.section.name
        ))
    }

    /// Fetches the keys periodically. After a failure, it retries with exponential backoff.
    pub(super) async fn refresh_keys(&self) {
        let mut rest = Duration::ZERO;
        loop {
            let began = SystemClock.now();
            let taken = fetching::fetch_key_set(&self.section)
                .await
                .and_then(|set| self.replace_keys(&set, began));
            let has_failed = taken.is_err();
            let had_failed = std::mem::replace(&mut self.state.write().trouble, taken.err()).is_some();
            rest = match (has_failed, had_failed) {
                (false, _) => KEY_REFRESH_DELAY,
                (true, false) => Duration::ZERO,
                (true, true) => KEY_REFRESH_DELAY.min(rest * 2 + KEY_FETCH_PAUSE),
            };
            tokio::time::sleep(KEY_FETCH_PAUSE).await;
            drop(tokio::time::timeout(rest, self.wanted.notified()).await);
        }
    }

    /// Replaces the keys with those of `set`, even if it is empty, because an issuer may withdraw
    /// all keys.
    fn replace_keys(&self, set: &Value, fetched: Millis) -> Result<(), String> {
        let published = set["keys"]
            .as_array()
            .ok_or("this is no JSON Web Key Set: it lacks the list `keys`")?;
        let keys: Vec<Key> = published.iter().filter_map(Key::from_jwk).collect();
        let mut state = self.state.write();
        let kept = |new: Key| {
            let known = state.keys.iter().find(|known| known.published == new.published);
            known.cloned().unwrap_or_else(|| Arc::new(new))
        };
        state.keys = keys.into_iter().map(kept).collect();
        state.fetched = fetched;
        match state.keys.is_empty() {
            true => Err("the set has no public key for signatures".into()),
            false => Ok(()),
        }
    }
}
