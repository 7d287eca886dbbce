//! The test step in which the realm temporarily mirrors another database. An export of the realm
//! serves as that database's initial rows.

use holdfast_client::{ImportOptions, v1};

use super::calls::{call, finish_single_item_import};
use super::{DEFAULT_WORKLOAD_DURATION, JudgeResult, LongLifeContext};
use crate::config::Fault;
use crate::judges::Violation;
use crate::judges::person::{Effect, ErasureStage, FIRST_ACCOUNT, OwnedRecord};
use crate::privacy::REALM;
use crate::trace;
use crate::workload::request::request_id;

fn violation_unless(holds: bool, id: &str, otherwise: &str) -> JudgeResult {
    holds
        .then_some(())
        .ok_or_else(|| Violation::new("mirror", format!("{id} {otherwise}")))
}

impl LongLifeContext<'_> {
    pub(super) async fn mirror_during_fault(&self, fault: &Fault, for_ms: u64) -> JudgeResult {
        self.count_fault("mirror");
        self.run_clients_during(async { self.set_mirror(true).await.map(drop) })
            .await?;
        let copy = async {
            let source = self.export_rows().await?;
            for who in
                self.indexes_of_people_where(|one| one.erasure_stage(FIRST_ACCOUNT) == ErasureStage::Active)
            {
                let id = &self.person(who).ids[FIRST_ACCOUNT];
                let row = source.iter().find(|row| row.account_id == *id);
                violation_unless(row.is_some(), id, "is not in the export")?;
                Box::pin(self.check_stale_mirror_is_refused(who, row.cloned().unwrap_or_default())).await?;
                self.check_person_against_model(who).await?;
            }
            Ok(())
        };
        futures::try_join!(Box::pin(self.inject_fault(fault.clone(), for_ms)), Box::pin(copy))?;
        self.set_mirror(false).await?;
        self.run_clients_for(DEFAULT_WORKLOAD_DURATION).await
    }

    /// Copies a changed row as a new mirroring process. Then sends the old row as the previous
    /// mirroring process, which the cluster must refuse.
    async fn check_stale_mirror_is_refused(&self, who: usize, old: v1::ImportItem) -> JudgeResult {
        use v1::ImportAction::{Rejected, Skipped, Updated};
        let (id, invoked) = (&old.account_id, trace::now());
        violation_unless(
            self.add_credential(id).await?.is_none(),
            id,
            "was changed in a mirrored realm",
        )?;
        violation_unless(
            self.import_row(&old, None).await? == Some(Skipped),
            id,
            "differs from its export",
        )?;
        let (replaced, current) = (self.set_mirror(true).await?, self.set_mirror(true).await?);
        let mut new = old.clone();
        let credentials = &mut new.secrets.get_or_insert_default().credentials;
        let gone = credentials
            .drain(..)
            .map(|one| Effect::Removed(OwnedRecord::Credential(one.credential_id)));
        let mut deeds: Vec<_> = gone.collect();
        if self.random_below(4) == 0 {
            new.set_source_row(v1::SourceRow::Absent);
            deeds.push(Effect::Deleted {
                due_ms: trace::now_ms() + self.configuration.realm.deletion_grace_ms - 1,
            });
        } else {
            let credential_id = self.request_id();
            deeds.push(Effect::Added(OwnedRecord::Credential(credential_id.clone())));
            credentials.push(v1::Credential {
                credential_id,
                ..self.new_passkey()
            });
        }
        violation_unless(
            self.import_row(&new, None).await? == Some(Rejected),
            id,
            "equals a changed row",
        )?;
        violation_unless(
            self.import_row(&new, Some(current)).await? == Some(Updated),
            id,
            "was not copied",
        )?;
        for deed in deeds {
            self.record_effect(who, FIRST_ACCOUNT, invoked, deed);
        }
        violation_unless(
            self.import_row(&old, Some(replaced)).await?.is_none(),
            id,
            "was written by a replaced process",
        )
    }

    /// Switches the realm's mirroring of another database on or off. Returns the generation number,
    /// which an import must present to write mirrored rows.
    async fn set_mirror(&self, is_on: bool) -> JudgeResult<u64> {
        let mirror = &is_on.then(|| v1::Mirror {
            source: "old".into(),
            ..Default::default()
        });
        self.call_with_retries("set_mirror", &|client, options| {
            Box::pin(async move {
                let read = v1::GetRealmRequest {
                    name: REALM.into(),
                    consistency: None,
                };
                let request = v1::SetMirrorRequest {
                    name: REALM.into(),
                    mirror: mirror.clone(),
                    etag: client
                        .get_realm(read, &options)
                        .await?
                        .realm
                        .unwrap_or_default()
                        .etag,
                    confirm: REALM.trim_start_matches("realms/").into(),
                    ..Default::default()
                };
                client.set_mirror(request, &options).await
            })
        })
        .await?;
        let found = call!(self, get_realm, GetRealmRequest { name: REALM.into() });
        Ok(found
            .and_then(|found| found.realm?.mirror)
            .map_or(0, |mirror| mirror.generation))
    }

    async fn export_rows(&self) -> JudgeResult<Vec<v1::ImportItem>> {
        let rows = self
            .call_with_retries("export_accounts", &|client, options| {
                Box::pin(async move {
                    let request = v1::ExportAccountsRequest {
                        parent: REALM.into(),
                        include_secrets: true,
                        ..Default::default()
                    };
                    let (mut export, mut rows) =
                        (client.export_accounts(request, &options).await?, Vec::new());
                    while let Some(batch) = export.next_with_secrets().await? {
                        rows.extend(batch.accounts.into_iter().zip(batch.secrets));
                    }
                    Ok(rows)
                })
            })
            .await?;
        let item = |(account, secrets): (v1::Account, _)| v1::ImportItem {
            index: 1,
            account_id: account.account_id.clone(),
            account: Some(account),
            secrets: Some(secrets),
            ..Default::default()
        };
        Ok(rows.into_iter().flatten().map(item).collect())
    }

    /// Imports a row in mirror mode, or only compares it with the stored account if `generation` is
    /// `None`. Returns `None` if the import was refused.
    async fn import_row(
        &self,
        row: &v1::ImportItem,
        generation: Option<u64>,
    ) -> JudgeResult<Option<v1::ImportAction>> {
        let id = request_id(&mut self.dice.borrow_mut(), 0);
        let mode = generation.map_or(v1::ImportMode::Compare, |_| v1::ImportMode::Mirror);
        self.call_with_retries("import_accounts", &|client, _| {
            Box::pin(async move {
                let mut import = client.import_accounts(
                    ImportOptions::new(REALM, id, mode),
                    futures::stream::iter([row.clone()]),
                );
                if let Some(generation) = generation {
                    import = import.mirroring(generation);
                }
                Ok(finish_single_item_import(import)
                    .await?
                    .unwrap_or_default()
                    .action())
            })
        })
        .await
    }
}
