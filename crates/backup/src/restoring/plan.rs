//! The plan of a restore: a line for each later change, with who made it. An operator marks the
//! lines of a mistake, or names its actor.
//!
//! The plan is made before the copy, so it knows the changes, but not the accounts before them. It
//! may therefore have a line that turns out to need nothing. A line that is spared covers the
//! changes up to its time. What someone did later is repeated.

mod lines;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::Write;
use std::sync::Arc;

use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::realm;
use holdfast_types::{AccountId, Erasure, Millis, Realm};
use serde_json::{Value, json};

use super::trail::{Author, Subject, Trail};
use super::{Asked, Changes, Purpose, Surroundings, local};
use crate::time::parse_time;
use crate::{BackupError, Later, Obstacle, losses, time_text};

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
    /// That of its last change.
    time: Millis,
    authors: Vec<Author>,
}

/// What a decision about a line of this kind is about. `None`: it cannot be spared.
fn topic(what: &str) -> Option<&str> {
    match what {
        "deleted" | "purged" => Some(ERASED),
        "credentials" | "merged" | UNDELETED => Some(what),
        _ => (what.starts_with("restricted:") || what.starts_with("lifted:")).then_some(what),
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
    /// The lines that only these actors have changed.
    pub actors: BTreeSet<String>,
    /// By name and topic, the time of a line and its number in the file.
    lines: BTreeMap<(String, String), (Millis, usize)>,
}

impl Sparing {
    /// Reads an edited plan. A line that was deleted is repeated like any other.
    ///
    /// # Errors
    /// The first line that is wrong.
    pub fn of_plan(text: &str) -> Result<Self, BackupError> {
        let mut sparing = Sparing::default();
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
                (SPARE, Some(topic)) => drop(
                    sparing
                        .lines
                        .insert((name.to_owned(), topic.to_owned()), (time, number)),
                ),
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

    fn has_all_actors(&self, line: &Line) -> bool {
        !line.authors.is_empty() && line.authors.iter().all(|one| self.actors.contains(&one.actor))
    }
}

fn wrong_line(number: usize, why: &str) -> BackupError {
    Obstacle::Input.because(
        format!("line {number} of the plan is wrong: {why}"),
        format!("change only first words, to `{SPARE}`; --plan FILE writes a new plan"),
    )
}

/// The lines that are spared. By name and topic, the time up to which changes are not repeated.
#[derive(Default)]
pub(super) struct Spares(BTreeMap<(String, String), Millis>);

impl Spares {
    /// Whether all that these authors did to a subject is spared.
    pub(super) fn covers(
        &self,
        realm: &Realm,
        id: &AccountId,
        subject: &Subject<'_>,
        authors: &[Author],
    ) -> bool {
        if self.0.is_empty() {
            return authors.is_empty();
        }
        let topic = match subject {
            Subject::Restriction(code) => format!("restricted:{code}"),
            Subject::Credential(_) | Subject::Credentials => "credentials".into(),
            Subject::Lift(code) => format!("lifted:{code}"),
            Subject::Undeletion => UNDELETED.into(),
            Subject::Merge => "merged".into(),
            Subject::Erasure => ERASED.into(),
        };
        let until = self.0.get(&(lines::name_of(realm, id), topic));
        authors.iter().all(|one| Some(&one.time) <= until)
    }

    /// Leaves the deletions in force whose undoing is spared.
    pub(super) fn drop_undeletions(&self, view: &dyn View, later: &mut Later) -> Result<(), EngineError> {
        let realms: Vec<_> = realm::all(view).collect::<Result<_, _>>()?;
        later.entries.retain(|entry| {
            let Erasure::Undeleted(account) = &entry.erasure else {
                return true;
            };
            let name = realms
                .iter()
                .find(|one| entry.is_of(&one.value))
                .map(|one| match account {
                    Some(id) => lines::name_of(&one.value, id),
                    None => format!("realms/{}", one.value.id),
                });
            name.and_then(|name| self.0.get(&(name, UNDELETED.to_owned()))) != Some(&entry.stamp.millis())
        });
        Ok(())
    }

    /// The names of what the state in `view` would lose, and is spared.
    pub(super) fn erasures(
        &self,
        view: &Arc<dyn View>,
        later: &Later,
        trail: Option<&Trail>,
        around: &mut dyn Surroundings,
    ) -> Result<Vec<String>, EngineError> {
        if self.0.keys().all(|(_, topic)| topic != ERASED) {
            return Ok(Vec::new());
        }
        let mut names = Vec::new();
        for (name, loss) in losses(view, later)? {
            let Some(until) = self.0.get(&(name.clone(), ERASED.to_owned())) else {
                continue;
            };
            let authors = trail.map(|trail| lines::erasers(trail, &name)).transpose()?;
            if loss.request_time <= *until && authors.iter().flatten().all(|one| one.time <= *until) {
                names.push(name);
            } else {
                around.note(format!(
                    "warning: {name} is not spared, because someone has asked for its erasure since"
                ));
            }
        }
        Ok(names)
    }

    /// For the audit log. Spared erasures get entries of their own.
    pub(super) fn decisions(&self, sparing: &Sparing) -> impl Iterator<Item = Value> {
        let actors = sparing
            .actors
            .iter()
            .map(|actor| json!({ "spare_by_actor": actor }));
        let lines = self.0.keys().filter(|(_, topic)| topic != ERASED);
        actors.chain(lines.map(|(name, topic)| json!({ "spare": name, "change": topic })))
    }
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
        let replaces = self.order.purpose == Some(Purpose::Replace);
        writeln!(
            out,
            "# What happened after the restored moment in cluster {} and its replacements.\n\
             # To take a mistake back, change the first word of its lines to `{SPARE}`, and restore with --with-plan FILE.\n\
             # `{ALWAYS}` cannot be spared. `{NAME}` is repeated only with --replace. Deleting a line spares nothing.",
            self.origin.cluster_id()
        )
        .map_err(local)?;
        let write = |line: Line| {
            let verb = match topic(&line.what) {
                None => ALWAYS,
                Some(topic)
                    if sparing.has_all_actors(&line)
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
        let limits = Box::pin(self.each_line(around, write)).await?;
        for why in limits.unknown.iter().chain([&limits.end()]) {
            writeln!(out, "# {}", why.replace('\n', " ")).map_err(local)?;
        }
        out.flush().map_err(local)?;
        Ok((count, limits))
    }

    /// Makes the plan again, and finds what the operator has marked in it.
    pub(super) async fn spares(&self, around: &mut dyn Surroundings) -> Result<Spares, BackupError> {
        let (sparing, mut spares) = (&self.order.sparing, Spares::default());
        if sparing.actors.is_empty() && sparing.lines.is_empty() {
            return Ok(spares);
        }
        let (mut unseen, mut shared, mut nameless) = (sparing.actors.clone(), 0_u64, 0_u64);
        let find = |line: Line| {
            let Some(topic) = topic(&line.what) else {
                return Ok(());
            };
            let key = (line.name.clone(), topic.to_owned());
            let marked = sparing.lines.get(&key);
            if let Some((_, number)) = marked.filter(|(time, _)| *time != line.time) {
                return Err(wrong_line(
                    *number,
                    &format!("it has changed since, and is now {line}"),
                ));
            }
            let mut has_actor = false;
            for author in line
                .authors
                .iter()
                .filter(|one| sparing.actors.contains(&one.actor))
            {
                unseen.remove(&author.actor);
                has_actor = true;
            }
            if marked.is_some() || sparing.has_all_actors(&line) {
                spares.0.insert(key, line.time);
            } else {
                shared += u64::from(has_actor);
                nameless += u64::from(line.authors.is_empty() && !sparing.actors.is_empty());
            }
            Ok(())
        };
        Box::pin(self.each_line(around, find)).await?;
        let unknown = sparing
            .lines
            .iter()
            .filter(|(key, _)| !spares.0.contains_key(*key));
        if let Some(((name, _), (_, number))) = unknown.min_by_key(|(_, (_, number))| *number) {
            return Err(wrong_line(
                *number,
                &format!("{name} has no such change after the restored moment"),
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
                "of that actor's lines are not spared, because others have changed the same thing",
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
        Ok(spares)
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
