//! The access rules. Key: shard 0 (4 bytes), `w`, in the meta family. There is one row, which
//! exists only at feature level 2 and above.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_accounts::Versioned;
use holdfast_machine::{ExpectedRowState, Mutation};
use holdfast_types::{AccessRules, Family, Millis, RealmId, RealmRoles, Role, RowKind, SerialNumber};

use super::{Damaged, SHARD, decode_message, encode_message, row};
use crate::engine::{EngineError, View};
use crate::proto;

const KIND: RowKind = RowKind::Access;
const FAMILY: Family = KIND.family();
const KEY: [u8; 5] = KIND.prefix(SHARD);

/// The access rules, or `None` if no rule was ever set. Returns `known` if the row has not changed
/// since it was read, and otherwise decodes the row.
pub fn read_if_changed(
    view: &dyn View,
    known: Option<&Arc<Versioned<AccessRules>>>,
) -> Result<Option<Arc<Versioned<AccessRules>>>, EngineError> {
    row::reread_if_changed(view, KIND, &KEY, known, decode)
}

/// The mutation that stores the access rules `after`, if the stored rules are still `before`.
pub fn change(before: Option<&Versioned<AccessRules>>, after: &AccessRules) -> Mutation {
    let expect = before.map_or(ExpectedRowState::Absent, |before| {
        ExpectedRowState::Stamp(before.stamp)
    });
    row::put_if(KIND, Bytes::from_static(&KEY), expect, encode(after))
}

/// Encodes the record of the rules.
pub fn encode(rules: &AccessRules) -> Bytes {
    let realm_rules = rules.realm_roles.iter().flat_map(|(caller, realms)| {
        realms.iter().map(|(realm, roles)| proto::RealmRule {
            caller: caller.clone(),
            realm: realm.to_string(),
            roles: roles_to_stored(roles),
        })
    });
    encode_message(&proto::AccessRules {
        revision: rules.revision,
        realm_rules: realm_rules.collect(),
        stopped: rules
            .stopped
            .iter()
            .map(|(caller, time)| proto::StoppedCaller {
                caller: caller.clone(),
                time_ms: time.0,
            })
            .collect(),
        rules: rules
            .roles
            .iter()
            .map(|(caller, roles)| proto::AccessRule {
                caller: caller.clone(),
                roles: roles_to_stored(roles),
            })
            .collect(),
        revoked: rules
            .revoked
            .iter()
            .map(|(serial, time)| proto::RevokedCertificate {
                serial_number: serial.to_string(),
                time_ms: time.0,
            })
            .collect(),
    })
}

/// Decodes the record of the rules.
pub fn decode(record: Bytes) -> Result<AccessRules, Damaged> {
    let stored: proto::AccessRules = decode_message(FAMILY, record)?;
    let mut roles = BTreeMap::new();
    for rule in stored.rules {
        let given = Some(roles_from_stored(rule.roles)?).filter(|given| !given.is_empty());
        roles.insert(rule.caller, given.unwrap_or_else(|| BTreeSet::from([Role::None])));
    }
    let mut realm_roles = RealmRoles::new();
    for rule in stored.realm_rules {
        let realm = RealmId::new(rule.realm).map_err(|error| Damaged::new(FAMILY, error.reason))?;
        let realms = realm_roles.entry(rule.caller).or_default();
        realms.insert(realm, roles_from_stored(rule.roles)?);
    }
    let mut revoked = BTreeMap::new();
    for certificate in stored.revoked {
        let serial = SerialNumber::parse(&certificate.serial_number)
            .map_err(|why| Damaged::new(FAMILY, format!("a serial number {why}")))?;
        revoked.insert(serial, Millis(certificate.time_ms));
    }
    Ok(AccessRules {
        revision: stored.revision,
        roles,
        realm_roles,
        revoked,
        stopped: stored
            .stopped
            .into_iter()
            .map(|one| (one.caller, Millis(one.time_ms)))
            .collect(),
    })
}

pub(super) fn roles_to_stored(roles: &BTreeSet<Role>) -> Vec<i32> {
    roles
        .iter()
        .filter_map(|role| role_to_stored(*role))
        .map(Into::into)
        .collect()
}

pub(super) fn roles_from_stored(roles: Vec<i32>) -> Result<BTreeSet<Role>, Damaged> {
    roles.into_iter().map(role_from_stored).collect()
}

/// [`Role::None`] is stored as a rule without roles, so that release 0.3.0 enforces it too.
fn role_to_stored(role: Role) -> Option<proto::Role> {
    Some(match role {
        Role::Reader => proto::Role::Reader,
        Role::Support => proto::Role::Support,
        Role::Pipeline => proto::Role::Pipeline,
        Role::Mover => proto::Role::Mover,
        Role::Application => proto::Role::Application,
        Role::Login => proto::Role::Login,
        Role::Operator => proto::Role::Operator,
        Role::None => return None,
    })
}

fn role_from_stored(number: i32) -> Result<Role, Damaged> {
    match proto::Role::try_from(number) {
        Ok(proto::Role::Reader) => Ok(Role::Reader),
        Ok(proto::Role::Support) => Ok(Role::Support),
        Ok(proto::Role::Pipeline) => Ok(Role::Pipeline),
        Ok(proto::Role::Mover) => Ok(Role::Mover),
        Ok(proto::Role::Application) => Ok(Role::Application),
        Ok(proto::Role::Login) => Ok(Role::Login),
        Ok(proto::Role::Operator) => Ok(Role::Operator),
        Ok(proto::Role::Unspecified) | Err(_) => Err(Damaged::new(FAMILY, format!("{number} is not a role"))),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_machine::envelope;
    use holdfast_types::Stamp;
    use proptest::prelude::*;

    use super::*;
    use crate::engine::Batch;
    use crate::memory_store::MemoryStore;

    fn rules() -> AccessRules {
        let rule = |caller: &str, roles: &[Role]| (caller.to_owned(), roles.iter().copied().collect());
        AccessRules {
            revision: 3,
            roles: BTreeMap::from([
                rule("*", &[Role::Application, Role::Reader]),
                rule("ops", &[Role::Operator]),
            ]),
            revoked: BTreeMap::new(),
            realm_roles: Default::default(),
            stopped: BTreeMap::new(),
        }
    }

    proptest! {
        #[test]
        fn damage_never_panics(record in any::<Vec<u8>>()) {
            let _ = decode(record.into());
        }
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(KEY, [0, 0, 0, 0, b'w']);
        let golden: &[u8] = &[
            8, 3, // revision
            18, 7, 10, 1, b'*', 18, 2, 1, 4, // the rule for all others
            18, 8, 10, 3, b'o', b'p', b's', 18, 1, 6, // that of the operator
        ];
        assert_eq!(&encode(&rules())[..], golden);
        assert_eq!(decode(encode(&rules())), Ok(rules()));
        let all = AccessRules {
            revision: 1,
            roles: BTreeMap::from([(
                "all".to_owned(),
                Role::ALL.into_iter().chain([Role::Mover]).collect(),
            )]),
            revoked: BTreeMap::new(),
            realm_roles: Default::default(),
            stopped: BTreeMap::new(),
        };
        assert_eq!(decode(encode(&all)), Ok(all));
        // A role of a later release.
        assert!(decode(Bytes::from_static(&[18, 3, 18, 1, 99])).is_err());
    }

    #[test]
    fn the_row_is_decoded_again_only_if_it_changed() {
        let engine = MemoryStore::default();
        assert_eq!(read_if_changed(&*engine.view(), None).unwrap(), None);
        let store = |stamp, rules: &AccessRules| {
            let mut batch = Batch::default();
            let value = envelope::encode(0, stamp, &encode(rules));
            batch.put(FAMILY, Bytes::from_static(&KEY), value);
            engine.write(batch);
        };
        store(Stamp(9), &rules());
        let first = read_if_changed(&*engine.view(), None).unwrap().unwrap();
        let again = read_if_changed(&*engine.view(), Some(&first)).unwrap().unwrap();
        assert!(Arc::ptr_eq(&first, &again));
        store(Stamp(10), &AccessRules::default());
        let changed = read_if_changed(&*engine.view(), Some(&first)).unwrap().unwrap();
        assert_eq!(changed.value, AccessRules::default());
    }

    #[test]
    fn golden_bytes_of_a_rule_without_roles() {
        let golden = Bytes::from_static(&[18, 3, 10, 1, b'g']);
        let rules = decode(golden.clone()).unwrap();
        assert_eq!(rules.roles["g"], BTreeSet::from([Role::None]));
        assert_eq!(encode(&rules), golden);
    }

    #[test]
    fn golden_bytes_of_a_stopped_caller() {
        let golden = Bytes::from_static(&[42, 5, 10, 1, b'j', 16, 9]);
        let rules = decode(golden.clone()).unwrap();
        assert_eq!(rules.stopped["j"], Millis(9));
        assert_eq!(encode(&rules), golden);
    }

    #[test]
    fn golden_bytes_of_a_revoked_certificate() {
        let rules = AccessRules {
            revoked: BTreeMap::from([(SerialNumber::from_bytes(&[0x4f]), Millis(9))]),
            ..AccessRules::default()
        };
        let golden: &[u8] = &[26, 6, 10, 2, b'4', b'f', 16, 9];
        assert_eq!(&encode(&rules)[..], golden);
        assert_eq!(decode(Bytes::from_static(golden)), Ok(rules));
    }
}
