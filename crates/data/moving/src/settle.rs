//! `holdfast move settle`: reconciles a protected row with its account, and ends the protection.
//!
//! The command changes only the account, which stays restricted until it has the row's data.
//! Lifting that restriction is an ordinary change, so `run` then writes the account to the row, in
//! the order of the feed. The command is idempotent, and can be killed at any point.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use holdfast_client::v1::AccountState::{Active, Suspended};
use holdfast_client::v1::add_restriction_request::End;
use holdfast_client::v1::credential::Value::PasswordHash;
use holdfast_client::{ImportEvent, ImportOptions, new_request_id, v1};
use holdfast_external::{AttemptError, Error};
use prost_types::Timestamp;

use crate::importer::Importer;
use crate::problems::{self, OpenProblems, Problem};
use crate::protected::ProtectionReason;
use crate::session::{Session, require_run_command_connected};
use crate::state::{Phase, State};
use crate::status::POSITION_LOST_MESSAGE;
use crate::view::User;
use crate::withheld::{SOURCE_DELETED_CODE, SOURCE_UNREADABLE_CODE, has_restriction};
use crate::{Move, RetryableResult, protected, queue, refusal, without_retry};

/// The side whose profile and identifiers win.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// The row in the source.
    Row,
    /// The account in Holdfast.
    Account,
}

impl Move {
    /// Makes a protected source row and its account equal. The bans, consent withdrawals and newest
    /// credentials of both are kept. Returns the user's remaining migration problem, if any. Needs
    /// [`run`](Self::run).
    pub async fn resolve_conflict(&self, id: &str, keep: Side) -> Result<Option<Problem>, Error> {
        without_retry(Box::pin(async {
            let (db, state) = self.connect_with_step_lock(&[]).await?;
            let session = self.session(&db).await?;
            self.require_same_target(&state).await?;
            require_run_command_connected(&db).await?;
            let ids = [session.view.id_in_source_format(id)];
            let (mut row, reason) = Box::pin(session.read_protected_row(&ids[0], &state)).await?;
            let name = format!("{}/accounts/{}", self.realm, ids[0]);
            let account = self.get_live_account(&name).await?;
            let has_identifier = row
                .account
                .as_ref()
                .is_some_and(|row| !row.identifiers.is_empty());
            if keep == Side::Account && account.identifiers.is_empty() && has_identifier {
                let hint = "use --keep row, or give the account one first";
                return Err(refusal(
                    "the account has no identifier, so no one could log in to it",
                    hint,
                ));
            }
            Box::pin(self.copy_bans(&account, &row)).await?;
            Box::pin(self.copy_consent_withdrawals(&name, &row)).await?;
            let secrets = row.secrets.take().unwrap_or_default();
            // If the account only inherited its restriction through a merge, it already had the
            // row's credentials. Any that it lacks now were revoked, and must not come back.
            if reason != ProtectionReason::Inherited {
                Box::pin(self.copy_credentials(&name, secrets.credentials, keep)).await?;
            }
            if keep == Side::Row {
                Box::pin(self.copy_profile(&name, row)).await?;
            }
            let account = self.get_live_account(&name).await?;
            let sql = "UPDATE holdfast_move.protected SET settled_revision = $2 WHERE user_id = $1";
            db.execute(sql, &[&ids[0], &account.revision.cast_signed()])
                .await?;
            for code in [SOURCE_DELETED_CODE, SOURCE_UNREADABLE_CODE]
                .into_iter()
                .filter(|code| has_restriction(&account, code))
            {
                let request = v1::RemoveRestrictionRequest {
                    name: name.clone(),
                    code: code.into(),
                    ..Default::default()
                };
                Box::pin(self.client.remove_restriction(request, &self.call)).await?;
            }
            Box::pin(session.await_replication()).await?;
            // Queue a comparison. If row and account were already equal, no change has triggered
            // one.
            queue::add(&db, &ids, true).await?;
            Box::pin(session.await_replication()).await?;
            Ok(OpenProblems::read_for_user(&db, &self.settings.accept, &ids[0])
                .await?
                .first
                .pop())
        }))
        .await
    }

    async fn get_live_account(&self, name: &str) -> RetryableResult<v1::Account> {
        let request = v1::GetAccountRequest {
            name: name.to_owned(),
            ..Default::default()
        };
        let account = match Box::pin(self.client.get_account(request, &self.call)).await {
            Err(error) if error.reason == "ACCOUNT_NOT_FOUND" => None,
            found => found?.account,
        };
        let lives = |account: &v1::Account| matches!(account.state(), Active | Suspended);
        account.filter(lives).ok_or_else(|| {
            refusal(
                format!("{name} does not exist, or is deleted or merged"),
                format!("undelete or unmerge it, or create it with --restriction {SOURCE_UNREADABLE_CODE}"),
            )
        })
    }

    /// Restricts the account with [`SOURCE_UNREADABLE_CODE`], and copies each active ban of the
    /// row, unless the account has that ban for at least as long.
    async fn copy_bans(&self, account: &v1::Account, row: &v1::ImportItem) -> RetryableResult<()> {
        let guard = v1::Restriction {
            code: SOURCE_UNREADABLE_CODE.into(),
            ..Default::default()
        };
        let end = |ban: &v1::Restriction| ban.expire_time.map_or((i64::MAX, 0), timestamp_sort_key);
        let of_row = row.account.iter().flat_map(|row| &row.restrictions);
        for ban in std::iter::once(&guard).chain(of_row) {
            let own = account.restrictions.iter().find(|own| own.code == ban.code);
            if end(ban) <= own.map_or(timestamp_sort_key(SystemTime::now().into()), end) {
                continue;
            }
            let request = v1::AddRestrictionRequest {
                name: account.name.clone(),
                code: ban.code.clone(),
                end: ban.expire_time.map(End::ExpireTime),
                case_reference: ban.case_reference.clone(),
                ..Default::default()
            };
            Box::pin(self.client.add_restriction(request, &self.call)).await?;
        }
        Ok(())
    }

    /// Records each consent withdrawal of the row, unless the account has a later decision. It is
    /// recorded even without a grant, because a merge may add an older grant.
    async fn copy_consent_withdrawals(&self, name: &str, row: &v1::ImportItem) -> RetryableResult<()> {
        let request = v1::ListConsentsRequest {
            name: name.to_owned(),
            ..Default::default()
        };
        let own = Box::pin(self.client.list_consents(request, &self.call)).await?;
        let own_times: BTreeMap<_, _> = (own.records.iter())
            .map(|one| (&one.purpose, one.time.map(timestamp_sort_key)))
            .collect();
        let of_row = row.secrets.iter().flat_map(|secrets| &secrets.consents);
        for purpose in BTreeSet::from_iter(of_row.clone().map(|one| &one.purpose)) {
            let decisions = of_row.clone().filter(|one| one.purpose == *purpose);
            let Some(last) = decisions.max_by_key(|one| (one.time.map(timestamp_sort_key), !one.granted))
            else {
                continue;
            };
            let is_withdrawn = own_times.contains_key(purpose) && !own.granted_purposes.contains(purpose);
            let is_outdated = last.time.map(timestamp_sort_key) < own_times.get(purpose).copied().flatten();
            if last.granted || is_withdrawn || is_outdated {
                continue;
            }
            let request = v1::RecordConsentRequest {
                name: name.to_owned(),
                purpose: purpose.clone(),
                decision: v1::ConsentDecision::Withdrawn.into(),
                text_version: last.text_version.clone(),
                source: last.source.clone(),
                ..Default::default()
            };
            match Box::pin(self.client.record_consent(request, &self.call)).await {
                Err(error) if error.violations.iter().any(|one| one.field == "purpose") => {
                    return Err(refusal(
                        format!("the row has a withdrawal of the undeclared purpose {purpose:?}"),
                        "the account stays restricted; declare it with `holdfast purpose set`, and retry the command",
                    ));
                }
                recorded => recorded.map(drop)?,
            }
        }
        Ok(())
    }

    /// Copies the row's credentials of each kind that the account lacks. Replication had revoked
    /// all the account's credentials, so any that it has now are newer. An import cannot do this,
    /// because it skips revoked secrets.
    async fn copy_credentials(
        &self,
        name: &str,
        of_row: Vec<v1::Credential>,
        keep: Side,
    ) -> RetryableResult<()> {
        let request = v1::ListCredentialsRequest {
            name: name.to_owned(),
            ..Default::default()
        };
        let own = Box::pin(self.client.list_credentials(request, &self.call)).await?;
        let kind = |one: &v1::Credential| one.value.as_ref().map(std::mem::discriminant);
        for mut credential in of_row {
            if own.credentials.iter().any(|one| kind(one) == kind(&credential)) {
                continue;
            }
            if keep == Side::Account && matches!(credential.value, Some(PasswordHash(_))) {
                return Err(refusal(
                    "only the row has a password, and the account may have had a newer one that was revoked",
                    "the account stays restricted; give it a password first, or use --keep row",
                ));
            }
            // Drop the used recovery codes, because `AddCredential` would make them valid again.
            if let Some(v1::credential::Value::RecoveryCodes(set)) = &mut credential.value {
                set.codes.retain(|code| code.use_time.is_none());
                if set.codes.is_empty() {
                    continue;
                }
            }
            let request = v1::AddCredentialRequest {
                name: name.to_owned(),
                credential: Some(credential),
                ..Default::default()
            };
            Box::pin(self.client.add_credential(request, &self.call)).await?;
        }
        Ok(())
    }

    /// Gives the account the profile and the identifiers of the row.
    async fn copy_profile(&self, name: &str, mut row: v1::ImportItem) -> RetryableResult<()> {
        let account = self.get_live_account(name).await?;
        (row.index, row.etag) = (1, account.etag);
        row.account.get_or_insert_default().restrictions = account.restrictions;
        let options = ImportOptions::new(&self.realm, new_request_id(), v1::ImportMode::Upsert);
        let mut import = self.client.import_accounts(options, futures::stream::iter([row]));
        while let Some(event) = Box::pin(import.next()).await {
            match event? {
                ImportEvent::Resumed { .. } => {}
                ImportEvent::Result(result) if result.code == 0 => return Ok(()),
                ImportEvent::Result(result) => {
                    return Err(refusal(
                        format!("the account cannot take the row: {}", result.message),
                        "the account stays restricted; fix the row, and retry the command",
                    ));
                }
            }
        }
        Err(AttemptError::Passing("the import has ended early".to_owned()))
    }
}

fn timestamp_sort_key(time: Timestamp) -> (i64, i32) {
    (time.seconds, time.nanos)
}

impl Session<'_> {
    /// Reads the user's source row. Fails unless the row is protected and can be converted
    /// completely.
    async fn read_protected_row(
        &self,
        id: &String,
        state: &State,
    ) -> RetryableResult<(v1::ImportItem, ProtectionReason)> {
        let Session { db, view, .. } = self;
        if state.phase != Phase::Switched {
            let hint = "while the source takes them, fix the row, and `run` copies it";
            return Err(refusal("Holdfast does not take the writes", hint));
        }
        if state.cursor.is_none() {
            return Err(refusal(POSITION_LOST_MESSAGE, "nothing was changed"));
        }
        // Wait until `run` has caught up. Otherwise it could see an earlier undelete only after
        // this command, and restrict the account again.
        self.wait_until_run_uses_same_mapping().await?;
        self.await_replication().await?;
        let Some(listed) = protected::read_protections(db, std::slice::from_ref(id))
            .await?
            .remove(id)
        else {
            let hint = "`holdfast move status` lists the problems that remain";
            return Err(refusal(
                format!("the row of the user {id:?} is not protected"),
                hint,
            ));
        };
        Box::pin(self.require_no_protected_row_merged_in(id)).await?;
        let users = view.read_users(db, &[id.clone()].into()).await?;
        if let User::Present(_) = users[id] {
            // Check the account first, for a clearer error. The comparison below would report a
            // merged account as an unreadable row.
            self.migration
                .get_live_account(&format!("{}/accounts/{id}", self.migration.realm))
                .await?;
        }
        let results = Importer::new(self.migration, None).send(&users).await?;
        let rejected = problems::from_results(&users, &results)
            .pop()
            .filter(Problem::is_uncopied);
        let why = match (&users[id], rejected) {
            (_, Some(problem)) => problem.detail,
            (User::Present(row), _) if row.losses.is_empty() => return Ok((row.item.clone(), listed.reason)),
            (User::Present(row), _) => problems::describe_rejection_and_losses(None, row),
            _ => "it is hidden or marked as deleted".to_owned(),
        };
        Err(refusal(
            format!("the row of the user {id:?} may have a ban that cannot be read: {why}"),
            "fix the row, or clear its soft-delete flag; this command's user bypasses the fence after \
             `SET holdfast_move.putting_back = on`",
        ))
    }

    /// Fails if another user with a protected row has been merged into this user's account, because
    /// that row's ban would be lost.
    async fn require_no_protected_row_merged_in(&self, id: &String) -> RetryableResult<()> {
        let sql = "SELECT user_id FROM holdfast_move.problems JOIN holdfast_move.protected USING (user_id)
                   WHERE user_id <> $1";
        let others: Vec<String> = self
            .db
            .query(sql, &[id])
            .await?
            .iter()
            .map(|row| row.get(0))
            .collect();
        for merged in self.merged_user_ids(&others).await? {
            let line =
                Box::pin(self.merge_chain(format!("{}/accounts/{merged}", self.migration.realm))).await?;
            if line
                .accounts
                .iter()
                .any(|one| self.view.id_in_source_format(&one.account_id) == *id)
            {
                return Err(refusal(
                    format!("the user {merged:?} is merged into this one, and its row is protected too"),
                    "undo that merge, and settle each account",
                ));
            }
        }
        Ok(())
    }
}
