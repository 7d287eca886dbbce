//! `--dry-run`: reads the whole input and checks every account as the cluster would, but sends
//! nothing.
//!
//! The account rules are those of this release. The realm's own rules come from the cluster if it
//! answers. Ids and identifiers that occur twice in the input are found, but not those that the
//! cluster already has. If an account occurs several times, each record is checked by itself.

mod seen;

use std::time::Duration;

use holdfast_accounts::{
    Context, EvaluateError, Evaluation, ImportMode, Operation, Outcome, Request, evaluate,
};
use holdfast_client::{CallOptions, Client, new_request_id, v1};
use holdfast_formats::read::Records;
use holdfast_types::{Caller, Millis, Realm, RealmConfig, RealmNumber, Refusal};
use holdfast_wire::convert::import::{self, ImportOptions};
use holdfast_wire::status::Problem;

use self::seen::Seen;
use super::lines::{self, Wanted};
use super::report::Report;
use super::saved_progress::SavedProgress;
use super::{Import, Input};
use crate::terminal::args::Global;
use crate::terminal::exit::{Exit, Failure};

/// How long to wait for the realm's rules.
const PATIENCE: Duration = Duration::from_secs(2);

/// Runs `import --dry-run`.
pub(super) async fn run(
    import: &Import,
    global: &Global,
    client: &Client,
    mut input: Input,
) -> Result<(), Failure> {
    let import_id = new_request_id();
    let options = import::options(v1::ImportOptions {
        parent: global.realm_name(),
        import_id: import_id.to_string(),
        mode: v1::ImportMode::from(import.mode).into(),
        context: import.why.context(),
        restore: import.restore,
    });
    let options = options.map_err(|why| Failure::usage(Problem::from(why).message))?;
    let mut cluster = Imitation::new(options, realm_rules(client, global).await);
    let progress = import.progress(&input, global);
    let saved = SavedProgress::open(import_id, &[]);
    let report = Report::new(import_id, input.unit(), import.rejects.clone(), saved, progress);
    let mut report = report.of_dry_run();
    let wanted = import.wanted(&mut input);
    let checking = tokio::task::spawn_blocking(move || {
        report.begin(0)?;
        let records = input.records(|mapping| report.say(mapping))?;
        check_all(records, wanted, &mut cluster, &mut report)?;
        Ok::<_, Failure>(report)
    });
    let checked = checking.await;
    let mut report = checked.map_err(|error| Failure::new(Exit::Internal, error.to_string()))??;
    import.end(report.finish(global.output, false)?)
}

/// The rules that the cluster has for the realm, or those of a new realm if it does not answer.
async fn realm_rules(client: &Client, global: &Global) -> RealmConfig {
    let request = v1::GetRealmRequest {
        name: global.realm_name(),
        consistency: None,
    };
    let answer = client.get_realm(request, &CallOptions::deadline(PATIENCE)).await;
    let known = answer.ok().and_then(|answer| answer.realm?.config);
    let Some(config) = known else {
        note!(
            "the cluster does not answer, so the accounts are checked with the usual rules of a realm; phone \
             numbers need a +"
        );
        return RealmConfig::default();
    };
    import_rules(config)
}

/// The rules that decide whether an account can be imported. All others stay at their defaults.
fn import_rules(config: v1::RealmConfig) -> RealmConfig {
    RealmConfig {
        max_record_bytes: config.max_record_bytes,
        email_local_part_case_insensitive: config.email_local_part_case_insensitive,
        default_phone_region: config.default_phone_region,
        displace_unverified: config.displace_unverified,
        ..RealmConfig::default()
    }
}

fn check_all(
    records: Records,
    wanted: Wanted,
    cluster: &mut Imitation,
    report: &mut Report,
) -> Result<(), Failure> {
    for read in lines::read_all(records, wanted) {
        let (pending, item) = read?;
        report.read(pending);
        if let Some(item) = item {
            report.settled(cluster.result(item))?;
        }
    }
    report.take_failure().map_or(Ok(()), Err)
}

/// Answers like a cluster that had no accounts before the import.
struct Imitation {
    options: ImportOptions,
    realm: Realm,
    seen: Seen,
}

impl Imitation {
    fn new(options: ImportOptions, config: RealmConfig) -> Self {
        // A restored account takes nothing from others.
        let seen = Seen::new(config.displace_unverified && !options.restore);
        let realm = Realm {
            id: options.realm.clone(),
            number: RealmNumber(1),
            slot_key: [0; 32],
            claim_keys: Vec::new(),
            config,
            revision: 1,
            oldest_normalizer: 1,
            deletion: None,
        };
        Imitation { options, realm, seen }
    }

    /// The result that an item would have.
    fn result(&mut self, item: v1::ImportItem) -> v1::ImportItemResult {
        let index = item.index;
        match self.carry_out(item) {
            Ok(action) => v1::ImportItemResult {
                index,
                action: action.into(),
                ..v1::ImportItemResult::default()
            },
            Err(problem) => import::rejected(index, &problem),
        }
    }

    fn carry_out(&mut self, item: v1::ImportItem) -> Result<v1::ImportAction, Problem> {
        let mutation = import::item(&self.options, self.options.import_id.birth(), item)?;
        let mut request = mutation.into_request(&self.realm, Caller::new("dry-run"));
        // Without a request id, the evaluation does not look for an earlier request.
        request.request_id = None;
        // A patch is checked like a new account, because only the cluster knows those that exist.
        if let Operation::Import {
            mode: mode @ ImportMode::Patch,
            ..
        } = &mut request.operation
        {
            *mode = ImportMode::Create;
        }
        let id = &request.account;
        // The case of a UUID does not matter, except to a restore.
        let id = match self.options.restore || id.other_spellings().is_empty() {
            true => id.as_str().to_owned(),
            false => id.as_str().to_lowercase(),
        };
        let is_known = self.seen.begin(&id);
        match self.options.mode {
            ImportMode::Create if is_known => {
                return Err(Problem::refused(&Refusal::AccountExists, &request.operation));
            }
            ImportMode::Skip if is_known => return Ok(v1::ImportAction::Skipped),
            _ => {}
        }
        let plan = match self.evaluated(&request) {
            Ok(Evaluation::Propose(plan)) => plan,
            Ok(Evaluation::Replay(_)) => return Ok(v1::ImportAction::Skipped),
            Err(EvaluateError::Rejected(why)) => return Err(why.into()),
            Err(EvaluateError::View(why) | EvaluateError::Inconsistent(why)) => {
                return Err(Problem::new(v1::Reason::Internal, why));
            }
        };
        if let Outcome::Refused { refusal, .. } = &plan.outcome {
            return Err(Problem::refused(refusal, &request.operation));
        }
        self.seen.add(&plan);
        Ok(match is_known || self.options.mode == ImportMode::Patch {
            true => v1::ImportAction::Updated,
            false => v1::ImportAction::Created,
        })
    }

    /// What the cluster would do with a request.
    fn evaluated(&self, request: &Request) -> Result<Evaluation, EvaluateError<String>> {
        let now = Millis(jiff::Timestamp::now().as_millisecond().unsigned_abs());
        let context = Context {
            realm: &self.realm,
            now,
            log_clock: now,
        };
        evaluate(&self.seen, &context, request)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_accounts::testing::invented_hash;

    use super::*;

    fn cluster(mode: v1::ImportMode) -> Imitation {
        cluster_with(mode, RealmConfig::default())
    }

    fn cluster_with(mode: v1::ImportMode, config: RealmConfig) -> Imitation {
        let options = import::options(v1::ImportOptions {
            parent: "realms/default".to_owned(),
            import_id: new_request_id().to_string(),
            mode: mode.into(),
            ..v1::ImportOptions::default()
        });
        Imitation::new(options.unwrap(), config)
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
            assert_eq!(cluster.result(item).reason(), reason, "item {index}");
        }
    }

    #[test]
    fn a_verified_identifier_displaces_an_unverified_one_where_the_realm_allows_it() {
        const ANN: &str = "ann@example.org";
        const BEN: &str = "ben@example.org";
        let created = v1::Reason::Unspecified;
        let taken = v1::Reason::IdentifierUnavailable;
        for (displace_unverified, displaced) in [(false, taken), (true, created)] {
            let config = import_rules(v1::RealmConfig {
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
                cluster.result(item).reason()
            };
            assert_eq!(result(1, &[ANN], false), created);
            assert_eq!(result(2, &[BEN], false), created);
            assert_eq!(result(3, &[ANN], false), taken, "neither has verified it");
            assert_eq!(result(4, &[ANN, BEN], true), displaced, "from two accounts");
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
            cluster.result(v1::ImportItem {
                credentials,
                ..item(index, "", v1::IdentifierKind::Username, &format!("user{index}"))
            })
        };
        let whole = password(&invented_hash("password"));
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

    #[test]
    fn a_patch_updates_accounts_that_the_cluster_is_supposed_to_have() {
        let mut cluster = cluster(v1::ImportMode::Patch);
        let mut result = |index, id: &str, email: &str| {
            let item = item(index, id, v1::IdentifierKind::Email, email);
            let result = cluster.result(item);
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
                assert_eq!(cluster.result(item).action(), action);
            }
        }
    }
}
