//! An operator stops a job, and changes accounts under etags.

use holdfast_client::{Client, ClientConfig, ImportOptions, v1};

use super::calls::{call, change, result_of};
use super::{Judged, World};
use crate::config::Fault;
use crate::judges::Violation;
use crate::judges::person::{Deed, FIRST, Stage, Thing};
use crate::privacy::{REALM, name};
use crate::trace;
use crate::workload::request::request_id;

fn forbid(has_happened: bool, id: &str, what: &str) -> Judged {
    match has_happened {
        true => Err(Violation::new("repair", format!("{id} {what}"))),
        false => Ok(()),
    }
}

impl World<'_> {
    pub(super) async fn repair(&self, fault: &Fault, for_ms: u64) -> Judged {
        self.count_fault("repair");
        // It stays stopped, because late copies of its requests could take effect otherwise.
        let job = format!("job-{}", self.request_id());
        call!(self, stop_caller, StopCallerRequest { caller: job.clone() });
        let repairs = async {
            for who in self.people_who(|one| one.stage(FIRST) == Stage::Active) {
                let id = &self.person(who).ids[FIRST];
                forbid(
                    self.patch(id, &job, "").await?,
                    id,
                    "was changed by a stopped caller",
                )?;
                Box::pin(self.under_etags(who, id)).await?;
                self.judge(who).await?;
            }
            Ok(())
        };
        futures::try_join!(Box::pin(self.inject(fault.clone(), for_ms)), Box::pin(repairs)).map(drop)
    }

    async fn under_etags(&self, who: usize, id: &str) -> Judged {
        let first = self.etag_of(id).await?;
        let Some(added) = self.add_under(id, &first).await? else {
            return forbid(self.etag_of(id).await? == first, id, "refused its current etag");
        };
        let thing = Thing::Credential(added.clone());
        self.people.borrow_mut()[who].note(FIRST, Deed::Added(thing.clone()));
        let is_changed = self.add_under(id, &first).await?.is_some()
            || self.revoke_under(id, &added, &first).await?
            || self.restrict_under(id, &first).await?
            || self.patch(id, "repair", &first).await?;
        forbid(is_changed, id, "was changed under a stale etag")?;
        let (second, invoked) = (self.etag_of(id).await?, trace::now());
        if !self.revoke_under(id, &added, &second).await? {
            return forbid(self.etag_of(id).await? == second, id, "refused its current etag");
        }
        self.note(who, FIRST, invoked, Deed::Removed(thing));
        Ok(())
    }

    async fn etag_of(&self, id: &str) -> Judged<String> {
        let found = call!(self, get_account, GetAccountRequest { name: name(id) });
        Ok(found.and_then(|found| found.account).unwrap_or_default().etag)
    }

    /// Returns the id of the new credential.
    pub(super) async fn add_under(&self, id: &str, etag: &str) -> Judged<Option<String>> {
        let new = self.passkey();
        let added = change!(
            self,
            add_credential,
            AddCredentialRequest {
                name: name(id),
                credential: Some(new),
                account_etag: etag.to_owned()
            }
        );
        Ok(added
            .and_then(|added| added.credential)
            .map(|added| added.credential_id))
    }

    pub(super) async fn restrict_under(&self, id: &str, etag: &str) -> Judged<bool> {
        let restricted = change!(
            self,
            add_restriction,
            AddRestrictionRequest {
                name: name(id),
                code: "fraud".into(),
                etag: etag.to_owned()
            }
        );
        Ok(restricted.is_some())
    }

    pub(super) async fn revoke_under(&self, id: &str, credential: &str, etag: &str) -> Judged<bool> {
        let revoked = change!(
            self,
            revoke_credential,
            RevokeCredentialRequest {
                name: name(id),
                credential_id: credential.to_owned(),
                account_etag: etag.to_owned()
            }
        );
        Ok(revoked.is_some())
    }

    /// Whether this caller's import of a patch is accepted.
    async fn patch(&self, id: &str, caller: &str, etag: &str) -> Judged<bool> {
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
            .insist("import_accounts", &|_, _| {
                Box::pin(async move {
                    let config = ClientConfig {
                        caller: caller.to_owned(),
                        ..self.cluster.client_config()
                    };
                    let client = Client::connect(config).expect("the simulated addresses are well formed");
                    let options = ImportOptions::new(REALM, import_id, v1::ImportMode::Patch);
                    let import = client.import_accounts(options, futures::stream::iter([item.clone()]));
                    Ok(result_of(import).await?.is_some_and(|result| result.code == 0))
                })
            })
            .await?;
        Ok(accepted == Some(true))
    }
}
