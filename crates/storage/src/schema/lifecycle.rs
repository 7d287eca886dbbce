//! The parts of an account's record that say whether it may be used and must be kept: restrictions
//! and legal holds.

use holdfast_types::{LegalHold, Millis, Restriction};

use crate::proto;

pub(super) fn restriction_to_proto(restriction: &Restriction) -> proto::Restriction {
    proto::Restriction {
        code: restriction.code.clone(),
        create_time_ms: restriction.create_time.0,
        expire_time_ms: restriction.expire_time.map(|end| end.0),
        actor: restriction.actor.clone(),
        case_reference: restriction.case_reference.clone(),
    }
}

pub(super) fn restriction_from_proto(restriction: proto::Restriction) -> Restriction {
    Restriction {
        code: restriction.code,
        create_time: Millis(restriction.create_time_ms),
        expire_time: restriction.expire_time_ms.map(Millis),
        actor: restriction.actor,
        case_reference: restriction.case_reference,
    }
}

pub(super) fn legal_hold_to_proto(hold: &LegalHold) -> proto::LegalHold {
    proto::LegalHold {
        case_reference: hold.case_reference.clone(),
        actor: hold.actor.clone(),
        create_time_ms: hold.create_time.0,
        kept_revision: hold.kept_revision,
    }
}

pub(super) fn legal_hold_from_proto(hold: proto::LegalHold) -> LegalHold {
    LegalHold {
        case_reference: hold.case_reference,
        actor: hold.actor,
        create_time: Millis(hold.create_time_ms),
        kept_revision: hold.kept_revision,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::account;
    use crate::schema::arbitrary::{hex, minimal_account};

    #[test]
    fn golden_bytes() {
        let mut account = minimal_account("ann");
        account.restrictions = vec![Restriction {
            code: "fraud".into(),
            create_time: Millis(6),
            expire_time: Some(Millis(7)),
            actor: "op".into(),
            case_reference: "c1".into(),
        }];
        account.legal_holds = vec![LegalHold {
            case_reference: "c2".into(),
            actor: "op".into(),
            create_time: Millis(8),
            kept_revision: None,
        }];
        assert_eq!(
            hex(&account::encode(&account)),
            concat!(
                "080110011801",                               // revision, times
                "22130a0566726175641006180722026f702a026331", // restriction
                "3a0a0a02633212026f701808",                   // legal hold
            )
        );
    }
}
