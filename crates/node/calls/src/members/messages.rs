//! Converts members and their locations to and from API messages.

use holdfast_consensus::{GroupStatus, MemberRole, PeerAddresses};
use holdfast_types::Location;
use holdfast_wire::internal::ReportReply;
use holdfast_wire::v1;

/// The members and their roles.
pub fn membership(status: &GroupStatus) -> v1::Membership {
    v1::Membership {
        membership_id: status.membership_id.clone(),
        members: status
            .members
            .iter()
            .map(|member| v1::Member {
                node_id: member.id,
                role: match member.role {
                    MemberRole::Voter => v1::MemberRole::Voter,
                    MemberRole::Learner => v1::MemberRole::Learner,
                }
                .into(),
                addresses: Some(to_message(&member.addresses)),
                location: location(&member.location),
            })
            .collect(),
    }
}

/// The addresses of a member as the API's message.
pub fn to_message(addresses: &PeerAddresses) -> v1::MemberAddresses {
    v1::MemberAddresses {
        peer: addresses.peer.clone(),
        client: addresses.client.clone(),
        admin: addresses.admin.clone(),
    }
}

pub(crate) fn from_message(addresses: v1::MemberAddresses) -> PeerAddresses {
    PeerAddresses {
        peer: addresses.peer,
        client: addresses.client,
        admin: addresses.admin,
        directory: None,
    }
}

/// A location as the API's message. `None` if it is empty.
pub fn location(location: &Location) -> Option<v1::Location> {
    (*location != Location::default()).then(|| v1::Location {
        zone: location.zone.clone(),
        region: location.region.clone(),
        read_replica: location.read_replica,
    })
}

/// The location in a node's report.
pub(crate) fn location_from_report(report: &ReportReply) -> Location {
    let location = report.location.clone().unwrap_or_default();
    Location {
        zone: location.zone,
        region: location.region,
        read_replica: location.read_replica,
    }
}
