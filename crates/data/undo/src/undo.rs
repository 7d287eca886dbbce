//! Undoes a job, a few accounts at a time. The archive is read only up to the start of the run, so
//! each plan is checked against the live cluster before it is shown or written.
//!
//! Changes outside atomic groups are written first, so that a deleted account is undeleted before
//! an atomic group changes it. Deletions and the lifting of restrictions wait until the atomic
//! groups are reverted.

use futures::future::try_join_all;
use holdfast_client::v1::{self, AccountState, ChangeKind};
use holdfast_formats::json::account_id;
use holdfast_types::{AccountId, CredentialValue, Millis, SessionStampScope};
use holdfast_wire::convert::time;
use tonic::Code;

use crate::archive::Archive;
use crate::atomic_groups::{self, AtomicGroups};
use crate::blame::{self, Plan};
use crate::field::restriction_expiry_sort_key;
use crate::histories::RowHistories;
use crate::survey::JobScan;
use crate::ties::find_ownership_transfers;
use crate::timeline::Timeline;
use crate::unwind::revert_atomic_groups;
use crate::write::{WRITE_ATTEMPTS_MAX, find_identifier, identifier_reference, identifiers_only_in};
use crate::{Backups, Change, Cluster, Conflict, Edit, Error, Field, Job, Outcome, Value, Writer, sessions};

/// The options and limits of an undo.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Remove or shorten restrictions.
    pub lifts_restrictions: bool,
    /// Restore credentials, and items of secret collections.
    pub restores_secrets: bool,
    /// The memory limit for rows. If the rows need more, the log is read several times.
    pub memory_bytes: usize,
    /// Items and restrictions that have expired by this time are not restored.
    pub now: Millis,
}

/// An undo in progress.
pub struct Undo {
    writer: Writer,
    archive: Archive,
    survey: JobScan,
    job: Job,
    options: Options,
    histories: RowHistories,
}

impl Undo {
    /// Finds the job's accounts. Nothing is written yet.
    ///
    /// # Errors
    /// If the job selects everything or nothing, the caller is not an operator, or the backups do
    /// not cover everything since the job began.
    pub async fn begin(
        writer: Writer,
        backups: Backups,
        mut job: Job,
        options: Options,
    ) -> Result<Self, Error> {
        if job.accounts.is_empty() && job.actor.is_none() && job.caller.is_none() && job.import.is_none() {
            return Err(Error::Invalid(
                "name the job by its actor, its caller, its import or an account".into(),
            ));
        }
        if job.until.is_some_and(|until| until <= job.since) {
            return Err(Error::Invalid("the job must end after it begins".into()));
        }
        Box::pin(require_operator_role(&writer.cluster)).await?;
        for id in std::mem::take(&mut job.accounts) {
            // A mistyped ID must fail. Otherwise it would look like an account that needs no
            // repair.
            let stored = writer
                .cluster
                .account(id.as_str())
                .await?
                .map(|account| account.account_id);
            let is_stored = |other: &AccountId| stored.as_ref().is_none_or(|stored| stored == other.as_str());
            job.accounts
                .extend(id.other_spellings().into_iter().chain([id]).filter(is_stored));
        }
        let mut archive = Archive::open(&writer.cluster, backups, Some(job.since.minus(1))).await?;
        job.corrections = archive.clock_corrections().await?;
        let mut survey = JobScan::scan_log(&archive, &job, true).await?;
        if survey.wanted.account_count() == 0 {
            let mut why = format!("no change in {} matches", writer.cluster.realm);
            if !survey.collections_without_feed.is_empty() {
                why += "; changes in collections without a feed are not found: ";
                why += &Vec::from_iter(survey.collections_without_feed).join(", ");
            }
            return Err(Error::NotFound(why));
        }
        Box::pin(find_ownership_transfers(
            &mut archive,
            &mut survey,
            (&job, options.now),
            options.memory_bytes,
        ))
        .await?;
        let histories = RowHistories::read(&mut archive, &survey, Vec::new(), options.memory_bytes).await?;
        Ok(Undo {
            writer,
            archive,
            survey,
            job,
            options,
            histories,
        })
    }

    /// The number of accounts that the job has changed.
    pub fn accounts(&self) -> u64 {
        self.survey.wanted.account_count()
    }

    /// The collections in which the job's changes cannot be found, because they were not in the
    /// change feed for some of the time.
    pub fn collections_without_feed(&self) -> Vec<String> {
        self.survey.collections_without_feed.iter().cloned().collect()
    }

    /// Which collections' sessions end when the undo logs an account out, and which collections'
    /// sessions it cannot end.
    pub fn reach(&self) -> SessionStampScope {
        SessionStampScope::of_account(&self.survey.realm.value.config)
    }

    /// Undoes the next batch of accounts. `None`: all accounts are done.
    ///
    /// # Errors
    /// If the cluster or the backup location fails. Some of these accounts may have changed.
    pub async fn next_round(&mut self) -> Result<Option<Vec<Edit>>, Error> {
        let mut plans = Vec::new();
        while plans.len() < self.writer.batch_size() {
            let unit = self.histories.pop_accounts_reverted_together();
            if !unit.is_empty() {
                for history in unit {
                    let timeline = Timeline::new(&self.survey, history)?;
                    plans.push(blame::plan_account_undo(
                        timeline,
                        &self.job,
                        &self.survey,
                        self.options.now,
                    )?);
                    // Yield, so that open connections can answer keepalive pings.
                    tokio::task::yield_now().await;
                }
            } else if let Some(next_scan_start) = self.histories.next_scan_start.clone() {
                self.histories = RowHistories::read(
                    &mut self.archive,
                    &self.survey,
                    next_scan_start,
                    self.options.memory_bytes,
                )
                .await?;
            } else {
                break;
            }
        }
        let atomic_groups = atomic_groups::build_atomic_groups(&mut plans);
        let changing = plans.iter_mut().filter(|plan| !plan.edit.changes.is_empty());
        self.apply_plans(changing.collect(), &atomic_groups).await?;
        Box::pin(revert_atomic_groups(
            &mut self.writer,
            &self.survey.realm.value,
            &mut plans,
            &atomic_groups,
        ))
        .await?;
        let waiting = plans.iter_mut().filter(|plan| {
            let changes = || plan.edit.changes.iter();
            changes().any(|one| one.atomic_group.is_some())
                && changes().any(|one| one.atomic_group.is_none() && one.outcome == Outcome::Planned)
        });
        self.apply_plans(waiting.collect(), &atomic_groups).await?;
        let mut edits: Vec<_> = plans.into_iter().map(|plan| plan.edit).collect();
        edits
            .iter_mut()
            .for_each(sessions::decide_whether_to_end_sessions);
        let mut ending: Vec<_> = edits.iter_mut().filter(|edit| edit.ends_sessions).collect();
        for round in ending.chunks_mut(self.writer.batch_size()) {
            try_join_all(
                round
                    .iter_mut()
                    .map(|edit| sessions::end_sessions(&self.writer, edit)),
            )
            .await?;
        }
        edits
            .iter_mut()
            .for_each(atomic_groups::merge_consecutive_changes);
        Ok(Some(edits).filter(|edits| !edits.is_empty()))
    }

    async fn apply_plans(
        &mut self,
        mut plans: Vec<&mut Plan>,
        atomic_groups: &AtomicGroups,
    ) -> Result<(), Error> {
        for round in plans.chunks_mut(self.writer.batch_size()) {
            self.writer.throttle(round.len()).await;
            try_join_all(round.iter_mut().map(|plan| self.apply_plan(plan, atomic_groups))).await?;
        }
        Ok(())
    }

    /// Compares a plan with the cluster, and writes its changes that are in no atomic group.
    async fn apply_plan(&self, plan: &mut Plan, atomic_groups: &AtomicGroups) -> Result<(), Error> {
        let (cluster, options) = (&self.writer.cluster, self.options);
        plan.edit.skip_changes(&Conflict::LiftsRestriction, |change| {
            !options.lifts_restrictions && change.lifts_restriction()
        });
        if !options.restores_secrets {
            // If the old credential is not restored, keep its replacement too. Otherwise the
            // account might be left without a second factor.
            let kind = |value: &Option<Value>| match value {
                Some(Value::Credential(one)) => Some(one.value.kind()),
                _ => None,
            };
            let lost: Vec<_> = plan
                .edit
                .planned_changes_mut()
                .filter_map(|change| kind(&change.to))
                .collect();
            plan.edit.skip_changes(&Conflict::RestoresSecret, |change| {
                (change.field.is_secret() && change.to.is_some())
                    || kind(&change.from).is_some_and(|kind| lost.contains(&kind))
            });
        }
        for attempt in 1..=WRITE_ATTEMPTS_MAX {
            Box::pin(refresh_plan(cluster, plan)).await?;
            Box::pin(skip_taken_identifiers(cluster, &mut plan.edit, atomic_groups)).await?;
            skip_deletion_if_group_not_reverted(&mut plan.edit);
            skip_reverts_that_remove_protection(&mut plan.edit);
            if self.writer.write(&mut plan.edit).await? {
                break;
            }
            plan.edit
                .skip_changes(&Conflict::Meanwhile, |_| attempt == WRITE_ATTEMPTS_MAX);
        }
        Ok(())
    }
}

/// Requires the operator role. With a lesser role, an undo might stop halfway, and would not see
/// all items of an account.
async fn require_operator_role(cluster: &Cluster) -> Result<(), Error> {
    let request = v1::GetCallerRequest::default();
    let caller = cluster.client.get_caller(request, &cluster.call).await?;
    let in_realm = caller
        .realm_rules
        .iter()
        .filter(|rule| rule.realm == cluster.realm);
    let roles: Vec<_> = caller
        .roles()
        .chain(in_realm.flat_map(v1::RealmRule::roles))
        .collect();
    if caller.enforced && !roles.contains(&v1::Role::Operator) {
        return Err(Error::NoOperator(caller.name));
    }
    Ok(())
}

fn is_undeletion(change: &Change) -> bool {
    change.field == Field::Deletion && change.to.is_none()
}

/// Whether the job may have removed or shortened a restriction or a pending deletion, and a
/// conflict prevents the undo from restoring it.
fn is_unrevertable_ban_removal(change: &Change) -> bool {
    match (&change.outcome, &change.from, &change.to) {
        // With these conflicts, the field's value before the job is unknown, so the job may have
        // removed a restriction.
        (Outcome::Left(Conflict::SameEntry | Conflict::Merged), ..) => {
            change.field.name_in_change_events() == "restrictions"
        }
        (Outcome::Left(_), Some(Value::Restriction(from)), Some(Value::Restriction(to))) => {
            restriction_expiry_sort_key(from) < restriction_expiry_sort_key(to)
        }
        (Outcome::Left(_), None, Some(Value::Restriction(_) | Value::Pending)) => true,
        _ => false,
    }
}

/// Skips a planned undeletion, and the changes that depend on it.
fn skip_undeletion(edit: &mut Edit, why: &Conflict) {
    if edit.planned_changes_mut().any(|change| is_undeletion(change)) {
        edit.skip_changes(why, is_undeletion);
        edit.skip_changes(&Conflict::Deleted, |change| !change.adds_restriction());
    }
}

/// Skips the deletion of an account if one of its atomic groups is not reverted. Otherwise the
/// purge would remove one half of a change that spans several accounts.
fn skip_deletion_if_group_not_reverted(edit: &mut Edit) {
    let stays = |change: &Change| change.atomic_group.is_some() && matches!(change.outcome, Outcome::Left(_));
    if edit.changes.iter().any(stays) {
        let conflict = Conflict::Tied(edit.account.clone());
        edit.skip_changes(&conflict, |change| change.to == Some(Value::Pending));
    }
}

/// Whether the account is unsafe until this change is written: it has a credential that the job
/// set, or lacks a second factor that the job removed.
fn fixes_unsafe_credentials(change: &Change) -> bool {
    match (&change.from, &change.to) {
        (None, Some(Value::Credential(lost))) => !matches!(lost.value, CredentialValue::PasswordHash(_)),
        // For a change with a merge conflict, only the field's category is known, not the
        // credential.
        _ => change.field.name_in_change_events() == "credentials",
    }
}

fn is_merge(change: &Change) -> bool {
    matches!(&change.field, Field::Other(name) if name.starts_with("merge."))
}

/// Skips an undeletion if the account would briefly be usable with the job's credentials or without
/// its second factor. If the undo also adds a permanent restriction, undeleting is safe.
fn skip_unsafe_undeletion(edit: &mut Edit) {
    let lasts =
        |change: &mut Change| matches!(&change.to, Some(Value::Restriction(to)) if to.expire_time.is_none());
    // The job may have changed the credentials of an account that it then merged into this one.
    let has_merge = edit.changes.iter().any(is_merge);
    if (has_merge || edit.changes.iter().any(fixes_unsafe_credentials))
        && !edit.planned_changes_mut().any(lasts)
    {
        skip_undeletion(edit, &Conflict::Unprotected);
    }
}

/// Keeps the deletion, restrictions or credentials that the job set, if they may have replaced a
/// ban or a credential that a conflict prevents the undo from restoring. Otherwise the account
/// would be left unprotected.
fn skip_reverts_that_remove_protection(edit: &mut Edit) {
    let (lacks_ban, mut lost) = (edit.changes.iter().any(is_unrevertable_ban_removal), Vec::new());
    for change in &edit.changes {
        if let (Outcome::Left(_), None, Some(Value::Credential(to))) =
            (&change.outcome, &change.from, &change.to)
        {
            lost.push(to.value.kind());
        }
    }
    let is_left = |change: &&Change| matches!(change.outcome, Outcome::Left(_));
    let stays_unsafe = edit.changes.iter().filter(is_left).any(fixes_unsafe_credentials);
    let is_lost_factor =
        |change: &Change| change.from.is_none() && change.to.is_some() && fixes_unsafe_credentials(change);
    let lacks_factor = edit.changes.iter().filter(is_left).any(is_lost_factor);
    if lacks_ban {
        skip_undeletion(edit, &Conflict::Replacement);
    }
    edit.skip_changes(&Conflict::Replacement, |change| {
        match (&change.from, &change.to) {
            // The job may have replaced a second factor with one of another kind. Keep the new one
            // if the old one cannot be restored.
            (Some(Value::Credential(from)), None) => {
                let is_factor = !matches!(from.value, CredentialValue::PasswordHash(_));
                lost.contains(&from.value.kind()) || (is_factor && lacks_factor)
            }
            // A password must not be restored without its second factor.
            (None, Some(Value::Credential(_))) => !lost.is_empty() && !fixes_unsafe_credentials(change),
            _ => (lacks_ban || stays_unsafe) && change.lifts_restriction(),
        }
    });
}

/// Whether the account has a login or an item write after `after`. Neither changes its etag.
async fn has_login_or_item_write_after(
    cluster: &Cluster,
    account: &str,
    after: Millis,
) -> Result<bool, Error> {
    let (Cluster { client, call, .. }, name) = (cluster, cluster.account_resource_name(account));
    let after = time::timestamp(after);
    let mut request = v1::ListItemsRequest {
        parent: format!("{name}/collections/-"),
        ..Default::default()
    };
    let logins = v1::ListCredentialsRequest {
        name,
        ..Default::default()
    };
    let activity = client.list_credentials(logins, call).await?.activity;
    let login = activity.and_then(|activity| activity.last_success?.time);
    loop {
        let page = client.list_items(request.clone(), call).await?;
        let mut times = page.items.iter().filter_map(|item| item.update_time).chain(login);
        let is_used = times.any(|time| (time.seconds, time.nanos) > (after.seconds, after.nanos));
        if is_used || page.next_page_token.is_empty() {
            return Ok(is_used);
        }
        request.page_token = page.next_page_token;
    }
}

/// Skips the fields that have changed since the plan was made, and adopts the current etag.
async fn refresh_plan(cluster: &Cluster, plan: &mut Plan) -> Result<(), Error> {
    let edit = &mut plan.edit;
    let account = match cluster.account(&edit.account).await? {
        Some(account) if account.state() != AccountState::Merged => account,
        gone => {
            edit.skip_account(gone.map_or(Conflict::Purged, |one| {
                Conflict::MergedInto(account_id(&one.merged_into))
            }));
            return Ok(());
        }
    };
    let is_forked =
        account.revision == plan.account.revision && account.update_time != plan.account.update_time;
    if is_forked || account.revision < edit.revision || account.create_time != plan.account.create_time {
        return Err(Error::diverged_history_error());
    }
    let known = edit.revision;
    if account.revision > known {
        edit.skip_changes(&Conflict::Used, |_| plan.is_new);
        skip_recently_changed_fields(cluster, edit, false, |change| change.revision <= known).await?;
    }
    // An absent item has no etag, so nothing shows whether it was written and consumed again after
    // the plan was made. Check the account's history for later item changes instead.
    if let Some(last) = &plan.last_item_event {
        let time = Some(time::timestamp(last.stamp.millis()));
        let request = last.value.request_id.map(|id| id.to_string()).unwrap_or_default();
        skip_recently_changed_fields(cluster, edit, true, |change| {
            change.change_time == time && change.request_id == request
        })
        .await?;
    }
    let deletes = plan.is_new && edit.planned_changes_mut().count() > 0;
    if deletes
        && Box::pin(has_login_or_item_write_after(
            cluster,
            &edit.account,
            plan.last_event,
        ))
        .await?
    {
        edit.skip_changes(&Conflict::Used, |_| true);
    }
    if account.restrictions.iter().all(|one| one.expire_time.is_some()) {
        skip_unsafe_undeletion(edit);
    }
    (edit.revision, edit.labels) = (account.revision, account.labels);
    Ok(())
}

/// Skips the fields that have changed recently. Reads the account's history from the newest change
/// back to the first for which `is_known` returns true.
async fn skip_recently_changed_fields(
    cluster: &Cluster,
    edit: &mut Edit,
    of_items: bool,
    is_known: impl Fn(&v1::AccountChange) -> bool,
) -> Result<(), Error> {
    let mut request = v1::ListAccountChangesRequest {
        name: cluster.account_resource_name(&edit.account),
        of_items,
        ..Default::default()
    };
    loop {
        let page = cluster
            .client
            .list_account_changes(request.clone(), &cluster.call)
            .await?;
        for other in &page.changes {
            if is_known(other) {
                return Ok(());
            }
            if matches!(other.kind(), ChangeKind::Merged | ChangeKind::MergeUndone) {
                edit.skip_account(Conflict::Meanwhile);
            }
            edit.skip_changes(&Conflict::Meanwhile, |change| match &change.field {
                Field::Item(place, _) => other.items.iter().any(|item| {
                    item.collection == place.collection && (item.key.is_empty() || item.key == place.key)
                }),
                field => other.fields.contains(&field.name_in_change_events()),
            });
        }
        if page.next_page_token.is_empty() {
            // The history no longer reaches back to the last known change, so it may also lack
            // later ones. Assume a conflict, unless this is the history of items.
            edit.skip_changes(&Conflict::Meanwhile, |_| !of_items);
            return Ok(());
        }
        request.page_token = page.next_page_token;
    }
}

/// Skips identifiers that now belong to another account. Adding a verified identifier might take it
/// away from that account.
async fn skip_taken_identifiers(
    cluster: &Cluster,
    edit: &mut Edit,
    atomic_groups: &AtomicGroups,
) -> Result<(), Error> {
    let own = edit.account.clone();
    for change in edit.planned_changes_mut() {
        let moved = change
            .atomic_group
            .map_or(&[][..], |number| &atomic_groups[&number].freed_identifiers);
        for new in
            identifiers_only_in(&change.to, &change.from).filter(|new| find_identifier(moved, new).is_none())
        {
            let request = v1::LookupAccountRequest {
                parent: cluster.realm.clone(),
                identifier: Some(identifier_reference(new)),
                ..Default::default()
            };
            let owner = match cluster.client.lookup_account(request, &cluster.call).await {
                Err(error) if matches!(error.code, Code::NotFound | Code::InvalidArgument) => continue,
                found => found?.account.unwrap_or_default().account_id,
            };
            if owner != own {
                change.outcome = Outcome::Left(Conflict::IdentifierTaken(owner));
            }
        }
    }
    Ok(())
}
