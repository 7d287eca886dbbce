//! Redacts legal holds. A legal case may be confidential, so only operators see case references,
//! actors and reasons. Other callers only see that an account is held, which explains why it is not
//! purged.

use holdfast_types::{Caller, RealmId};
use holdfast_wire::v1;

use crate::{Shard, rules};

/// Replaces the case reference of a redacted legal hold. It is itself a valid reference, so an
/// account that is restored from a redacted export keeps its hold.
const REDACTED_CASE_REFERENCE: &str = "(withheld)";

/// Redacts legal holds for one caller. Its roles are looked up only if there is a hold to redact.
#[derive(Clone, Copy)]
pub struct HoldRedactor<'a> {
    shard: &'a Shard,
    caller: &'a Caller,
    realm: Option<&'a RealmId>,
}

impl<'a> HoldRedactor<'a> {
    /// The redactor for `caller`, whose roles in `realm` count too.
    pub fn of(shard: &'a Shard, caller: &'a Caller, realm: Option<&'a RealmId>) -> Self {
        HoldRedactor { shard, caller, realm }
    }

    fn must_redact(self) -> bool {
        rules::require(self.shard, self.caller, self.realm, &[]).is_err()
    }

    /// Redacts the legal holds of these accounts, unless the caller is an operator.
    pub fn redact<'m>(self, accounts: impl IntoIterator<Item = &'m mut v1::Account>) {
        for account in accounts {
            if !account.legal_holds.is_empty() && self.must_redact() {
                let times = account.legal_holds.iter().filter_map(|hold| hold.create_time);
                account.legal_holds = vec![v1::LegalHold {
                    case_reference: REDACTED_CASE_REFERENCE.into(),
                    actor: String::new(),
                    create_time: times.min_by_key(|time| (time.seconds, time.nanos)),
                }];
            }
        }
    }

    /// Redacts the legal holds in a change event. If the event changes a hold, also redacts its
    /// actor and reason.
    pub fn redact_change(self, change: &mut v1::AccountChange) {
        self.redact(&mut change.account);
        if change.fields.iter().any(|field| field == "legal_holds") && self.must_redact() {
            change.context = Some(v1::RequestContext::default());
        }
    }
}
