//! Reads each person's accounts through the API, and compares them with the model.

use futures::future::try_join_all;
use holdfast_client::v1;

use super::calls::{call, collection_name};
use super::{JudgeResult, LongLifeContext, wait_until_or_report_violation};
use crate::judges::person::{Account, ErasureStage, OwnedRecord, Person};
use crate::privacy::{CONSENT_PURPOSE, REALM, account_name};
use crate::trace;

impl LongLifeContext<'_> {
    pub(super) async fn check_person_against_model(&self, who: usize) -> JudgeResult {
        let [first, second] = self.person(who).ids;
        let ((first, _), (second, is_merged)) = (
            self.read_account(&first).await?,
            self.read_account(&second).await?,
        );
        self.results.borrow_mut().checked += 1;
        self.people.borrow_mut()[who].check_reads_and_update_model(
            &[first, second],
            is_merged,
            trace::now_ms(),
        )
    }

    pub(super) async fn check_all_people(&self) -> JudgeResult {
        let everyone = self.indexes_of_people_where(|_| true).into_iter();
        try_join_all(everyone.map(|who| self.check_person_against_model(who)))
            .await
            .map(drop)
    }

    /// Each request for deletion must end in a purge, unless the account has a legal hold.
    pub(super) async fn await_purges(&self) -> JudgeResult {
        for who in self.indexes_of_people_where(Person::has_pending_purge) {
            self.await_purge(who).await?;
        }
        Ok(())
    }

    pub(super) async fn await_purge(&self, who: usize) -> JudgeResult {
        let what = format!("the deletion of {:?} ends in a purge", self.person(who).ids);
        let is_purged = async || {
            self.check_person_against_model(who)
                .await
                .map(|()| !self.person(who).has_pending_purge())
        };
        wait_until_or_report_violation("nothing forgotten", &what, is_purged).await
    }

    /// An account, and whether it is merged.
    async fn read_account(&self, id: &str) -> JudgeResult<(Account, bool)> {
        let found = call!(
            self,
            get_account,
            GetAccountRequest {
                name: account_name(id)
            }
        );
        let found = found.and_then(|found| found.account).unwrap_or_default();
        let mut account = Account {
            stage: match found.state() {
                v1::AccountState::Active | v1::AccountState::Suspended => ErasureStage::Active,
                v1::AccountState::PendingDeletion => ErasureStage::Pending,
                _ => ErasureStage::Gone,
            },
            is_held: !found.legal_holds.is_empty(),
            ..Account::default()
        };
        if account.stage == ErasureStage::Active {
            let keys = self.read_purpose_keys(id).await?.into_iter();
            account
                .things
                .extend(keys.map(|key| OwnedRecord::Key(key.id.into())));
            let listed = call!(
                self,
                list_credentials,
                ListCredentialsRequest {
                    name: account_name(id)
                }
            );
            let credentials = listed.unwrap_or_default().credentials.into_iter();
            account
                .things
                .extend(credentials.map(|one| OwnedRecord::Credential(one.credential_id)));
            account.things.extend(self.read_items(id).await?);
        }
        Ok((account, found.state() == v1::AccountState::Merged))
    }

    async fn read_items(&self, id: &str) -> JudgeResult<Vec<OwnedRecord>> {
        let (mut items, mut token) = (Vec::new(), String::new());
        loop {
            let page = call!(
                self,
                list_items,
                ListItemsRequest {
                    parent: collection_name(id),
                    page_token: token
                }
            );
            let page = page.unwrap_or_default();
            // An item's value repeats its key. The value is compared, because that also tests its
            // decryption.
            items.extend(page.items.into_iter().map(|item| match item.value {
                Some(v1::item::Value::Data(value)) => {
                    OwnedRecord::Item(String::from_utf8_lossy(&value).into())
                }
                other => OwnedRecord::Item(format!("{other:?}")),
            }));
            token = page.next_page_token;
            if token.is_empty() {
                return Ok(items);
            }
        }
    }

    pub(super) async fn read_purpose_keys(&self, id: &str) -> JudgeResult<Vec<v1::PurposeKey>> {
        let found = call!(
            self,
            batch_get_purpose_keys,
            BatchGetPurposeKeysRequest {
                parent: REALM.into(),
                names: vec![account_name(id)],
                purpose: CONSENT_PURPOSE.into()
            }
        );
        Ok(found.unwrap_or_default().keys)
    }
}
