//! Which later changes the operator has spared, by their actor or by their line in the plan. A
//! restore does not re-apply a spared change.

mod erasures;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use holdfast_backup::{BackupError, Provenance, RefusalKind, parse_time, time_text};
use holdfast_storage::engine::EngineError;
use holdfast_types::{AccountId, Millis, Realm};
use serde_json::{Value, json};

pub(crate) use self::erasures::{erasure_plan_lines, lifecycle_event};
use crate::account_history::{AccountHistory, Action, Author, Step};

pub(crate) const PLAN_VERB_SPARE: &str = "spare";
pub(crate) const PLAN_VERB_REAPPLY: &str = "repeat";
/// The first word of a plan line that is always re-applied: the operator cannot exclude it.
pub(crate) const PLAN_VERB_ALWAYS_REAPPLY: &str = "always";
/// The first word of a line that only a restore with `--replace` re-applies.
pub(crate) const PLAN_VERB_ONLY_WITH_REPLACE: &str = "name";
/// The [`change_topic`] that a deletion and its purge share, because the operator excludes both or
/// neither.
pub(crate) const ERASURE_CHANGE_TOPIC: &str = "erased";
pub(crate) const UNDELETED_EVENT_NAME: &str = "undeleted";

/// A line of the plan: one later change.
pub(crate) struct PlanLine {
    /// The resource name of the account or realm.
    pub(crate) name: String,
    /// The kind of change, such as `deleted`, `credentials` or `restricted:fraud`.
    pub(crate) what: String,
    time: Millis,
    /// The authors of the change. One log entry may contain changes by several callers.
    pub(crate) authors: Vec<Author>,
}

impl PlanLine {
    /// The plan line for a step. `None` for erasures, whose lines come from the ledgers, and for
    /// steps without an author.
    pub(crate) fn from_step(name: String, step: &Step) -> Option<Self> {
        let what = match &step.action {
            Action::Restrict {
                code, after: None, ..
            } => format!("lifted:{code}"),
            Action::Restrict {
                code, lifts: true, ..
            } => format!("shortened:{code}"),
            Action::Restrict { code, .. } => format!("restricted:{code}"),
            Action::ChangeCredentials { .. } => "credentials".into(),
            Action::ChangeIdentifiers { .. } => "identifiers".into(),
            Action::Merge(_) => "merged".into(),
            Action::Unmerge(_)
            | Action::Absorb(_)
            | Action::Erase
            | Action::Undelete
            | Action::Write { .. } => return None,
        };
        Some(PlanLine {
            name,
            what,
            time: step.time()?,
            authors: step.authors.clone(),
        })
    }

    /// The key by which an edited plan names this line. `None`: the line cannot be spared.
    pub(crate) fn key(&self) -> Option<LineKey> {
        Some((self.name.clone(), change_topic(&self.what)?, self.time))
    }
}

/// The name, the topic and the time of a line.
pub(crate) type LineKey = (String, String, Millis);

pub(crate) fn resource_name(realm: &Realm, id: Option<&AccountId>) -> String {
    match id {
        Some(id) => format!("realms/{}/accounts/{id}", realm.id),
        None => format!("realms/{}", realm.id),
    }
}

/// What a plan line changes. Of the lines about an account with the same topic, the later overrules
/// the earlier. `None`: the operator cannot exclude this change.
pub(crate) fn change_topic(what: &str) -> Option<String> {
    match what.split_once(':').unwrap_or((what, "")) {
        ("deleted" | "purged", "") => Some(ERASURE_CHANGE_TOPIC.into()),
        ("credentials" | "identifiers" | "merged" | UNDELETED_EVENT_NAME, "") => Some(what.into()),
        // These share a topic, because a plan is made without the restored accounts, and so cannot
        // tell a shortened restriction from a new one.
        ("restricted" | "shortened" | "lifted", code) => Some(format!("restriction:{code}")),
        _ => None,
    }
}

impl fmt::Display for PlanLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.name, self.what, time_text(self.time))?;
        // Callers choose their name and actor freely, so quote both as JSON to keep them on one
        // line.
        let mut authors = self.authors.iter();
        authors.try_for_each(|one| write!(f, " caller={} actor={}", json!(one.caller), json!(one.actor)))
    }
}

/// The later changes that the operator has marked as mistakes.
#[derive(Debug, Clone, Default)]
pub struct ExemptedChanges {
    /// The actors whose changes are all spared.
    pub actors: BTreeSet<String>,
    /// The plan lines that the operator has marked `spare`, each with its line number in the file.
    pub(crate) lines: BTreeMap<LineKey, usize>,
    /// Whether the operator has passed a plan, even one with no line marked `spare`.
    has_plan: bool,
}

impl ExemptedChanges {
    /// Reads an edited plan. A change whose line was deleted is still re-applied.
    ///
    /// # Errors
    /// If a line is malformed. The error names the first one.
    pub fn from_edited_plan(text: &str) -> Result<Self, BackupError> {
        let mut sparing = ExemptedChanges {
            has_plan: true,
            ..ExemptedChanges::default()
        };
        for (number, line) in (1..).zip(text.lines()) {
            let wrong = |why: String| plan_line_error(number, &why);
            let words: Vec<&str> = line.split_whitespace().take(4).collect();
            let (verb, name, what, time) = match words[..] {
                [] => continue,
                [first, ..] if first.starts_with('#') => continue,
                [verb, name, what, time] if name.starts_with("realms/") => {
                    (verb.to_lowercase(), name, what, time)
                }
                _ => {
                    return Err(wrong(format!(
                        "it must have `{PLAN_VERB_REAPPLY}` or `{PLAN_VERB_SPARE}`, a name, a change and a time"
                    )));
                }
            };
            let time = parse_time(time).ok_or_else(|| wrong(format!("`{time}` is not a time")))?;
            match (verb.as_str(), change_topic(what)) {
                (PLAN_VERB_SPARE, Some(topic)) => {
                    sparing.lines.insert((name.to_owned(), topic, time), number);
                }
                (PLAN_VERB_SPARE, None) => {
                    return Err(wrong(format!("the change `{what}` cannot be spared")));
                }
                (PLAN_VERB_REAPPLY | PLAN_VERB_ALWAYS_REAPPLY | PLAN_VERB_ONLY_WITH_REPLACE, _) => {}
                _ => {
                    return Err(wrong(format!(
                        "it begins with `{verb}`, not with `{PLAN_VERB_REAPPLY}` or `{PLAN_VERB_SPARE}`"
                    )));
                }
            }
        }
        Ok(sparing)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.actors.is_empty() && self.lines.is_empty()
    }

    pub(crate) fn has_lines(&self) -> bool {
        !self.lines.is_empty()
    }

    /// Fails if the restore that created the cluster `later` excluded (spared) changes, and the
    /// operator has not decided about them again.
    pub(crate) fn require_sparing_decision(&self, later: &Provenance) -> Result<(), BackupError> {
        let actors = later.spared_actors.difference(&self.actors);
        let spared: Vec<String> = actors
            .map(|actor| format!("the changes of the actor {}", json!(actor)))
            .chain(later.has_spared_lines.then(|| "lines of a plan".to_owned()))
            .collect();
        if self.has_plan || spared.is_empty() {
            return Ok(());
        }
        Err(RefusalKind::State.because(
            format!(
                "the restore that made cluster {} spared {}; re-applying them may lift bans and deletions",
                later.cluster_id,
                spared.join(" and ")
            ),
            "spare the same actors with --spare-by-actor, or decide each line with --plan and --with-plan",
        ))
    }

    pub(crate) fn spares_line(&self, line: &PlanLine) -> bool {
        let is_of_actors =
            !line.authors.is_empty() && line.authors.iter().all(|one| self.actors.contains(&one.actor));
        line.key()
            .is_some_and(|mark| is_of_actors || self.lines.contains_key(&mark))
    }

    /// Reads the steps of an account, and sets `is_spared` on those that the operator has excluded.
    pub(crate) fn steps(
        &self,
        history: &AccountHistory,
        realm: &Realm,
        id: &AccountId,
    ) -> Result<Vec<Step>, EngineError> {
        let mut steps = history.steps(realm, id)?;
        for step in steps.iter_mut().filter(|_| !self.is_empty()) {
            step.is_spared = PlanLine::from_step(resource_name(realm, Some(id)), step)
                .is_some_and(|line| self.spares_line(&line));
        }
        Ok(steps)
    }

    /// The decisions, for the audit log.
    pub(crate) fn decisions_for_audit_log(&self) -> impl Iterator<Item = Value> {
        let actors = self.actors.iter().map(|actor| json!({ "spare_by_actor": actor }));
        let lines = self
            .lines
            .keys()
            .map(|(name, topic, time)| json!({ "spare": name, "change": topic, "time": time_text(*time) }));
        actors.chain(lines)
    }
}

pub(crate) fn plan_line_error(number: usize, why: &str) -> BackupError {
    RefusalKind::Input.because(
        format!("line {number} of the plan is wrong: {why}"),
        format!("change only first words, to `{PLAN_VERB_SPARE}`; --plan FILE writes a new plan"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edited_plan_is_read_or_its_wrong_line_is_named() {
        let line = "realms/default/accounts/ann deleted 2026-01-31T14:32:10Z caller=null actor=\"a b\"";
        let read = |text: &str| ExemptedChanges::from_edited_plan(&format!("# plan\r\n\r\n{text}\r\n"));
        assert!(read(&format!("repeat {line}")).unwrap().lines.is_empty());
        assert_eq!(read(&format!(" Spare\t{line}")).unwrap().lines.len(), 1);
        for (text, why) in [
            (format!("sprae {line}"), "begins with `sprae`"),
            (line.to_owned(), "must have `repeat` or `spare`"),
            (
                format!("spare {}", line.replace("deleted", "withdrawn")),
                "cannot be spared",
            ),
            (format!("spare {}", line.replace("T14", "T41")), "is not a time"),
        ] {
            let refusal = read(&text).unwrap_err().to_string();
            assert!(
                refusal.contains("line 3 of") && refusal.contains(why),
                "{refusal}"
            );
        }
    }
}
