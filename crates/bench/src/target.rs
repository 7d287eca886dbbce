//! The interface between the generator and the driver of a store.
//!
//! A driver returns what it found. The generator checks it, in the same way for every store. A
//! driver retries only if the client library it uses does so for every application.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::record::Record;

/// A store under load. It creates one [`Session`] for each client.
pub trait Store: Send + Sync + 'static {
    /// One client's connection to the store.
    type Session: Session;

    /// The store's name in result tables, such as `holdfast`.
    fn name(&self) -> &str;

    /// How the store is reached, for the report: connections, driver settings, versions.
    fn settings(&self) -> BTreeMap<String, String>;

    /// Creates the session of client number `client`. It is fully connected, so that its first call
    /// has nothing left to set up. Clients may share connections if that is best practice for the
    /// store's client library.
    fn session(&self, client: usize) -> impl Future<Output = Result<Self::Session, Failure>> + Send;

    /// Creates the table or collection for the sessions of [`Session::login`], unless it exists.
    fn declare_sessions(&self) -> impl Future<Output = Result<(), Failure>> + Send {
        std::future::ready(Ok(()))
    }
}

/// One client of a store. It makes one call at a time.
pub trait Session: Send + 'static {
    /// Creates an account with its two unique identifiers. Returns its version, which is 1 unless
    /// the store counts differently. If the account or one of its identifiers exists already, the
    /// failure is [`Class::Refused`].
    fn create(&mut self, record: Record) -> impl Future<Output = Result<u64, Failure>> + Send;

    /// Replaces the payload if the account still has this version.
    fn update(&mut self, change: Change<'_>) -> impl Future<Output = Result<Updated, Failure>> + Send;

    /// Replaces the payload without checking the account's version. If the account does not exist,
    /// the failure is [`Class::Missing`]. By default, the store cannot do this.
    fn overwrite(&mut self, id: &str, payload: Vec<u8>) -> impl Future<Output = Result<(), Failure>> + Send {
        let bytes = payload.len();
        let what = format!("this store cannot give {id} a payload of {bytes} bytes without a version check");
        std::future::ready(Err(Failure::new(Class::Unsupported, what)))
    }

    /// Reads an account by id, linearizably if the store can. `None` if it does not exist.
    fn get(&mut self, id: &str) -> impl Future<Output = Result<Option<Found>, Failure>> + Send;

    /// Reads the account with this email, linearizably if the store can. `None` if there is none.
    fn lookup(&mut self, email: &str) -> impl Future<Output = Result<Option<Found>, Failure>> + Send;

    /// Like [`Session::get`], but the driver may combine concurrent reads of all clients in this
    /// process into one batch. By default, it is a normal get.
    fn gathered_get(&mut self, id: &str) -> impl Future<Output = Result<Option<Found>, Failure>> + Send {
        self.get(id)
    }

    /// Like [`Session::create`], but the driver may combine concurrent creates of all clients in
    /// this process into one batch. By default, it is a normal create.
    fn gathered_create(&mut self, record: Record) -> impl Future<Output = Result<u64, Failure>> + Send {
        self.create(record)
    }

    /// Reads what a login with this email needs, with the password hash, linearizably if the store
    /// can. Returns the account's id, or `None` if there is no account. By default, the store
    /// cannot do this.
    fn login_record(&mut self, email: &str) -> impl Future<Output = Result<Option<String>, Failure>> + Send {
        let what = format!("this store has no login records, so none for {email}");
        std::future::ready(Err(Failure::new(Class::Unsupported, what)))
    }

    /// Like [`Session::login_record`], but the driver may combine concurrent reads of all clients
    /// in this process into one batch. By default, it is a normal read.
    fn gathered_login_record(
        &mut self,
        email: &str,
    ) -> impl Future<Output = Result<Option<String>, Failure>> + Send {
        self.login_record(email)
    }

    /// Reads the login record, records a success, and stores a session. Each call waits for the one
    /// before it. Returns `None` if no account with this email has logged in before.
    /// By default, the store cannot do this.
    fn login(
        &mut self,
        login: Login,
    ) -> impl Future<Output = Result<Option<LoginResponseSummary>, Failure>> + Send {
        let what = format!("this store cannot record a login of {}", login.email);
        std::future::ready(Err(Failure::new(Class::Unsupported, what)))
    }

    /// Returns the id of the account that has this session, unless it has ended. The driver may
    /// combine the calls of all clients. By default, the store cannot do this.
    fn check_session(&mut self, key: &str) -> impl Future<Output = Result<Option<String>, Failure>> + Send {
        let what = format!("this store cannot check the session {key}");
        std::future::ready(Err(Failure::new(Class::Unsupported, what)))
    }

    /// Restarts the idle timeout of a session. The driver may combine the calls of all clients.
    /// Returns `false` if the session has ended. By default, the store cannot do this.
    fn extend_session(
        &mut self,
        extension: Extension<'_>,
    ) -> impl Future<Output = Result<bool, Failure>> + Send {
        let what = format!("this store cannot extend the session {}", extension.key);
        std::future::ready(Err(Failure::new(Class::Unsupported, what)))
    }

    /// Like [`Session::get`], but batched or unbatched in the same way as the driver's session
    /// checks.
    fn get_like_session_check(
        &mut self,
        id: &str,
    ) -> impl Future<Output = Result<Option<Found>, Failure>> + Send {
        self.gathered_get(id)
    }

    /// Records a first login, dated long ago, for each of these accounts, as fast as the store can.
    /// By default, the store cannot do this.
    fn first_logins(&mut self, ids: Vec<String>) -> impl Future<Output = Result<(), Failure>> + Send {
        let what = format!("this store cannot record logins of {} accounts", ids.len());
        std::future::ready(Err(Failure::new(Class::Unsupported, what)))
    }

    /// Returns the first page of accounts whose email has this prefix. By default, the store cannot
    /// do this.
    fn search(&mut self, prefix: &str) -> impl Future<Output = Result<SearchPage, Failure>> + Send {
        let what = format!("this store cannot search for emails that begin with {prefix}");
        std::future::ready(Err(Failure::new(Class::Unsupported, what)))
    }

    /// Stores a batch of accounts in the fastest way that is as durable as a create. Batches have a
    /// few hundred accounts by default.
    fn import(
        &mut self,
        records: Vec<Record>,
        existing: ExistingAccountPolicy,
    ) -> impl Future<Output = Result<(), Failure>> + Send;
}

/// A login with the right password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// The email of the account.
    pub email: String,
    /// The key of the new session.
    pub session_key: String,
    /// The value of the new session.
    pub session_value: Vec<u8>,
    /// Whether the driver may combine its calls with those of other clients.
    pub is_gathered: bool,
}

/// The result of a login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginResponseSummary {
    /// The id of the account.
    pub account: String,
    /// The version of the new session, or 0 if the store can extend sessions without a version.
    pub version: u64,
}

/// A request to extend a session, with what an application knows from checking that session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extension<'a> {
    /// The id of the session's account.
    pub account: &'a str,
    /// The session's key.
    pub key: &'a str,
    /// See [`LoginResponseSummary::version`].
    pub version: u64,
    /// The session's idle timeout.
    pub lifetime: Duration,
}

/// A new payload for an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change<'a> {
    /// Id of the account.
    pub id: &'a str,
    /// The version that the account must still have.
    pub version: u64,
    /// The new payload.
    pub payload: Vec<u8>,
}

/// The result of an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Updated {
    /// The update was applied. This is the new version.
    To(u64),
    /// The account had another version.
    Conflict {
        /// The current version, if the store returned it with the conflict. Otherwise the generator
        /// reads it.
        current: Option<u64>,
    },
}

/// An account returned by a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The account's id, taken from the stored record and not from the request.
    pub id: String,
    /// The account's version.
    pub version: u64,
    /// Size of the account's payload in bytes.
    pub payload_bytes: usize,
}

/// The first page of a search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SearchPage {
    /// Ids of the accounts, taken from the stored records.
    pub ids: Vec<String>,
    /// Whether further pages may have more accounts.
    pub has_more: bool,
}

/// What an import does with an account that exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExistingAccountPolicy {
    /// The import fails.
    Refuse,
    /// The import keeps the account unchanged.
    Keep,
}

/// Why an operation failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// Kind of failure.
    pub class: Class,
    /// Message for people. The result shows the first of each class.
    pub message: String,
}

impl Failure {
    /// A failure of this class.
    pub fn new(class: Class, message: impl Into<String>) -> Self {
        Failure {
            class,
            message: message.into(),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.class, self.message)
    }
}

impl std::error::Error for Failure {}

/// The kinds of failure, which are counted separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Class {
    /// The store refused the request: the account exists, an identifier is taken, or the request is
    /// invalid.
    Refused,
    /// An account that should exist does not.
    Missing,
    /// The response was wrong: another account, or a wrong payload size.
    WrongAnswer,
    /// The store was overloaded and asked to retry later.
    Overloaded,
    /// The store was not reachable, and nothing was changed.
    Unavailable,
    /// The outcome is unknown, because the deadline passed or the connection broke.
    Unknown,
    /// An update conflicted with others again and again.
    Contended,
    /// The store does not support this operation.
    Unsupported,
    /// Any other failure, caused by a bug in the store or its driver.
    Other,
}

impl Class {
    /// The name of this failure class in results.
    pub fn name(self) -> &'static str {
        match self {
            Class::Refused => "refused",
            Class::Missing => "missing",
            Class::WrongAnswer => "wrong_answer",
            Class::Overloaded => "overloaded",
            Class::Unavailable => "unavailable",
            Class::Unknown => "unknown",
            Class::Contended => "contended",
            Class::Unsupported => "unsupported",
            Class::Other => "other",
        }
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
