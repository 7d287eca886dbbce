//! The rows to upsert and to delete for a batch of changes.

use std::collections::BTreeMap;

use holdfast_client::v1;
use holdfast_external::{Error, ErrorKind};
use holdfast_formats::json::{AccountJson, ChangeJson};
use serde_json::Value;

/// The accounts that a batch of changes has altered, in their state after the last change.
#[derive(Debug, PartialEq)]
pub(super) struct RowChanges {
    /// Accounts to write, as a JSON array. `None`: there are none.
    pub(super) kept: Option<String>,
    /// Ids of accounts that have no row: they were purged, or are in a state that is not followed.
    pub(super) removed: Vec<String>,
    /// Login events to add, as a JSON array. `None`: there are none.
    pub(super) logins: Option<String>,
    /// Ids of accounts whose login events must go. A merged account is one of them, because it gets
    /// no change when its survivor is purged.
    pub(super) erased: Vec<String>,
}

impl RowChanges {
    /// Computes the rows to write and to delete. Only accounts in `states` have a row. If it is
    /// empty, all accounts that are not purged have one.
    pub(super) fn new(changes: Vec<v1::AccountChange>, states: &[v1::AccountState]) -> Result<Self, Error> {
        let internal = |error: serde_json::Error| Error::new(ErrorKind::Internal, error.to_string());
        let (mut accounts, mut logins) = (BTreeMap::new(), Vec::new());
        for change in changes {
            if change.login.is_some() {
                logins.push(serde_json::to_value(ChangeJson::from(change)).map_err(internal)?);
                continue;
            }
            // Skip changes to items that belong to the realm itself, which have no account.
            if change.account.is_none() && change.kind() == v1::ChangeKind::ItemsChanged {
                continue;
            }
            let Some(account) = change.account else {
                let why = "the cluster sent a change without the account";
                return Err(Error::new(ErrorKind::Internal, why));
            };
            // A later change never comes with an older state of the account, so the last one
            // counts.
            accounts.insert(account.account_id.clone(), account);
        }
        let (mut kept, mut removed, mut erased) = (Vec::new(), Vec::new(), Vec::new());
        for (id, account) in accounts {
            let state = account.state();
            if matches!(state, v1::AccountState::Deleted | v1::AccountState::Merged) {
                erased.push(id.clone());
            }
            if state == v1::AccountState::Deleted || !(states.is_empty() || states.contains(&state)) {
                removed.push(id);
                continue;
            }
            let account = serde_json::to_value(AccountJson::from(account));
            let mut account = account.map_err(internal)?;
            replace_nul(&mut account);
            kept.push(account);
        }
        Ok(RowChanges {
            kept: (!kept.is_empty()).then(|| Value::Array(kept).to_string()),
            removed,
            logins: (!logins.is_empty()).then(|| Value::Array(logins).to_string()),
            erased,
        })
    }
}

/// Replaces U+0000, which PostgreSQL cannot store, by U+FFFD. Only attributes can contain it.
fn replace_nul(value: &mut Value) {
    match value {
        Value::String(text) if text.contains('\0') => *text = text.replace('\0', "\u{fffd}"),
        Value::Array(values) => values.iter_mut().for_each(replace_nul),
        Value::Object(fields) => fields.values_mut().for_each(replace_nul),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn change(id: &str, revision: u64, state: v1::AccountState) -> v1::AccountChange {
        let text = v1::attribute::Value::StringValue("a\0b".to_owned());
        let note = v1::Attribute {
            value: Some(text),
            ..v1::Attribute::default()
        };
        v1::AccountChange {
            account: Some(v1::Account {
                account_id: id.to_owned(),
                revision,
                state: state.into(),
                attributes: [("note".to_owned(), note)].into(),
                ..v1::Account::default()
            }),
            ..v1::AccountChange::default()
        }
    }

    #[test]
    fn an_account_has_one_row_or_none() {
        use v1::AccountState::{Active, Deleted, Suspended};
        let changes = vec![
            change("ada", 1, Active),
            change("ben", 1, Active),
            change("ada", 2, Suspended),
            change("ben", 2, Deleted),
        ];
        let rows = RowChanges::new(changes.clone(), &[]).unwrap();
        let kept = rows.kept.unwrap();
        let expected = json!([
            { "account_id": "ada", "revision": 2, "state": "SUSPENDED", "attributes": { "note": "a\u{fffd}b" } }
        ]);
        assert_eq!(serde_json::from_str::<Value>(&kept).unwrap(), expected);
        assert_eq!(rows.removed, ["ben"]);

        let rows = RowChanges::new(changes, &[Active]).unwrap();
        assert_eq!((rows.kept, rows.removed.len()), (None, 2));
        assert!(RowChanges::new(vec![v1::AccountChange::default()], &[]).is_err());
    }

    #[test]
    fn a_login_event_is_a_row_of_its_own_until_its_account_is_erased() {
        use v1::AccountState::{Deleted, Merged, Suspended};
        let failed = v1::AccountChange {
            name: "realms/default/accounts/ada".to_owned(),
            kind: v1::ChangeKind::LoginFailed.into(),
            login: Some(v1::LoginEvent {
                event_id: "7-0".to_owned(),
                second_factor: true,
                ..Default::default()
            }),
            ..Default::default()
        };
        let changes = vec![
            failed,
            change("ben", 2, Deleted),
            change("cid", 2, Merged),
            change("dan", 2, Suspended),
        ];
        let rows = RowChanges::new(changes, &[v1::AccountState::Active]).unwrap();
        let login = json!({ "event_id": "7-0", "second_factor": true });
        let expected = json!([{ "account_id": "ada", "kind": "LOGIN_FAILED", "login": login }]);
        assert_eq!(
            serde_json::from_str::<Value>(&rows.logins.unwrap()).unwrap(),
            expected
        );
        assert_eq!(rows.erased, ["ben", "cid"]);
    }
}
