//! The recent events that the console shows.
//!
//! Once a second, the node describes the cluster in a few sentences. A sentence that was not true a
//! second ago is an event. Events name no caller and no actor: the audit log has those.

use std::collections::{BTreeMap, VecDeque};

use holdfast_consensus::MemberRole;
use holdfast_node_base::failure::Failure;
use holdfast_storage::schema::backup;
use holdfast_types::Millis;
use holdfast_wire::convert::time;
use holdfast_wire::v1;

use crate::observe::Observer;

const EVENTS_MAX: usize = 50;

/// Sentences that describe the cluster's current state. Each maps to the event text, if any, to
/// show when the sentence stops being true.
type ClusterFacts = BTreeMap<String, Option<String>>;

/// The events that this node has observed.
#[derive(Debug, Default)]
pub(super) struct Events {
    facts: Option<ClusterFacts>,
    /// The latest events, newest first.
    pub(super) latest: VecDeque<v1::NodeEvent>,
}

impl Events {
    /// Records an event for each statement about the cluster that has become true or false. The
    /// first call only sets the baseline.
    pub(super) fn update(&mut self, now: Millis, facts: ClusterFacts) {
        let mut note = |message: &str| {
            self.latest.push_front(v1::NodeEvent {
                event_time: Some(time::timestamp(now)),
                message: message.to_owned(),
            })
        };
        if let Some(before) = &self.facts {
            let ended = before
                .iter()
                .filter(|(fact, _)| !facts.contains_key(*fact))
                .filter_map(|(_, end)| end.as_ref());
            let begun = facts.keys().filter(|fact| !before.contains_key(*fact));
            ended.chain(begun).for_each(|message| note(message));
        } else {
            note("The node has started");
        }
        self.latest.truncate(EVENTS_MAX);
        self.facts = Some(facts);
    }
}

/// Describes the cluster's current state in short sentences, as far as this node knows it.
pub(super) fn current_facts(observer: &Observer) -> Result<ClusterFacts, Failure> {
    let shard = &observer.shard;
    let (status, view) = (shard.group.status(), shard.group.view());
    let unreadable = |error| shard.stop_on_unreadable_row(&error);
    let (rules, backup) = (
        shard.access.read(&view).map_err(unreadable)?,
        backup::read(&*view).map_err(unreadable)?,
    );
    let members = |role: MemberRole, name| {
        let ids = status.members.iter().filter(|member| member.role == role);
        let ids: Vec<_> = ids.map(|member| member.id.to_string()).collect();
        (!ids.is_empty()).then(|| format!("The {name} are now: node {}", ids.join(", ")))
    };
    let states = [
        status
            .leader
            .map(|leader| format!("Node {leader} leads in term {}", status.term)),
        members(MemberRole::Voter, "voters"),
        members(MemberRole::Learner, "members without a vote"),
        Some(format!(
            "The feature level is {}",
            shard.group.state().feature_level
        )),
        rules.map(|rules| {
            format!(
                "Roles, revocations or stopped callers have changed (etag {})",
                rules.value.revision
            )
        }),
        backup.map(|backup| format!("The backup {} is complete", backup.value.name)),
    ];
    let alarms = observer.alarms.active().into_iter().map(|alarm| {
        let name = alarm.kind().as_str_name().trim_start_matches("ALARM_KIND_");
        (
            format!("The alarm {name} was raised"),
            Some(format!("The alarm {name} has cleared")),
        )
    });
    Ok(states
        .into_iter()
        .flatten()
        .map(|fact| (fact, None))
        .chain(alarms)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_are_events_and_the_newest_are_kept() {
        let mut events = Events::default();
        let mut after = |number: usize| {
            events.update(
                Millis(0),
                [(format!("+{number}"), Some(format!("-{number}")))].into(),
            );
            Vec::from_iter(events.latest.iter().map(|event| event.message.clone()))
        };
        assert_eq!([after(0), after(0)], [["The node has started"]; 2]);
        assert_eq!(after(1), ["+1", "-0", "The node has started"]);
        (2..99).for_each(|number| drop(after(number)));
        assert_eq!((after(99).len(), &after(99)[0][..]), (EVENTS_MAX, "+99"));
    }
}
