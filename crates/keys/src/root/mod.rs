//! Root keys, which wrap data keys and are never stored in the cluster.
//!
//! A file or a command gives numbered [`versions`] of the root key to this process. A transit
//! server keeps its key, and wraps on request. The first byte of a wrapped data key says which kind
//! of source has wrapped it.
//!
//! Nothing is cached. Each call reads its source again, so a new version, a renewed token or a
//! repaired file needs no restart.

#[cfg(not(madsim))]
mod command;
mod error;
#[cfg(not(madsim))]
pub mod key_file;
#[cfg(madsim)]
pub mod simulated;
mod source;
#[cfg(test)]
#[cfg(not(madsim))]
mod tests;
#[cfg(not(madsim))]
pub(crate) mod text;
mod token;
#[cfg(not(madsim))]
mod transit;
pub(crate) mod versions;

use std::time::Duration;

pub(crate) use error::KeySourceError;
pub use error::RootKeyError;
pub use source::RootKeySource;
pub use token::Token;
use versions::RootKeyVersions;

use crate::{DataKey, WrappedDataKey};

/// The first byte of a data key that is wrapped by a root key from a file or a command.
const WRAPPED_BY_LOCAL_KEY: u8 = 1;
/// The first byte of a data key that a Vault or OpenBao transit server has wrapped.
const WRAPPED_BY_TRANSIT: u8 = 2;

/// The root keys of a node.
#[derive(Debug, Clone)]
pub struct RootKeys {
    current: RootKeySource,
    previous: Option<RootKeySource>,
}

impl RootKeys {
    /// Creates the root keys. `previous` is used only to unwrap data keys, and is needed while a
    /// cluster changes from one key source to another.
    pub fn new(current: RootKeySource, previous: Option<RootKeySource>) -> Self {
        RootKeys { current, previous }
    }

    /// The interval at which a running node checks that its root key is usable.
    pub fn check_every(&self) -> Duration {
        self.current.check_every()
    }

    /// Renews the Vault token of each source that has a token file, and returns its lifetime. An
    /// error means that the token's expiry is not known.
    pub async fn renew_tokens(&self) -> Vec<Result<Token, RootKeyError>> {
        let mut tokens = Vec::new();
        for source in std::iter::once(&self.current).chain(&self.previous) {
            if source.transit_token_file.is_none() {
                continue;
            }
            let renewed = match OpenedKeySource::from_source(source).await {
                #[cfg(not(madsim))]
                Ok(OpenedKeySource::Transit(transit)) => transit.renew_token(source.shown()).await,
                Ok(OpenedKeySource::Versions(_)) => continue,
                Err(cause) => Err(cause),
            };
            let failed = |cause| RootKeyError::new("cannot renew the token", [(source.shown(), cause)]);
            tokens.push(renewed.map_err(failed));
        }
        tokens
    }

    /// Wraps each data key with the newest root key version of the current source.
    ///
    /// # Errors
    /// If the source cannot be read or refuses.
    pub async fn wrap(&self, keys: &[DataKey]) -> Result<Vec<WrappedDataKey>, RootKeyError> {
        let failed = |cause| RootKeyError::new("cannot use the root key", [(self.current.shown(), cause)]);
        let opened = OpenedKeySource::from_source(&self.current)
            .await
            .map_err(failed)?;
        let mut wrapped = Vec::with_capacity(keys.len());
        for key in keys {
            wrapped.push(opened.wrap(key).await.map_err(failed)?);
        }
        Ok(wrapped)
    }

    /// Unwraps each data key with any root key version of the current or the previous source. The
    /// failure of a source that is not needed is ignored.
    ///
    /// # Errors
    /// If neither source unwraps one of the keys. The error has the cause for each source.
    pub async fn unwrap(&self, wrapped: &[WrappedDataKey]) -> Result<Vec<DataKey>, RootKeyError> {
        let mut attempts = vec![LazyKeySource::new(&self.current)];
        attempts.extend(self.previous.as_ref().map(LazyKeySource::new));
        let mut keys = Vec::with_capacity(wrapped.len());
        'keys: for one in wrapped {
            let mut causes = Vec::new();
            for attempt in &mut attempts {
                match attempt.unwrap(&one.bytes).await {
                    Ok(key) => {
                        keys.push(key);
                        continue 'keys;
                    }
                    Err(cause) => causes.push((attempt.source.shown(), cause)),
                }
            }
            let what = format!("cannot open a key that needs the root key \"{}\"", one.root_key);
            return Err(RootKeyError::new(&what, causes));
        }
        Ok(keys)
    }
}

/// A root key source during one call of [`RootKeys::unwrap`]. It is opened at most once.
struct LazyKeySource<'s> {
    source: &'s RootKeySource,
    opened: Option<Result<OpenedKeySource, KeySourceError>>,
}

impl<'s> LazyKeySource<'s> {
    fn new(source: &'s RootKeySource) -> Self {
        LazyKeySource { source, opened: None }
    }

    async fn unwrap(&mut self, wrapped: &[u8]) -> Result<DataKey, KeySourceError> {
        let other_kind = |kind| {
            KeySourceError::permanent(format!(
                "the key was wrapped by {kind}; name that source, as the root key or as the previous one"
            ))
        };
        match (wrapped.first(), self.source.transit_url.is_some()) {
            (Some(&WRAPPED_BY_LOCAL_KEY), false) | (Some(&WRAPPED_BY_TRANSIT), true) => {}
            (Some(&WRAPPED_BY_LOCAL_KEY), true) => {
                return Err(other_kind("a root key from a file or a command"));
            }
            (Some(&WRAPPED_BY_TRANSIT), false) => return Err(other_kind("a transit server")),
            _ => return Err(KeySourceError::corrupt_wrapped_key()),
        }
        let opened = match self.opened.take() {
            Some(opened) => opened,
            None => OpenedKeySource::from_source(self.source).await,
        };
        let opened = self
            .opened
            .insert(opened)
            .as_ref()
            .map_err(KeySourceError::clone)?;
        let key = opened.unwrap(wrapped).await;
        // Remember a transient failure. Otherwise each further key would wait for a server that is
        // down.
        if let Err(cause) = &key
            && cause.may_pass
        {
            self.opened = Some(Err(cause.clone()));
        }
        key
    }
}

/// Validates the settings of a transit server. Returns the invalid field, and why.
#[cfg(not(madsim))]
fn validate_transit_settings(source: &RootKeySource) -> Option<(&'static str, String)> {
    match transit::TransitUrl::parse(source.transit_url.as_deref()?) {
        Err(why) => Some(("transit_url", why.to_owned())),
        Ok(address) if !address.is_loopback && source.transit_token_file.is_none() => {
            let why = "is needed for a server on another machine";
            Some(("transit_token_file", why.to_owned()))
        }
        Ok(_) => None,
    }
}

/// A simulation has no transit servers.
#[cfg(madsim)]
fn validate_transit_settings(_source: &RootKeySource) -> Option<(&'static str, String)> {
    None
}

enum OpenedKeySource {
    Versions(RootKeyVersions),
    #[cfg(not(madsim))]
    Transit(Box<transit::TransitClient>),
}

impl OpenedKeySource {
    async fn from_source(source: &RootKeySource) -> Result<Self, KeySourceError> {
        if let Some((field, why)) = source.problems().first() {
            return Err(KeySourceError::permanent(format!("{field}: {why}")));
        }
        #[cfg(madsim)]
        return simulated::read_versions(source).map(OpenedKeySource::Versions);
        #[cfg(not(madsim))]
        match &source.command {
            Some(words) => {
                text::parse_key_file(&command::run_key_command(words, command::COMMAND_TIMEOUT).await?)
                    .map(OpenedKeySource::Versions)
            }
            None => {
                let source = source.clone();
                let opening = tokio::task::spawn_blocking(move || match &source.file {
                    Some(file) => {
                        text::parse_key_file(&text::read_secret_file(file)?).map(OpenedKeySource::Versions)
                    }
                    None => transit::TransitClient::new(&source)
                        .map(Box::new)
                        .map(OpenedKeySource::Transit),
                });
                let ended = |_| KeySourceError::transient("the reading was interrupted");
                opening.await.map_err(ended)?
            }
        }
    }

    async fn wrap(&self, key: &DataKey) -> Result<WrappedDataKey, KeySourceError> {
        match self {
            OpenedKeySource::Versions(versions) => versions.wrap(key),
            #[cfg(not(madsim))]
            OpenedKeySource::Transit(transit) => transit.wrap(key).await,
        }
    }

    async fn unwrap(&self, wrapped: &[u8]) -> Result<DataKey, KeySourceError> {
        match self {
            OpenedKeySource::Versions(versions) => versions.unwrap(wrapped),
            #[cfg(not(madsim))]
            OpenedKeySource::Transit(transit) => transit.unwrap(wrapped).await,
        }
    }
}
