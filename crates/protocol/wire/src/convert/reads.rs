//! Converts read requests.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_accounts::IdentifierRef;
use holdfast_types::{AccountId, AccountState, Actor, ConsistencyToken, RealmId, Rejection};

use super::accounts::{read_lookup_identifier, read_states};
use super::check::Check;
use super::page::{self, ListParameters, Position};
use super::read_mask::{ReadMask, read_mask};
use super::time;
use crate::v1;

/// The maximum number of names in one BatchGetAccounts.
pub const BATCH_NAMES_MAX: usize = 100;
/// The page size if the request does not set one.
pub const PAGE_SIZE_DEFAULT: usize = 50;
/// The maximum page size.
pub const PAGE_SIZE_MAX: usize = 1_000;

/// How fresh a response must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Freshness {
    /// Whether the read is linearizable, or how stale it may be.
    pub mode: ReadMode,
    /// A log position that the response must reflect, whatever the mode. The node checks that the
    /// token is from this cluster, and reports [`AT_LEAST_TOKEN_FIELD`] if not.
    pub at_least: Option<ConsistencyToken>,
}

/// The request field that the error names if a consistency token belongs to another cluster.
pub const AT_LEAST_TOKEN_FIELD: &str = "consistency.at_least_token";

/// The consistency level of a read, which says what recent changes its response may miss.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReadMode {
    /// The response reflects every change that was acknowledged before the read began.
    #[default]
    Linearizable,
    /// The response may miss changes that were acknowledged within this time before the read.
    /// `None` means unbounded staleness.
    Stale(Option<Duration>),
}

/// Reads how fresh a response must be.
pub(super) fn read_freshness(check: &mut Check, message: Option<v1::Consistency>) -> Freshness {
    use v1::consistency::Mode;
    let Some(message) = message else {
        return Freshness::default();
    };
    let mode = match message.mode {
        None | Some(Mode::Linearizable(_)) => ReadMode::Linearizable,
        Some(Mode::Stale(stale)) => ReadMode::Stale(stale.max_staleness.and_then(|bound| {
            time::read_non_negative_duration(check, "consistency.stale.max_staleness", bound)
        })),
    };
    let mut at_least = None;
    if !message.at_least_token.is_empty() {
        match ConsistencyToken::decode(&message.at_least_token) {
            Ok(token) => at_least = Some(token),
            Err(error) => check.wrong(AT_LEAST_TOKEN_FIELD, error.to_string()),
        }
    }
    Freshness { mode, at_least }
}

/// A parsed GetAccount request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetAccount {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The account that the request addresses.
    pub account: AccountId,
    /// How fresh the response must be.
    pub freshness: Freshness,
    /// The account fields to return.
    pub mask: ReadMask,
}

/// Parses and validates a GetAccount request.
pub fn get_account(message: v1::GetAccountRequest) -> Result<GetAccount, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    let freshness = read_freshness(&mut check, message.consistency);
    let mask = read_mask(&mut check, message.read_mask);
    check.finish(name.map(|(realm, account)| GetAccount {
        realm,
        account,
        freshness,
        mask,
    }))
}

/// A parsed BatchGetAccounts request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchGetAccounts {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The requested accounts.
    pub accounts: Vec<AccountId>,
    /// How fresh the response must be.
    pub freshness: Freshness,
    /// The account fields to return.
    pub mask: ReadMask,
}

/// Parses and validates a BatchGetAccounts request.
pub fn batch_get_accounts(message: v1::BatchGetAccountsRequest) -> Result<BatchGetAccounts, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("parent", &message.parent);
    let accounts = read_account_names(&mut check, realm.as_ref(), &message.names);
    let freshness = read_freshness(&mut check, message.consistency);
    let mask = read_mask(&mut check, message.read_mask);
    check.finish(realm.map(|realm| BatchGetAccounts {
        realm,
        accounts,
        freshness,
        mask,
    }))
}

/// Reads the field `names`, whose accounts must be in this realm.
pub(super) fn read_account_names(
    check: &mut Check,
    realm: Option<&RealmId>,
    names: &[String],
) -> Vec<AccountId> {
    let count = names.len();
    if count == 0 || count > BATCH_NAMES_MAX {
        check.wrong(
            "names",
            format!("must have 1 to {BATCH_NAMES_MAX} names, but has {count}"),
        );
    }
    let mut accounts = Vec::with_capacity(count.min(BATCH_NAMES_MAX));
    let mut seen = BTreeSet::new();
    for (at, name) in names.iter().enumerate().take(BATCH_NAMES_MAX) {
        let field = format!("names[{at}]");
        let Some((its_realm, account)) = check.account_name(&field, name) else {
            continue;
        };
        if realm.is_some_and(|realm| *realm != its_realm) {
            check.wrong(&field, "is not in the realm named by `parent`");
        }
        if !seen.insert(account.clone()) {
            check.wrong(&field, "occurs twice");
        }
        accounts.push(account);
    }
    accounts
}

/// A parsed LookupAccount request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LookupAccount {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The identifier as the user typed it. Its canonical form depends on the realm's rules. Errors
    /// in it are reported for [`LOOKUP_VALUE_FIELD`].
    pub identifier: IdentifierRef,
    /// Whether to find only an identifier that may be used to log in.
    pub login_only: bool,
    /// How fresh the response must be.
    pub freshness: Freshness,
    /// The account fields to return.
    pub mask: ReadMask,
}

/// The request field that the error names if an identifier is malformed and cannot be normalized.
pub const LOOKUP_VALUE_FIELD: &str = "identifier.value";

/// Parses and validates a LookupAccount request.
pub fn lookup_account(message: v1::LookupAccountRequest) -> Result<LookupAccount, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("parent", &message.parent);
    let identifier = check.required("identifier", message.identifier);
    let login_only = identifier
        .as_ref()
        .is_some_and(|identifier| identifier.login_only);
    let identifier =
        identifier.and_then(|identifier| read_lookup_identifier(&mut check, "identifier", identifier));
    let freshness = read_freshness(&mut check, message.consistency);
    let mask = read_mask(&mut check, message.read_mask);
    let lookup = realm.zip(identifier).map(|(realm, identifier)| LookupAccount {
        realm,
        identifier,
        login_only,
        freshness,
        mask,
    });
    check.finish(lookup)
}

/// Reads the maximum size of a page.
pub(super) fn read_page_size(check: &mut Check, size: i32) -> usize {
    match usize::try_from(size) {
        Ok(0) => PAGE_SIZE_DEFAULT,
        Ok(size) => size.min(PAGE_SIZE_MAX),
        Err(_) => {
            check.wrong("page_size", "must not be negative");
            PAGE_SIZE_DEFAULT
        }
    }
}

/// A parsed ListAccounts request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListAccounts {
    /// Which accounts the list contains. Page tokens are valid only for the same parameters.
    pub parameters: ListParameters,
    /// The maximum number of accounts in the response, 1 to [`PAGE_SIZE_MAX`].
    pub page_size: usize,
    /// The end of the previous page. `None` for the first page.
    pub after: Option<Position>,
    /// How fresh the response must be.
    pub freshness: Freshness,
    /// The account fields to return.
    pub mask: ReadMask,
}

/// Parses and validates a ListAccounts request.
pub fn list_accounts(message: v1::ListAccountsRequest) -> Result<ListAccounts, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("parent", &message.parent);
    let page_size = read_page_size(&mut check, message.page_size);
    let states = read_states(&mut check, "states", &message.states);
    let parameters = realm.map(|realm| ListParameters { realm, states });
    let mut after = None;
    if let (Some(parameters), false) = (&parameters, message.page_token.is_empty()) {
        match page::decode(parameters, &message.page_token) {
            Ok(position) => after = Some(position),
            Err(problem) => check.wrong("page_token", problem),
        }
    }
    let freshness = read_freshness(&mut check, message.consistency);
    let mask = read_mask(&mut check, message.read_mask);
    check.finish(parameters.map(|parameters| ListAccounts {
        parameters,
        page_size,
        after,
        freshness,
        mask,
    }))
}

/// A parsed ExportAccounts request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportAccounts {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The requested states.
    pub states: BTreeSet<AccountState>,
    /// How fresh the response must be.
    pub freshness: Freshness,
    /// The account fields to return.
    pub mask: ReadMask,
    /// Whether each account comes with its secrets.
    pub include_secrets: bool,
}

/// Parses and validates an ExportAccounts request.
pub fn export_accounts(message: v1::ExportAccountsRequest) -> Result<ExportAccounts, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("parent", &message.parent);
    let states = read_states(&mut check, "states", &message.states);
    let freshness = read_freshness(&mut check, message.consistency);
    let mask = read_mask(&mut check, message.read_mask);
    // The context is only validated here. The audit log reads the actor and the reason from the
    // message.
    check.actor(message.context);
    check.finish(realm.map(|realm| ExportAccounts {
        include_secrets: message.include_secrets,
        realm,
        states,
        freshness,
        mask,
    }))
}

/// A parsed ExportState request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportState {
    /// How fresh the response must be.
    pub freshness: Freshness,
    /// Who makes the request and why, as the caller states it.
    pub actor: Actor,
    /// Whether the node should keep the exported state on its disk, so that the export can resume.
    pub keep: bool,
    /// Set to resume an export: the UUID of the state that the node has kept, and the last row that
    /// the caller has received.
    pub continued: Option<(uuid::Uuid, bytes::Bytes)>,
}

/// Parses and validates an ExportState request.
pub fn export_state(message: v1::ExportStateRequest) -> Result<ExportState, Rejection> {
    let is_continued = !message.kept_state.is_empty() || !message.after_row.is_empty();
    let name = is_continued
        .then(|| parse_kept_state_id(&message.kept_state))
        .transpose()?;
    let mut check = Check::new();
    let request = ExportState {
        freshness: read_freshness(&mut check, message.consistency),
        actor: check.actor(message.context),
        keep: message.keep,
        continued: name.map(|name| (name, message.after_row)),
    };
    check.finish(Some(request))
}

/// Reads a ReleaseState request, and returns the UUID of the exported state that the node has kept.
pub fn release_state(message: v1::ReleaseStateRequest) -> Result<uuid::Uuid, Rejection> {
    let name = parse_kept_state_id(&message.kept_state)?;
    let mut check = Check::new();
    check.actor(message.context);
    check.finish(Some(name))
}

fn parse_kept_state_id(name: &str) -> Result<uuid::Uuid, Rejection> {
    let violation =
        || holdfast_types::FieldViolation::new("kept_state", "must be the UUID from the header of an export");
    name.parse().map_err(|_| Rejection::Invalid(vec![violation()]))
}

/// A parsed GetRealm request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetRealm {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// How fresh the response must be.
    pub freshness: Freshness,
}

/// Parses and validates a GetRealm request.
pub fn get_realm(message: v1::GetRealmRequest) -> Result<GetRealm, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("name", &message.name);
    let freshness = read_freshness(&mut check, message.consistency);
    check.finish(realm.map(|realm| GetRealm { realm, freshness }))
}
