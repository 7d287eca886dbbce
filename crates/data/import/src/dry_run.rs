//! `--dry-run`: reads the whole input and checks every account as the cluster would, but writes
//! nothing.
//!
//! The account rules are those of this release. The realm's own rules and the accounts that the
//! lines name come from the cluster if it answers. Ids and identifiers that occur twice in the
//! input are found, but not the identifiers of other accounts in the cluster, nor purged ids. If an
//! account occurs several times, each record is checked by itself.

mod seen;

use std::collections::HashMap;

use holdfast_accounts::{
    Context, EvaluateError, Evaluation, ExistingAccountEdit, ImportMode, Operation, Outcome, Plan, Request,
    evaluate,
};
use holdfast_client::{new_request_id, v1};
use holdfast_formats::Error;
use holdfast_formats::read::Records;
use holdfast_types::{Account, AccountId, Caller, Millis, Mirror, Realm, RealmConfig, RealmNumber, Refusal};
use holdfast_wire::convert::import::{self, ImportOptions};
use holdfast_wire::status::Problem;

use self::seen::DryRunState;
use crate::edits::RemovalCounts;
use crate::lines::{self, ConversionSettings};
use crate::{Mode, Report};

/// The caller name in the requests that a dry run evaluates locally and never sends.
const CALLER: &str = "dry-run";
/// The limits of a batch of lines, whose existing accounts are fetched in one call.
const BATCH_LINES: usize = 100;
const BATCH_BYTES: usize = 1024 * 1024;

/// Accounts by their [`key`].
pub type Accounts = HashMap<String, Account>;

/// The map key of an account ID. A UUID is lowercased, because its case does not matter.
pub fn key(id: &AccountId) -> String {
    match id.other_spellings().is_empty() {
        true => id.as_str().to_owned(),
        false => id.as_str().to_lowercase(),
    }
}

/// Keeps only the realm settings that decide whether an account can be imported. All others get
/// their defaults.
fn rules_that_affect_imports(config: v1::RealmConfig) -> RealmConfig {
    RealmConfig {
        max_record_bytes: config.max_record_bytes,
        email_local_part_case_insensitive: config.email_local_part_case_insensitive,
        default_phone_region: config.default_phone_region,
        displace_unverified: config.displace_unverified,
        ..RealmConfig::default()
    }
}

/// Computes the result that the cluster would give each record, and adds it to the report.
/// `existing` fetches the accounts of some items, or returns `None` if the cluster cannot provide
/// them.
pub fn validate_records<E: From<Error>>(
    records: Records,
    wanted: ConversionSettings,
    rules: ItemValidator,
    mut existing: Option<impl Fn(Vec<&v1::ImportItem>) -> Result<Option<Accounts>, E>>,
    report: &mut Report,
) -> Result<(), E> {
    let mut cluster = SimulatedCluster::new(rules);
    let mut lines = lines::read_and_convert(records, wanted).peekable();
    while let Some(first) = lines.next() {
        let (mut batch, mut bytes, mut next) = (Vec::new(), 0, Some(first));
        while let Some((mut pending, item)) = next.transpose()? {
            // Release the memory permit. Otherwise the reader could wait for memory that this batch
            // holds.
            pending._memory_permit = None;
            bytes += pending.text.len();
            batch.push((pending, item));
            next = lines.next_if(|read| read.is_ok() && batch.len() < BATCH_LINES && bytes < BATCH_BYTES);
        }
        let found = existing
            .as_ref()
            .map(|existing| existing(batch.iter().flat_map(|(_, item)| item).collect()));
        cluster.stored = found.transpose()?.flatten();
        existing = existing.filter(|_| cluster.stored.is_some());
        for (pending, item) in batch {
            report.add_record(pending);
            if let Some(item) = item {
                report.add_result(cluster.import_item(item))?;
            }
        }
    }
    report.losses.removed = existing.map(|_| std::mem::take(&mut cluster.removed));
    report.take_failure().map_or(Ok(()), |error| Err(error.into()))
}

/// Evaluates items as the cluster would.
pub struct ItemValidator {
    options: ImportOptions,
    realm: Realm,
}

impl ItemValidator {
    /// Creates a validator with the rules of `realm`, or with the default rules if the realm is not
    /// known.
    pub fn of(
        parent: String,
        mode: Mode,
        restore: bool,
        edits: &crate::EditArgs,
        context: Option<v1::RequestContext>,
        realm: Option<&v1::Realm>,
    ) -> Result<Self, Error> {
        let options = import::options(v1::ImportOptions {
            parent,
            import_id: new_request_id().to_string(),
            mode: v1::ImportMode::from(mode).into(),
            context,
            restore,
            mirror_generation: 1,
            lift_restrictions: edits.lift_restrictions,
        });
        let options = options.map_err(|why| Error::invalid(Problem::from(why).message))?;
        let config = realm.and_then(|realm| realm.config.clone());
        Ok(ItemValidator::new(
            options,
            config.map(rules_that_affect_imports).unwrap_or_default(),
        ))
    }

    fn new(options: ImportOptions, mut config: RealmConfig) -> Self {
        config.mirror = options.mirror_generation.map(|generation| Mirror {
            source: CALLER.to_owned(),
            caller: CALLER.to_owned(),
            is_switched: false,
            generation,
        });
        let realm = Realm {
            id: options.realm.clone(),
            number: RealmNumber(1),
            slot_key: [0; 32],
            claim_keys: Vec::new(),
            config,
            revision: 1,
            oldest_normalizer: 1,
            deletion: None,
            session_seed: [0; 16],
            code_generation: 0,
        };
        ItemValidator { options, realm }
    }

    /// Why the cluster would reject an item, regardless of the accounts that it already stores.
    pub(super) fn rejection_reason(&self, item: &v1::ImportItem) -> Option<String> {
        // An item for a deleted user has no account to validate.
        item.account.as_ref()?;
        let plan = self
            .build_request(item.clone())
            .and_then(|request| self.evaluate_request(&DryRunState::default(), &request));
        plan.err().map(|problem| problem.message)
    }

    fn build_request(&self, item: v1::ImportItem) -> Result<Request, Problem> {
        let mutation = import::item(&self.options, self.options.import_id.birth(), item)?;
        let mut request = mutation.into_request(&self.realm, Caller::new(CALLER));
        // Clear the request ID, so that the evaluation skips its check for a retried request.
        request.request_id = None;
        Ok(request)
    }

    /// The writes that the cluster would make for a request. `None`: it would write nothing.
    fn evaluate_request(&self, seen: &DryRunState, request: &Request) -> Result<Option<Box<Plan>>, Problem> {
        let now = Millis(jiff::Timestamp::now().as_millisecond().unsigned_abs());
        let context = Context {
            realm: &self.realm,
            now,
            log_clock: now,
            doubt: Default::default(),
        };
        match evaluate(seen, &context, request) {
            Ok(Evaluation::Propose(plan)) => match &plan.outcome {
                Outcome::Refused { refusal, .. } => Err(Problem::refused(refusal, &request.operation)),
                _ => Ok(Some(plan)),
            },
            Ok(Evaluation::Replay(_)) => Ok(None),
            Err(EvaluateError::Rejected(why)) => Err(why.into()),
            Err(EvaluateError::View(why) | EvaluateError::Inconsistent(why)) => {
                Err(Problem::new(v1::Reason::Internal, why))
            }
        }
    }
}

/// Simulates a cluster whose only accounts before the import are those that the input names.
struct SimulatedCluster {
    rules: ItemValidator,
    seen: DryRunState,
    /// The cluster's accounts for the current batch of lines. `None`: they are not known.
    stored: Option<Accounts>,
    removed: RemovalCounts,
}

impl SimulatedCluster {
    fn new(rules: ItemValidator) -> Self {
        // A restore never takes an identifier from another account.
        let seen = DryRunState::new(rules.realm.config.displace_unverified && !rules.options.restore);
        SimulatedCluster {
            rules,
            seen,
            stored: None,
            removed: RemovalCounts::default(),
        }
    }

    /// The result that an item would have.
    fn import_item(&mut self, item: v1::ImportItem) -> v1::ImportItemResult {
        let index = item.index;
        match self.apply_item(item) {
            Ok(action) => v1::ImportItemResult {
                index,
                action: action.into(),
                revision: self.seen.stored.as_ref().map_or(0, |stored| stored.revision) + 1,
                ..v1::ImportItemResult::default()
            },
            Err(problem) => import::rejected(index, &problem),
        }
    }

    fn apply_item(&mut self, item: v1::ImportItem) -> Result<v1::ImportAction, Problem> {
        let (options, has_row) = (
            &self.rules.options,
            item.source_row() == v1::SourceRow::Unspecified,
        );
        let mut request = self.rules.build_request(item)?;
        if !has_row {
            return Ok(v1::ImportAction::Skipped);
        }
        // If the existing accounts could not be read from the cluster, check each line as if it
        // created a new account.
        if let (None, Operation::Import { mode, edit, .. }) = (&self.stored, &mut request.operation) {
            (*mode, *edit) = (ImportMode::Create, ExistingAccountEdit::default());
        }
        self.seen.stored = self
            .stored
            .as_ref()
            .and_then(|all| all.get(&key(&request.account)).cloned());
        let id = &request.account;
        // UUIDs are compared case-insensitively, except by `--restore`, which keeps IDs exactly as
        // they are.
        let id = match options.restore {
            true => id.as_str().to_owned(),
            false => key(id),
        };
        let is_known = self.seen.set_current_account(&id);
        match options.mode {
            ImportMode::Create if is_known => {
                return Err(Problem::refused(&Refusal::AccountExists, &request.operation));
            }
            ImportMode::Skip if is_known => return Ok(v1::ImportAction::Skipped),
            _ => {}
        }
        let Some(plan) = self.rules.evaluate_request(&self.seen, &request)? else {
            return Ok(v1::ImportAction::Skipped);
        };
        self.seen.add(&plan);
        if let Some((before, after)) = self.seen.stored.as_ref().zip(plan.account_after.as_ref())
            && before.id == after.id
        {
            if !is_known {
                self.removed.add(before, after);
            }
            return Ok(match before.revision == after.revision {
                true => v1::ImportAction::Skipped,
                false => v1::ImportAction::Updated,
            });
        }
        Ok(match is_known || options.mode == ImportMode::Patch {
            true => v1::ImportAction::Updated,
            false => v1::ImportAction::Created,
        })
    }
}

#[cfg(test)]
mod tests {
    use holdfast_accounts::testing::fake_password_hash;

    use super::*;

    fn cluster(mode: v1::ImportMode) -> SimulatedCluster {
        cluster_with(mode, RealmConfig::default())
    }

    fn cluster_with(mode: v1::ImportMode, config: RealmConfig) -> SimulatedCluster {
        let options = import::options(v1::ImportOptions {
            parent: "realms/default".to_owned(),
            import_id: new_request_id().to_string(),
            mode: mode.into(),
            ..v1::ImportOptions::default()
        });
        SimulatedCluster::new(ItemValidator::new(options.unwrap(), config))
    }

    fn item(index: u64, id: &str, kind: v1::IdentifierKind, value: &str) -> v1::ImportItem {
        let identifier = v1::Identifier {
            kind: kind.into(),
            value: value.to_owned(),
            ..v1::Identifier::default()
        };
        v1::ImportItem {
            index,
            account_id: id.to_owned(),
            account: Some(v1::Account {
                identifiers: vec![identifier],
                ..v1::Account::default()
            }),
            ..v1::ImportItem::default()
        }
    }

    #[test]
    fn the_rules_of_the_cluster_apply() {
        use v1::IdentifierKind::{Email, Phone, Username};
        const UUID: &str = "E621E1F8-C36C-495A-93FC-0C247A3E6E5F";
        let mut cluster = cluster(v1::ImportMode::Create);
        let results = [
            (item(1, "a", Email, "ann@example.org"), v1::Reason::Unspecified),
            (item(2, "a", Email, "ben@example.org"), v1::Reason::AccountExists),
            (
                item(3, "b", Email, "Ann@Example.org"),
                v1::Reason::IdentifierUnavailable,
            ),
            (item(4, "b", Phone, "030 123456"), v1::Reason::InvalidField),
            (item(5, "", Username, "ann"), v1::Reason::Unspecified),
            (item(6, UUID, Username, "ben"), v1::Reason::Unspecified),
            (
                item(7, &UUID.to_lowercase(), Username, "eve"),
                v1::Reason::AccountExists,
            ),
        ];
        for (item, reason) in results {
            let index = item.index;
            assert_eq!(cluster.import_item(item).reason(), reason, "item {index}");
        }
    }

    #[test]
    fn a_verified_identifier_displaces_an_unverified_one_where_the_realm_allows_it() {
        const ANN: &str = "ann@example.org";
        const BEN_EMAIL: &str = "ben@example.org";
        let created = v1::Reason::Unspecified;
        let taken = v1::Reason::IdentifierUnavailable;
        for (displace_unverified, displaced) in [(false, taken), (true, created)] {
            let config = rules_that_affect_imports(v1::RealmConfig {
                max_record_bytes: 4_096,
                displace_unverified,
                ..v1::RealmConfig::default()
            });
            let mut cluster = cluster_with(v1::ImportMode::Create, config);
            let mut result = |index, emails: &[&str], verified: bool| {
                let identifiers = emails.iter().map(|email| v1::Identifier {
                    kind: v1::IdentifierKind::Email.into(),
                    value: (*email).to_owned(),
                    verification: verified.then(|| v1::Verification {
                        state: v1::VerificationState::Verified.into(),
                        method: "import".to_owned(),
                        verify_time: None,
                    }),
                    ..v1::Identifier::default()
                });
                let account = v1::Account {
                    identifiers: identifiers.collect(),
                    ..v1::Account::default()
                };
                let item = v1::ImportItem {
                    index,
                    account: Some(account),
                    ..v1::ImportItem::default()
                };
                cluster.import_item(item).reason()
            };
            assert_eq!(result(1, &[ANN], false), created);
            assert_eq!(result(2, &[BEN_EMAIL], false), created);
            assert_eq!(result(3, &[ANN], false), taken, "neither has verified it");
            assert_eq!(result(4, &[ANN, BEN_EMAIL], true), displaced, "from two accounts");
            assert_eq!(
                result(5, &[ANN], true),
                taken,
                "it is verified, or the rule is off"
            );
        }
    }

    #[test]
    fn credentials_are_checked_with_their_account() {
        let mut cluster = cluster(v1::ImportMode::Create);
        let password = |hash: &str| {
            let hash = hash.to_owned();
            v1::Credential {
                value: Some(v1::credential::Value::PasswordHash(v1::PasswordHash { hash })),
                ..v1::Credential::default()
            }
        };
        let mut result = |index, credentials| {
            cluster.import_item(v1::ImportItem {
                credentials,
                ..item(index, "", v1::IdentifierKind::Username, &format!("user{index}"))
            })
        };
        let whole = password(&fake_password_hash("password"));
        let good = result(1, vec![whole.clone()]);
        assert_eq!(good.action(), v1::ImportAction::Created, "{good:?}");
        let truncated = result(2, vec![whole, password("$2b$10$abc")]);
        assert_eq!(truncated.reason(), v1::Reason::InvalidField);
        let fields: Vec<&str> = truncated
            .violations
            .iter()
            .map(|one| one.field.as_str())
            .collect();
        assert_eq!(fields, ["credentials[1].password_hash.hash", "credentials[1]"]);
    }

    /// The rules have not always refused this. A dry run must apply today's.
    #[test]
    fn a_passkey_belongs_to_one_account() {
        let mut cluster = cluster(v1::ImportMode::Create);
        let passkey = v1::Credential {
            value: Some(v1::credential::Value::Passkey(v1::Passkey {
                raw_id: "laptop".into(),
                public_key: vec![0xa5].into(),
                ..v1::Passkey::default()
            })),
            ..v1::Credential::default()
        };
        let reasons = [(1, "ann"), (2, "ben")].map(|(index, name)| {
            let item = v1::ImportItem {
                credentials: vec![passkey.clone()],
                ..item(index, name, v1::IdentifierKind::Username, name)
            };
            cluster.import_item(item).reason()
        });
        assert_eq!(reasons, [v1::Reason::Unspecified, v1::Reason::CredentialExists]);
    }

    #[test]
    fn a_patch_updates_accounts_that_the_cluster_is_supposed_to_have() {
        let mut cluster = cluster(v1::ImportMode::Patch);
        let mut result = |index, id: &str, email: &str| {
            let item = item(index, id, v1::IdentifierKind::Email, email);
            let result = cluster.import_item(item);
            (result.action(), result.reason())
        };
        let updated = (v1::ImportAction::Updated, v1::Reason::Unspecified);
        let rejected = |reason| (v1::ImportAction::Rejected, reason);
        assert_eq!(result(1, "a", "ann@example.org"), updated);
        assert_eq!(result(2, "a", "ann@example.com"), updated);
        let taken = rejected(v1::Reason::IdentifierUnavailable);
        assert_eq!(result(3, "b", "ann@example.org"), taken);
        let nameless = rejected(v1::Reason::InvalidField);
        assert_eq!(result(4, "", "ben@example.org"), nameless);
    }

    #[test]
    fn an_account_that_occurs_again_is_treated_as_the_mode_says() {
        for (mode, action) in [
            (v1::ImportMode::Skip, v1::ImportAction::Skipped),
            (v1::ImportMode::Upsert, v1::ImportAction::Updated),
        ] {
            let mut cluster = cluster(mode);
            for (index, action) in [(1, v1::ImportAction::Created), (2, action)] {
                let item = item(index, "a", v1::IdentifierKind::Email, "ann@example.org");
                assert_eq!(cluster.import_item(item).action(), action);
            }
        }
    }
}
