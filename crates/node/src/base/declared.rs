//! Who may call each method, and which calls the audit log has.
//!
//! Each method in the table of [`crate::base::methods`] needs a constant of the same name here. So a
//! method without declared roles does not compile.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use holdfast_types::Role::{self, Application, Login, Pipeline, Reader, Support};

use crate::base::methods;

/// What is declared about a method.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Declared {
    pub(crate) callers: Callers,
    /// Whether the audit log has its calls with their requests.
    pub(crate) audited: Audited,
}

/// Who may call a method.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Callers {
    /// All callers, even those without a role.
    All,
    /// Callers with one of these roles, and operators. The role with the fewest rights comes first.
    With(&'static [Role]),
}

/// Whether the audit log has all calls of a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audited {
    /// Only calls that are refused because of a missing role.
    Refusals,
    /// All, as an operator's acts.
    Acts,
    /// All, as an operator's acts on the account that the request names.
    ActsOnAccounts,
    /// All, as exports.
    Exports,
}

/// A method that any caller may use.
const OPEN: Declared = Declared {
    callers: Callers::All,
    audited: Audited::Refusals,
};

/// A method for callers with one of these roles.
const fn only(roles: &'static [Role]) -> Declared {
    Declared {
        callers: Callers::With(roles),
        audited: Audited::Refusals,
    }
}

/// A method with which operators change something.
const ACT: Declared = Declared {
    callers: Callers::With(&[]),
    audited: Audited::Acts,
};

/// A method with which operators change an account.
const ACT_ON_ACCOUNT: Declared = Declared {
    callers: Callers::With(&[]),
    audited: Audited::ActsOnAccounts,
};

/// A method that returns many accounts.
const fn export(roles: &'static [Role]) -> Declared {
    Declared {
        callers: Callers::With(roles),
        audited: Audited::Exports,
    }
}

/// Any role will do.
const KNOWN: &[Role] = &[Reader, Support, Pipeline, Application, Login];

pub(crate) const CREATE_ACCOUNT: Declared = only(&[Application, Login]);
pub(crate) const UPDATE_ACCOUNT: Declared = only(&[Support, Application, Login]);
pub(crate) const CHANGE_IDENTIFIERS: Declared = only(&[Support, Application, Login]);
pub(crate) const DELETE_ACCOUNT: Declared = only(&[Support, Application, Login]);
pub(crate) const UNDELETE_ACCOUNT: Declared = only(&[Support, Application, Login]);
pub(crate) const GET_ACCOUNT: Declared = only(KNOWN);
pub(crate) const BATCH_GET_ACCOUNTS: Declared = only(KNOWN);
pub(crate) const LOOKUP_ACCOUNT: Declared = only(KNOWN);
pub(crate) const BATCH_LOOKUP_ACCOUNTS: Declared = only(KNOWN);
/// Not for support, which changes accounts one by one.
pub(crate) const BATCH_CHANGE_ACCOUNTS: Declared = only(&[Application, Login]);
/// Not for support, which finds accounts one by one.
pub(crate) const LIST_ACCOUNTS: Declared = only(&[Reader, Pipeline, Application, Login]);
pub(crate) const SEARCH_ACCOUNTS: Declared = only(KNOWN);
pub(crate) const IMPORT_ACCOUNTS: Declared = only(&[Application, Login]);
pub(crate) const EXPORT_ACCOUNTS: Declared = export(&[Pipeline]);
pub(crate) const WATCH_ACCOUNTS: Declared = export(&[Pipeline]);
pub(crate) const LIST_ACCOUNT_CHANGES: Declared = only(KNOWN);
/// Not for support: a caller that adds a credential to an account can then log in to it.
pub(crate) const ADD_CREDENTIAL: Declared = only(&[Login]);
pub(crate) const REPLACE_CREDENTIAL: Declared = only(&[Login]);
pub(crate) const REVOKE_CREDENTIAL: Declared = only(&[Support, Login]);
pub(crate) const LIST_CREDENTIALS: Declared = only(&[Support, Login]);
/// Its handler writes the audit record, because the record names the account that was read.
pub(crate) const GET_LOGIN_RECORD: Declared = only(&[Login]);
pub(crate) const RECORD_LOGIN: Declared = only(&[Login]);
pub(crate) const CHECK_IDENTIFIER: Declared = only(KNOWN);
pub(crate) const RELEASE_IDENTIFIER: Declared = only(&[Support, Application, Login]);
pub(crate) const CREATE_VERIFICATION_CODE: Declared = only(&[Support, Application, Login]);
pub(crate) const REDEEM_VERIFICATION_CODE: Declared = only(&[Support, Application, Login]);
pub(crate) const ADD_RESTRICTION: Declared = only(&[Support, Application, Login]);
pub(crate) const REMOVE_RESTRICTION: Declared = only(&[Support, Application, Login]);
/// Legal holds and purges at once are for operators, because they decide whether data is lost.
pub(crate) const PLACE_LEGAL_HOLD: Declared = ACT_ON_ACCOUNT;
pub(crate) const LIFT_LEGAL_HOLD: Declared = ACT_ON_ACCOUNT;
pub(crate) const PURGE_ACCOUNT: Declared = ACT_ON_ACCOUNT;
pub(crate) const MERGE_ACCOUNTS: Declared = only(&[Support, Application, Login]);
pub(crate) const UNDO_MERGE: Declared = only(&[Support, Application, Login]);
/// For all roles, because the commands for imports and exports read the realm's rules.
pub(crate) const GET_REALM: Declared = only(KNOWN);
pub(crate) const UPDATE_REALM: Declared = ACT;
pub(crate) const GET_STATUS: Declared = only(KNOWN);
pub(crate) const GET_OVERVIEW: Declared = only(KNOWN);
pub(crate) const SET_LOG_LEVEL: Declared = ACT;
pub(crate) const RECORD_BACKUP: Declared = ACT;
pub(crate) const ADD_LEARNER: Declared = ACT;
pub(crate) const PROMOTE_MEMBER: Declared = ACT;
pub(crate) const REMOVE_MEMBER: Declared = ACT;
pub(crate) const REPLACE_MEMBER: Declared = ACT;
pub(crate) const SET_MEMBER_ADDRESSES: Declared = ACT;
pub(crate) const TRANSFER_LEADERSHIP: Declared = ACT;
pub(crate) const DRAIN: Declared = ACT;
pub(crate) const FINALIZE_UPGRADE: Declared = ACT;
pub(crate) const TRIGGER_SNAPSHOT: Declared = ACT;
pub(crate) const GET_HELD_ACCOUNT: Declared = ACT_ON_ACCOUNT;
pub(crate) const EXPORT_STATE: Declared = export(&[]);
pub(crate) const GET_CALLER: Declared = OPEN;
pub(crate) const GET_ACCESS: Declared = only(&[]);
pub(crate) const UPDATE_ACCESS: Declared = ACT;
pub(crate) const REVOKE_CERTIFICATE: Declared = ACT;
pub(crate) const LIST_AUDIT_RECORDS: Declared = only(&[]);

/// The steps that nodes forward to the leader on behalf of a stream or of themselves.
const STEPS: [(&str, Declared); 6] = [
    ("holdfast.internal.v1.ImportStep", IMPORT_ACCOUNTS),
    ("holdfast.internal.v1.ExtendedImportStep", IMPORT_ACCOUNTS),
    ("holdfast.internal.v1.ImportSteps", IMPORT_ACCOUNTS),
    ("holdfast.internal.v1.ImportCheckpoint", IMPORT_ACCOUNTS),
    ("holdfast.internal.v1.BackupStep", OPEN),
    ("holdfast.internal.v1.AuditStep", OPEN),
];

static BY_NAME: LazyLock<BTreeMap<&str, Declared>> =
    LazyLock::new(|| methods::DECLARED.iter().copied().chain(STEPS).collect());

/// What is declared about a method or step.
pub(crate) fn declared(name: &str) -> Declared {
    // A test checks that all methods and steps are declared, so the fallback is never used.
    BY_NAME.get(name).copied().unwrap_or(ACT)
}

#[cfg(test)]
pub(crate) fn is_declared(name: &str) -> bool {
    BY_NAME.contains_key(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::admission::Work;

    fn may(role: Role, method: &str) -> bool {
        match declared(method).callers {
            Callers::All => true,
            Callers::With(roles) => role == Role::Operator || roles.contains(&role),
        }
    }

    #[test]
    fn readers_and_pipelines_change_nothing() {
        for method in methods::ALL {
            let writes = matches!(method.work, Some(Work::Write)) || method.name.ends_with("/ImportAccounts");
            for role in [Reader, Pipeline] {
                assert!(!writes || !may(role, method.name), "{role:?}: {}", method.name);
            }
            // A login service may do all that an application may do.
            assert!(may(Login, method.name) || !may(Application, method.name));
        }
    }

    #[test]
    fn only_login_services_and_operators_get_secrets() {
        for (method, roles) in [
            ("AccountService/GetAccount", KNOWN),
            (
                "AccountService/ListAccounts",
                &[Reader, Pipeline, Application, Login],
            ),
            ("AccountService/ExportAccounts", &[Pipeline]),
            ("CredentialService/GetLoginRecord", &[Login]),
            ("CredentialService/AddCredential", &[Login]),
            ("CredentialService/RevokeCredential", &[Support, Login]),
            ("ClusterService/ExportState", &[]),
            ("AccessService/UpdateAccess", &[]),
        ] {
            let method = format!("holdfast.v1.{method}");
            assert!(is_declared(&method), "{method}");
            for role in Role::ALL {
                let expected = role == Role::Operator || roles.contains(&role);
                assert_eq!(may(role, &method), expected, "{method} for {role:?}");
            }
        }
    }

    #[test]
    fn every_change_on_the_admin_port_is_in_the_audit_log() {
        for method in methods::ALL.iter().filter(|method| !method.is_on_client_port()) {
            let verb = method.name.rsplit_once('/').unwrap().1;
            let reads = ["Get", "List"].iter().any(|reading| verb.starts_with(reading));
            let audited = declared(method.name).audited != Audited::Refusals;
            assert_eq!(audited, !reads, "{}", method.name);
        }
    }

    /// The table on the page has one row for each set of roles, with all its methods.
    #[test]
    fn the_page_lists_every_method_with_its_roles() {
        let page = include_str!("../../../../docs/access.md");
        let rows = page.lines().skip_while(|line| !line.starts_with("| methods |"));
        let mut rows = rows
            .take_while(|line| line.starts_with('|'))
            .map(|line| line.split('|').skip(1).map(str::trim).collect::<Vec<_>>());
        let head = rows.next().unwrap();
        let roles = Role::ALL.map(|role| format!("`{}`", role.name()));
        assert_eq!(head[1..=roles.len()], roles);
        let mut listed = Vec::new();
        for row in rows.skip(1) {
            let marks: Vec<bool> = row[1..=roles.len()].iter().map(|cell| !cell.is_empty()).collect();
            let (_, verbs) = row[0].rsplit_once(": ").unwrap();
            listed.extend(
                verbs
                    .split('`')
                    .skip(1)
                    .step_by(2)
                    .map(|verb| (verb, marks.clone())),
            );
        }
        let mut expected: Vec<_> = methods::ALL
            .iter()
            .map(|method| {
                let verb = method.name.rsplit_once('/').unwrap().1;
                (verb, Role::ALL.map(|role| may(role, method.name)).to_vec())
            })
            .collect();
        listed.sort();
        expected.sort();
        assert_eq!(listed, expected);
    }

    #[test]
    fn all_that_only_operators_may_do_with_accounts_is_in_the_audit_log() {
        for method in methods::ALL.iter().filter(|method| method.is_on_client_port()) {
            let Declared { callers, audited } = declared(method.name);
            let is_for_operators = matches!(callers, Callers::With([]));
            assert!(
                !is_for_operators || audited != Audited::Refusals,
                "{}",
                method.name
            );
        }
    }
}
