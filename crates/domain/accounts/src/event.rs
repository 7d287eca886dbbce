//! The change log entry of a mutation. It contains the names of fields and the kinds of
//! identifiers, and the keys of items, but never values.

use holdfast_types::{
    Account, AccountId, Actor, Caller, Identifier, IdentifierKind, ItemPlace, RequestId, Stamp,
};

/// The entry in [`ChangeEvent::fields`] for a change that does nothing but end sessions. Other
/// changes do not list it, even if they end sessions.
pub const SESSIONS_FIELD: &str = "sessions";

/// The prefix of an entry in [`ChangeEvent::fields`] that names the code of a restriction.
const RESTRICTION_CODE_PREFIX: &str = "restrictions.";

/// Whether an entry in [`ChangeEvent::fields`] names a restriction's code. Such an entry stands
/// beside `restrictions`. It says something about a person, so a purge erases it like the reason.
pub fn is_restriction_code_field(field: &str) -> bool {
    field.starts_with(RESTRICTION_CODE_PREFIX)
}

/// One change of one account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeEvent {
    /// What happened.
    pub kind: ChangeKind,
    /// The account that changed.
    pub account: AccountId,
    /// The account's revision after the change.
    pub revision: u64,
    /// The changed fields, sorted: `display_name`, `labels`, `attributes.{name}`, `credentials` …
    pub fields: Vec<String>,
    /// The kinds of the identifiers that were added, removed or altered, sorted and without
    /// duplicates.
    pub identifier_kinds: Vec<IdentifierKind>,
    /// The actor, the reason and the trace.
    pub actor: Actor,
    /// The caller, as the transport authenticated it. `None`: a release before 0.3.0 wrote the
    /// event.
    pub caller: Option<Caller>,
    /// The request id. `None` for changes that Holdfast makes by itself.
    pub request_id: Option<RequestId>,
    /// The version stamp of the account's row before the change, which locates the account's
    /// previous event. `None`: there was no row, or release 0.1.0 wrote the event.
    pub previous: Option<Stamp>,
    /// The other account of a merge.
    pub other_account: Option<AccountId>,
    /// The items that changed. In an item event, `previous` points to the previous item event.
    pub items: Vec<ItemChange>,
    /// Set for a login event, which has no revision and is not part of the account's history.
    pub login: Option<Box<crate::LoginDetails>>,
}

/// The change of an item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ItemChange {
    /// The item. An empty key stands for all items of the collection.
    pub place: ItemPlace,
    /// Whether the item was deleted, rather than written.
    pub deleted: bool,
}

/// What happened to an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ChangeKind {
    /// The account was created.
    Created,
    /// Fields other than identifiers changed, or an import replaced the whole record.
    Updated,
    /// The account's identifiers changed.
    IdentifiersChanged,
    /// A credential was added, replaced or revoked.
    CredentialsChanged,
    /// The account lost an unverified identifier to another account that verified it.
    IdentifierDisplaced,
    /// The quarantine of one of the account's former identifiers was ended early. This can happen
    /// even after the account was purged.
    IdentifierReleased,
    /// A verification code was created for an identifier of the account.
    VerificationRequested,
    /// The account's deletion was requested.
    DeletionRequested,
    /// The account's deletion was undone.
    Undeleted,
    /// The account's personal data was deleted. A tombstone with its id remains.
    Purged,
    /// Another account was merged into this one, or this one was merged into another.
    Merged,
    /// The merge of two accounts was undone. Both accounts get this event.
    MergeUndone,
    /// Items changed. The account keeps its revision.
    ItemsChanged,
    /// A login succeeded.
    LoggedIn,
    /// A login failed.
    LoginFailed,
    /// One session ended.
    SessionEnded,
    /// All sessions in a collection ended, of one account or of the realm.
    SessionsEnded,
}

impl ChangeKind {
    /// Whether this is a kind of login event. Those have a log of their own.
    pub fn is_login_event(self) -> bool {
        matches!(
            self,
            Self::LoggedIn | Self::LoginFailed | Self::SessionEnded | Self::SessionsEnded
        )
    }

    /// Whether this kind of change involves two accounts, so that each event names the other
    /// account.
    pub(crate) fn involves_two_accounts(self) -> bool {
        matches!(self, ChangeKind::Merged | ChangeKind::MergeUndone)
    }
}

/// The names of the fields that differ between `before` and `after`, for [`ChangeEvent::fields`].
/// `beside` lists the changed fields that are stored outside the account's record.
pub(crate) fn changed_fields(beside: &[&str], before: Option<&Account>, after: &Account) -> Vec<String> {
    // A new account is compared with an empty one.
    let nothing = after.to_empty_account();
    let before = before.unwrap_or(&nothing);
    let fixed = [
        ("deletion", before.deletion != after.deletion),
        ("display_name", before.display_name != after.display_name),
        ("identifiers", before.identifiers != after.identifiers),
        ("labels", before.labels != after.labels),
        ("legal_holds", before.legal_holds != after.legal_holds),
        ("locale", before.locale != after.locale),
        ("merged_into", before.merge != after.merge),
        ("restrictions", before.restrictions != after.restrictions),
        ("secure_time", after.secure_time > before.secure_time),
        ("time_zone", before.time_zone != after.time_zone),
    ];
    let fixed = fixed
        .into_iter()
        .filter(|(_, changed)| *changed)
        .map(|(name, _)| name)
        .chain(beside.iter().copied())
        .map(str::to_owned);
    let (had, has) = (&before.attributes, &after.attributes);
    let removed = had.keys().filter(|name| !has.contains_key(*name));
    let set = has
        .iter()
        .filter(|(name, attribute)| had.get(*name) != Some(*attribute))
        .map(|(name, _)| name);
    let attributes = removed.chain(set).map(|name| format!("attributes.{name}"));
    let mut fields: Vec<String> = fixed.chain(attributes).collect();
    fields.sort();
    fields
}

/// Adds to the sorted `fields` the code of each restriction that was added, changed or removed.
pub(crate) fn add_restriction_codes(fields: &mut Vec<String>, before: Option<&Account>, after: &Account) {
    let (had, has) = (
        before.map_or(&[][..], |before| &before.restrictions),
        &after.restrictions[..],
    );
    if had == has {
        return;
    }
    let differing = had
        .iter()
        .chain(has)
        .filter(|one| had.contains(one) != has.contains(one));
    fields.extend(differing.map(|one| format!("{RESTRICTION_CODE_PREFIX}{}", one.code)));
    fields.sort();
    fields.dedup();
}

/// The kinds of the identifiers in which two states of an account differ.
pub(crate) fn changed_identifier_kinds(before: Option<&Account>, after: &Account) -> Vec<IdentifierKind> {
    let before = before.map_or(&[][..], |before| &before.identifiers);
    let removed = kinds_only_in_first(before, &after.identifiers);
    let mut kinds: Vec<_> = removed
        .chain(kinds_only_in_first(&after.identifiers, before))
        .collect();
    kinds.sort_unstable();
    kinds.dedup();
    kinds
}

/// The kinds of the identifiers that are in the first list and not in the second.
fn kinds_only_in_first(one: &[Identifier], other: &[Identifier]) -> impl Iterator<Item = IdentifierKind> {
    let differing = one.iter().filter(move |identifier| !other.contains(identifier));
    differing.map(|identifier| identifier.canonical.kind)
}
