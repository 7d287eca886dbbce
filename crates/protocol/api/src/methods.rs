//! The public methods, with all that the protocol declares about them.
//!
//! Each method has the option `method_rules` (`proto/holdfast/v1/method_rules.proto`). From it,
//! the build script makes a static [`Method`], such as [`GET_ACCOUNT`], and implements [`Rpc`] for
//! the method's request. Nodes and clients keep no lists of methods themselves.
//!
//! Code that needs an item for each method passes a macro to
//! [`for_each_unary_method`](crate::for_each_unary_method). The macro is called with the method's
//! [`Route`], its names in [`v1`], and its comment:
//!
//! ```text
//! CurrentNode get_account(GetAccountRequest) -> GetAccountResponse,
//!     account_service_client::AccountServiceClient, " Reads one account."
//! ```

use std::time::Duration;

use holdfast_types::{RealmId, Role};
use prost::Message;

use crate::v1;
pub use crate::v1::method_rules::{Audit, Effect, Permit, Route};
pub use crate::v1::service_rules::Port;

/// A public method. Its enum fields never have the value `Unspecified`.
#[derive(Debug)]
pub struct Method {
    /// The method's path without the leading slash, such as
    /// `holdfast.v1.AccountService/GetAccount`.
    pub name: &'static str,
    /// The method's index in [`ALL`]. It differs between releases.
    pub number: usize,
    /// Whether the method's requests or responses are streams.
    pub is_stream: bool,
    /// The port that serves the method.
    pub port: Port,
    /// What the method changes, which decides whether a retry is safe.
    pub effect: Effect,
    /// Which node executes the method's calls.
    pub route: Route,
    /// The admission control permit that a call needs.
    pub permit: Permit,
    /// The default time limit, for calls that set no deadline.
    pub deadline: Duration,
    /// The upper bound on the time limit of any call.
    pub deadline_max: Duration,
    /// Who may call the method.
    pub callers: Callers,
    /// Which of the method's calls are recorded in the audit log.
    pub audit: Audit,
    /// Whether [`BATCH`] can carry the method's calls.
    pub is_batchable: bool,
}

impl Method {
    /// The full name of the method's service, and the method's own name.
    pub fn service_and_verb(&self) -> (&'static str, &'static str) {
        self.name.split_once('/').expect("a path has a slash")
    }

    /// Whether the method is served on the client port, like all methods about accounts.
    pub fn is_on_client_port(&self) -> bool {
        self.port == Port::Client
    }

    /// Whether the method's calls have request IDs, which make them idempotent. Import streams are
    /// excluded, because they have their own mechanism for resuming.
    pub fn has_request_id(&self) -> bool {
        self.effect == Effect::Once && !self.is_stream
    }

    /// Whether the method reads replicated data. This excludes status reads, which are local to a
    /// node and need no admission permit.
    pub fn reads(&self) -> bool {
        self.effect == Effect::Read && self.permit != Permit::None
    }

    /// Whether the method's calls should finish quickly. False for streams, which stay open as long
    /// as the caller wants, and for membership changes, which wait until the data is copied.
    pub fn is_short_lived(&self) -> bool {
        matches!(self.permit, Permit::Read | Permit::Write)
    }
}

/// Who may call a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Callers {
    /// All callers, even those without a role.
    All,
    /// Callers with one of these roles, and operators. The role with the fewest rights comes first.
    With(&'static [Role]),
}

impl Callers {
    /// Whether a caller with this role may call the method.
    pub fn include(self, role: Role) -> bool {
        match self {
            Callers::All => true,
            Callers::With(roles) => role == Role::Operator || roles.contains(&role),
        }
    }
}

/// The request of a public method.
pub trait Rpc: Message {
    /// The method of this request.
    const METHOD: &'static Method;

    /// The request's field `request_id`, if it has one.
    fn request_id_mut(&mut self) -> Option<&mut String> {
        None
    }

    /// The request's field `consistency`, if it has one.
    fn consistency_mut(&mut self) -> Option<&mut Option<v1::Consistency>> {
        None
    }

    /// The realm that the request addresses. It is taken from the fields `parent` and `name`, or
    /// else from the name of the request's `account` or `realm`. All other resource names in a
    /// request must be in this realm.
    fn realm(&self) -> Option<RealmId>;

    /// How many requests this one counts as: the length of a batch, otherwise 1.
    fn weight(&self) -> usize {
        1
    }
}

/// The realm that these resource names share. Empty names are ignored. `None` if they name no
/// realm, or different realms.
pub fn realm_of(names: &[&str]) -> Option<RealmId> {
    let named = names.iter().filter(|name| !name.is_empty());
    let mut realms = named.map(|name| name.strip_prefix("realms/")?.split('/').next());
    let first = realms.next()??;
    realms
        .all(|other| other == Some(first))
        .then(|| RealmId::new(first).ok())?
}

include!(concat!(env!("OUT_DIR"), "/methods.rs"));
