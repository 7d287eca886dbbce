//! The report that `restore` and `recover` print after they have created a cluster.

use std::path::Path;

use holdfast_backup::{Provenance, time_text};
use holdfast_restore::{
    Change, Changes, EndedSessions, ErasureReport, LogArchiveCompleteness, Outcome, ReappliedErasures, Report,
};
use holdfast_text::shell_quote;
use holdfast_types::{Millis, counted};
use serde_json::{Value, json};

use super::TerminalRestoreHost;
use crate::commands::reach::{SESSION_STAMP_NOTE, SessionOwner};

const REVERTED_ACCESS_RULES_WARNING: &str = "certificates that were revoked after the restored time work again; revoke them anew, and \
                      redo later changes of roles and uses of `holdfast access stop`";

/// A restore report, rendered as JSON fields and as text.
pub(crate) struct RenderedReport {
    fields: [(&'static str, Value); 6],
    pub(crate) text: String,
}

impl RenderedReport {
    /// Renders a restore report, and prints its warnings.
    pub(crate) fn of(report: &Report, host: &TerminalRestoreHost) -> Self {
        let (erasures, erased) = render_erasures(&report.erased);
        let (left_out, named) =
            render_left_out_changes(&report.changes, &host.left_out.path.to_string_lossy());
        let (purpose, meant) = render_cluster_origin(report);
        let (collections, about_sessions) = render_ended_sessions(report.ended.as_ref());
        let fate = report.ended.as_ref().map_or("kept", |_| "ended");
        RenderedReport {
            fields: [
                ("erasures", erasures),
                ("left_out", left_out),
                ("purpose", purpose),
                ("sessions", fate.into()),
                ("codes", fate.into()),
                ("collections", collections),
            ],
            text: format!("{erased}\n{named}\n{about_sessions}\n{REVERTED_ACCESS_RULES_WARNING}{meant}"),
        }
    }

    pub(crate) fn add_json_fields_to(&self, document: &mut Value) {
        for (name, value) in &self.fields {
            document[name] = value.clone();
        }
    }
}

/// Whether all acknowledged writes of the old cluster were archived, and what to do if not.
pub(super) fn render_archive_completeness(report: &Report, directory: &Path, now: Millis) -> (Value, String) {
    let LogArchiveCompleteness {
        cluster_id,
        archive,
        is_complete,
    } = &report.changes.ending;
    let (until, now) = (time_text(report.changes.known_until), time_text(now));
    let remedy = match archive {
        Some(place) => format!(
            "run `holdfast backup archive {} DATA_DIR` for each, and restore again",
            shell_quote(place)
        ),
        None => "use `holdfast recover` with one of them".to_owned(),
    };
    let mut text = match is_complete {
        true => format!("the end is complete: cluster {cluster_id} has archived its last change, of {until}"),
        false => format!(
            "the end is not known to be complete: what cluster {cluster_id} acknowledged between {until} and {now} is \
             missing, also bans and erasures. If it is lost, but directories of its nodes are left, do not start the \
             new node: empty {}, {remedy}",
            directory.display()
        ),
    };
    // Say so if the restored state is older than the end of the log archive. Otherwise "the archive
    // is complete" could be read as "all writes were restored".
    if report.log_time < report.changes.known_until {
        let restored = time_text(report.log_time);
        text += &format!(
            "\nthe restored state is older: it lacks the writes between {restored} and {until}, except those that \
             are re-applied below"
        );
    }
    let document = json!({ "complete": is_complete, "cluster_id": cluster_id, "known_until": until });
    (document, text)
}

/// Reports whether the restore has ended sessions and one-time codes, and in which collections of
/// each realm.
fn render_ended_sessions(ended: Option<&EndedSessions>) -> (Value, String) {
    let Some(EndedSessions { realms }) = ended else {
        let text = "sessions go on, also those that were logged out or ended after the restored time; one-time \
                    codes that were used since work again";
        return (Value::Null, text.to_owned());
    };
    let (mut document, mut lines) = (json!({}), Vec::new());
    let reaches_any = realms.iter().any(|(_, reach)| !reach.reached.is_empty());
    if !reaches_any {
        lines.push(
            "no stored session has ended, because no collection is declared with --sessions".to_owned(),
        );
    }
    for (id, reach) in realms {
        let name = format!("realms/{id}");
        let whose = SessionOwner::Realm(&name);
        lines.extend(match reach.reached.is_empty() {
            true => whose.unended_session_lines(reach),
            false => whose.lines(reach),
        });
        document[&name] = whose.collections_json(reach);
    }
    lines.push(SESSION_STAMP_NOTE.to_owned());
    lines.push(
        "one-time codes have ended, apart from those that only verify an address, so links to sign up, log in or \
         reset a password must be sent again; codes that are kept as items survive, also used ones"
            .to_owned(),
    );
    (document, lines.join("\n"))
}

fn render_cluster_origin(report: &Report) -> (Value, String) {
    let Some(Provenance {
        is_copy,
        generation,
        from,
        replaces,
        place,
        ..
    }) = &report.descent
    else {
        note!(
            "warning: without --replace or --copy, later restores must ask whether this cluster has served people"
        );
        return (Value::Null, String::new());
    };
    let olds: Vec<&str> = replaces.keys().map(String::as_str).collect();
    if place.is_none() && !is_copy {
        note!(
            "warning: the new cluster has neither [backup] nor [erasure], so no later restore knows its erasures"
        );
    }
    let text = match (olds.join(" and "), report.is_fenced) {
        _ if *is_copy => format!("this is a copy of cluster {from}, for tests"),
        (olds, true) => format!(
            "this is generation {generation}; cluster {olds} takes no more writes once it sees the fence"
        ),
        (_, false) => format!(
            "this is generation {generation}; there is no fence, so make sure that the old cluster never runs again"
        ),
    };
    let document = json!({
        "kind": if *is_copy { "copy" } else { "replacement" },
        "generation": generation,
        "from": from,
        "replaces": olds,
        "fenced": report.is_fenced,
    });
    (document, format!("\n{text}"))
}

fn render_left_out_changes(changes: &Changes, file: &str) -> (Value, String) {
    for why in &changes.unknown {
        note!("warning: the restore may lift restrictions and revive credentials that it cannot name: {why}");
    }
    let [lacking, repeated, spared] =
        [Outcome::LeftOut, Outcome::Repeated, Outcome::Spared].map(|one| changes.with(one));
    let [count, repeated_count, spared_count] =
        [&lacking, &repeated, &spared].map(|all| all.values().sum::<u64>());
    let named = |count| {
        counted(
            count,
            "later restriction, revocation or removal",
            "later restrictions, revocations and removals",
        )
    };
    if lacking
        .keys()
        .any(|change| !matches!(change, Change::Added | Change::Lifted))
    {
        note!(
            "warning: the new cluster lacks {}; apply what {file} names before clients connect",
            named(count)
        );
    }
    let known_until = time_text(changes.known_until);
    let end = changes.end();
    let mut text = String::new();
    for (what, count) in [("re-applied", repeated_count), ("spared", spared_count)] {
        if count > 0 {
            text += &format!("{what}: {}, see {file}\n", named(count));
        }
    }
    text += &match (count, changes.unknown.is_empty()) {
        (0, true) => format!("no restriction, revocation or removal is left out; {end}"),
        (0, false) => {
            format!("it is not known which restrictions, revocations and removals are left out; {end}")
        }
        (_, true) => format!("left out: {}, see {file}; {end}", named(count)),
        (_, false) => format!("left out: {}, see {file}, and perhaps more; {end}", named(count)),
    };
    let document = json!({
        "file": file,
        "changes": lacking,
        "repeated": repeated,
        "spared": spared,
        "known_until": known_until,
        "unknown": changes.unknown,
    });
    (document, text)
}

fn render_erasures(erased: &ErasureReport) -> (Value, String) {
    let (repeated, known_until) = (&erased.repeated, time_text(erased.known_until));
    let paused_until = erased.paused_until.map(time_text);
    if erased.secrets_given_up {
        note!(
            "all credentials, codes, items and consents were given up; accounts that had credentials or items have the \
             restriction secrets_lost"
        );
    }
    if !erased.has_ledger {
        note!(
            "warning: no ledger of erasures was found, so accounts and purpose keys that were erased after {known_until} are back; see --ledger"
        );
    } else if !erased.has_requests {
        note!(
            "warning: at the restored time, the ledger did not yet record requests for deletion, their undoing and legal holds; those between then and the cluster's next upgrade may be lost"
        );
    }
    let document = json!({
        "known_until": known_until,
        "has_ledger": erased.has_ledger,
        "purged_accounts": repeated.accounts,
        "purged_realms": repeated.realms,
        "destroyed_keys": repeated.keys,
        "repeated_deletions": repeated.deletions,
        "undone_deletions": repeated.undeletions,
        "undone_merges": repeated.separated,
        "accounts_with_changed_holds": repeated.holds,
        "unmerged": repeated.unmerged,
        "due_purges": repeated.due,
        "postponed_purges": repeated.postponed,
        "paused_until": paused_until,
        "secrets_given_up": erased.secrets_given_up,
        "spared": &erased.spared | &erased.saved,
        "missing": erased.gaps,
    });
    let parts = [
        counted(repeated.accounts, "account", "accounts"),
        counted(repeated.realms, "realm", "realms"),
        counted(repeated.keys, "purpose key", "purpose keys"),
    ];
    let missing = if erased.gaps.is_empty() {
        ""
    } else {
        ", apart from the missing ones"
    };
    let spared =
        (!erased.spared.is_empty()).then(|| format!("\naccounts and realms spared: {}", erased.spared.len()));
    let saved = |name| format!("\n{name} is saved from a later erasure by a spared line");
    let more: String = spared
        .into_iter()
        .chain(erased.saved.iter().map(saved))
        .chain(erased.gaps.iter().map(|gap| format!("\nmissing: {gap}")))
        .collect();
    let text = format!(
        "erasures are known until {known_until}{missing}; erased again: {}{}{more}",
        parts.join(", "),
        reapplied_erasure_lines(repeated, paused_until)
    );
    (document, text)
}

/// One report line for each kind of change that was made after the restored point in time and has
/// been re-applied.
fn reapplied_erasure_lines(repeated: &ReappliedErasures, paused_until: Option<String>) -> String {
    let counts = [
        ("requests for deletion repeated", repeated.deletions),
        ("deletions undone", repeated.undeletions),
        ("merges undone", repeated.separated),
        ("accounts whose legal holds have changed", repeated.holds),
        (
            "purges that are due when the node starts (see --pause-purges)",
            repeated.due,
        ),
        ("purges put off", repeated.postponed),
    ];
    let lines = counts.iter().filter(|(_, count)| *count > 0);
    let lines = lines.map(|(what, count)| format!("\n{what}: {count}"));
    let pause = paused_until.map(|until| format!("\npurges and retention are paused until {until}"));
    let unmerged = repeated.unmerged.iter().map(|(account, survivor)| {
        format!("\n{account} has the deletion or the holds of {survivor}, into which it was merged later")
    });
    lines.chain(unmerged).chain(pause).collect()
}
