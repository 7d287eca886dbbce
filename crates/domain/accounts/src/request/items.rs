//! Requests about the items of an account or the realm.

use std::ops::RangeInclusive;

use holdfast_types::{AccountId, ItemPlace, ItemValue, Millis, SessionId, SessionStamp, Stamp};

use super::{ChangeIdentifiers, NewAccount, Update};
use crate::{EvictionRank, ExpiryKey};

/// Changes of accounts and their items that take effect together. A call about a single item is a
/// transaction with one step.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Transaction {
    /// If set, the etag that the account must have.
    pub etag: Option<String>,
    /// Whether the account must be active.
    pub needs_active: bool,
    /// The account to create, if this is a part of a multi-account transaction that creates one.
    pub create: Option<Box<NewAccount>>,
    /// The change of the account's fields. Its etag is ignored.
    pub update: Option<Box<Update>>,
    /// The change of the account's identifiers. Its etag is ignored.
    pub identifiers: Option<ChangeIdentifiers>,
    /// The steps. All their conditions are checked before the first action.
    pub steps: Vec<ItemStep>,
    /// Whether the transaction's only step addresses an item by key, without an account. The item
    /// then belongs to the realm, or has a unique key.
    pub by_key: bool,
    /// The per-account parts of a multi-account transaction. The other fields are empty then.
    pub parts: Vec<Part>,
    /// Whether the leader has run [`SessionAction::Trim`] where the new sessions go.
    /// Only then does their limit refuse the request.
    pub is_trimmed: bool,
}

/// The part of a multi-account transaction that applies to one account.
#[derive(Debug, Clone, PartialEq)]
pub struct Part {
    /// The account, or the realm. `None`: the part creates the account of the request.
    pub account: Option<AccountId>,
    /// The part's transaction. It has neither identifier changes nor nested parts.
    pub transaction: Transaction,
}

impl Transaction {
    /// Whether the account itself changes.
    pub fn changes_account(&self) -> bool {
        self.update.is_some() || self.identifiers.is_some() || self.create.is_some()
    }

    /// Whether the transaction stores nothing but its account's restrictions.
    pub(crate) fn stores_only_restrictions(&self) -> bool {
        self.update
            .as_deref()
            .is_some_and(Update::changes_only_restrictions)
            && self.identifiers.is_none()
            && !self.steps.iter().any(ItemStep::writes)
    }

    /// Whether one of the transaction's parts creates an account.
    pub fn creates(&self) -> bool {
        self.parts.iter().any(|part| part.transaction.create.is_some())
    }

    /// Whether the transaction may store new data.
    pub fn adds_data(&self) -> bool {
        self.changes_account()
            || self.steps.iter().any(ItemStep::writes)
            || self.parts.iter().any(|part| part.transaction.adds_data())
    }

    /// The transaction's own steps and those of its parts.
    pub fn all_steps(&self) -> impl Iterator<Item = &ItemStep> {
        self.steps
            .iter()
            .chain(self.parts.iter().flat_map(|part| &part.transaction.steps))
    }
}

/// A condition and an action for one item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ItemStep {
    /// The step's field path in the request message.
    pub path: StepPath,
    /// The item. The key is empty if the action is about the whole collection.
    pub place: ItemPlace,
    /// What must be true of the item.
    pub condition: ItemCondition,
    /// The action on the item.
    pub action: ItemAction,
}

impl ItemStep {
    /// Whether the step may store an item.
    pub fn writes(&self) -> bool {
        matches!(
            self.action,
            ItemAction::Put { .. }
                | ItemAction::Update { .. }
                | ItemAction::Add { .. }
                | ItemAction::Session(SessionAction::Rotate { .. })
        )
    }
}

impl ItemStep {
    /// The value that the request gives the item.
    pub fn value(&self) -> Option<&ItemValue> {
        match &self.action {
            ItemAction::Put { value, .. } => Some(value),
            ItemAction::Update { value, .. } | ItemAction::Session(SessionAction::Rotate { value, .. }) => {
                value.as_ref()
            }
            _ => None,
        }
    }

    /// The path of the request field that has the item's value.
    pub fn value_field_path(&self) -> String {
        let field = if matches!(self.value(), Some(ItemValue::Json(_))) {
            "json"
        } else {
            "data"
        };
        match (&self.action, self.path) {
            (ItemAction::Update { .. }, StepPath::Write(_)) => self.path.field(&format!("update.{field}")),
            _ => self.path.field(field),
        }
    }
}

/// The field path of a step in the request message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepPath {
    /// The step is the whole request.
    Alone,
    /// The step is at this position of `conditions`.
    Condition(usize),
    /// The step is at this position of `writes`.
    Write(usize),
    /// The step is the `session` of a login.
    Session,
}

impl StepPath {
    /// The step's position in the request's list `writes`, if it is in that list.
    pub(crate) fn index_in_writes(self) -> Option<usize> {
        match self {
            StepPath::Write(at) => Some(at),
            _ => None,
        }
    }

    /// The field path of one of the step's fields. In a single-item request, the collection and the
    /// key both map to the field `name`.
    pub fn field(self, field: &str) -> String {
        match self {
            StepPath::Alone if matches!(field, "collection" | "key") => "name".to_owned(),
            StepPath::Alone => field.to_owned(),
            StepPath::Condition(at) => format!("conditions[{at}].{field}"),
            StepPath::Write(at) => format!("writes[{at}].{field}"),
            StepPath::Session => format!("session.{field}"),
        }
    }
}

/// What must be true of an item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ItemCondition {
    /// No condition.
    Any,
    /// The item does not exist.
    Absent,
    /// The item exists.
    Present,
    /// The item exists and has this etag.
    Etag(String),
    /// The item exists and has this value.
    Value(ItemValue),
}

/// What happens to an item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ItemAction {
    /// Leaves the item unchanged.
    Keep,
    /// Creates or overwrites the item.
    Put {
        /// The value.
        value: ItemValue,
        /// When the item expires.
        expiry: Expiry,
        /// The item's update time, if it is restored from an export.
        restored: Option<Millis>,
        /// The account's session stamp, which is needed to create a session.
        stamp: Option<SessionStamp>,
        /// Whether to treat the session as created by a login, although the request is not a login.
        is_login: bool,
        /// Why the new session needs no second factor.
        waiver: Option<String>,
    },
    /// Updates an existing item. Omitted fields are unchanged.
    Update {
        /// The new value.
        value: Option<ItemValue>,
        /// The new expiry. [`Expiry::Default`] keeps the current one.
        expiry: Expiry,
    },
    /// Deletes the item, if it exists.
    Delete,
    /// Returns the item and deletes it.
    Take,
    /// Adds to the item's value as a counter.
    Add {
        /// The amount to add.
        delta: i64,
        /// The allowed range of the result. `None`: unbounded.
        bounds: Option<RangeInclusive<i64>>,
        /// When the counter expires, if this step creates it.
        expiry: Expiry,
    },
    /// Deletes all items of the collection.
    Clear,
    /// An action that applies only to sessions.
    Session(SessionAction),
}

/// What happens to a session. Each action is the only step of its transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionAction {
    /// Extends the session's expiry. The value is the time at which the session was used.
    Slide(Millis),
    /// Gives the session a new key.
    Rotate {
        /// The new key.
        key: String,
        /// The session's key before its first rotation, as the token says. `None`: the step's key.
        first_key: Option<String>,
        /// The new value. `None`: unchanged.
        value: Option<ItemValue>,
    },
    /// Ends the session with this ID. The leader first finds the session's key with a scan, because
    /// evaluation reads only single rows.
    End {
        /// The session's ID. `None`: the caller sent a malformed ID.
        id: Option<SessionId>,
        /// The key under which the leader's scan found the session.
        key: Option<String>,
    },
    /// Removes those of these sessions that have ended or must be evicted, and lists the others as
    /// candidates for eviction. The leader finds them with a scan.
    Trim {
        /// The sessions' keys.
        keys: Vec<String>,
        /// The last of the sessions that exceed the limit. One that was used since then stays.
        evict_through: Option<EvictionRank>,
    },
}

// The `match` expressions in these methods have no wildcard, so that a new action must state its
// rights.
impl ItemAction {
    /// Whether the caller must have the right to read the collection.
    pub fn needs_read_right(&self) -> bool {
        match self {
            Self::Keep | Self::Take | Self::Update { .. } | Self::Add { .. } => true,
            Self::Session(SessionAction::Slide(_) | SessionAction::Rotate { .. }) => true,
            Self::Put { .. }
            | Self::Delete
            | Self::Clear
            | Self::Session(SessionAction::End { .. } | SessionAction::Trim { .. }) => false,
        }
    }

    /// Whether the caller must have the right to write the collection.
    pub fn needs_write_right(&self) -> bool {
        match self {
            // A service that only checks sessions must be able to extend them without the right to
            // write.
            Self::Keep | Self::Session(SessionAction::Slide(_)) => false,
            Self::Put { .. }
            | Self::Update { .. }
            | Self::Delete
            | Self::Take
            | Self::Add { .. }
            | Self::Clear
            | Self::Session(
                SessionAction::Rotate { .. } | SessionAction::End { .. } | SessionAction::Trim { .. },
            ) => true,
        }
    }
}

/// When an item expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    /// After the collection's default lifetime.
    Default,
    /// At this time.
    At(Millis),
    /// This many milliseconds after the request takes effect.
    After(u64),
    /// The item never expires.
    Never,
}

impl Expiry {
    /// The effective expiry of a put. An item that is restored from an export gets no default
    /// expiry.
    pub(crate) fn effective_for_put(self, restored: Option<Millis>) -> Self {
        if self == Expiry::Default && restored.is_some() {
            Expiry::Never
        } else {
            self
        }
    }
}

/// One step of the cleanup of an account's items. The leader finds the items with a scan, because
/// evaluation reads only single rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ItemCleanupStep {
    /// The revision of the account's inventory at the time of the scan.
    pub revision: u64,
    /// The scan began after this item. `None`: it began at the first item.
    pub after: Option<ItemPlace>,
    /// The last item that the scan read. `None`: the scan reached the end of the account's items.
    pub through: Option<ItemPlace>,
    /// The items to remove or to move.
    pub places: Vec<ItemPlace>,
    /// The earliest expiry among the remaining items.
    pub next_expiry: Option<Millis>,
}

/// A batch of results from a scan of the expiry index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ItemExpiryBatch {
    /// The revision of the realm's inventory at the time of the scan.
    pub revision: u64,
    /// The earliest entry of the whole expiry index at `revision`.
    pub first: Option<Stamp>,
    /// The entries that are due.
    pub entries: Vec<ExpiryKey>,
    /// Whether more entries are due than the scan has read. Only set in the scan's last batch.
    pub has_more: bool,
}
