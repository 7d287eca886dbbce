//! Reads people through the API, and gives them to their judge.

use futures::future::try_join_all;
use holdfast_client::v1;

use super::calls::{call, collection};
use super::{Judged, World, eventually};
use crate::judges::person::{Account, Person, Stage, Thing};
use crate::privacy::{PURPOSE, REALM, name};
use crate::trace;

impl World<'_> {
    pub(super) async fn judge(&self, who: usize) -> Judged {
        let [first, second] = self.person(who).ids;
        let ((first, _), (second, is_merged)) = (self.read(&first).await?, self.read(&second).await?);
        self.lived.borrow_mut().checked += 1;
        self.people.borrow_mut()[who].judge(&[first, second], is_merged, trace::now_ms())
    }

    pub(super) async fn judge_everyone(&self) -> Judged {
        let everyone = self.people_who(|_| true).into_iter();
        try_join_all(everyone.map(|who| self.judge(who))).await.map(drop)
    }

    /// Each request for deletion must end in a purge, unless the account is held.
    pub(super) async fn await_purges(&self) -> Judged {
        for who in self.people_who(Person::awaits_purge) {
            self.await_purge(who).await?;
        }
        Ok(())
    }

    pub(super) async fn await_purge(&self, who: usize) -> Judged {
        let what = format!("the deletion of {:?} ends in a purge", self.person(who).ids);
        let is_purged = async || self.judge(who).await.map(|()| !self.person(who).awaits_purge());
        eventually("nothing forgotten", &what, is_purged).await
    }

    /// An account, and whether it is merged.
    async fn read(&self, id: &str) -> Judged<(Account, bool)> {
        let found = call!(self, get_account, GetAccountRequest { name: name(id) });
        let found = found.and_then(|found| found.account).unwrap_or_default();
        let mut account = Account {
            stage: match found.state() {
                v1::AccountState::Active | v1::AccountState::Suspended => Stage::Active,
                v1::AccountState::PendingDeletion => Stage::Pending,
                _ => Stage::Gone,
            },
            is_held: !found.legal_holds.is_empty(),
            ..Account::default()
        };
        if account.stage == Stage::Active {
            let keys = self.keys(id).await?.into_iter();
            account.things.extend(keys.map(|key| Thing::Key(key.id.into())));
            let listed = call!(self, list_credentials, ListCredentialsRequest { name: name(id) });
            let credentials = listed.unwrap_or_default().credentials.into_iter();
            account
                .things
                .extend(credentials.map(|one| Thing::Credential(one.credential_id)));
            account.things.extend(self.items(id).await?);
        }
        Ok((account, found.state() == v1::AccountState::Merged))
    }

    async fn items(&self, id: &str) -> Judged<Vec<Thing>> {
        let (mut items, mut token) = (Vec::new(), String::new());
        loop {
            let page = call!(
                self,
                list_items,
                ListItemsRequest {
                    parent: collection(id),
                    page_token: token
                }
            );
            let page = page.unwrap_or_default();
            // An item's value repeats its key. Values are sealed, so they prove more.
            items.extend(page.items.into_iter().map(|item| match item.value {
                Some(v1::item::Value::Data(value)) => Thing::Item(String::from_utf8_lossy(&value).into()),
                other => Thing::Item(format!("{other:?}")),
            }));
            token = page.next_page_token;
            if token.is_empty() {
                return Ok(items);
            }
        }
    }

    pub(super) async fn keys(&self, id: &str) -> Judged<Vec<v1::PurposeKey>> {
        let found = call!(
            self,
            batch_get_purpose_keys,
            BatchGetPurposeKeysRequest {
                parent: REALM.into(),
                names: vec![name(id)],
                purpose: PURPOSE.into()
            }
        );
        Ok(found.unwrap_or_default().keys)
    }
}
