//! Moves accounts in from a live PostgreSQL, the *source*, and out again.
//!
//! Triggers put the ID of each changed user into a queue. [`Move::run`] reads those users again
//! from a view, and makes their accounts equal. After the switch it follows the realm's changes
//! instead, and hands them to the team's function `put_back`.
//!
//! All state is in the source, and changes in the same transaction as the fence and the rows that
//! it describes. So a standby that takes over has a state that fits its data. Only `run` changes
//! rows or opens the realm. The other commands set a [`Phase`] or fill the queue, and wait.
//!
//! ```text
//!             switch           run            run
//! Mirroring ---------> Fenced -----> Opening -----> Switched
//!   ^   ^    gives up    |              ^              | back
//!   |   +----------------+     gives up |              v
//!   +-----------------------------------+---------- Closing
//! ```
//!
//! The fence is raised before the realm is opened, and lifted after it is closed. Closing changes
//! the realm's etag, so a delayed request to open it fails. A promoted standby may lack the fence,
//! so it refuses writes until the realm has been closed again.
//!
//! The crate prints nothing. Its errors are written for users of `holdfast move`.
#![forbid(unsafe_code)]
#![warn(clippy::print_stderr, clippy::print_stdout)]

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
use holdfast_sinks::{Error, ErrorKind, Notify, PostgresServer, Trouble};
use parking_lot::Mutex;

pub use self::check::{Checked, Finding};
pub use self::force::Forced;
pub use self::loader::Loader;
pub use self::problems::Problem;
use self::settings::Settings;
pub use self::settle::Side;
pub use self::state::Phase;
pub use self::status::Status;
pub use self::verify::Verified;
pub use self::view::Rows;

/// The pause between two looks at the source's state or queue.
const POLL: Duration = Duration::from_millis(50);

/// The result of work that may succeed if it is tried again.
type Attempt<T> = Result<T, Trouble>;

/// Gets the number of users that are done, and an estimate of all.
pub type Progress<'p> = &'p dyn Fn(u64, u64);

/// A move between one database and one realm.
pub struct Move {
    settings: Settings,
    server: PostgresServer,
    client: Client,
    /// `realms/{realm}`.
    realm: String,
    call: CallOptions,
    notify: Notify,
    /// The warning about the fence that still holds.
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

/// Does work that is not repeated.
async fn once<T>(work: std::pin::Pin<Box<impl Future<Output = Attempt<T>>>>) -> Result<T, Error> {
    work.await.map_err(|trouble| match trouble {
        Trouble::Lasting(error) => error,
        Trouble::Passing(why) => Error::new(ErrorKind::Unavailable, why).hint(
            "it is safe to repeat the command; `holdfast move status` shows which side takes the writes",
        ),
    })
}

/// The state of the move does not allow something.
fn refusal(why: impl Into<String>, hint: impl Into<String>) -> Trouble {
    Error::new(ErrorKind::Conflict, why).hint(hint).into()
}

/// The SQLSTATE of an error that a user's value may cause in the team's view or function.
fn state_of_value(error: &tokio_postgres::Error) -> Option<&str> {
    // Classes of errors, in this order: too many rows, data, limits, PL/pgSQL.
    let is_of_value = |state: &&str| matches!(state.get(..2), Some("21" | "22" | "54" | "P0"));
    error
        .code()
        .map(tokio_postgres::error::SqlState::code)
        .filter(is_of_value)
}

/// The trouble with the team's view or function. Some messages repeat a value, which may be a
/// secret.
fn without_values(error: tokio_postgres::Error) -> Trouble {
    match state_of_value(&error) {
        Some(state) => Error::invalid(format!(
            "a user's value causes the error {state}, which PostgreSQL's log explains"
        ))
        .into(),
        None => error.into(),
    }
}

/// A trouble with its hint, in one line.
fn told(trouble: &Trouble) -> String {
    match trouble {
        Trouble::Lasting(Error {
            message,
            hint: Some(hint),
            ..
        }) => format!("{message}; {hint}"),
        Trouble::Lasting(Error { message, .. }) | Trouble::Passing(message) => message.clone(),
    }
}
