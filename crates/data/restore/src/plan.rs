//! The plan of a restore: a line for each later change, with its author. The operator marks the
//! lines of a mistake, or names its actor.
//!
//! The plan is made before the copy, so it knows the changes, but not the restored accounts. A line
//! may therefore turn out to have no effect. If several lines change the same thing, the last one
//! that is not spared takes effect.

mod lines;

use std::io::Write;

use holdfast_backup::{BackupError, RefusalKind};
use holdfast_types::Millis;

use crate::options::{Purpose, RestoreHost};
use crate::preflight::Preflight;
use crate::report::Changes;
use crate::sparing::{
    ERASURE_CHANGE_TOPIC, PLAN_VERB_ALWAYS_REAPPLY, PLAN_VERB_ONLY_WITH_REPLACE, PLAN_VERB_REAPPLY,
    PLAN_VERB_SPARE, PlanLine, UNDELETED_EVENT_NAME, change_topic, plan_line_error,
};
use crate::support::local_error;

impl Preflight<'_> {
    /// Writes the plan. Returns the number of its lines, and how complete it is.
    ///
    /// # Errors
    /// If a backup location cannot be read, or `out` cannot be written.
    pub async fn write_plan(
        &self,
        out: &mut dyn Write,
        host: &mut dyn RestoreHost,
    ) -> Result<(u64, Changes), BackupError> {
        let (sparing, mut count) = (&self.options.sparing, 0);
        let now = host.now();
        let replaces = self.options.purpose == Some(Purpose::Replace);
        writeln!(
            out,
            "# What happened after the restored point in time in cluster {} and its successors.\n\
             # To exclude a mistaken change, replace the first word of its lines with `{PLAN_VERB_SPARE}`, and restore with --with-plan FILE.\n\
             # Among several lines about the same subject, the last one that is not excluded applies.\n\
             # A line that begins with `{PLAN_VERB_ALWAYS_REAPPLY}` cannot be excluded. One with `{PLAN_VERB_ONLY_WITH_REPLACE}` is re-applied only with --replace. Deleting a line excludes nothing.",
            self.origin.cluster_id()
        )
        .map_err(local_error)?;
        let write = |line: PlanLine| {
            let verb = match change_topic(&line.what).as_deref() {
                None => PLAN_VERB_ALWAYS_REAPPLY,
                Some(topic)
                    if sparing.spares_line(&line)
                        || (topic == ERASURE_CHANGE_TOPIC && self.options.spared.contains(&line.name)) =>
                {
                    PLAN_VERB_SPARE
                }
                Some(topic) if [ERASURE_CHANGE_TOPIC, UNDELETED_EVENT_NAME].contains(&topic) || replaces => {
                    PLAN_VERB_REAPPLY
                }
                Some(_) => PLAN_VERB_ONLY_WITH_REPLACE,
            };
            count += 1;
            writeln!(out, "{verb} {line}").map_err(local_error)
        };
        let coverage = Box::pin(self.visit_plan_lines(host, now, write)).await?;
        for why in coverage.unknown.iter().chain([&coverage.end()]) {
            writeln!(out, "# {}", why.replace('\n', " ")).map_err(local_error)?;
        }
        out.flush().map_err(local_error)?;
        Ok((count, coverage))
    }

    /// Computes the plan again, and checks that it contains every line and actor that the operator
    /// has marked.
    pub(crate) async fn check_spared_lines_and_actors(
        &self,
        host: &mut dyn RestoreHost,
    ) -> Result<(), BackupError> {
        let sparing = &self.options.sparing;
        if sparing.is_empty() {
            return Ok(());
        }
        let (mut unknown, mut unseen) = (sparing.lines.clone(), sparing.actors.clone());
        // Accept an actor whose changes a later restore has already excluded (spared), even if the
        // plan has no line for that actor. The operator must name such an actor again, although the
        // changes may precede the restored point in time.
        for later in self.later_generations() {
            unseen.retain(|actor| !later.spared_actors.contains(actor));
        }
        let (mut shared, mut nameless) = (0_u64, 0_u64);
        let find = |line: PlanLine| {
            let Some(mark) = line.key() else { return Ok(()) };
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
            if !sparing.spares_line(&line) {
                shared += u64::from(has_actor);
                nameless += u64::from(line.authors.is_empty() && !sparing.actors.is_empty());
            }
            Ok(())
        };
        // Pass time 0 to include expired restrictions: one may have expired since the plan was
        // made.
        Box::pin(self.visit_plan_lines(host, Millis(0), find)).await?;
        if let Some(((name, ..), number)) = unknown.iter().min_by_key(|(_, number)| **number) {
            return Err(plan_line_error(
                *number,
                &format!("{name} has no such change at that time after the restored point in time"),
            ));
        }
        if let Some(actor) = unseen.first() {
            return Err(RefusalKind::Input.because(
                format!("--spare-by-actor: {actor:?} has made no change that this restore would re-apply"),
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
                host.note(format!("warning: {count} {what}; --plan FILE shows them"));
            }
        }
        Ok(())
    }
}
