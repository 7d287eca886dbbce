//! The last logins to an account. The row has the account's key, in a separate family, so that a
//! login does not rewrite the account's row.

use bytes::Bytes;
use holdfast_types::{
    AutomaticChangeMarker, CredentialId, Family, LoginActivity, LoginAttempt, Millis, PasswordUse, RowKind,
};

use super::{Damaged, decode_message, encode_message, to_array};
use crate::proto;

const KIND: RowKind = RowKind::Activity;
const FAMILY: Family = KIND.family();

/// Encodes the logins to an account.
pub fn encode(activity: &LoginActivity) -> Bytes {
    let attempt = |attempt: &LoginAttempt| proto::LoginAttempt {
        method: attempt.method.clone(),
        time_ms: attempt.time.0,
    };
    encode_message(&proto::LoginActivity {
        last_success: activity.last_success.as_ref().map(attempt),
        last_failure: activity.last_failure.as_ref().map(attempt),
        failures: activity.failures,
        second_factor_failures: activity.second_factor_failures,
        pending_logins_used_through_ms: activity.pending_logins_used_through.0,
        idle: activity.idle.map(|idle| proto::Idle {
            since_ms: idle.since.0,
            revision: idle.revision,
        }),
        password_use: activity.password_use.map(|used| proto::PasswordUse {
            credential: Bytes::copy_from_slice(used.credential.as_bytes()),
            revision: used.revision,
            time_ms: used.time.0,
        }),
    })
}

/// Decodes the logins to an account.
pub fn decode(record: Bytes) -> Result<LoginActivity, Damaged> {
    let row: proto::LoginActivity = decode_message(FAMILY, record)?;
    let attempt = |attempt: proto::LoginAttempt| LoginAttempt {
        method: attempt.method,
        time: Millis(attempt.time_ms),
    };
    let password_use = |used: proto::PasswordUse| {
        Ok(PasswordUse {
            credential: CredentialId::from_bytes(to_array(FAMILY, "the id of a password", &used.credential)?),
            revision: used.revision,
            time: Millis(used.time_ms),
        })
    };
    Ok(LoginActivity {
        password_use: row.password_use.map(password_use).transpose()?,
        last_success: row.last_success.map(attempt),
        last_failure: row.last_failure.map(attempt),
        failures: row.failures,
        second_factor_failures: row.second_factor_failures,
        pending_logins_used_through: Millis(row.pending_logins_used_through_ms),
        idle: row.idle.map(|idle| AutomaticChangeMarker {
            since: Millis(idle.since_ms),
            revision: idle.revision,
        }),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::schema::arbitrary::{hex, login_activity};

    proptest! {
        #[test]
        fn records_round_trip(activity in login_activity()) {
            prop_assert_eq!(decode(encode(&activity)), Ok(activity));
        }

        #[test]
        fn damage_never_panics(record in any::<Vec<u8>>()) {
            let _ = decode(record.into());
        }
    }

    #[test]
    fn golden_bytes() {
        let attempt = |time| {
            Some(LoginAttempt {
                method: "m".into(),
                time: Millis(time),
            })
        };
        let activity = LoginActivity {
            last_success: attempt(1),
            last_failure: attempt(2),
            failures: 3,
            ..LoginActivity::default()
        };
        assert_eq!(hex(&encode(&activity)), "0a050a016d100112050a016d10021803");
        let idle = LoginActivity {
            idle: Some(AutomaticChangeMarker {
                since: Millis(4),
                revision: 5,
            }),
            ..LoginActivity::default()
        };
        assert_eq!(hex(&encode(&idle)), "220408041005");
        assert_eq!(decode(encode(&idle)), Ok(idle));
        let used = LoginActivity {
            password_use: Some(PasswordUse {
                credential: CredentialId::from_bytes([6; 16]),
                revision: 7,
                time: Millis(8),
            }),
            ..LoginActivity::default()
        };
        assert_eq!(
            hex(&encode(&used)),
            format!("2a160a10{}10071808", "06".repeat(16))
        );
        assert_eq!(decode(encode(&used)), Ok(used));
        let guessed = LoginActivity {
            second_factor_failures: 9,
            pending_logins_used_through: Millis(10),
            ..LoginActivity::default()
        };
        assert_eq!(hex(&encode(&guessed)), "3009380a");
        assert_eq!(decode(encode(&guessed)), Ok(guessed));
    }
}
