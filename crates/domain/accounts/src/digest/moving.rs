//! The parts of a request digest that cover live migrations, and secrets imported from an export.

use holdfast_types::{AccountId, CredentialValue, Millis};

use super::DigestInput;
use crate::{NewAccount, SourceRow};

/// Marks exported secrets. No other data after an account can begin with this tag, so digests stay
/// unambiguous.
const SECRETS_TAG: u8 = 0xf0;

impl DigestInput {
    /// Hashes a row from the source database of a live migration. The generation of the realm's
    /// mirror setting is left out, so that an import can resume after that setting has changed.
    pub(super) fn put_source_row(&mut self, row: &SourceRow) {
        match row {
            SourceRow::Present(row) => {
                self.put_tag(70);
                self.put_account(&row.0);
                self.put_account_history(&row.1);
            }
            SourceRow::Absent => self.put_tag(71),
            SourceRow::Unreadable => self.put_tag(72),
        }
    }

    pub(super) fn put_secrets(&mut self, account: &NewAccount) {
        let Some(secrets) = &account.secrets else {
            return;
        };
        self.put_tag(SECRETS_TAG);
        for (one, times) in account.credentials.iter().zip(&secrets.credential_times) {
            self.put_bytes(one.id.as_bytes());
            self.put_list([times.create, times.update, times.last_use], Self::put_time);
            if let CredentialValue::RecoveryCodes(codes) = &one.new.value {
                self.put_list(codes.iter().map(|code| code.use_time), Self::put_time);
            }
        }
        for attempt in [&secrets.activity.last_success, &secrets.activity.last_failure] {
            self.put_option(attempt.as_ref(), |hash, attempt| {
                hash.put_text(&attempt.method);
                hash.put_number(attempt.time.0);
            });
        }
        self.put_number(secrets.activity.failures);
        self.put_list(&secrets.consents.decisions, |hash, one| {
            hash.put_list([&one.purpose[..], &one.text_version, &one.source], Self::put_text);
            hash.put_flag(one.is_granted);
            hash.put_number(one.time.0);
            hash.put_list(one.origin.iter().map(AccountId::as_str), Self::put_text);
        });
        self.put_list(&secrets.consents.keys, |hash, key| {
            hash.put_list([key.purpose.as_bytes(), &key.id, &key.key.0], Self::put_bytes);
            hash.put_list(key.origin.iter().map(AccountId::as_str), Self::put_text);
        });
    }

    fn put_time(&mut self, time: Option<Millis>) {
        self.put_option(time, |hash, Millis(time)| hash.put_number(time));
    }
}
