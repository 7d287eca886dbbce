//! The progress of applying a realm's retention rules. Key: shard 0 (4 bytes), `t`, realm (4), in
//! the meta family.

use holdfast_types::{RealmNumber, Retention, RowKind};

use super::{Record, realm_key};
use crate::engine::{EngineError, View};
use crate::proto;
pub use crate::proto::Retaining;

/// Reads how far a realm's retention rules have been applied.
pub fn read(view: &dyn View, realm: RealmNumber) -> Result<Record<Retaining>, EngineError> {
    Record::read(view, RowKind::Retaining, realm_key(RowKind::Retaining, realm, ""))
}

pub(super) fn rules_to_proto(rules: &Retention) -> Option<proto::Retention> {
    (*rules != Retention::default()).then(|| proto::Retention {
        inactive_ms: rules.inactive_ms,
        attributes_ms: rules.attributes_ms.clone(),
        accounts_per_day_max: rules.accounts_per_day_max,
        attribute_removals_per_day_max: rules.attribute_removals_per_day_max,
    })
}

pub(super) fn rules_from_proto(stored: Option<proto::Retention>) -> Retention {
    let stored = stored.unwrap_or_default();
    Retention {
        inactive_ms: stored.inactive_ms,
        attributes_ms: stored.attributes_ms,
        accounts_per_day_max: stored.accounts_per_day_max,
        attribute_removals_per_day_max: stored.attribute_removals_per_day_max,
    }
}
