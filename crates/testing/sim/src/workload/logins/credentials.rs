//! Recovery codes, passkeys and authenticator apps: their use, and every way to store them again.
//!
//! Each account has a small pool of secrets, so replaced and revoked ones soon come back. A secret
//! reaches the other account only through a merge.

use holdfast_client::v1;
use holdfast_client::v1::credential::Value;
use holdfast_client::v1::record_login_request::Used;

use super::{AccountIndex, AccountPair, LoginClient};
use crate::history::LoginFact;
use crate::trace;

/// The number of different secrets of each credential kind that an account can have.
const SECRETS_PER_CREDENTIAL_KIND: u64 = 2;
/// The number of recovery codes in a set. The next set reuses all codes except the first, at
/// different positions.
const RECOVERY_CODES_PER_SET: u64 = 3;

/// The kinds of credential that a login uses up.
#[derive(Clone, Copy)]
enum CredentialKind {
    RecoveryCodes,
    Passkey,
    Totp,
}

/// Builds a string in the format of an Argon2 hash. `mark` must be ten letters or digits.
fn fake_argon2_hash(mark: &str) -> String {
    format!("$argon2id$v=19$m=19456,t=2,p=1$c2FsdA{mark}$c3RhbmQtaW4gZm9yIGEgaGFzaA")
}

impl AccountPair {
    /// A tag that all secrets of this account contain, and no secret of another account.
    fn account_tag_for_secrets(&self, side: AccountIndex) -> String {
        format!("p{:05}s{side}", self.number)
    }

    /// Builds one of the account's few fixed secrets, as a credential that has never been used.
    /// `variant` selects which one.
    fn predefined_secret(&self, side: AccountIndex, kind: CredentialKind, variant: u64) -> Value {
        let mark = |number: u64| format!("{}n{number}", self.account_tag_for_secrets(side));
        match kind {
            CredentialKind::RecoveryCodes => {
                let code = |number| v1::RecoveryCode {
                    hash: fake_argon2_hash(&mark(number)),
                    use_time: None,
                };
                let codes = (variant..variant + RECOVERY_CODES_PER_SET).map(code).collect();
                Value::RecoveryCodes(v1::RecoveryCodes { codes })
            }
            CredentialKind::Passkey => Value::Passkey(v1::Passkey {
                raw_id: format!("passkey-{}", mark(variant)).into_bytes().into(),
                // The shortest value that looks like a COSE key: a map with a key type.
                public_key: vec![0xa1, 1, 2].into(),
                ..v1::Passkey::default()
            }),
            CredentialKind::Totp => Value::Totp(v1::Totp {
                secret: format!("authenticator-{}", mark(variant)).into_bytes().into(),
                ..v1::Totp::default()
            }),
        }
    }

    /// The kind of a credential, and the account that its secret was generated for. `None` for a
    /// password.
    fn credential_kind_and_owner(&self, value: &Value) -> Option<(CredentialKind, AccountIndex)> {
        let (kind, secret) = match value {
            Value::RecoveryCodes(set) => (CredentialKind::RecoveryCodes, set.codes.first()?.hash.clone()),
            Value::Passkey(passkey) => (CredentialKind::Passkey, bytes_to_text(&passkey.raw_id)),
            Value::Totp(totp) => (CredentialKind::Totp, bytes_to_text(&totp.secret)),
            Value::PasswordHash(_) => return None,
        };
        Some((
            kind,
            AccountIndex::from(secret.contains(&self.account_tag_for_secrets(1))),
        ))
    }
}

fn bytes_to_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

impl LoginClient {
    /// Adds a password and most other kinds of credential. An account that is left without recovery
    /// codes gets the other account's codes in a merge.
    pub(super) async fn add_first_credentials(&mut self, side: AccountIndex) -> Option<()> {
        let password = Value::PasswordHash(self.new_password());
        self.add_secret(side, password).await?;
        for kind in [
            CredentialKind::RecoveryCodes,
            CredentialKind::Passkey,
            CredentialKind::Totp,
        ] {
            if self.dice.percent_chance(70) {
                self.add_secret(side, self.pair.predefined_secret(side, kind, 0))
                    .await?;
            }
        }
        Some(())
    }

    pub(super) fn new_password(&mut self) -> v1::PasswordHash {
        let hash = fake_argon2_hash(&format!("{:010x}", self.dice.below(1 << 40)));
        v1::PasswordHash { hash }
    }

    /// Logs in with a credential, even one that is already used up. Passkey counters and TOTP time
    /// steps grow more slowly than `step`, so logins often try to reuse them.
    pub(super) async fn log_in(&mut self, side: AccountIndex, step: u64) -> Option<()> {
        let credential = self.pick_credential(side).await?;
        let (credential_id, etag) = (credential.credential_id, credential.etag);
        let count = 1 + step / 12 + self.dice.below(3);
        let (used, secret, mark) = match credential.value? {
            Value::RecoveryCodes(set) => {
                let index = self.dice.below(set.codes.len() as u64) as u32;
                let used = v1::RecoveryCodeUse {
                    credential_id,
                    index,
                    etag,
                };
                (
                    Used::RecoveryCode(used),
                    set.codes[index as usize].hash.clone(),
                    1,
                )
            }
            Value::Passkey(passkey) => {
                let used = v1::PasskeyUse {
                    credential_id,
                    sign_count: count as u32,
                    etag,
                    ..v1::PasskeyUse::default()
                };
                (Used::Passkey(used), bytes_to_text(&passkey.raw_id), count)
            }
            Value::Totp(totp) => {
                let used = v1::TotpUse {
                    credential_id,
                    time_step: self.pair.first_step + count,
                    etag,
                };
                (Used::Totp(used), bytes_to_text(&totp.secret), count)
            }
            Value::PasswordHash(_) => return None,
        };
        let request = v1::RecordLoginRequest {
            name: self.account_name(side),
            result: v1::LoginResult::Success.into(),
            method: "second_factor".into(),
            used: Some(used),
            other_factors: Some(v1::OtherFactors {
                first: Some(v1::other_factors::First::FirstFactorVerified(true)),
                ..Default::default()
            }),
            request_id: self.request_id(),
            ..v1::RecordLoginRequest::default()
        };
        let invoked = trace::now();
        Box::pin(self.send_login(side, request)).await?;
        self.record_fact(invoked, side, LoginFact::Used { secret, mark });
        Some(())
    }

    /// Writes a credential back as it was read, or replaces it by another secret of the same kind
    /// and owner.
    pub(super) async fn replace_credential(&mut self, side: AccountIndex) -> Option<()> {
        let credential = self.pick_credential(side).await?;
        let mut value = credential.value?;
        if self.dice.percent_chance(60) {
            let (kind, owner) = self.pair.credential_kind_and_owner(&value)?;
            value = self
                .pair
                .predefined_secret(owner, kind, self.dice.below(SECRETS_PER_CREDENTIAL_KIND));
        }
        self.replace_secret(side, credential.credential_id, value).await
    }

    /// Revokes a credential, then gives its original owner another secret of the same kind. If a
    /// merge had moved the credential, the merge is undone first. `kept`: the key of a session that
    /// must not end.
    pub(super) async fn revoke_and_add_credential(
        &mut self,
        side: AccountIndex,
        kept: Option<String>,
    ) -> Option<()> {
        let credential = self.pick_credential(side).await?;
        let (kind, owner) = self.pair.credential_kind_and_owner(&credential.value?)?;
        let (kept_session, ends) = self.choose_kept_session(kept);
        let request = v1::RevokeCredentialRequest {
            name: self.account_name(side),
            credential_id: credential.credential_id,
            request_id: self.request_id(),
            context: None,
            account_etag: String::new(),
            kept_session: kept_session.clone(),
        };
        let (invoked, account) = (trace::now(), self.pair.account_id(side));
        let answer = self.client.revoke_credential(request, &self.options).await;
        self.sessions
            .record_kept_session_validity(&account, invoked, kept_session, &answer);
        self.sessions
            .record_session_ending_call(&account, invoked, "revocation", ends, &answer);
        answer.ok()?;
        if owner != side {
            self.merge_or_undo().await?;
        }
        let value = self
            .pair
            .predefined_secret(owner, kind, self.dice.below(SECRETS_PER_CREDENTIAL_KIND));
        self.add_secret(owner, value).await
    }

    /// A credential of the account other than its password, often from an earlier read.
    async fn pick_credential(&mut self, side: AccountIndex) -> Option<v1::Credential> {
        if self.read[side].is_empty() || self.dice.percent_chance(60) {
            self.read_login_record(side).await?;
        }
        let is_used_up = |one: &&v1::Credential| !matches!(one.value, Some(Value::PasswordHash(_)));
        let credentials: Vec<_> = self.read[side].iter().filter(is_used_up).collect();
        self.dice.pick(&credentials).map(|one| (*one).clone())
    }

    async fn add_secret(&mut self, side: AccountIndex, value: Value) -> Option<()> {
        let request = v1::AddCredentialRequest {
            name: self.account_name(side),
            credential: Some(credential(value)),
            request_id: self.request_id(),
            context: None,
            account_etag: String::new(),
            kept_session: None,
            end_sessions: false,
        };
        self.client
            .add_credential(request, &self.options)
            .await
            .ok()
            .map(drop)
    }

    async fn replace_secret(
        &mut self,
        side: AccountIndex,
        credential_id: String,
        value: Value,
    ) -> Option<()> {
        let request = v1::ReplaceCredentialRequest {
            name: self.account_name(side),
            credential_id,
            credential: Some(credential(value)),
            request_id: self.request_id(),
            ..v1::ReplaceCredentialRequest::default()
        };
        let (invoked, cause) = (trace::now(), "replacement");
        match self.client.replace_credential(request, &self.options).await {
            // It is uncertain whether the sessions ended: they stay if the credential already had
            // this secret.
            Ok(_) => self.record_sessions_ended(side, invoked, cause, false),
            failed => self.record_session_ending_call(side, invoked, cause, &failed)?,
        }
        Some(())
    }
}

pub(super) fn credential(value: Value) -> v1::Credential {
    v1::Credential {
        value: Some(value),
        ..v1::Credential::default()
    }
}
