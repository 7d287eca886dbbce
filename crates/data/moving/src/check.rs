//! `holdfast move check`: reads the whole view, and predicts the problems of a move. It changes
//! neither side.

mod collisions;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::PathBuf;

use futures::TryStreamExt;
use holdfast_accounts::hash::{self, Reading};
use holdfast_accounts::passkey_claim;
use holdfast_client::v1::credential::Value;
use holdfast_external::Error;
use holdfast_formats::providers::{self, ConvertedSourceRow, Mapping};
use serde::Serialize;
use tokio::time::Instant;
use tokio_postgres::Client;

use self::collisions::CollisionFinder;
use crate::ids::IdColumnCheck;
use crate::put_back::PutBackStatement;
use crate::session::Session;
use crate::view::{self, User, View, ViewColumns};
use crate::{
    Move, Progress, RetryableResult, catalog, encoding, message_with_hint, problems, realm, timeline,
    without_retry,
};

/// The estimated disk space of a typical account. `docs/performance.md` has measurements of this
/// and of the copy rate. The rate below is about half of the measured one, for slower machines.
const DISK_BYTES_PER_ACCOUNT: u64 = 704;
const COPIED_USERS_PER_SECOND: u32 = 3_500;

const COPY_DURATION_WARNING_SECONDS: u64 = 3_600;

/// The maximum number of kinds of findings that the report lists. Further kinds are counted
/// together.
const FINDING_KINDS_MAX: usize = 200;
const EXAMPLES_MAX: usize = 5;

/// The result of `move check`: the problems that a move would have.
#[derive(Debug, Default, Serialize)]
pub struct MoveCheckReport {
    /// The mapping file, if this check has written it. An operator should review it.
    pub new_mapping: Option<PathBuf>,
    /// The number of users in the view.
    pub users: u64,
    /// How many passwords have each form of hash.
    pub hash_forms: BTreeMap<&'static str, u64>,
    /// The reasons why users would not be migrated correctly, keyed by description.
    pub findings: BTreeMap<String, Finding>,
    /// What would stop the move, and what to do.
    pub obstacles: Vec<String>,
    /// Warnings about what may slow the move down, or surprise the operator.
    pub warnings: Vec<String>,
    /// A rough estimate of how long the initial copy takes.
    pub copy_seconds: u64,
    /// A rough estimate of the space on each node.
    pub bytes_per_node: u64,
}

/// One kind of migration problem, and the users that have it.
#[derive(Debug, Default, Serialize)]
pub struct Finding {
    /// How many times the problem occurs.
    pub count: u64,
    /// The IDs of the first few users with the problem.
    pub examples: Vec<String>,
}

impl Finding {
    fn add(&mut self, example: String) {
        self.count += 1;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(example);
        }
    }
}

impl Move {
    /// Checks the settings, the rights and all users. Writes the mapping file if there is none.
    pub async fn check(&self, progress: Progress<'_>) -> Result<MoveCheckReport, Error> {
        without_retry(Box::pin(async {
            let (db, settings) = (self.connect().await?, &self.settings);
            let mut checked = MoveCheckReport {
                warnings: self.catalog_warnings(&db).await?,
                ..MoveCheckReport::default()
            };
            if !settings.mapping.exists() {
                self.draft_mapping(&db).await?;
                checked.new_mapping = Some(settings.mapping.clone());
            }
            let session = self.session_without_id_check(&db).await?;
            let mut ids = IdColumnCheck::analyze_view(&db, settings, session.view.id_at).await?;
            checked.warnings.append(&mut ids.warnings);
            checked.obstacles = catalog::unlisted_table_errors(&db, settings).await?;
            checked
                .obstacles
                .extend(catalog::triggers_on_wrong_column(&db, settings).await?);
            checked.obstacles.extend(catalog::standby_warnings(&db).await?);
            checked
                .obstacles
                .extend(catalog::broken_trigger_errors(&db).await?);
            let needs = [
                timeline::require_wal_functions(&db).await,
                ids.require_consistent_id_columns(),
                realm::require_min_deletion_grace(&self.get_realm().await?),
                session.require_no_null_or_computed_ids().await,
                PutBackStatement::prepare(&db, settings).await.map(drop),
                self.end_of_feed().await.map(drop),
            ];
            checked.obstacles.extend(
                needs
                    .iter()
                    .filter_map(|need| need.as_ref().err())
                    .map(message_with_hint),
            );
            let began = Instant::now();
            Box::pin(session.check_users(&mut checked, progress)).await?;
            let measured_seconds = began.elapsed().as_secs();
            for path in session.view.mapping.unseen_mapped_fields() {
                checked
                    .warnings
                    .push(format!("the mapping names {path}, which no row has"));
            }
            let rate = settings
                .users_per_second_max
                .map_or(u32::MAX, Into::into)
                .min(COPIED_USERS_PER_SECOND);
            // The initial copy takes longer than this check, because it does the same work and also
            // writes.
            checked.copy_seconds = checked.users.div_ceil(rate.into()).max(measured_seconds);
            if checked.copy_seconds > COPY_DURATION_WARNING_SECONDS {
                let hint = "the copy takes over an hour; `holdfast move load` fills a new cluster faster";
                checked.warnings.push(hint.to_owned());
            }
            checked.bytes_per_node = checked.users * DISK_BYTES_PER_ACCOUNT;
            Ok(checked)
        }))
        .await
    }

    /// The warnings that follow from PostgreSQL's system catalog.
    async fn catalog_warnings(&self, db: &Client) -> RetryableResult<Vec<String>> {
        let tables = catalog::tables_listed_in_settings(db, &self.settings)
            .await?
            .into_iter();
        let mut all: Vec<String> = tables
            .filter(|table| !table.has_index)
            .map(|table| {
                format!(
                    "{} has no index on {}, so each change scans it",
                    table.name, table.column
                )
            })
            .collect();
        all.extend(catalog::foreign_key_warnings(db, &self.settings).await?);
        all.extend(catalog::warnings_for_columns_outside_view(db, &self.settings).await?);
        all.extend(catalog::volatility_warnings(db, &self.settings).await?);
        all.extend(encoding::restrictive_encoding_name(db).await?.map(|name| {
            format!(
                "the database's encoding is {name}, so put_back gets `?` for the characters that it lacks"
            )
        }));
        Ok(all)
    }

    /// Guesses what the columns mean, from their names and the first rows.
    async fn draft_mapping(&self, db: &Client) -> RetryableResult<()> {
        let columns = ViewColumns::read(db, &self.settings).await?;
        let rules = self.get_realm().await?.config.unwrap_or_default();
        let guess = providers::SqlViewLayout::new(&Mapping::default(), &columns.names, &rules)
            .map_err(view::mapping_error)?;
        let mut mapping_stats = guess.mapping_stats();
        let rows = match View::new(&columns, Mapping::default(), &self.settings, &rules) {
            Ok(view) => view.read_page_rows(db, None).await?.0.read,
            // No column looks like the ID, so the operator must name it in the mapping.
            Err(_) => {
                let first = db
                    .query(
                        &format!(
                            "{} LIMIT {}",
                            columns.select_all_as_text_sql(),
                            view::USERS_PER_PAGE
                        ),
                        &[],
                    )
                    .await;
                first.map_err(crate::redact_error)?
            }
        };
        for row in &rows {
            // Ignore conversion errors here, because `check_users` reports them later.
            drop(guess.convert_and_count(&mut mapping_stats, &view::text_cells(row)));
        }
        let text = format!(
            "# The counts are those of the view's first {} rows.\n{}",
            rows.len(),
            mapping_stats.draft_mapping_text()
        );
        let path = &self.settings.mapping;
        let written = std::fs::File::create_new(path).and_then(|mut file| file.write_all(text.as_bytes()));
        Ok(written.map_err(|error| Error::io(path.display(), &error))?)
    }
}

impl Session<'_> {
    /// Has the cluster validate each user, through an import in the mode `COMPARE`, which writes
    /// nothing.
    async fn check_users(
        &self,
        checked: &mut MoveCheckReport,
        progress: Progress<'_>,
    ) -> RetryableResult<()> {
        let Session { db, view, .. } = self;
        let on_disk = |error| Error::io("a temporary file", &error).hint("TMPDIR names another directory");
        let mut collisions = CollisionFinder::new().map_err(on_disk)?;
        let mut remarks = BTreeMap::<_, Finding>::new();
        let estimate = view.estimate_users(db).await?;
        let mut pages = self.pages_with_comparison_results();
        while let Some((page, mut results)) = pages.try_next().await? {
            results.retain(|_, result| problems::kind_of_rejection(result) == problems::KIND_UNREADABLE);
            for problem in problems::from_results(&page, &results) {
                let mut what = format!("{}: {}", problem.kind, problem.detail);
                if checked.findings.len() >= FINDING_KINDS_MAX && !checked.findings.contains_key(&what) {
                    what = format!("{}: for other reasons", problem.kind);
                }
                checked.findings.entry(what).or_default().add(problem.user_id);
            }
            for (id, user) in page.iter().filter(|(id, _)| !results.contains_key(*id)) {
                if let User::Present(user) = user {
                    for claim in identifier_and_passkey_claims(user) {
                        collisions.add(&claim, id).map_err(on_disk)?;
                    }
                    for remark in &user.remarks {
                        let what = format!("{}: {}", remark.field, remark.description);
                        let is_counted = remarks.len() < FINDING_KINDS_MAX || remarks.contains_key(&what);
                        let what = if is_counted {
                            what
                        } else {
                            "other remarks".to_owned()
                        };
                        remarks.entry(what).or_default().add(id.clone());
                    }
                    for form in credentials(user).filter_map(password_hash_format) {
                        *checked.hash_forms.entry(form).or_default() += 1;
                    }
                }
            }
            checked.users += page.len() as u64;
            progress(checked.users, estimate);
        }
        checked.warnings.extend(remarks.into_iter().map(|(what, found)| {
            format!("{} × {what} (such as {})", found.count, found.examples.join(", "))
        }));
        let mut pairs = collisions.colliding_user_pairs().map_err(on_disk)?.peekable();
        while pairs.peek().is_some() {
            let some: Result<Vec<_>, _> = pairs.by_ref().take(view::USERS_PER_PAGE as usize / 2).collect();
            self.confirm_collisions(&some.map_err(on_disk)?, checked).await?;
        }
        Ok(())
    }

    /// Rereads each pair of users that seem to share an identifier, in one query. The identifier
    /// may only have passed from one user to the other during the scan.
    async fn confirm_collisions(
        &self,
        pairs: &[String],
        checked: &mut MoveCheckReport,
    ) -> RetryableResult<()> {
        let ids = pairs.iter().flat_map(|pair| pair.split(' ')).map(str::to_owned);
        let users = self.view.read_users(self.db, &ids.collect()).await?;
        for (one, other) in pairs.iter().filter_map(|pair| pair.split_once(' ')) {
            if let (User::Present(first), User::Present(second)) = (&users[one], &users[other])
                && !identifier_and_passkey_claims(first).is_disjoint(&identifier_and_passkey_claims(second))
            {
                let what = "collision: two users have the same identifier or passkey".to_owned();
                checked
                    .findings
                    .entry(what)
                    .or_default()
                    .add(format!("{one} and {other}"));
            }
        }
        Ok(())
    }
}

fn credentials(user: &ConvertedSourceRow) -> impl Iterator<Item = &Value> {
    let all = user.item.secrets.iter().flat_map(|secrets| &secrets.credentials);
    all.filter_map(|credential| credential.value.as_ref())
}

/// The identifiers and passkeys of a user, which must be unique in the realm.
fn identifier_and_passkey_claims(user: &ConvertedSourceRow) -> BTreeSet<Vec<u8>> {
    let passkeys = credentials(user).filter_map(|value| match value {
        Value::Passkey(passkey) => Some(passkey_claim(&passkey.raw_id).claim_bytes()),
        _ => None,
    });
    passkeys.chain(user.claims.clone()).collect()
}

fn password_hash_format(credential: &Value) -> Option<&'static str> {
    let Value::PasswordHash(password) = credential else {
        return None;
    };
    Some(match hash::read(&password.hash) {
        Reading::Whole(form) => form,
        _ => "other",
    })
}
