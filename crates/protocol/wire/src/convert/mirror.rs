//! Converts a realm's mirror, the setting for a live migration from another database.

use holdfast_types::{Mirror, RealmId, Rejection};

use super::check::Check;
use crate::v1;

const SOURCE_NAME_BYTES_MAX: usize = 128;
const CALLER_BYTES_MAX: usize = 2_048;

/// A parsed SetMirror request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetMirror {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The etag that the realm must have.
    pub etag: String,
    /// The realm's new mirror setting, without its generation number. An empty `caller` means the
    /// caller of this request.
    pub mirror: Option<Mirror>,
    /// Whether a person has confirmed that accounts may be overwritten.
    pub is_confirmed: bool,
    /// Return the expected result, but change nothing.
    pub validate_only: bool,
}

/// Parses and validates a SetMirror request.
pub fn set_mirror(message: v1::SetMirrorRequest) -> Result<SetMirror, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("name", &message.name);
    if message.etag.is_empty() {
        check.wrong("etag", "is required: read the realm, and send its etag");
    }
    let is_confirmed = !message.confirm.is_empty();
    if is_confirmed
        && realm
            .as_ref()
            .is_some_and(|realm| realm.as_str() != message.confirm)
    {
        check.wrong("confirm", "must be the realm's name, without `realms/`");
    }
    let mirror = message.mirror.map(|mirror| {
        let is_printable = mirror.source.bytes().all(|byte| (b' '..=b'~').contains(&byte));
        if !is_printable || !(1..=SOURCE_NAME_BYTES_MAX).contains(&mirror.source.len()) {
            check.wrong("mirror.source", "must be 1 to 128 bytes of printable ASCII");
        }
        let caller = check.limit_length("mirror.caller", mirror.caller, CALLER_BYTES_MAX);
        Mirror {
            source: mirror.source,
            caller,
            is_switched: mirror.switched,
            generation: 0,
        }
    });
    // The context is only validated here. The audit log reads the actor and the reason from the
    // message.
    check.actor(message.context);
    check.finish(realm.map(|realm| SetMirror {
        realm,
        etag: message.etag,
        mirror,
        is_confirmed,
        validate_only: message.validate_only,
    }))
}

pub(super) fn to_message(mirror: Mirror) -> v1::Mirror {
    v1::Mirror {
        source: mirror.source,
        caller: mirror.caller,
        switched: mirror.is_switched,
        generation: mirror.generation,
    }
}
