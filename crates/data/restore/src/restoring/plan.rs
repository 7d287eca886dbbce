//! The plan of a restore: a line for each later change, with who made it. An operator marks the
//! lines of a mistake, or names its actor.
//!
//! The plan is made before the copy, so it knows the changes, but not the accounts before them. It
//! may therefore have a line that turns out to need nothing. Of the lines about one thing, the last
//! that is not spared counts.

mod erasures;
mod lines;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::Write;

use holdfast_backup::{BackupError, Descent, Obstacle, parse_time, time_text};
use holdfast_storage::engine::EngineError;
use holdfast_types::{AccountId, Millis, Realm};
use serde_json::{Value, json};

use super::trail::{Author, Did, Step, Trail};
use super::{Asked, Changes, Purpose, Surroundings, local};

const SPARE: &str = "spare";
const REPEAT: &str = "repeat";
/// The first word of a line that cannot be spared.
const ALWAYS: &str = "always";
/// The first word of a line that only a replacement repeats.
const NAME: &str = "name";
/// A deletion and its purge are one decision.
const ERASED: &str = "erased";
const UNDELETED: &str = "undeleted";

/// One later change.
struct Line {
    /// The account or the realm.
    name: String,
    /// Such as `deleted`, `credentials` or `restricted:fraud`.
    what: String,
    time: Millis,
    /// One log entry may have the changes of several.
    authors: Vec<Author>,
}

impl Line {
    /// The line of a step. The ledgers have those of erasures.
    fn of(name: String, step: &Step) -> Option<Self> {
        let what = match &step.did {
            Did::Restrict {
                code, after: None, ..
            } => format!("lifted:{code}"),
            Did::Restrict {
                code, lifts: true, ..
            } => format!("shortened:{code}"),
            Did::Restrict { code, .. } => format!("restricted:{code}"),
            Did::ChangeCredentials { .. } => "credentials".into(),
            Did::ChangeIdentifiers { .. } => "identifiers".into(),
            Did::Merge(_) => "merged".into(),
            Did::Unmerge(_) | Did::Absorb(_) | Did::Erase | Did::Undelete | Did::Write { .. } => return None,
        };
        Some(Line {
            name,
            what,
            time: step.time()?,
            authors: step.authors.clone(),
        })
    }

    /// `None`: it cannot be spared.
    fn mark(&self) -> Option<Mark> {
        Some((self.name.clone(), topic(&self.what)?, self.time))
    }
}

/// The name, the topic and the time of a line.
type Mark = (String, String, Millis);

fn name_of(realm: &Realm, id: Option<&AccountId>) -> String {
    match id {
        Some(id) => format!("realms/{}/accounts/{id}", realm.id),
        None => format!("realms/{}", realm.id),
    }
}

/// What a decision about a line of this kind is about. `None`: it cannot be spared.
fn topic(what: &str) -> Option<String> {
    match what.split_once(':').unwrap_or((what, "")) {
        ("deleted" | "purged", "") => Some(ERASED.into()),
        ("credentials" | "identifiers" | "merged" | UNDELETED, "") => Some(what.into()),
        // A plan cannot tell whether a restriction of the restored state was shortened.
        ("restricted" | "shortened" | "lifted", code) => Some(format!("restriction:{code}")),
        _ => None,
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.name, self.what, time_text(self.time))?;
        // Callers choose these texts, so JSON keeps them on one line.
        let mut authors = self.authors.iter();
        authors.try_for_each(|one| write!(f, " caller={} actor={}", json!(one.caller), json!(one.actor)))
    }
}

/// What an operator has marked as a mistake.
#[derive(Debug, Clone, Default)]
pub struct Sparing {
    /// The changes of these actors.
    pub actors: BTreeSet<String>,
    /// The marked lines, each with its number in the file.
    lines: BTreeMap<Mark, usize>,
    /// Whether the operator has given a plan, even one without marks.
    has_plan: bool,
}

impl Sparing {
    /// Reads an edited plan. A line that was deleted is repeated like any other.
    ///
    /// # Errors
    /// The first line that is wrong.
    pub fn of_plan(text: &str) -> Result<Self, BackupError> {
        let mut sparing = Sparing {
            has_plan: true,
            ..Sparing::default()
        };
        for (number, line) in (1..).zip(text.lines()) {
            let wrong = |why: String| wrong_line(number, &why);
            let words: Vec<&str> = line.split_whitespace().take(4).collect();
            let (verb, name, what, time) = match words[..] {
                [] => continue,
                [first, ..] if first.starts_with('#') => continue,
                [verb, name, what, time] if name.starts_with("realms/") => {
                    (verb.to_lowercase(), name, what, time)
                }
                _ => {
                    return Err(wrong(format!(
                        "it must have `{REPEAT}` or `{SPARE}`, a name, a change and a time"
                    )));
                }
            };
            let time = parse_time(time).ok_or_else(|| wrong(format!("`{time}` is not a time")))?;
            match (verb.as_str(), topic(what)) {
                (SPARE, Some(topic)) => drop(sparing.lines.insert((name.to_owned(), topic, time), number)),
                (SPARE, None) => return Err(wrong(format!("the change `{what}` cannot be spared"))),
                (REPEAT | ALWAYS | NAME, _) => {}
                _ => {
                    return Err(wrong(format!(
                        "it begins with `{verb}`, not with `{REPEAT}` or `{SPARE}`"
                    )));
                }
            }
        }
        Ok(sparing)
    }

    fn is_empty(&self) -> bool {
        self.actors.is_empty() && self.lines.is_empty()
    }

    pub(super) fn has_lines(&self) -> bool {
        !self.lines.is_empty()
    }

    /// Refuses to repeat unasked what the restore of a later generation has spared.
    pub(super) fn require_decision(&self, later: &Descent) -> Result<(), BackupError> {
        let actors = later.spared_actors.difference(&self.actors);
        let spared: Vec<String> = actors
            .map(|actor| format!("the changes of the actor {}", json!(actor)))
            .chain(later.has_spared_lines.then(|| "lines of a plan".to_owned()))
            .collect();
        if self.has_plan || spared.is_empty() {
            return Ok(());
        }
        Err(Obstacle::State.because(
            format!(
                "the restore that made cluster {} spared {}; repeating them may lift bans and deletions",
                later.cluster_id,
                spared.join(" and ")
            ),
            "spare the same actors with --spare-by-actor, or decide each line with --plan and --with-plan",
        ))
    }

    fn covers(&self, line: &Line) -> bool {
        let is_of_actors =
            !line.authors.is_empty() && line.authors.iter().all(|one| self.actors.contains(&one.actor));
        line.mark()
            .is_some_and(|mark| is_of_actors || self.lines.contains_key(&mark))
    }

    /// The steps of an account. Each says whether it is spared.
    pub(super) fn steps(
        &self,
        trail: &Trail,
        realm: &Realm,
        id: &AccountId,
    ) -> Result<Vec<Step>, EngineError> {
        let mut steps = trail.steps(realm, id)?;
        for step in steps.iter_mut().filter(|_| !self.is_empty()) {
            step.is_spared = Line::of(name_of(realm, Some(id)), step).is_some_and(|line| self.covers(&line));
        }
        Ok(steps)
    }

    /// For the audit log.
    pub(super) fn decisions(&self) -> impl Iterator<Item = Value> {
        let actors = self.actors.iter().map(|actor| json!({ "spare_by_actor": actor }));
        let lines = self
            .lines
            .keys()
            .map(|(name, topic, time)| json!({ "spare": name, "change": topic, "time": time_text(*time) }));
        actors.chain(lines)
    }
}

fn wrong_line(number: usize, why: &str) -> BackupError {
    Obstacle::Input.because(
        format!("line {number} of the plan is wrong: {why}"),
        format!("change only first words, to `{SPARE}`; --plan FILE writes a new plan"),
    )
}

impl Asked<'_> {
    /// Writes the plan. Returns the number of its lines, and what it cannot know.
    ///
    /// # Errors
    /// If a place cannot be read, or `out` cannot be written.
    pub async fn write_plan(
        &self,
        out: &mut dyn Write,
        around: &mut dyn Surroundings,
    ) -> Result<(u64, Changes), BackupError> {
        let (sparing, mut count) = (&self.order.sparing, 0);
        let now = around.now();
        let replaces = self.order.purpose == Some(Purpose::Replace);
        writeln!(
            out,
            "# What happened after the restored moment in cluster {} and its replacements.\n\
             # To take a mistake back, change the first word of its lines to `{SPARE}`, and restore with --with-plan FILE.\n\
             # Of the lines about one thing, the last that is not spared counts.\n\
             # `{ALWAYS}` cannot be spared. `{NAME}` is repeated only with --replace. Deleting a line spares nothing.",
            self.origin.cluster_id()
        )
        .map_err(local)?;
        let write = |line: Line| {
            let verb = match topic(&line.what).as_deref() {
                None => ALWAYS,
                Some(topic)
                    if sparing.covers(&line)
                        || (topic == ERASED && self.order.spared.contains(&line.name)) =>
                {
                    SPARE
                }
                Some(topic) if [ERASED, UNDELETED].contains(&topic) || replaces => REPEAT,
                Some(_) => NAME,
            };
            count += 1;
            writeln!(out, "{verb} {line}").map_err(local)
        };
        let limits = Box::pin(self.each_line(around, now, write)).await?;
        for why in limits.unknown.iter().chain([&limits.end()]) {
            writeln!(out, "# {}", why.replace('\n', " ")).map_err(local)?;
        }
        out.flush().map_err(local)?;
        Ok((count, limits))
    }

    /// Makes the plan again, and checks that it has what the operator has marked.
    pub(super) async fn check_sparing(&self, around: &mut dyn Surroundings) -> Result<(), BackupError> {
        let sparing = &self.order.sparing;
        if sparing.is_empty() {
            return Ok(());
        }
        let (mut unknown, mut unseen) = (sparing.lines.clone(), sparing.actors.clone());
        // These actors must be named again, even if their changes are before the restored moment.
        for later in self.later_generations() {
            unseen.retain(|actor| !later.spared_actors.contains(actor));
        }
        let (mut shared, mut nameless) = (0_u64, 0_u64);
        let find = |line: Line| {
            let Some(mark) = line.mark() else { return Ok(()) };
            unknown.remove(&mark);
            let mut has_actor = false;
            for author in line
                .authors
                .iter()
                .filter(|one| sparing.actors.contains(&one.actor))
            {
                unseen.remove(&author.actor);
                has_actor = true;
            }
            if !sparing.covers(&line) {
                shared += u64::from(has_actor);
                nameless += u64::from(line.authors.is_empty() && !sparing.actors.is_empty());
            }
            Ok(())
        };
        // A restriction may have ended since the plan was made.
        Box::pin(self.each_line(around, Millis(0), find)).await?;
        if let Some(((name, ..), number)) = unknown.iter().min_by_key(|(_, number)| **number) {
            return Err(wrong_line(
                *number,
                &format!("{name} has no such change at that time after the restored moment"),
            ));
        }
        if let Some(actor) = unseen.first() {
            return Err(Obstacle::Input.because(
                format!("--spare-by-actor: {actor:?} has made no change that this restore would repeat"),
                "--plan FILE shows the actors",
            ));
        }
        for (count, what) in [
            (
                shared,
                "of that actor's lines are not spared, because others have changed the same thing at the same time",
            ),
            (
                nameless,
                "of the lines name no actor, as those of realms do, and are not spared",
            ),
        ] {
            if count > 0 {
                around.note(format!("warning: {count} {what}; --plan FILE shows them"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edited_plan_is_read_or_its_wrong_line_is_named() {
        let line = "realms/default/accounts/ann deleted 2026-01-31T14:32:10Z caller=null actor=\"a b\"";
        let read = |text: &str| Sparing::of_plan(&format!("# plan\r\n\r\n{text}\r\n"));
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
