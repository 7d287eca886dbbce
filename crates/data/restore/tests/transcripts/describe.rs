//! Prints accounts. Times are rounded down to the hour, and count from the start of the script.
//!
//! ```text
//! show ann bob       the state, addresses, restrictions, holds and credentials
//! owner phone        the account that a lookup of this passkey finds
//! ```

use holdfast_accounts::testing::fake_password_hash;
use holdfast_accounts::{View as _, kind, look_up_passkey};
use holdfast_types::{AccountId, AccountState, Credential, CredentialValue, Millis, Restriction};

use crate::script::{HOUR_MS, START, Script};

impl Script {
    pub(crate) fn describe_account(&self, name: &str) -> String {
        let (rows, id) = (self.cluster().rows(), AccountId::new(name).unwrap());
        let Some(account) = rows.account(&id).unwrap().map(|row| row.value) else {
            return format!("{name}: no such account");
        };
        let mut facts = vec![account.state().name().to_owned()];
        facts.extend(
            account
                .merge
                .iter()
                .map(|merge| format!("into {}", merge.survivor)),
        );
        let pending = account
            .deletion
            .filter(|_| account.state() != AccountState::Deleted);
        facts.extend(pending.map(|one| format!("purge at {}", describe_time(one.purge_time))));
        facts.extend(account.identifiers.iter().map(|one| one.value.clone()));
        facts.extend(
            account
                .restrictions
                .iter()
                .map(|one| format!("restricted {}", describe_restriction(one))),
        );
        for hold in &account.legal_holds {
            // The hash in the case of a re-applied hold depends on the realm's random keys.
            let case = &hold.case_reference;
            facts.push(format!(
                "held for {}",
                if case.starts_with("restored-") {
                    "restored-…"
                } else {
                    case
                }
            ));
        }
        let credentials = rows.get::<kind::Credentials>(&id).unwrap();
        facts.extend(
            credentials
                .iter()
                .flat_map(|row| &row.value)
                .map(|one| self.describe_credential(one)),
        );
        format!("{name}: {}", facts.join(", "))
    }

    pub(crate) fn describe_owner(&self, passkey: &str) -> String {
        let found = look_up_passkey(&self.cluster().rows(), passkey.as_bytes()).unwrap();
        found.map_or("nobody".into(), |account| account.id.to_string())
    }

    /// The kind of a credential, and the secret that it has now.
    fn describe_credential(&self, credential: &Credential) -> String {
        let name = |hash: &str, suffix: &str| {
            let mut names = self.secrets.iter().map(|(name, _)| name);
            names
                .find(|name| fake_password_hash(&format!("{name}{suffix}")) == hash)
                .unwrap()
        };
        match &credential.value {
            CredentialValue::PasswordHash(hash) => format!("password={}", name(&hash.0, "")),
            CredentialValue::Passkey(one) => format!("passkey={}", String::from_utf8_lossy(&one.raw_id)),
            CredentialValue::Totp(one) => format!("totp={}", String::from_utf8_lossy(&one.secret.0).trim()),
            CredentialValue::RecoveryCodes(codes) => format!("codes={}", name(&codes[0].hash.0, "0")),
        }
    }
}

pub(crate) fn describe_restriction(restriction: &Restriction) -> String {
    let until = restriction
        .expire_time
        .map(|end| format!(" until {}", describe_time(end)));
    format!("{}{}", restriction.code, until.unwrap_or_default())
}

fn describe_time(time: Millis) -> String {
    match (time.0 - START.0) / HOUR_MS {
        hours if hours % 24 == 0 => format!("day {}", hours / 24),
        hours => format!("hour {hours}"),
    }
}
