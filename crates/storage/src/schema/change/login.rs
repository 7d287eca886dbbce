//! The details of a login event, as stored.

use bytes::Bytes;
use holdfast_accounts::{LoginDetails, SessionEndCause};
use holdfast_types::SessionId;

use super::FAMILY;
use crate::proto;
use crate::schema::{Damaged, to_array};

pub(super) fn to_proto(details: &LoginDetails) -> proto::LoginDetails {
    let id = |id: Option<SessionId>| id.map_or_else(Bytes::new, |id| Bytes::copy_from_slice(&id.0));
    proto::LoginDetails {
        method: details.method.clone(),
        second_factor: details.is_second_factor,
        waiver: details.waiver.clone(),
        collection: details.collection.clone(),
        session_id: id(details.session),
        kept_session_id: id(details.kept_session),
        cause: details.cause.map_or(0, |cause| cause as u32),
    }
}

pub(super) fn from_proto(stored: proto::LoginDetails) -> Result<LoginDetails, Damaged> {
    let id = |id: &[u8]| match id {
        [] => Ok(None),
        id => to_array(FAMILY, "a session id", id).map(|id| Some(SessionId(id))),
    };
    let cause = SessionEndCause::ALL
        .into_iter()
        .find(|cause| *cause as u32 == stored.cause);
    if cause.is_none() && stored.cause != 0 {
        return Err(Damaged::new(FAMILY, format!("{} is not a cause", stored.cause)));
    }
    Ok(LoginDetails {
        method: stored.method,
        is_second_factor: stored.second_factor,
        waiver: stored.waiver,
        collection: stored.collection,
        session: id(&stored.session_id)?,
        kept_session: id(&stored.kept_session_id)?,
        cause,
    })
}
