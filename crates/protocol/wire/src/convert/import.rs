//! Converts the messages of ImportAccounts.
//!
//! An item is a mutation like any other, but its ids are derived from the import's id and the
//! item's index. So a resent item finds its own request record and takes effect once. The account
//! id and the ids of credentials never change. The request id also contains a creation time, the
//! *birth*, which the node chooses, because an import may take longer than the request window.

use holdfast_accounts::{
    ExistingAccountEdit, ImportMode, ImportedCredential, ImportedSecrets, MirrorRequest, NewAccount,
    Operation, SourceRow, credential_violations,
};
use holdfast_types::{Actor, CredentialId, FieldViolation, Millis, RealmId, Rejection, RequestId};

use super::accounts::read_new_account;
use super::batch::violation_to_message;
use super::check::{Check, optional_etag};
use super::credentials::read_new_credential;
use super::mutations::{TargetAccount, WriteRequest};
use super::read_mask::ReadMask;
use super::restore;
use crate::status::Problem;
use crate::v1;

/// The options of an import.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportOptions {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The import's id.
    pub import_id: RequestId,
    /// How to treat accounts that exist.
    pub mode: ImportMode,
    /// Who makes the request and why, as the caller states it.
    pub actor: Actor,
    /// Restore accounts as they were exported.
    pub restore: bool,
    /// For the mode `MIRROR`: the generation number that the realm's mirror setting must have.
    pub mirror_generation: Option<u64>,
    /// Whether items may remove and shorten restrictions.
    pub lift_restrictions: bool,
}

/// Reads the first message of an import.
pub fn options(message: v1::ImportOptions) -> Result<ImportOptions, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("options.parent", &message.parent);
    let import_id = check.request_id("options.import_id", &message.import_id);
    let mode = mode(message.mode());
    if mode.is_none() {
        check.wrong(
            "options.mode",
            "must be CREATE, UPSERT, SKIP, PATCH, MIRROR or COMPARE",
        );
    }
    if message.restore && !matches!(mode, None | Some(ImportMode::Create | ImportMode::Skip)) {
        check.wrong(
            "options.restore",
            "requires the mode CREATE or SKIP, because an existing account has its own history",
        );
    }
    if message.lift_restrictions && !matches!(mode, None | Some(ImportMode::Upsert | ImportMode::Patch)) {
        check.wrong("options.lift_restrictions", "requires the mode UPSERT or PATCH");
    }
    let mirror_generation = (mode == Some(ImportMode::Mirror)).then_some(message.mirror_generation);
    if mirror_generation == Some(0) {
        check.wrong(
            "options.mirror_generation",
            "is required with the mode MIRROR: use that of the realm's `mirror`",
        );
    }
    let actor = check.actor(message.context);
    let options = (|| {
        Some(ImportOptions {
            realm: realm?,
            import_id: import_id?,
            mode: mode?,
            actor,
            restore: message.restore,
            mirror_generation,
            lift_restrictions: message.lift_restrictions,
        })
    })();
    check.finish(options)
}

/// Reads an import mode. `None` if it is not specified.
pub fn mode(message: v1::ImportMode) -> Option<ImportMode> {
    match message {
        v1::ImportMode::Create => Some(ImportMode::Create),
        v1::ImportMode::Upsert => Some(ImportMode::Upsert),
        v1::ImportMode::Skip => Some(ImportMode::Skip),
        v1::ImportMode::Patch => Some(ImportMode::Patch),
        v1::ImportMode::Mirror => Some(ImportMode::Mirror),
        v1::ImportMode::Compare => Some(ImportMode::Compare),
        v1::ImportMode::Unspecified => None,
    }
}

/// Rejects a resumed import whose mode differs from the one it began with, because the items
/// already imported would not match the new mode.
pub fn require_unchanged_mode(begun: Option<ImportMode>, now: Option<ImportMode>) -> Result<(), Rejection> {
    let mut check = Check::new();
    if let (Some(begun), Some(now)) = (begun, now)
        && begun != now
    {
        let begun = match begun {
            ImportMode::Create => "CREATE",
            ImportMode::Upsert => "UPSERT",
            ImportMode::Skip => "SKIP",
            ImportMode::Patch => "PATCH",
            ImportMode::Mirror => "MIRROR",
            ImportMode::Compare => "COMPARE",
        };
        check.wrong(
            "options.mode",
            format!("this import was started with {begun}; resume it with the same mode, or choose another import_id"),
        );
    }
    check.finish(Some(()))
}

/// Rejects a resumed import whose `restore` differs from the value it began with.
pub fn require_unchanged_restore_flag(begun: Option<bool>, now: Option<bool>) -> Result<(), Rejection> {
    let mut check = Check::new();
    if let (Some(begun), Some(now)) = (begun, now)
        && begun != now
    {
        let begun = if begun { "with" } else { "without" };
        check.wrong(
            "options.restore",
            format!("this import was started {begun} `restore`; resume it the same way, or choose another import_id"),
        );
    }
    check.finish(Some(()))
}

/// Parses one item of an import. `birth` is the creation time to put into the item's request id.
pub fn item(
    options: &ImportOptions,
    birth: Millis,
    message: v1::ImportItem,
) -> Result<WriteRequest, Rejection> {
    let import_id = options.import_id;
    let mut check = Check::new();
    if message.index == 0 {
        check.wrong("index", "must be at least 1");
    }
    let account = check.optional_account_id("account_id", &message.account_id);
    if options.restore && message.account_id.is_empty() {
        check.wrong(
            "account_id",
            "is required with `restore`: use the id that the account had",
        );
    }
    if options.mode == ImportMode::Patch && message.account_id.is_empty() {
        check.wrong(
            "account_id",
            "is required with the mode PATCH, which changes only accounts that exist",
        );
    }
    check_patch_fields(&mut check, options.mode, &message);
    let lasting_id = item_request_id(import_id, message.index, import_id.birth());
    let index = message.index;
    let operation = match options.mode {
        ImportMode::Mirror | ImportMode::Compare => {
            read_source_row(&mut check, lasting_id, message).map(|row| {
                Operation::Mirror(MirrorRequest {
                    generation: options.mirror_generation,
                    row,
                })
            })
        }
        _ => read_operation(&mut check, options, lasting_id, message),
    };
    let mutation = (|| {
        Some(WriteRequest {
            mask: ReadMask::default(),
            realm: options.realm.clone(),
            account: TargetAccount::new(account?, lasting_id),
            request_id: item_request_id(import_id, index, birth),
            actor: Actor {
                import: Some(import_id),
                ..options.actor.clone()
            },
            operation: operation?,
        })
    })();
    check.finish(mutation)
}

fn check_patch_fields(check: &mut Check, mode: ImportMode, item: &v1::ImportItem) {
    if !item.etag.is_empty() && !matches!(mode, ImportMode::Upsert | ImportMode::Patch) {
        check.wrong("etag", "requires the mode UPSERT or PATCH");
    }
    let is_set = |name| {
        item.account
            .as_ref()
            .is_some_and(|account| account.attributes.contains_key::<String>(name))
    };
    if !item.remove_attributes.is_empty() && mode != ImportMode::Patch {
        check.wrong("remove_attributes", "requires the mode PATCH");
    } else if item.remove_attributes.iter().any(is_set) {
        check.wrong(
            "remove_attributes",
            "contains an attribute that the item also sets",
        );
    }
}

fn read_operation(
    check: &mut Check,
    options: &ImportOptions,
    id: RequestId,
    item: v1::ImportItem,
) -> Option<Operation> {
    if item.source_row != 0 {
        check.wrong("source_row", "requires the mode MIRROR or COMPARE");
    }
    if item.secrets.is_some() && matches!(options.mode, ImportMode::Upsert | ImportMode::Patch) {
        check.wrong(
            "secrets",
            "cannot be imported with UPSERT or PATCH, because the account may have newer ones",
        );
    }
    let beside = read_secrets(check, id, item.credentials, item.secrets);
    let account = check.required("account", item.account)?;
    if options.restore {
        return Some(Operation::Restore {
            skip_existing: options.mode == ImportMode::Skip,
            past: restore::read_account_history(check, "account", &account),
            account: read_account_with_secrets(check, account, beside),
        });
    }
    match options.mode {
        ImportMode::Patch => restore::reject_state_ignored_by_patch(check, "account", &account),
        _ => restore::reject_state_lost_on_import(check, "account", &account),
    }
    Some(Operation::Import {
        mode: options.mode,
        edit: ExistingAccountEdit {
            etag: optional_etag(item.etag),
            remove_attributes: item.remove_attributes.into_iter().collect(),
            lift_restrictions: options.lift_restrictions,
        },
        account: read_account_with_secrets(check, account, beside),
    })
}

fn read_source_row(check: &mut Check, id: RequestId, item: v1::ImportItem) -> Option<SourceRow> {
    use v1::AccountState::{Deleted, Merged, PendingDeletion};
    if item.account_id.is_empty() {
        check.wrong("account_id", "is required with the modes MIRROR and COMPARE");
    }
    match v1::SourceRow::try_from(item.source_row) {
        Ok(v1::SourceRow::Absent) => return Some(SourceRow::Absent),
        Ok(v1::SourceRow::Unreadable) => return Some(SourceRow::Unreadable),
        Ok(v1::SourceRow::Unspecified) => {}
        Err(_) => check.wrong("source_row", "must be ABSENT or UNREADABLE, or be left out"),
    }
    let account = check.required("account", item.account)?;
    if matches!(account.state(), PendingDeletion | Deleted | Merged) {
        return Some(SourceRow::Absent);
    }
    let beside = read_secrets(check, id, item.credentials, item.secrets);
    let past = restore::read_account_history(check, "account", &account);
    Some(SourceRow::Present(Box::new((
        read_account_with_secrets(check, account, beside),
        past,
    ))))
}

/// The credentials and secrets that an import item has besides the account's record.
type CredentialsAndSecrets = (Vec<ImportedCredential>, Option<Box<ImportedSecrets>>);

fn read_secrets(
    check: &mut Check,
    id: RequestId,
    credentials: Vec<v1::Credential>,
    secrets: Option<v1::AccountSecrets>,
) -> CredentialsAndSecrets {
    let Some(secrets) = secrets else {
        return (read_imported_credentials(check, id, credentials), None);
    };
    if !credentials.is_empty() {
        check.wrong("credentials", "must be empty if `secrets` is set: put them there");
    }
    let mut credentials = read_imported_credentials(check, id, secrets.credentials.clone());
    let secrets = super::secrets::read_imported_secrets(check, secrets, &mut credentials);
    (credentials, Some(Box::new(secrets)))
}

fn read_account_with_secrets(
    check: &mut Check,
    account: v1::Account,
    (credentials, secrets): CredentialsAndSecrets,
) -> NewAccount {
    NewAccount {
        credentials,
        secrets,
        ..read_new_account(check, "account", account)
    }
}

/// Parses the credentials of an import item. Their IDs are derived from `item`, so they stay the
/// same if the item is sent again.
fn read_imported_credentials(
    check: &mut Check,
    item: RequestId,
    messages: Vec<v1::Credential>,
) -> Vec<ImportedCredential> {
    let read = messages.into_iter().enumerate().filter_map(|(at, message)| {
        let new = read_new_credential(check, &format!("credentials[{at}]"), message)?;
        let id = item_request_id(item, at as u64, item.birth());
        Some(ImportedCredential {
            id: CredentialId::of_request(id),
            new,
        })
    });
    read.collect()
}

/// Splits credentials into the valid ones and the violations of the others. The service rejects a
/// whole item if one credential is invalid, so an importer can use this function to import the
/// account without that credential.
pub fn partition_credentials(messages: Vec<v1::Credential>) -> (Vec<v1::Credential>, Vec<FieldViolation>) {
    let (mut valid, mut read, mut violations) = (Vec::new(), Vec::new(), Vec::new());
    for (at, message) in messages.into_iter().enumerate() {
        let path = format!("credentials[{at}]");
        let mut check = Check::new();
        let new = read_new_credential(&mut check, &path, message.clone());
        let new = match check.finish(new) {
            Ok(new) => new,
            Err(rejection) => {
                violations.extend(Problem::rejected(&rejection).violations);
                continue;
            }
        };
        let faults = credential_violations(&path, &new, &read);
        if faults.is_empty() {
            read.push(new);
            valid.push(message);
        }
        violations.extend(faults);
    }
    (valid, violations)
}

/// The request id of an item.
pub fn item_request_id(import_id: RequestId, index: u64, birth: Millis) -> RequestId {
    let mut hasher = blake3::Hasher::new();
    hasher
        .update(b"import-item")
        .update(import_id.as_bytes())
        .update(&index.to_be_bytes());
    let mut entropy = [0; 10];
    entropy.copy_from_slice(&hasher.finalize().as_bytes()[..10]);
    RequestId::from_parts(birth, entropy)
}

/// The result of a rejected item.
pub fn rejected(index: u64, problem: &Problem) -> v1::ImportItemResult {
    v1::ImportItemResult {
        index,
        code: problem.code() as i32,
        reason: problem.reason.into(),
        message: problem.message.clone(),
        violations: problem.violations.iter().map(violation_to_message).collect(),
        action: v1::ImportAction::Rejected.into(),
        ..Default::default()
    }
}
