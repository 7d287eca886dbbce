//! A realm in memory with the default settings, and the tasks that run at its deadlines.

use std::collections::BTreeSet;

use holdfast_accounts::testing::MemoryView;
use holdfast_accounts::*;
use holdfast_types::*;

use super::moves::{Address, DAY_MS, Slot};

pub(super) const SESSIONS: &str = "logins";
pub(super) const TOKENS: &str = "api_tokens";
pub(super) const PURPOSE: &str = "newsletter";

/// Defines [`OPERATIONS`] and a `match` without a wildcard from one list. So a new operation does
/// not compile until it is listed, and then fails the test until a move sends it.
macro_rules! operations {
    ($($pattern:pat),* $(,)?) => {
        pub(super) const OPERATIONS: &[&str] = &[$(stringify!($pattern)),*];

        fn name_of(operation: &Operation) -> &'static str {
            match operation {
                $($pattern => stringify!($pattern)),*
            }
        }
    };
}

operations![
    Operation::Create(_),
    Operation::Import { .. },
    Operation::Restore { .. },
    Operation::Mirror(_),
    Operation::Update(_),
    Operation::ChangeIdentifiers(_),
    Operation::Delete { .. },
    Operation::Undelete { .. },
    Operation::Purge { .. },
    Operation::AddCredential { .. },
    Operation::ReplaceCredential(_),
    Operation::RevokeCredential { .. },
    Operation::RecordLogin(_),
    Operation::Identifier(IdentifierOperation::Release(_)),
    Operation::Identifier(IdentifierOperation::CreateCode(_)),
    Operation::Identifier(IdentifierOperation::RedeemCode(_)),
    Operation::Lifecycle(Lifecycle::AddRestriction(_)),
    Operation::Lifecycle(Lifecycle::RemoveRestriction { .. }),
    Operation::Lifecycle(Lifecycle::EndRestrictions { .. }),
    Operation::Lifecycle(Lifecycle::EndSessions { .. }),
    Operation::Lifecycle(Lifecycle::Secure(_)),
    Operation::Lifecycle(Lifecycle::PlaceLegalHold { .. }),
    Operation::Lifecycle(Lifecycle::LiftLegalHold { .. }),
    Operation::Lifecycle(Lifecycle::PurgeNow { .. }),
    Operation::Lifecycle(Lifecycle::MergeAccount { .. }),
    Operation::Lifecycle(Lifecycle::UndoMerge),
    Operation::Lifecycle(Lifecycle::EndMerge { .. }),
    Operation::Transact(_),
    Operation::Tidy(_),
    Operation::Expire(_),
    Operation::ExpireSession { .. },
    Operation::Privacy(Privacy::Consent(_)),
    Operation::Privacy(Privacy::Retain),
    Operation::Privacy(Privacy::ExpireAttributes),
    Operation::Privacy(Privacy::PurgeAgain),
    Operation::Privacy(Privacy::WithdrawAgain(_)),
    Operation::Privacy(Privacy::Reinstate(_)),
    Operation::Privacy(Privacy::GiveUp(_)),
];

pub(super) struct Store {
    pub(super) realm: Realm,
    pub(super) view: MemoryView,
    /// The [`OPERATIONS`] that the rules have accepted.
    pub(super) accepted: BTreeSet<&'static str>,
    pub(super) requests: u64,
    /// The items that have rows, which a scan would find.
    pub(super) items: BTreeSet<ItemKey>,
    numbers: u64,
}

impl Store {
    pub(super) fn new() -> Self {
        let tokens = Collection {
            unique_keys: true,
            tokens: Some(true),
            ..Collection::default()
        };
        let sessions = Collection {
            unique_keys: true,
            sessions: true,
            default_ttl_ms: Some(30 * DAY_MS),
            ..Collection::default()
        };
        let config = RealmConfig {
            collections: [(SESSIONS.into(), sessions), (TOKENS.into(), tokens)].into(),
            purposes: [(PURPOSE.into(), Purpose::default())].into(),
            ..RealmConfig::default()
        };
        let realm = Realm {
            id: RealmId::default_realm(),
            number: RealmNumber(1),
            slot_key: [7; 32],
            claim_keys: vec![ClaimKey { id: 1, key: [8; 32] }],
            config,
            revision: 1,
            oldest_normalizer: normalize::NORMALIZER_VERSION,
            deletion: None,
            session_seed: [0; 16],
            code_generation: 0,
        };
        let mut view = MemoryView::default();
        view.tick(Millis(1_800_000_000_000));
        Store {
            realm,
            view,
            accepted: BTreeSet::new(),
            requests: 0,
            items: BTreeSet::new(),
            numbers: 0,
        }
    }

    pub(super) fn now(&self) -> Millis {
        self.view.log_clock()
    }

    /// A number that no earlier call has returned.
    pub(super) fn fresh_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    pub(super) fn fresh_request_id(&mut self) -> RequestId {
        let mut entropy = [0; 10];
        entropy[4..].copy_from_slice(&self.fresh_number().to_be_bytes()[2..]);
        RequestId::from_parts(self.now(), entropy)
    }

    /// Evaluates and applies a request. `None` if the rules refuse or reject it.
    pub(super) fn send(&mut self, slot: Slot, operation: Operation) -> Option<()> {
        self.send_to(slot.id(), operation)
    }

    pub(super) fn send_to(&mut self, account: AccountId, operation: Operation) -> Option<()> {
        self.requests += 1;
        let request = Request {
            realm: self.realm.number,
            caller: caller(),
            actor: Actor {
                reason: "test".into(),
                ..Actor::default()
            },
            request_id: None,
            account,
            operation,
        };
        let ctx = Context {
            realm: &self.realm,
            now: self.now(),
            log_clock: self.now(),
            doubt: ClockUncertainty::default(),
        };
        let plan = match evaluate(&self.view, &ctx, &request) {
            Ok(Evaluation::Propose(plan)) => plan,
            Err(EvaluateError::Rejected(_)) => return None,
            other => panic!("{request:?} gives {other:?}"),
        };
        self.view.apply(&plan, self.now()).unwrap();
        for (key, row) in &plan.writes {
            match (key, row) {
                (RowKey::Item(key), Some(_)) => self.items.insert(key.clone()),
                (RowKey::Item(key), None) => self.items.remove(key),
                _ => false,
            };
        }
        if matches!(plan.outcome, Outcome::Refused { .. }) {
            return None;
        }
        self.accepted.insert(name_of(&request.operation));
        Some(())
    }

    /// The account, unless it is absent, purged or merged.
    pub(super) fn account(&self, slot: Slot) -> Option<Account> {
        self.get::<kind::Account>(&slot.id())
            .filter(|one| !matches!(one.state(), AccountState::Deleted | AccountState::Merged))
    }

    pub(super) fn credentials(&self, slot: Slot) -> Vec<Credential> {
        self.get::<kind::Credentials>(&slot.id()).unwrap_or_default()
    }

    pub(super) fn activity(&self, slot: Slot) -> LoginActivity {
        self.get::<kind::Activity>(&slot.id()).unwrap_or_default()
    }

    pub(super) fn get<K: Kind>(&self, key: &K::Key) -> Option<K::Value> {
        self.view.get::<K>(key).unwrap().map(|row| row.value)
    }

    /// The account that a login finds by this address.
    pub(super) fn find(&self, address: Address) -> Option<Slot> {
        let IdentifierRef { kind, issuer, value } = address.named();
        let kind = Some(kind);
        match look_up_login(&self.view, &LoginName { kind, issuer, value }, &self.realm).unwrap() {
            LookupResult::Found(account, _) => Some(Slot::of(&account.id)),
            _ => None,
        }
    }

    /// The account that a session or a token opens.
    pub(super) fn check(&self, place: &ItemPlace) -> Option<Slot> {
        match look_up_item(&self.view, &self.realm, place, self.now()).unwrap() {
            ItemKeyLookup::Item(id, ..) => Some(Slot::of(&id)),
            _ => None,
        }
    }

    /// Lets time pass, and runs what is due then.
    pub(super) fn wait(&mut self, ms: u64) {
        let now = self.now().plus(ms);
        self.view.tick(now);
        let due = self.view.deadlines().filter(|key| key.deadline <= now);
        for DueKey {
            deadline,
            subject,
            action,
        } in due.cloned().collect::<Vec<_>>()
        {
            let operation = match action {
                DueAction::PurgeAccount => Operation::Purge { deadline },
                DueAction::EndRestrictions => Operation::Lifecycle(Lifecycle::EndRestrictions { deadline }),
                DueAction::EndMerge => Operation::Lifecycle(Lifecycle::EndMerge { deadline }),
                DueAction::TidyItems => Operation::Tidy(self.cleanup_step(&subject)),
                DueAction::ExpireItems => unreachable!("the realm owns no items"),
            };
            self.send_to(subject, operation);
        }
        if ms >= DAY_MS {
            self.expire_sessions();
        }
    }

    fn expire_sessions(&mut self) {
        for key in self.items.clone() {
            let due = self.get::<kind::Item>(&key).and_then(|item| item.due());
            if let Some(deadline) = due.filter(|due| *due <= self.now()) {
                let ItemKey { account, place } = key;
                self.send_to(account, Operation::ExpireSession { place, deadline });
            }
        }
    }

    fn cleanup_step(&self, id: &AccountId) -> ItemCleanupStep {
        let own = self.items.iter().filter(|key| key.account == *id);
        ItemCleanupStep {
            revision: self.get::<kind::Inventory>(id).unwrap_or_default().revision,
            after: None,
            through: None,
            places: own.map(|key| key.place.clone()).collect(),
            next_expiry: None,
        }
    }
}

pub(super) fn caller() -> Caller {
    Caller::new("service")
}

/// A transaction with one step.
pub(super) fn one_step(path: StepPath, place: &ItemPlace, action: ItemAction) -> Transaction {
    let (place, condition) = (place.clone(), ItemCondition::Any);
    Transaction {
        steps: vec![ItemStep {
            path,
            place,
            condition,
            action,
        }],
        is_trimmed: true,
        ..Transaction::default()
    }
}

pub(super) fn put(stamp: Option<SessionStamp>) -> ItemAction {
    ItemAction::Put {
        value: ItemValue::Json("{}".into()),
        expiry: Expiry::Default,
        restored: None,
        stamp,
        is_login: false,
        waiver: None,
    }
}

impl Slot {
    pub(super) fn id(self) -> AccountId {
        AccountId::new(["ann", "bob", "cid"][self as usize]).unwrap()
    }

    pub(super) fn of(id: &AccountId) -> Slot {
        Slot::ALL.into_iter().find(|slot| slot.id() == *id).unwrap()
    }
}

impl Address {
    pub(super) fn named(self) -> IdentifierRef {
        let (kind, issuer, value) = match self {
            Address::Home => (IdentifierKind::Email, "", "mike@example.com"),
            Address::Lookalike => (IdentifierKind::Email, "", "m\u{131}ke@example.com"),
            Address::Work => (IdentifierKind::Email, "", "mike@example.org"),
            Address::Den => (IdentifierKind::Email, "", "eve@example.net"),
            Address::OwnersSocial => (IdentifierKind::External, "https://social.example", "1"),
            Address::IntrudersSocial => (IdentifierKind::External, "https://social.example", "2"),
        };
        let (issuer, value) = (issuer.into(), value.into());
        IdentifierRef { kind, issuer, value }
    }

    pub(super) fn unverified(self) -> NewIdentifier {
        let IdentifierRef { kind, issuer, value } = self.named();
        NewIdentifier {
            kind,
            issuer,
            value,
            primary: None,
            login_enabled: None,
            verification: None,
            canonical: None,
        }
    }
}
