//! Options and output shared by all membership changes.

use std::collections::BTreeMap;

use clap::Args;
use holdfast_client::v1;
use serde_json::{Value, json};

use crate::terminal::args::{AuditArgs, Global, not_empty};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// Options of a membership change.
#[derive(Debug, Args)]
pub(super) struct MembershipArgs {
    /// Check the change and show the result, but do not apply it.
    #[arg(long, help_heading = "Change")]
    pub(super) validate_only: bool,
    /// Change only if this is the current membership ID, as shown by `cluster status`.
    #[arg(long, value_name = "ID", value_parser = not_empty, help_heading = "Change")]
    expected_membership_id: Option<String>,
    #[command(flatten)]
    pub(super) why: AuditArgs,
}

impl MembershipArgs {
    /// The expected membership ID for the request. Empty: any membership is accepted.
    pub(super) fn expected_id(&self) -> String {
        self.expected_membership_id.clone().unwrap_or_default()
    }
}

/// The members of a shard, as far as the node knows them.
pub(super) fn members(shard: &v1::ShardStatus) -> &[v1::Member] {
    shard
        .membership
        .as_ref()
        .map_or(&[], |membership| &membership.members)
}

/// Addresses of a node.
#[derive(Debug, Args)]
pub(super) struct Addresses {
    /// Peer address of the node, for the other nodes.
    #[arg(long, value_name = "HOST:PORT")]
    peer: String,
    /// Client address of the node, for clients.
    #[arg(long, value_name = "HOST:PORT")]
    client: String,
    /// Admin address of the node, for operators.
    #[arg(long, value_name = "HOST:PORT")]
    admin: String,
}

impl Addresses {
    /// The addresses as a protobuf message.
    pub(super) fn to_proto(&self) -> Option<v1::MemberAddresses> {
        Some(v1::MemberAddresses {
            peer: self.peer.clone(),
            client: self.client.clone(),
            admin: self.admin.clone(),
        })
    }
}

/// Prints the membership after a change.
pub(super) fn print_membership(
    global: &Global,
    membership: Option<v1::Membership>,
    validate_only: bool,
) -> Result<(), Failure> {
    let membership =
        membership.ok_or_else(|| Failure::new(Exit::Internal, "the response contains no membership"))?;
    let warning = voter_count_warning(&membership);
    let mut document = membership_json(&membership);
    document["validate_only"] = json!(validate_only);
    if let Some(warning) = &warning {
        document["warning"] = json!(warning);
    }
    output::print_result(global.output, &document, || {
        let rows = membership.members.iter().map(member_row).collect();
        let table = output::format_table(&["NODE", "ROLE", "PEER", "CLIENT", "ADMIN"], rows)
            + &members_by_zone(&membership);
        let warning = warning.map_or_else(String::new, |warning| format!("\nwarning: {warning}"));
        if validate_only {
            format!("{table}\nthis would be the result; nothing was changed (--validate-only){warning}")
        } else {
            format!("{table}\nmembership {}{warning}", membership.membership_id)
        }
    })
    .map_err(|failure| match validate_only {
        true => failure,
        false => failure.after_successful_change("the membership was changed"),
    })
}

/// A warning if the membership tolerates fewer failures than its number of voters suggests.
fn voter_count_warning(membership: &v1::Membership) -> Option<String> {
    let is_voter = |member: &&v1::Member| member.role() == v1::MemberRole::Voter;
    match membership.members.iter().filter(is_voter).count() {
        0 => None,
        1 => Some(
            "there is only one voter; if it fails, the cluster is unavailable and its data may be lost; \
             add two more"
                .to_owned(),
        ),
        2 => Some(
            "there are only two voters; if either fails, the cluster accepts no writes; add a third"
                .to_owned(),
        ),
        voters if voters.is_multiple_of(2) => Some(format!(
            "with {voters} voters, the cluster survives no more failures than with {}; add another one, or \
             remove one",
            voters - 1
        )),
        _ => None,
    }
}

fn member_row(member: &v1::Member) -> Vec<String> {
    let addresses = member.addresses.clone().unwrap_or_default();
    vec![
        member.node_id.to_string(),
        role_name(member.role()).to_owned(),
        addresses.peer,
        addresses.client,
        addresses.admin,
    ]
}

/// The members by region and zone, one line for each zone. Empty if no member has a location.
pub(super) fn members_by_zone(membership: &v1::Membership) -> String {
    let mut zones: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for member in &membership.members {
        let location = member.location.clone().unwrap_or_default();
        let named = [("region", location.region), ("zone", location.zone)].into_iter();
        let named = named.filter(|(_, name)| !name.is_empty());
        let place: Vec<String> = named.map(|(kind, name)| format!("{kind} {name}")).collect();
        let role = match member.role() {
            v1::MemberRole::Voter => "voter",
            _ if location.read_replica => "read replica",
            _ => "learner",
        };
        let place = if place.is_empty() {
            "no zone".to_owned()
        } else {
            place.join(", ")
        };
        zones
            .entry(place)
            .or_default()
            .push(format!("{role} {}", member.node_id));
    }
    if membership.members.iter().all(|member| member.location.is_none()) {
        return String::new();
    }
    let lines = zones
        .into_iter()
        .map(|(place, members)| format!("\n{place}: {}", members.join(", ")));
    lines.collect()
}

/// The membership as JSON.
pub(super) fn membership_json(membership: &v1::Membership) -> Value {
    let members: Vec<Value> = membership
        .members
        .iter()
        .map(|member| {
            let location = member.location.clone().unwrap_or_default();
            json!({
                "node_id": member.node_id,
                "role": role_name(member.role()),
                "addresses": addresses_json(member.addresses.as_ref()),
                "zone": location.zone,
                "region": location.region,
                "read_replica": location.read_replica,
            })
        })
        .collect();
    json!({ "membership_id": membership.membership_id, "members": members })
}

/// Addresses as JSON.
pub(super) fn addresses_json(addresses: Option<&v1::MemberAddresses>) -> Value {
    match addresses {
        Some(a) => json!({ "peer": a.peer, "client": a.client, "admin": a.admin }),
        None => Value::Null,
    }
}

fn role_name(role: v1::MemberRole) -> &'static str {
    role.as_str_name().trim_start_matches("MEMBER_ROLE_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_membership_that_survives_few_failures_causes_a_warning() {
        let membership = |voters: u64| v1::Membership {
            members: (1..=5)
                .map(|node_id| v1::Member {
                    node_id,
                    role: if node_id <= voters {
                        v1::MemberRole::Voter.into()
                    } else {
                        v1::MemberRole::Learner.into()
                    },
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        assert!(voter_count_warning(&membership(1)).unwrap().contains("one voter"));
        assert!(
            voter_count_warning(&membership(2))
                .unwrap()
                .contains("two voters")
        );
        let four = voter_count_warning(&membership(4)).unwrap();
        assert!(four.contains("than with 3;"), "{four}");
        for voters in [0, 3, 5] {
            assert_eq!(voter_count_warning(&membership(voters)), None);
        }
    }
}
