//! The test step in which an operator blocks a faulty batch job, and repairs accounts with writes
//! that are conditional on etags.

use holdfast_client::{Client, ClientConfig, ImportOptions, v1};

use super::calls::{call, change, finish_single_item_import};
use super::{JudgeResult, LongLifeContext};
use crate::config::Fault;
use crate::judges::Violation;
use crate::judges::person::{Effect, ErasureStage, FIRST_ACCOUNT, OwnedRecord};
use crate::privacy::{REALM, account_name};
use crate::trace;
use crate::workload::request::request_id;

fn violation_if(has_happened: bool, id: &str, what: &str) -> JudgeResult {
    match has_happened {
        true => Err(Violation::new("repair", format!("{id} {what}"))),
        false => Ok(()),
    }
}

impl LongLifeContext<'_> {
    pub(super) async fn repair_during_fault(&self, fault: &Fault, for_ms: u64) -> JudgeResult {
        self.count_fault("repair");
        // Use a new caller name for each job. The test never unblocks a caller after `StopCaller`,
        // because delayed duplicates of its requests could then take effect.
        let job = format!("job-{}", self.request_id());
        call!(self, stop_caller, StopCallerRequest { caller: job.clone() });
        let repairs = async {
            for who in
                self.indexes_of_people_where(|one| one.erasure_stage(FIRST_ACCOUNT) == ErasureStage::Active)
            {
                let id = &self.person(who).ids[FIRST_ACCOUNT];
                violation_if(
                    self.import_patch(id, &job, "").await?,
                    id,
                    "was changed by a stopped caller",
                )?;
                Box::pin(self.check_etag_conditions(who, id)).await?;
                self.check_person_against_model(who).await?;
            }
            Ok(())
        };
        futures::try_join!(
            Box::pin(self.inject_fault(fault.clone(), for_ms)),
            Box::pin(repairs)
        )
        .map(drop)
    }

    async fn check_etag_conditions(&self, who: usize, id: &str) -> JudgeResult {
        let first = self.etag_of(id).await?;
        let Some(added) = self.add_passkey_with_etag(id, &first).await? else {
            return violation_if(self.etag_of(id).await? == first, id, "refused its current etag");
        };
        let thing = OwnedRecord::Credential(added.clone());
        self.people.borrow_mut()[who].apply(FIRST_ACCOUNT, Effect::Added(thing.clone()));
        let is_changed = self.add_passkey_with_etag(id, &first).await?.is_some()
            || self.revoke_with_etag(id, &added, &first).await?
            || self.restrict_with_etag(id, &first).await?
            || self.import_patch(id, "repair", &first).await?;
        violation_if(is_changed, id, "was changed under a stale etag")?;
        let (second, invoked) = (self.etag_of(id).await?, trace::now());
        if !self.revoke_with_etag(id, &added, &second).await? {
            return violation_if(self.etag_of(id).await? == second, id, "refused its current etag");
        }
        self.record_effect(who, FIRST_ACCOUNT, invoked, Effect::Removed(thing));
        Ok(())
    }

    async fn etag_of(&self, id: &str) -> JudgeResult<String> {
        let found = call!(
            self,
            get_account,
            GetAccountRequest {
                name: account_name(id)
            }
        );
        Ok(found.and_then(|found| found.account).unwrap_or_default().etag)
    }

    /// Adds a passkey if the account has this etag. Returns the id of the new credential.
    pub(super) async fn add_passkey_with_etag(&self, id: &str, etag: &str) -> JudgeResult<Option<String>> {
        let new = self.new_passkey();
        let added = change!(
            self,
            add_credential,
            AddCredentialRequest {
                name: account_name(id),
                credential: Some(new),
                account_etag: etag.to_owned()
            }
        );
        Ok(added
            .and_then(|added| added.credential)
            .map(|added| added.credential_id))
    }

    pub(super) async fn restrict_with_etag(&self, id: &str, etag: &str) -> JudgeResult<bool> {
        let restricted = change!(
            self,
            add_restriction,
            AddRestrictionRequest {
                name: account_name(id),
                code: "fraud".into(),
                etag: etag.to_owned()
            }
        );
        Ok(restricted.is_some())
    }

    pub(super) async fn revoke_with_etag(&self, id: &str, credential: &str, etag: &str) -> JudgeResult<bool> {
        let revoked = change!(
            self,
            revoke_credential,
            RevokeCredentialRequest {
                name: account_name(id),
                credential_id: credential.to_owned(),
                account_etag: etag.to_owned()
            }
        );
        Ok(revoked.is_some())
    }

    /// Imports a patch of the account as `caller`. Returns whether the import was accepted.
    async fn import_patch(&self, id: &str, caller: &str, etag: &str) -> JudgeResult<bool> {
        let import_id = request_id(&mut self.dice.borrow_mut(), 0);
        let item = &v1::ImportItem {
            index: 1,
            account_id: id.to_owned(),
            account: Some(v1::Account {
                locale: "de".into(),
                ..Default::default()
            }),
            etag: etag.to_owned(),
            ..Default::default()
        };
        let accepted = self
            .call_with_retries("import_accounts", &|_, _| {
                Box::pin(async move {
                    let config = ClientConfig {
                        caller: caller.to_owned(),
                        ..self.cluster.client_config()
                    };
                    let client = Client::connect(config).expect("the simulated addresses are well formed");
                    let options = ImportOptions::new(REALM, import_id, v1::ImportMode::Patch);
                    let import = client.import_accounts(options, futures::stream::iter([item.clone()]));
                    Ok(finish_single_item_import(import)
                        .await?
                        .is_some_and(|result| result.code == 0))
                })
            })
            .await?;
        Ok(accepted == Some(true))
    }
}
