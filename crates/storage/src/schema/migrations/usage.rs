//! Counts the storage usage of accounts that were stored before usage was tracked. Only the default
//! realm can have such accounts.
//!
//! The count sums all accounts in one view. The running usage counter in that view already includes
//! some of this sum, and tracks every later change. So the stored base is the sum minus that
//! counter.

use std::sync::Arc;

use holdfast_accounts::usage_of;
use holdfast_machine::Mutation;
use holdfast_types::{AccountId, Realm, Usage, UsageOwner};

use crate::engine::{EngineError, View};
use crate::schema::bootstrap::DEFAULT;
use crate::schema::{account, realm, usage};

/// The most accounts that one step counts.
const STEP_ACCOUNTS_MAX: usize = 256;

/// A count in progress.
#[derive(Clone)]
pub struct UsageCount {
    view: Arc<dyn View>,
    realm: Arc<Realm>,
    tracked: Usage,
    sum: Usage,
    last: Option<AccountId>,
}

impl UsageCount {
    /// Begins to count the accounts in `view`. `None`: there is nothing to count.
    pub fn begin(view: Arc<dyn View>) -> Result<Option<Self>, EngineError> {
        if usage::base(&*view, DEFAULT)?.is_some() {
            return Ok(None);
        }
        let tracked = usage::usage_since_tracking_began(&*view, DEFAULT, &UsageOwner::Realm)?;
        Ok(realm::read(&*view, DEFAULT)?.map(|realm| UsageCount {
            view,
            realm: Arc::new(realm.value),
            tracked,
            sum: Usage::default(),
            last: None,
        }))
    }

    /// Counts the next accounts, and returns the last of them. `None`: all are counted.
    pub fn step(&mut self) -> Result<Option<(&Realm, &AccountId)>, EngineError> {
        let after = self.last.take();
        for account in
            account::accounts_after(&*self.view, &self.realm, after.as_ref()).take(STEP_ACCOUNTS_MAX)
        {
            let account = account?.value;
            self.sum = self.sum + usage_of(&account);
            self.last = Some(account.id);
        }
        Ok(self.last.as_ref().map(|last| (&*self.realm, last)))
    }

    /// The mutation that stores the result.
    pub fn finish(self) -> Mutation {
        // Items were introduced together with usage tracking, so all of them are already counted.
        let base = Usage {
            items: 0,
            item_bytes: 0,
            ..self.sum - self.tracked
        };
        usage::set_base_usage(DEFAULT, base)
    }
}
