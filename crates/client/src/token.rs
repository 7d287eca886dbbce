//! Where a client gets its bearer token.

use std::fmt;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::TOKEN_BYTES_MAX;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataValue};

/// The error reason after which a newer token may help.
pub(crate) const TOKEN_EXPIRED_REASON: &str = "TOKEN_EXPIRED";
/// How long a token is cached before its source is asked again.
const TOKEN_CACHE_TTL: Duration = Duration::from_secs(1);

type BearerHeader = MetadataValue<Ascii>;

/// The source of a bearer token. It is asked once a second while there are calls, and whenever a
/// node finds the token expired.
#[derive(Clone)]
pub struct TokenSource {
    supply: Arc<dyn Fn() -> Result<BearerHeader, String> + Send + Sync>,
    last: Arc<Mutex<Option<(Instant, BearerHeader)>>>,
}

impl TokenSource {
    /// Reads the token from a file that another process renews, as Kubernetes does for service
    /// accounts.
    pub fn file(path: impl Into<PathBuf>) -> Self {
        let path: PathBuf = path.into();
        let name = match path.to_string_lossy() {
            // The caller may have passed the token itself as the path, so keep it out of error
            // messages. Every JWT begins with `eyJ`.
            name if name.contains("eyJ") => "the file's name looks like a token".to_owned(),
            name => name.into_owned(),
        };
        Self::new(move || {
            let text = read_token_file(&path).map_err(|error| error.to_string());
            text.and_then(|text| bearer_header(&text))
                .map_err(|why| format!("{name}: {why}"))
        })
    }

    /// Gets the current token from a function. The function must not block, so renew the token in a
    /// background task.
    pub fn supplier(supply: impl Fn() -> Result<String, String> + Send + Sync + 'static) -> Self {
        Self::new(move || bearer_header(&supply()?))
    }

    fn new(supply: impl Fn() -> Result<BearerHeader, String> + Send + Sync + 'static) -> Self {
        TokenSource {
            supply: Arc::new(supply),
            last: Arc::default(),
        }
    }

    /// The value of the header [`holdfast_api::TOKEN_KEY`].
    pub(crate) fn header(&self) -> Result<BearerHeader, String> {
        let mut last = self.last.lock();
        match &*last {
            Some((read, header)) if read.elapsed() < TOKEN_CACHE_TTL => Ok(header.clone()),
            _ => Ok(last.insert((Instant::now(), (self.supply)()?)).1.clone()),
        }
    }

    pub(crate) fn clear_cache(&self) {
        *self.last.lock() = None;
    }
}

impl fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenSource").finish_non_exhaustive()
    }
}

/// Reads enough of a token file to detect an oversized token, also in UTF-16.
fn read_token_file(path: &Path) -> std::io::Result<String> {
    holdfast_text::read(std::fs::File::open(path)?.take(4 * TOKEN_BYTES_MAX as u64))
}

fn bearer_header(text: &str) -> Result<BearerHeader, String> {
    let token = text.trim();
    let is_token = (1..=TOKEN_BYTES_MAX).contains(&token.len())
        && token
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let header = BearerHeader::try_from(format!("Bearer {token}"))
        .ok()
        .filter(|_| is_token);
    // Do not mark the header as sensitive. HTTP/2 would then skip header compression, and send the
    // whole token with every call.
    header
        .ok_or_else(|| format!("it must be 1 to {TOKEN_BYTES_MAX} letters, digits and `-_.`, without quotes"))
}
