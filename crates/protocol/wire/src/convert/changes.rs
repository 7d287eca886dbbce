//! Converts the requests of ChangeService, and changes for its responses.

use std::collections::BTreeSet;

use holdfast_accounts::{
    ChangeEvent, ChangeKind, LoginDetails, SessionEndCause, is_collection_name, search_field,
};
use holdfast_types::{
    Account, AccountId, AccountState, ConsistencyToken, Millis, PreviousChangeLocation, RealmId, Rejection,
};

use super::accounts::{self, account_name};
use super::check::Check;
use super::cursor::{self, Cursor};
use super::reads::{Freshness, read_freshness, read_page_size};
use super::{opaque, time};
use crate::v1;

/// The fields of an account that a change can name, besides single attributes and collections.
const CHANGE_FIELDS: [&str; 15] = [
    "attributes",
    "consents",
    "credentials",
    "deletion",
    "display_name",
    "identifiers",
    "items",
    "labels",
    "legal_holds",
    "locale",
    "merged_into",
    "restrictions",
    "secure_time",
    "sessions",
    "time_zone",
];

/// Maximum number of fields in a filter. The node keeps them in memory while the stream is open.
const FILTER_FIELDS_MAX: usize = 1_000;

/// The request field that the error names if a cursor belongs to another cluster.
pub const CURSOR_FIELD: &str = "cursor";
/// The request field that the error names if a consistency token belongs to another cluster.
pub const CONSISTENCY_TOKEN_FIELD_NAME: &str = "consistency_token";

/// A parsed WatchAccounts request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchAccounts {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// Where the stream begins.
    pub start: Start,
    /// Which changes the stream delivers.
    pub filter: Filter,
    /// Whether each change comes with the account.
    pub include_accounts: bool,
    /// Whether the accounts that are sent with the changes include their secrets.
    pub include_secrets: bool,
    /// Name of the consumer; may be empty.
    pub consumer: String,
}

/// Where a stream begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Start {
    /// The stream begins with the next change.
    Now,
    /// The stream begins after this position. The node checks that the cursor belongs to this
    /// cluster, and reports [`CURSOR_FIELD`] if not.
    Cursor(Cursor),
    /// The stream begins after the position of this token. The node checks that the token belongs
    /// to this cluster, and reports [`CONSISTENCY_TOKEN_FIELD_NAME`] if not.
    Token(ConsistencyToken),
    /// The stream begins with the first change at or after this time.
    Time(Millis),
    /// The stream begins with a snapshot of all accounts.
    Snapshot,
}

/// Selects the changes that a stream delivers. An empty set matches everything.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Filter {
    /// The kinds of change to deliver.
    pub kinds: BTreeSet<ChangeKind>,
    /// Only changes of one of these fields are delivered.
    pub fields: BTreeSet<String>,
    /// Only changes of accounts that are now in one of these states are delivered.
    pub states: BTreeSet<AccountState>,
    /// Whether changes of items are included.
    pub items: bool,
    /// Whether login events are included. The digest leaves this out, so that a consumer can turn
    /// them on, or give them up after it has missed some, without a new snapshot.
    pub logins: bool,
}

impl Filter {
    /// A hash of the filter. Cursors contain it, so a cursor is valid only with the same filter.
    pub(super) fn digest(&self) -> [u8; 8] {
        let mut hasher = blake3::Hasher::new();
        for kind in &self.kinds {
            hasher
                .update(b"/k/")
                .update(kind_to_message(*kind).as_str_name().as_bytes());
        }
        for field in &self.fields {
            hasher.update(b"/f/").update(field.as_bytes());
        }
        for state in &self.states {
            hasher.update(b"/s/").update(state.name().as_bytes());
        }
        if self.items {
            hasher.update(b"/i");
        }
        opaque::digest(&hasher.finalize())
    }

    /// Whether the filter matches accounts in this state, so that the initial snapshot includes
    /// them.
    pub fn has_state(&self, state: AccountState) -> bool {
        self.states.is_empty() || self.states.contains(&state)
    }

    /// Whether the stream delivers this change, given the account's current `state`. A change that
    /// may have altered the state always passes the state filter. Otherwise a client would not
    /// learn that an account no longer matches.
    pub fn matches_change(&self, change: &ChangeEvent, state: AccountState) -> bool {
        let alters_state = match change.kind {
            ChangeKind::LoggedIn
            | ChangeKind::LoginFailed
            | ChangeKind::SessionEnded
            | ChangeKind::SessionsEnded => {
                return self.logins && (self.kinds.is_empty() || self.kinds.contains(&change.kind));
            }
            ChangeKind::ItemsChanged if !self.items => return false,
            ChangeKind::ItemsChanged => false,
            ChangeKind::Updated
            | ChangeKind::IdentifiersChanged
            | ChangeKind::CredentialsChanged
            | ChangeKind::IdentifierDisplaced
            | ChangeKind::IdentifierReleased
            | ChangeKind::VerificationRequested => change.fields.iter().any(|field| field == "restrictions"),
            ChangeKind::Created
            | ChangeKind::DeletionRequested
            | ChangeKind::Undeleted
            | ChangeKind::Purged
            | ChangeKind::Merged
            | ChangeKind::MergeUndone => true,
        };
        let named = |field: &String| {
            self.fields.contains(field)
                || field
                    .split_once('.')
                    .is_some_and(|(group, _)| self.fields.contains(group))
        };
        (self.kinds.is_empty() || self.kinds.contains(&change.kind))
            && (self.fields.is_empty() || change.fields.iter().any(named))
            && (alters_state || self.has_state(state))
    }
}

/// Parses and validates a WatchAccounts request.
pub fn watch_accounts(message: v1::WatchAccountsRequest) -> Result<WatchAccounts, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("parent", &message.parent);
    let (kinds, fields) = (
        read_kinds(&mut check, &message.kinds),
        read_field_filter(&mut check, message.fields),
    );
    let names_items =
        kinds.contains(&ChangeKind::ItemsChanged) || fields.iter().any(|field| field.starts_with("items"));
    let filter = Filter {
        items: message.include_items || names_items,
        logins: message.include_logins || kinds.iter().any(|kind| kind.is_login_event()),
        kinds,
        fields,
        states: match &message.states[..] {
            [] => BTreeSet::new(),
            states => accounts::read_states(&mut check, "states", states),
        },
    };
    let start = read_stream_start(&mut check, &filter, message.start);
    let consumer = message.consumer;
    if !consumer.is_empty() && !is_consumer_name(&consumer) {
        check.wrong(
            "consumer",
            "must be 1 to 63 lower-case letters, digits, `-` and `_`, or empty",
        );
    }
    // The context is only validated here. The audit log reads the actor and the reason from the
    // message.
    check.actor(message.context);
    let watch = realm.zip(start).map(|(realm, start)| WatchAccounts {
        realm,
        start,
        filter,
        include_accounts: message.include_accounts,
        include_secrets: message.include_secrets,
        consumer,
    });
    if message.include_secrets && !message.include_accounts {
        check.wrong("include_secrets", "requires include_accounts");
    }
    check.finish(watch)
}

/// Whether a consumer may have this name.
pub(super) fn is_consumer_name(name: &str) -> bool {
    let is_allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'_');
    (1..=63).contains(&name.len()) && name.bytes().all(is_allowed)
}

fn read_stream_start(
    check: &mut Check,
    filter: &Filter,
    start: Option<v1::watch_accounts_request::Start>,
) -> Option<Start> {
    use v1::watch_accounts_request::Start as Asked;
    match start {
        None => Some(Start::Now),
        Some(Asked::Cursor(bytes)) => Cursor::decode(filter, &bytes)
            .map(Start::Cursor)
            .map_err(|wrong| check.wrong(CURSOR_FIELD, wrong))
            .ok(),
        Some(Asked::ConsistencyToken(bytes)) => ConsistencyToken::decode(&bytes)
            .map(Start::Token)
            .map_err(|wrong| check.wrong(CONSISTENCY_TOKEN_FIELD_NAME, wrong.to_string()))
            .ok(),
        Some(Asked::StartTime(time)) => time::read_timestamp_ms(check, "start_time", time).map(Start::Time),
        Some(Asked::Snapshot(_)) => Some(Start::Snapshot),
    }
}

fn read_kinds(check: &mut Check, kinds: &[i32]) -> BTreeSet<ChangeKind> {
    let mut read = BTreeSet::new();
    for (at, kind) in kinds.iter().enumerate() {
        let kind = match v1::ChangeKind::try_from(*kind) {
            Ok(v1::ChangeKind::Created) => ChangeKind::Created,
            Ok(v1::ChangeKind::Updated) => ChangeKind::Updated,
            Ok(v1::ChangeKind::IdentifiersChanged) => ChangeKind::IdentifiersChanged,
            Ok(v1::ChangeKind::DeletionRequested) => ChangeKind::DeletionRequested,
            Ok(v1::ChangeKind::Undeleted) => ChangeKind::Undeleted,
            Ok(v1::ChangeKind::Purged) => ChangeKind::Purged,
            Ok(v1::ChangeKind::CredentialsChanged) => ChangeKind::CredentialsChanged,
            Ok(v1::ChangeKind::IdentifierDisplaced) => ChangeKind::IdentifierDisplaced,
            Ok(v1::ChangeKind::IdentifierReleased) => ChangeKind::IdentifierReleased,
            Ok(v1::ChangeKind::VerificationRequested) => ChangeKind::VerificationRequested,
            Ok(v1::ChangeKind::Merged) => ChangeKind::Merged,
            Ok(v1::ChangeKind::MergeUndone) => ChangeKind::MergeUndone,
            Ok(v1::ChangeKind::ItemsChanged) => ChangeKind::ItemsChanged,
            Ok(v1::ChangeKind::LoggedIn) => ChangeKind::LoggedIn,
            Ok(v1::ChangeKind::LoginFailed) => ChangeKind::LoginFailed,
            Ok(v1::ChangeKind::SessionEnded) => ChangeKind::SessionEnded,
            Ok(v1::ChangeKind::SessionsEnded) => ChangeKind::SessionsEnded,
            Ok(v1::ChangeKind::Unspecified | v1::ChangeKind::Snapshot) | Err(_) => {
                let rule = "must be CREATED, UPDATED, IDENTIFIERS_CHANGED, IDENTIFIER_DISPLACED, \
                            IDENTIFIER_RELEASED, VERIFICATION_REQUESTED, CREDENTIALS_CHANGED, \
                            DELETION_REQUESTED, UNDELETED, PURGED, MERGED, MERGE_UNDONE, ITEMS_CHANGED, \
                            LOGGED_IN, LOGIN_FAILED, SESSION_ENDED or SESSIONS_ENDED";
                check.wrong(format!("kinds[{at}]"), rule);
                continue;
            }
        };
        read.insert(kind);
    }
    read
}

fn read_field_filter(check: &mut Check, fields: Vec<String>) -> BTreeSet<String> {
    if fields.len() > FILTER_FIELDS_MAX {
        check.wrong("fields", format!("must have at most {FILTER_FIELDS_MAX} names"));
        return BTreeSet::new();
    }
    for (at, field) in fields.iter().enumerate() {
        let wrong = if field.starts_with("attributes.") {
            search_field(field).err().map(str::to_owned)
        } else {
            let is_known = CHANGE_FIELDS.contains(&field.as_str())
                || field.strip_prefix("items.").is_some_and(is_collection_name);
            (!is_known).then(|| {
                format!(
                    "must be attributes.NAME, items.COLLECTION or one of {}",
                    CHANGE_FIELDS.join(", ")
                )
            })
        };
        if let Some(wrong) = wrong {
            check.wrong(format!("fields[{at}]"), wrong);
        }
    }
    fields.into_iter().collect()
}

/// A parsed ListAccountChanges request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListAccountChanges {
    /// The resource name of the list. Page tokens are valid only for the same name.
    pub name: String,
    /// Whether to list the changes of the account's items instead of those of the account itself.
    pub of_items: bool,
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The account that the request addresses.
    pub account: AccountId,
    /// The maximum number of changes in the response.
    pub page_size: usize,
    /// Where the page begins. `None`: with the newest change.
    pub place: Option<PreviousChangeLocation>,
    /// How fresh the response must be.
    pub freshness: Freshness,
}

/// Parses and validates a ListAccountChanges request.
pub fn list_account_changes(message: v1::ListAccountChangesRequest) -> Result<ListAccountChanges, Rejection> {
    let mut check = Check::new();
    let named = match message.of_items {
        true => check.item_owner_name("name", &message.name),
        false => check.account_name("name", &message.name),
    };
    let page_size = read_page_size(&mut check, message.page_size);
    let name = if message.of_items {
        format!("{}/collections", message.name)
    } else {
        message.name
    };
    let mut place = None;
    if !message.page_token.is_empty() {
        match cursor::decode_history_page_token(&name, &message.page_token) {
            Ok(found) => place = Some(found),
            Err(problem) => check.wrong("page_token", problem),
        }
    }
    let freshness = read_freshness(&mut check, message.consistency);
    check.finish(named.map(|(realm, account)| ListAccountChanges {
        name,
        of_items: message.of_items,
        realm,
        account,
        page_size,
        place,
        freshness,
    }))
}

/// Converts a change for a response. `time`: when it took effect.
pub fn to_message(realm: &RealmId, time: Millis, change: ChangeEvent) -> v1::AccountChange {
    let kinds = change.identifier_kinds.into_iter();
    v1::AccountChange {
        secrets: None,
        login: change.login.map(|details| login_to_message(*details)),
        import_id: change.actor.import.map_or_else(String::new, |id| id.to_string()),
        name: account_name(realm, &change.account),
        revision: change.revision,
        change_time: Some(time::timestamp(time)),
        kind: kind_to_message(change.kind).into(),
        fields: change.fields,
        items: change
            .items
            .into_iter()
            .map(|item| v1::ItemChange {
                collection: item.place.collection,
                key: item.place.key,
                deleted: item.deleted,
            })
            .collect(),
        caller: change
            .caller
            .map_or_else(String::new, |caller| caller.as_str().to_owned()),
        identifier_kinds: kinds
            .map(|kind| accounts::identifier_kind_to_message(kind).into())
            .collect(),
        context: Some(v1::RequestContext {
            actor: change.actor.actor,
            reason: change.actor.reason,
            trace_id: change.actor.trace_id,
        }),
        request_id: change
            .request_id
            .map_or_else(String::new, |request_id| request_id.to_string()),
        account: None,
        other_account: change
            .other_account
            .map_or_else(String::new, |other| account_name(realm, &other)),
    }
}

/// Converts the details of a login event. The caller adds `event_id`.
fn login_to_message(details: LoginDetails) -> v1::LoginEvent {
    use v1::SessionEndCause as Cause;
    let cause = details.cause.map_or(Cause::Unspecified, |cause| match cause {
        SessionEndCause::Logout => Cause::Logout,
        SessionEndCause::Request => Cause::Request,
        SessionEndCause::Expiry => Cause::Expiry,
        SessionEndCause::Eviction => Cause::Eviction,
        SessionEndCause::TokenReuse => Cause::TokenReuse,
        SessionEndCause::Replacement => Cause::Replacement,
        SessionEndCause::Restriction => Cause::Restriction,
        SessionEndCause::CredentialChange => Cause::CredentialChange,
        SessionEndCause::IdentifierChange => Cause::IdentifierChange,
        SessionEndCause::Takeover => Cause::Takeover,
        SessionEndCause::Deletion => Cause::Deletion,
        SessionEndCause::Merge => Cause::Merge,
        SessionEndCause::Restore => Cause::Restore,
    });
    v1::LoginEvent {
        event_id: String::new(),
        method: details.method,
        second_factor: details.is_second_factor,
        second_factor_waiver: details.waiver,
        collection: details.collection,
        session_id: details.session.map_or_else(String::new, |id| id.to_string()),
        kept_session_id: details.kept_session.map_or_else(String::new, |id| id.to_string()),
        cause: cause.into(),
    }
}

/// Converts an account to a snapshot entry, without the account's data.
pub fn snapshot_to_message(realm: &RealmId, account: &Account) -> v1::AccountChange {
    v1::AccountChange {
        name: account_name(realm, &account.id),
        revision: account.revision,
        change_time: Some(time::timestamp(account.update_time)),
        kind: v1::ChangeKind::Snapshot.into(),
        ..v1::AccountChange::default()
    }
}

fn kind_to_message(kind: ChangeKind) -> v1::ChangeKind {
    match kind {
        ChangeKind::Created => v1::ChangeKind::Created,
        ChangeKind::Updated => v1::ChangeKind::Updated,
        ChangeKind::IdentifiersChanged => v1::ChangeKind::IdentifiersChanged,
        ChangeKind::DeletionRequested => v1::ChangeKind::DeletionRequested,
        ChangeKind::Undeleted => v1::ChangeKind::Undeleted,
        ChangeKind::Purged => v1::ChangeKind::Purged,
        ChangeKind::CredentialsChanged => v1::ChangeKind::CredentialsChanged,
        ChangeKind::IdentifierDisplaced => v1::ChangeKind::IdentifierDisplaced,
        ChangeKind::IdentifierReleased => v1::ChangeKind::IdentifierReleased,
        ChangeKind::VerificationRequested => v1::ChangeKind::VerificationRequested,
        ChangeKind::Merged => v1::ChangeKind::Merged,
        ChangeKind::MergeUndone => v1::ChangeKind::MergeUndone,
        ChangeKind::ItemsChanged => v1::ChangeKind::ItemsChanged,
        ChangeKind::LoggedIn => v1::ChangeKind::LoggedIn,
        ChangeKind::LoginFailed => v1::ChangeKind::LoginFailed,
        ChangeKind::SessionEnded => v1::ChangeKind::SessionEnded,
        ChangeKind::SessionsEnded => v1::ChangeKind::SessionsEnded,
    }
}
