//! The parts of a digest that cover mirrors, and the secrets of exports.

use holdfast_types::{AccountId, CredentialValue, Millis};

use super::Hash;
use crate::{NewAccount, SourceRow};

/// No other data after an account can begin with this tag, so digests stay unambiguous.
const SECRETS: u8 = 0xf0;

impl Hash {
    /// The mirror's generation is left out, so that an import can resume under a later generation.
    pub(super) fn mirroring(&mut self, row: &SourceRow) {
        match row {
            SourceRow::Present(row) => {
                self.tag(70);
                self.account(&row.0);
                self.past(&row.1);
            }
            SourceRow::Absent => self.tag(71),
            SourceRow::Unreadable => self.tag(72),
        }
    }

    pub(super) fn secrets(&mut self, account: &NewAccount) {
        let Some(secrets) = &account.secrets else {
            return;
        };
        self.tag(SECRETS);
        for (one, times) in account.credentials.iter().zip(&secrets.credential_times) {
            self.bytes(one.id.as_bytes());
            self.list([times.create, times.update, times.last_use], Self::moment);
            if let CredentialValue::RecoveryCodes(codes) = &one.new.value {
                self.list(codes.iter().map(|code| code.use_time), Self::moment);
            }
        }
        for attempt in [&secrets.activity.last_success, &secrets.activity.last_failure] {
            self.option(attempt.as_ref(), |hash, attempt| {
                hash.text(&attempt.method);
                hash.number(attempt.time.0);
            });
        }
        self.number(secrets.activity.failures);
        self.list(&secrets.consents.decisions, |hash, one| {
            hash.list([&one.purpose[..], &one.text_version, &one.source], Self::text);
            hash.flag(one.is_granted);
            hash.number(one.time.0);
            hash.list(one.origin.iter().map(AccountId::as_str), Self::text);
        });
        self.list(&secrets.consents.keys, |hash, key| {
            hash.list([key.purpose.as_bytes(), &key.id, &key.key.0], Self::bytes);
            hash.list(key.origin.iter().map(AccountId::as_str), Self::text);
        });
    }

    fn moment(&mut self, time: Option<Millis>) {
        self.option(time, |hash, Millis(time)| hash.number(time));
    }
}
