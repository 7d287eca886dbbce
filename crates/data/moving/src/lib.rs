//! Live migration of accounts from PostgreSQL, the *source*, with a way to roll back.
//!
//! Triggers put the ID of each changed user into a queue. [`Move::run`] rereads those users from a
//! view, and overwrites their accounts. After the cutover, the *switch*, it follows the realm's
//! change feed instead, and passes each change to the operator's SQL function `put_back`. The
//! rollback is called the *return*.
//!
//! All state is in the source, and is committed together with the rows that it describes and with
//! the *fence*, a trigger that rejects writes. So a promoted standby has a state that matches its
//! data. Only `run` changes rows or *opens* the realm for writes. The other commands set a
//! [`Phase`] or fill the queue, and wait.
//!
//! ```text
//!             switch           run            run
//! Mirroring ---------> Fenced -----> Opening -----> Switched
//!   ^   ^    gives up    |              ^              | back
//!   |   +----------------+     gives up |              v
//!   +-----------------------------------+---------- Closing
//! ```
//!
//! The fence is enabled before the realm is opened, and disabled after the realm is closed. Closing
//! changes the realm's etag, so a delayed request to open it fails. A promoted standby may lack the
//! fence, so it rejects writes until the realm has been closed again.
//!
//! The crate prints nothing. Its errors are written for users of `holdfast move`.
#![forbid(unsafe_code)]
#![warn(clippy::print_stderr, clippy::print_stdout)]

mod ban_flag;
mod catalog;
mod check;
mod comparing;
mod encoding;
mod fence;
mod force;
mod hidden;
mod ids;
mod importer;
mod loader;
mod merged;
mod pooler;
mod problems;
mod protected;
mod purged;
mod put_back;
mod queue;
mod realm;
mod released;
mod restrictions;
mod run;
mod session;
mod settings;
mod settle;
mod setup;
mod state;
mod status;
mod steps;
mod timeline;
mod verify;
mod view;
mod withheld;

use std::path::Path;
use std::time::Duration;

use holdfast_client::{CallOptions, Client};
use holdfast_external::{AttemptError, Error, ErrorKind, Notify, PostgresServer};
use parking_lot::Mutex;

pub use self::check::{Finding, MoveCheckReport};
pub use self::force::ForcedRollbackReport;
pub use self::loader::Loader;
pub use self::problems::Problem;
use self::settings::Settings;
pub use self::settle::Side;
pub use self::state::Phase;
pub use self::status::Status;
pub use self::verify::VerificationReport;
pub use self::view::Rows;

/// The polling interval for the source's state and queue.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The result of work that may succeed if it is tried again.
type RetryableResult<T> = Result<T, AttemptError>;

/// A callback that receives the number of processed users, and the estimated total.
pub type Progress<'p> = &'p dyn Fn(u64, u64);

/// A move between one database and one realm.
pub struct Move {
    settings: Settings,
    server: PostgresServer,
    client: Client,
    /// The realm's resource name, `realms/{realm}`.
    realm: String,
    call: CallOptions,
    notify: Notify,
    /// The last warning about the fence, so that it is not printed twice.
    warned: Mutex<Option<String>>,
}

impl Move {
    /// Reads the settings in `file`. Does not connect yet. `realm` is `realms/{realm}`.
    pub fn new(
        file: &Path,
        client: Client,
        realm: String,
        call: CallOptions,
        notify: Notify,
    ) -> Result<Self, Error> {
        let settings = Settings::read(file)?;
        let server = PostgresServer::at(&settings.source, "`source`")?;
        Ok(Move {
            settings,
            server,
            client,
            realm,
            call,
            notify,
            warned: Mutex::default(),
        })
    }
}

/// Runs a command once, and turns a transient failure into an error that suggests a retry.
async fn without_retry<T>(
    work: std::pin::Pin<Box<impl Future<Output = RetryableResult<T>>>>,
) -> Result<T, Error> {
    work.await.map_err(|trouble| match trouble {
        AttemptError::Lasting(error) => error,
        AttemptError::Passing(why) => Error::new(ErrorKind::Unavailable, why).hint(
            "it is safe to retry the command; `holdfast move status` shows which side takes the writes",
        ),
    })
}

/// An error for a command that the state of the move does not allow.
fn refusal(why: impl Into<String>, hint: impl Into<String>) -> AttemptError {
    Error::new(ErrorKind::Conflict, why).hint(hint).into()
}

/// The SQLSTATE, if one user's data may have caused this error in the view or in `put_back`.
fn data_error_sqlstate(error: &tokio_postgres::Error) -> Option<&str> {
    // The SQLSTATE classes: cardinality violation, data exception, program limit, PL/pgSQL error.
    let is_of_value = |state: &&str| matches!(state.get(..2), Some("21" | "22" | "54" | "P0"));
    error
        .code()
        .map(tokio_postgres::error::SqlState::code)
        .filter(is_of_value)
}

/// Converts an error of the view or of `put_back`. PostgreSQL's message is dropped if it may quote
/// a value, which could be a secret.
fn redact_error(error: tokio_postgres::Error) -> AttemptError {
    match data_error_sqlstate(&error) {
        Some(state) => Error::invalid(format!(
            "a user's value causes the error {state}, which PostgreSQL's log explains"
        ))
        .into(),
        None => error.into(),
    }
}

/// The message and the hint of a failure, in one line.
fn message_with_hint(trouble: &AttemptError) -> String {
    match trouble {
        AttemptError::Lasting(Error {
            message,
            hint: Some(hint),
            ..
        }) => format!("{message}; {hint}"),
        AttemptError::Lasting(Error { message, .. }) | AttemptError::Passing(message) => message.clone(),
    }
}
