//! The story of an intruder who takes an account over, and of support that takes it back.

use holdfast_client::v1;
use holdfast_client::v1::identifier_change::Change;

use super::{Story, TOKEN_COLLECTION, Teller, ask, forbid, must, owners_email, refused, verified_email};
use crate::workload::sessions::COLLECTION;

const LOGIN_CODE: i32 = v1::CodePurpose::LogIn as i32;

/// An account, and what the intruder has got from it.
#[derive(Clone)]
pub(crate) struct Victim {
    id: String,
    /// An account with the intruder's password, which was merged into it.
    merged: String,
    session: String,
    token: String,
    pending_login: String,
    code: String,
}

fn intruders_email(id: &str) -> String {
    format!("{id}@example.net")
}

fn email(address: String) -> v1::IdentifierReference {
    v1::IdentifierReference {
        kind: v1::IdentifierKind::Email.into(),
        value: address,
        ..Default::default()
    }
}

impl Teller {
    pub(crate) async fn take_over_and_secure(&mut self) -> Story<Victim> {
        let victim = Box::pin(self.take_over()).await?;
        let id = &victim.id;
        if self.dice.percent_chance(30) {
            must!(self, delete_account, DeleteAccountRequest { name: self.name(id) });
        }
        must!(
            self,
            secure_account,
            SecureAccountRequest {
                name: self.name(id),
                // It is before any time that a wrong clock shows.
                since_time: Some(prost_types::Timestamp { seconds: 1, nanos: 0 }),
                owner_identifiers: vec![email(owners_email(id))],
            }
        );
        let has_code = self.mail_code(id).await?.is_ok();
        forbid(
            has_code,
            id,
            "the intruder, who still reads the mail, gets a code",
        )?;
        must!(
            self,
            remove_restriction,
            RemoveRestrictionRequest {
                name: self.name(id),
                code: "takeover".into()
            }
        );
        // The time for this may be over, which only leaves the intruder with less.
        let _ = ask!(
            self,
            undo_merge,
            UndoMergeRequest {
                name: self.name(&victim.merged),
                request_id: self.request_id()
            }
        );
        Box::pin(self.try_everything(&victim)).await?;
        let has_code = self.mail_code(id).await?.is_ok();
        forbid(!has_code, id, "the owner gets no code")?;
        Ok(victim)
    }

    async fn take_over(&mut self) -> Story<Victim> {
        let (id, merged) = (self.sign_up(&["credit"]).await?, self.sign_up(&["credit"]).await?);
        let unasked = ask!(
            self,
            merge_accounts,
            MergeAccountsRequest {
                name: self.name(&id),
                merged_account: self.name(&merged),
                request_id: self.request_id(),
            }
        );
        forbid(unasked.is_ok(), &id, "a merge has dropped a value unasked")?;
        must!(
            self,
            merge_accounts,
            MergeAccountsRequest {
                name: self.name(&id),
                merged_account: self.name(&merged),
                keep_survivor_values: true,
            }
        );
        let session = self
            .put(&id, COLLECTION)
            .await?
            .map_err(|reason| refused("put_item", &reason))?;
        let token = self
            .put(&id, TOKEN_COLLECTION)
            .await?
            .map_err(|reason| refused("put_item", &reason))?;
        let pending_login = self.begin_login(&id).await?;
        let code = self
            .mail_code(&id)
            .await?
            .map_err(|reason| refused("create_verification_code", &reason))?;
        let mut changes = vec![Change::Add(verified_email(&intruders_email(&id)))];
        if self.dice.percent_chance(50) {
            changes.push(Change::Remove(email(owners_email(&id))));
        }
        let changes = changes
            .into_iter()
            .map(|change| v1::IdentifierChange { change: Some(change) });
        must!(
            self,
            change_identifiers,
            ChangeIdentifiersRequest {
                name: self.name(&id),
                changes: changes.collect()
            }
        );
        Ok(Victim {
            id,
            merged,
            session,
            token,
            pending_login,
            code,
        })
    }

    /// Tries each way in that the intruder has had.
    pub(crate) async fn try_everything(&mut self, victim: &Victim) -> Story {
        let id = &victim.id;
        forbid(
            self.finds(COLLECTION, &victim.session).await?,
            id,
            "the intruder's session works",
        )?;
        forbid(
            self.finds(TOKEN_COLLECTION, &victim.token).await?,
            id,
            "the intruder's token works",
        )?;
        let pending = ask!(
            self,
            get_login_record,
            GetLoginRecordRequest {
                parent: self.realm.into(),
                pending_login: victim.pending_login.clone(),
            }
        );
        forbid(pending.is_ok(), id, "the intruder's pending login works")?;
        let redeemed = ask!(
            self,
            redeem_verification_code,
            RedeemVerificationCodeRequest {
                name: self.name(id),
                code: victim.code.clone(),
                purpose: LOGIN_CODE,
                request_id: self.request_id(),
            }
        );
        forbid(redeemed.is_ok(), id, "the intruder's code works")?;
        let found = ask!(
            self,
            get_login_record,
            GetLoginRecordRequest {
                parent: self.realm.into(),
                identifier: intruders_email(id)
            }
        );
        forbid(found.is_ok(), id, "the intruder's address leads to the account")?;
        for account in [id, &victim.merged] {
            let record = ask!(
                self,
                get_login_record,
                GetLoginRecordRequest {
                    name: self.name(account),
                    credential_kinds: vec![v1::CredentialKind::PasswordHash.into()],
                }
            );
            forbid(
                record.is_ok_and(|record| !record.credentials.is_empty()),
                account,
                "the intruder's password works",
            )?;
        }
        Ok(())
    }

    /// Asks for a login code for the owner's address.
    async fn mail_code(&mut self, id: &str) -> Story<Result<String, String>> {
        let created = ask!(
            self,
            create_verification_code,
            CreateVerificationCodeRequest {
                name: self.name(id),
                identifier: Some(email(owners_email(id))),
                method: "email_link".into(),
                purpose: LOGIN_CODE,
                request_id: self.request_id(),
            }
        );
        Ok(created.map(|created| created.code))
    }
}
