//! Root keys, which wrap data keys and are never stored in the cluster.
//!
//! A file or a command gives numbered [`versions`] of the root key to this process. A transit
//! server keeps its key, and wraps on request. The first byte of a wrapped key says which of the
//! two has made it.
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

pub(crate) use error::Cause;
pub use error::RootKeyError;
pub use source::RootKeySource;
pub use token::Token;
use versions::Versions;

use crate::{DataKey, Wrapped};

/// The first byte of a key that a version from a file or a command has wrapped.
const BY_VERSION: u8 = 1;
/// The first byte of a key that a transit server has wrapped.
const BY_TRANSIT: u8 = 2;

/// The root keys of a node.
#[derive(Debug, Clone)]
pub struct RootKeys {
    current: RootKeySource,
    previous: Option<RootKeySource>,
}

impl RootKeys {
    /// `previous` only unwraps. It serves while a cluster moves from one source to another.
    pub fn new(current: RootKeySource, previous: Option<RootKeySource>) -> Self {
        RootKeys { current, previous }
    }

    /// How often a running node tries its root key.
    pub fn check_every(&self) -> Duration {
        self.current.check_every()
    }

    /// Renews the token of each source that has a token file, and returns what the server says
    /// about it. An error means that the token's end is not known.
    pub async fn renew_tokens(&self) -> Vec<Result<Token, RootKeyError>> {
        let mut tokens = Vec::new();
        for source in std::iter::once(&self.current).chain(&self.previous) {
            if source.transit_token_file.is_none() {
                continue;
            }
            let renewed = match Opened::from_source(source).await {
                #[cfg(not(madsim))]
                Ok(Opened::Transit(transit)) => transit.renew(source.shown()).await,
                Ok(Opened::Versions(_)) => continue,
                Err(cause) => Err(cause),
            };
            let failed = |cause| RootKeyError::new("cannot renew the token", [(source.shown(), cause)]);
            tokens.push(renewed.map_err(failed));
        }
        tokens
    }

    /// Wraps each key with the newest version of the current source.
    ///
    /// # Errors
    /// If the source cannot be read or refuses.
    pub async fn wrap(&self, keys: &[DataKey]) -> Result<Vec<Wrapped>, RootKeyError> {
        let failed = |cause| RootKeyError::new("cannot use the root key", [(self.current.shown(), cause)]);
        let opened = Opened::from_source(&self.current).await.map_err(failed)?;
        let mut wrapped = Vec::with_capacity(keys.len());
        for key in keys {
            wrapped.push(opened.wrap(key).await.map_err(failed)?);
        }
        Ok(wrapped)
    }

    /// Unwraps each key with any version of either source. A source that is not needed may fail.
    ///
    /// # Errors
    /// If neither source unwraps one of the keys. The error has the cause for each source.
    pub async fn unwrap(&self, wrapped: &[Wrapped]) -> Result<Vec<DataKey>, RootKeyError> {
        let mut attempts = vec![Attempt::new(&self.current)];
        attempts.extend(self.previous.as_ref().map(Attempt::new));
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

/// A source during one call of [`RootKeys::unwrap`]. It is opened at most once.
struct Attempt<'s> {
    source: &'s RootKeySource,
    opened: Option<Result<Opened, Cause>>,
}

impl<'s> Attempt<'s> {
    fn new(source: &'s RootKeySource) -> Self {
        Attempt { source, opened: None }
    }

    async fn unwrap(&mut self, wrapped: &[u8]) -> Result<DataKey, Cause> {
        let other_kind = |kind| {
            Cause::lasting(format!(
                "the key was wrapped by {kind}; name that source, as the root key or as the previous one"
            ))
        };
        match (wrapped.first(), self.source.transit_url.is_some()) {
            (Some(&BY_VERSION), false) | (Some(&BY_TRANSIT), true) => {}
            (Some(&BY_VERSION), true) => return Err(other_kind("a root key from a file or a command")),
            (Some(&BY_TRANSIT), false) => return Err(other_kind("a transit server")),
            _ => return Err(Cause::changed()),
        }
        let opened = match self.opened.take() {
            Some(opened) => opened,
            None => Opened::from_source(self.source).await,
        };
        let opened = self.opened.insert(opened).as_ref().map_err(Cause::clone)?;
        let key = opened.unwrap(wrapped).await;
        // Otherwise each further key would wait for a server that is down.
        if let Err(cause) = &key
            && cause.may_pass
        {
            self.opened = Some(Err(cause.clone()));
        }
        key
    }
}

/// The field that is wrong for the address of the source's transit server, and why.
#[cfg(not(madsim))]
fn transit_problem(source: &RootKeySource) -> Option<(&'static str, String)> {
    match transit::Address::parse(source.transit_url.as_deref()?) {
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
fn transit_problem(_source: &RootKeySource) -> Option<(&'static str, String)> {
    None
}

enum Opened {
    Versions(Versions),
    #[cfg(not(madsim))]
    Transit(Box<transit::Transit>),
}

impl Opened {
    async fn from_source(source: &RootKeySource) -> Result<Self, Cause> {
        if let Some((field, why)) = source.problems().first() {
            return Err(Cause::lasting(format!("{field}: {why}")));
        }
        #[cfg(madsim)]
        return simulated::read(source).map(Opened::Versions);
        #[cfg(not(madsim))]
        match &source.command {
            Some(words) => text::parse(&command::run(words, command::TIME_MAX).await?).map(Opened::Versions),
            None => {
                let source = source.clone();
                let opening = tokio::task::spawn_blocking(move || match &source.file {
                    Some(file) => text::parse(&text::read(file)?).map(Opened::Versions),
                    None => transit::Transit::new(&source).map(Box::new).map(Opened::Transit),
                });
                let ended = |_| Cause::passing("the reading was interrupted");
                opening.await.map_err(ended)?
            }
        }
    }

    async fn wrap(&self, key: &DataKey) -> Result<Wrapped, Cause> {
        match self {
            Opened::Versions(versions) => versions.wrap(key),
            #[cfg(not(madsim))]
            Opened::Transit(transit) => transit.wrap(key).await,
        }
    }

    async fn unwrap(&self, wrapped: &[u8]) -> Result<DataKey, Cause> {
        match self {
            Opened::Versions(versions) => versions.unwrap(wrapped),
            #[cfg(not(madsim))]
            Opened::Transit(transit) => transit.unwrap(wrapped).await,
        }
    }
}
