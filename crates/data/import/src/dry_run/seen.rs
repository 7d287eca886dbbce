//! The rows that the cluster would have after the records that a dry run has checked.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use holdfast_accounts::normalize::NORMALIZER_VERSION;
use holdfast_accounts::{Claim, ClaimState, Plan, Row, RowKey, Versioned, View};
use holdfast_types::{Account, AccountId, CanonicalIdentifier, Identifier, Millis, Stamp};

/// The accounts and identifiers that were checked so far. Only their hashes are kept, because the
/// input may be very large.
#[derive(Default)]
pub(super) struct DryRunState {
    hasher: RandomState,
    accounts: HashSet<u64>,
    /// The owner of each identifier, keyed by the hash of the identifier's canonical form.
    owners: HashMap<u64, IdentifierOwner>,
    /// The hash of the ID of the account that is being checked.
    current: u64,
    /// The current account as the cluster stores it.
    pub(super) stored: Option<Account>,
    /// Whether an account with a verified identifier takes it away from an account that has it
    /// unverified.
    displaces_unverified: bool,
    /// The other accounts, from which the account being checked may take identifiers.
    others: RefCell<HashMap<AccountId, Account>>,
}

/// The owner of an identifier.
struct IdentifierOwner {
    account: u64,
    /// Whether the owner has verified the identifier.
    verified: bool,
}

impl DryRunState {
    /// An empty state. `displaces_unverified` says whether an account can lose an identifier to
    /// another one.
    pub(super) fn new(displaces_unverified: bool) -> Self {
        DryRunState {
            displaces_unverified,
            ..DryRunState::default()
        }
    }

    /// Makes `id` the account that is being checked. Returns whether an earlier record had this ID.
    pub(super) fn set_current_account(&mut self, id: &str) -> bool {
        self.current = self.hasher.hash_one(id);
        self.others.get_mut().clear();
        self.accounts.contains(&self.current)
    }

    /// Remembers the account that was checked, and its identifiers.
    pub(super) fn add(&mut self, plan: &Plan) {
        self.accounts.insert(self.current);
        for (key, row) in &plan.writes {
            if let RowKey::Claim(identifier) = key {
                let claim = self.hasher.hash_one(identifier.claim_bytes());
                let held = ClaimState::Held { verified: true };
                let owner = IdentifierOwner {
                    account: self.current,
                    verified: matches!(row, Some(Row::Claim(written)) if written.state == held),
                };
                self.owners.insert(claim, owner);
            }
        }
    }
}

impl View for DryRunState {
    type Error = String;

    fn row(&self, key: &RowKey) -> Result<Option<Versioned<Row>>, String> {
        let stored = self.stored.as_ref();
        let row = match key {
            RowKey::Account(id) if stored.is_some_and(|stored| stored.id == *id) => {
                stored.cloned().map(Row::Account)
            }
            RowKey::Account(id) => self.others.borrow().get(id).cloned().map(Row::Account),
            RowKey::Claim(identifier) => self
                .claim_of_stored_account(identifier)
                .or(self.claim_of_earlier_account(identifier)?)
                .map(Row::Claim),
            _ => None,
        };
        let stamp = Stamp::default();
        Ok(row.map(|value| Versioned { value, stamp }))
    }
}

impl DryRunState {
    /// The ownership row (claim) for `identifier`, if the current account already has it in the
    /// cluster.
    fn claim_of_stored_account(&self, identifier: &CanonicalIdentifier) -> Option<Claim> {
        let (stored, claim) = (self.stored.as_ref()?, identifier.claim_bytes());
        let own = stored
            .identifiers
            .iter()
            .find(|own| own.canonical.claim_bytes() == claim)?;
        Some(Claim {
            owner: stored.id.clone(),
            state: ClaimState::Held {
                verified: own.verification.is_some(),
            },
        })
    }

    /// The ownership row (claim) for `identifier`, if another account earlier in the input has it.
    fn claim_of_earlier_account(&self, identifier: &CanonicalIdentifier) -> Result<Option<Claim>, String> {
        let claim = self.hasher.hash_one(identifier.claim_bytes());
        let owner = self.owners.get(&claim);
        let Some(owner) = owner.filter(|owner| owner.account != self.current) else {
            return Ok(None);
        };
        // Invent an ID for the owner. It only matters that it is another account.
        let other = AccountId::new(format!("another-{claim:x}")).map_err(|why| why.to_string())?;
        if self.displaces_unverified {
            let account = account_with_identifier(other.clone(), identifier);
            self.others.borrow_mut().insert(other.clone(), account);
        }
        Ok(Some(Claim {
            owner: other,
            state: ClaimState::Held {
                verified: owner.verified,
            },
        }))
    }
}

/// An account that has nothing but this identifier.
fn account_with_identifier(id: AccountId, identifier: &CanonicalIdentifier) -> Account {
    let identifier = Identifier {
        value: identifier.text.clone(),
        canonical: CanonicalIdentifier {
            normalizer: NORMALIZER_VERSION,
            ..identifier.clone()
        },
        primary: true,
        login_enabled: true,
        verification: None,
        create_time: Millis(0),
        origin: Default::default(),
    };
    Account {
        id,
        revision: 1,
        display_name: String::new(),
        locale: String::new(),
        time_zone: String::new(),
        identifiers: vec![identifier],
        attributes: BTreeMap::new(),
        labels: BTreeMap::new(),
        restrictions: Vec::new(),
        legal_holds: Vec::new(),
        deletion: None,
        merge: None,
        create_time: Millis(0),
        update_time: Millis(0),
        sessions_ended_ms: 0,
        is_unclaimed: false,
        secure_time: None,
    }
}
