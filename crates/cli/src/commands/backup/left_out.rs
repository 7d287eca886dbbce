//! Writes `left-out.jsonl` in the new data directory. It lists the restrictions, revocations and
//! removals that were made after the restored point in time.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use holdfast_backup::{BackupError, time_text};
use holdfast_restore::{Author, CREDENTIALS_OUTDATED_RESTRICTION, Change, Changes, Finding, Outcome, Part};
use holdfast_text::shell_quote;
use holdfast_types::{CredentialKind, Millis, Restriction};
use serde::Serialize;
use serde_json::json;

const FILE_NAME: &str = "left-out.jsonl";

pub(super) struct LeftOutChangesFile {
    pub(super) path: PathBuf,
    file: Option<BufWriter<File>>,
}

/// A line of the file. `docs/reference/restores.md` describes it.
#[derive(Serialize)]
struct Line<'f> {
    change: Change,
    outcome: Outcome,
    realm: &'f str,
    account: &'f str,
    #[serde(flatten)]
    part: Option<PartJson<'f>>,
    #[serde(flatten)]
    last: AuthorJson<'f>,
    /// The other callers or actors who have changed the same restriction, credential or identifier.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    also_by: Vec<AuthorJson<'f>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    merged_into: Option<&'f str>,
    /// The shell command that re-applies the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    repeat: Option<String>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum PartJson<'f> {
    Restriction {
        code: &'f str,
        until: Option<String>,
        case: &'f str,
    },
    Credential {
        credential: String,
        kind: &'static str,
    },
    /// An identifier is listed without its value, which is personal data.
    Identifier {
        kind: String,
    },
}

/// An [`Author`] as JSON. Unknown fields are null.
#[derive(Default, Serialize)]
struct AuthorJson<'f> {
    time: Option<String>,
    caller: Option<&'f str>,
    actor: Option<&'f str>,
}

fn author_json(author: &Author) -> AuthorJson<'_> {
    AuthorJson {
        time: Some(time_text(author.time)),
        caller: author.caller.as_deref(),
        actor: Some(&author.actor),
    }
}

fn changed_part_json(part: &Part) -> PartJson<'_> {
    match part {
        Part::Restriction(one) => PartJson::Restriction {
            code: &one.code,
            until: one.expire_time.map(time_text),
            case: &one.case_reference,
        },
        Part::Identifier(one) => PartJson::Identifier {
            kind: one.canonical.kind.name().to_lowercase(),
        },
        Part::Credential(id, kind) => PartJson::Credential {
            credential: id.to_string(),
            kind: match kind {
                CredentialKind::PasswordHash => "password_hash",
                CredentialKind::Passkey => "passkey",
                CredentialKind::Totp => "totp",
                CredentialKind::RecoveryCodes => "recovery_codes",
            },
        },
    }
}

impl LeftOutChangesFile {
    pub(super) fn new(directory: &Path) -> Self {
        LeftOutChangesFile {
            path: directory.join(FILE_NAME),
            file: None,
        }
    }

    pub(super) fn write_left_out_change(&mut self, finding: &Finding) -> Result<(), BackupError> {
        let mut also_by: Vec<_> = finding.authors.iter().map(author_json).collect();
        let mut last = also_by.pop().unwrap_or_default();
        last.time = last.time.or(finding.use_time.map(time_text));
        self.write_json_line(&Line {
            change: finding.change,
            outcome: finding.outcome,
            realm: finding.realm.value.id.as_str(),
            account: finding.account.as_str(),
            part: finding.part.as_ref().map(changed_part_json),
            last,
            also_by,
            merged_into: finding.merged_into.as_ref().map(|id| id.as_str()),
            repeat: (finding.outcome == Outcome::LeftOut)
                .then(|| reapply_command(finding))
                .flatten(),
        })
    }

    /// Appends the reasons why this list of changes may be incomplete, and syncs the file.
    pub(super) fn finish(&mut self, changes: &Changes) -> Result<(), BackupError> {
        for why in changes.unknown.iter().chain([&changes.end()]) {
            self.write_json_line(&json!({ "change": "unknown", "why": why }))?;
        }
        self.with_file(|file| file.flush().and_then(|()| file.get_ref().sync_all()))
    }

    fn write_json_line(&mut self, line: &impl Serialize) -> Result<(), BackupError> {
        self.with_file(|file| {
            serde_json::to_writer(&mut *file, line)?;
            writeln!(file)
        })
    }

    fn with_file(
        &mut self,
        work: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>,
    ) -> Result<(), BackupError> {
        let file = self
            .file
            .take()
            .map_or_else(|| File::create(&self.path).map(BufWriter::new), Ok);
        let done = file.and_then(|file| work(self.file.insert(file)));
        done.map_err(|error| BackupError::Local(format!("{}: {error}", self.path.display())))
    }
}

/// The shell commands that re-apply a change made after the restored point in time. An account that
/// is pending deletion needs them too, because it may be undeleted. Such an account accepts only
/// restrictions, and only with its etag.
fn reapply_command(finding: &Finding) -> Option<String> {
    let repair = finding.repair(Millis(0))?;
    let name = shell_quote(&format!(
        "realms/{}/accounts/{}",
        finding.realm.value.id, finding.account
    ));
    let etag = match finding.awaits_purge {
        true => format!(r#" --etag "$(holdfast account get {name} --output json | jq -r .account.etag)""#),
        false => String::new(),
    };
    let restrict = |code: &str| format!("holdfast account restrict {name} {}{etag}", shell_quote(code));
    if finding.awaits_purge && !(repair.revoked.is_empty() && repair.removed.is_empty()) {
        return Some(restrict(CREDENTIALS_OUTDATED_RESTRICTION));
    }
    if let Some(Part::Identifier(one)) = &finding.part {
        let (kind, issuer) = (one.canonical.kind.name().to_lowercase(), &one.canonical.issuer);
        let colon = if issuer.is_empty() { "" } else { ":" };
        let identifier = shell_quote(&format!("{kind}{colon}{issuer}={}", one.value));
        return Some(format!(
            "holdfast account identifiers {name} --remove {identifier}"
        ));
    }
    let with_terms = |one: &Restriction| {
        let until = one
            .expire_time
            .map(|time| format!(" --until {}", time_text(time)));
        let case =
            (!one.case_reference.is_empty()).then(|| format!(" --case={}", shell_quote(&one.case_reference)));
        until
            .into_iter()
            .chain(case)
            .fold(restrict(&one.code), |command, more| command + &more)
    };
    let revocations = repair
        .revoked
        .iter()
        .map(|id| format!("holdfast credential revoke {name} {id}"));
    Some(Vec::from_iter(repair.restrictions.iter().map(with_terms).chain(revocations)).join(" && "))
}
