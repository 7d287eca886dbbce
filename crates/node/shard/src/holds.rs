//! What a caller sees of legal holds. A case may be confidential, so only operators see cases,
//! actors and reasons. Others see that an account is held, which explains why it is not purged.

use holdfast_types::{Caller, RealmId};
use holdfast_wire::v1;

use crate::{Shard, rules};

/// Stands for all cases. It is a valid case, so an account that is restored from the export of a
/// pipeline stays held.
const WITHHELD: &str = "(withheld)";

/// A caller in a realm. Its roles are looked up only if there is something to hide.
#[derive(Clone, Copy)]
pub struct Sight<'a> {
    shard: &'a Shard,
    caller: &'a Caller,
    realm: Option<&'a RealmId>,
}

impl<'a> Sight<'a> {
    pub fn of(shard: &'a Shard, caller: &'a Caller, realm: Option<&'a RealmId>) -> Self {
        Sight { shard, caller, realm }
    }

    fn is_limited(self) -> bool {
        rules::require(self.shard, self.caller, self.realm, &[]).is_err()
    }

    /// Removes from accounts what the caller may not see.
    pub fn limit<'m>(self, accounts: impl IntoIterator<Item = &'m mut v1::Account>) {
        for account in accounts {
            if !account.legal_holds.is_empty() && self.is_limited() {
                let times = account.legal_holds.iter().filter_map(|hold| hold.create_time);
                account.legal_holds = vec![v1::LegalHold {
                    case_reference: WITHHELD.into(),
                    actor: String::new(),
                    create_time: times.min_by_key(|time| (time.seconds, time.nanos)),
                }];
            }
        }
    }

    /// The same for a change.
    pub fn limit_change(self, change: &mut v1::AccountChange) {
        self.limit(&mut change.account);
        if change.fields.iter().any(|field| field == "legal_holds") && self.is_limited() {
            change.context = Some(v1::RequestContext::default());
        }
    }
}
