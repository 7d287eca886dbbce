//! The parts of a digest that cover restrictions with terms, legal holds, immediate purges and
//! merges.
//!
//! Release 0.1.0 had none of these, and its requests must keep their digests. So if such a part
//! belongs to an older operation, it is hashed only if the request has it. It begins with a tag of
//! its own that no other data at that place can begin with. So two different requests still never
//! have the same bytes.

use std::collections::BTreeMap;

use holdfast_types::Millis;

use super::Hash;
use crate::{Lifecycle, NewRestriction, Past, Privacy, RestrictionEnd, RestrictionTerms};

const TERMS: u8 = 0xfe;
const ACTORS: u8 = 0xfd;
const LEGAL_HOLDS: u8 = 0xfc;
const MERGED: u8 = 0xfb;

impl Hash {
    pub(super) fn lifecycle(&mut self, change: &Lifecycle) {
        match change {
            Lifecycle::EndSessions { .. } => self.tag(20),
            Lifecycle::AddRestriction(NewRestriction {
                code,
                end,
                case_reference,
                etag,
            }) => {
                self.condition(etag.as_deref());
                self.tag(1);
                self.text(code);
                self.option(*end, |hash, end| match end {
                    RestrictionEnd::At(Millis(time)) => {
                        hash.tag(1);
                        hash.number(time);
                    }
                    RestrictionEnd::After(ms) => {
                        hash.tag(2);
                        hash.number(ms);
                    }
                });
                self.text(case_reference);
            }
            Lifecycle::RemoveRestriction { code, etag } => {
                self.condition(etag.as_deref());
                self.tag(2);
                self.text(code);
            }
            Lifecycle::EndRestrictions { deadline } => {
                self.tag(3);
                self.number(deadline.0);
            }
            Lifecycle::PlaceLegalHold { case_reference } => {
                self.tag(4);
                self.text(case_reference);
            }
            Lifecycle::LiftLegalHold { case_reference } => {
                self.tag(5);
                self.text(case_reference);
            }
            Lifecycle::PurgeNow { etag } => {
                self.tag(6);
                self.option(etag.as_deref(), Self::text);
            }
            Lifecycle::MergeAccount { merged, .. } => {
                self.tag(7);
                self.text(merged.as_str());
            }
            Lifecycle::UndoMerge => self.tag(8),
            Lifecycle::EndMerge { deadline } => {
                self.tag(9);
                self.number(deadline.0);
            }
        }
    }

    pub(super) fn privacy(&mut self, change: &Privacy) {
        self.tag(60);
        // The other changes have no request id, so their digests are never stored.
        if let Privacy::Consent(new) = change {
            self.text(&new.purpose);
            self.flag(new.key.is_some());
            self.text(&new.text_version);
            self.text(&new.source);
        }
    }

    pub(super) fn restriction_terms(&mut self, terms: &BTreeMap<String, RestrictionTerms>) {
        if terms.is_empty() {
            return;
        }
        self.tag(TERMS);
        self.list(terms, |hash, (code, terms)| {
            hash.text(code);
            hash.option(terms.expire_time, |hash, Millis(time)| hash.number(time));
            hash.text(&terms.case_reference);
        });
    }

    pub(super) fn past_of_lifecycle(&mut self, past: &Past) {
        let (actors, holds) = (&past.restriction_actors, &past.legal_holds);
        if !actors.is_empty() {
            self.tag(ACTORS);
            self.list(actors, |hash, (code, actor)| {
                hash.text(code);
                hash.text(actor);
            });
        }
        if !holds.is_empty() {
            self.tag(LEGAL_HOLDS);
            self.list(holds, |hash, hold| {
                hash.text(&hold.case_reference);
                hash.text(&hold.actor);
                hash.number(hold.create_time.0);
            });
        }
        if let Some(survivor) = &past.merged_into {
            self.tag(MERGED);
            self.text(survivor.as_str());
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::collections::BTreeSet;

    use holdfast_types::{AccountId, LegalHold};

    use super::*;
    use crate::{NewAccount, Operation, Update};

    fn id(text: &str) -> AccountId {
        AccountId::new(text).unwrap()
    }

    fn changes() -> Vec<Operation> {
        let add = |code: &str, end, case: &str| {
            Lifecycle::AddRestriction(NewRestriction {
                code: code.into(),
                end,
                case_reference: case.into(),
                etag: None,
            })
        };
        let merge = |merged| Lifecycle::MergeAccount {
            merged: id(merged),
            key_seed: None,
        };
        let changes = [
            add("fraud", None, ""),
            add("fraud", None, "7"),
            add("unpaid", None, ""),
            add("fraud", Some(RestrictionEnd::At(Millis(1))), ""),
            add("fraud", Some(RestrictionEnd::After(1)), ""),
            Lifecycle::RemoveRestriction {
                code: "fraud".into(),
                etag: None,
            },
            Lifecycle::RemoveRestriction {
                code: "fraud".into(),
                etag: Some("1".into()),
            },
            Lifecycle::EndRestrictions { deadline: Millis(1) },
            Lifecycle::PlaceLegalHold {
                case_reference: "7".into(),
            },
            Lifecycle::LiftLegalHold {
                case_reference: "7".into(),
            },
            Lifecycle::PurgeNow { etag: None },
            Lifecycle::PurgeNow {
                etag: Some("1".into()),
            },
            merge("bob"),
            merge("cid"),
            Lifecycle::UndoMerge,
            Lifecycle::EndMerge { deadline: Millis(1) },
        ];
        changes.into_iter().map(Operation::Lifecycle).collect()
    }

    /// Operations that differ in one part each.
    pub(in crate::digest) fn operations() -> Vec<Operation> {
        let codes = || BTreeSet::from(["fraud".to_owned()]);
        let terms = |expire_time, case: &str| {
            let terms = RestrictionTerms {
                expire_time,
                case_reference: case.into(),
            };
            BTreeMap::from([("fraud".to_owned(), terms)])
        };
        let create = |restriction_terms| {
            Operation::Create(NewAccount {
                restrictions: codes(),
                restriction_terms,
                ..NewAccount::default()
            })
        };
        let restore = |past| Operation::Restore {
            skip_existing: false,
            account: NewAccount::default(),
            past,
        };
        let hold = LegalHold {
            case_reference: "7".into(),
            actor: String::new(),
            create_time: Millis(1),
            kept_revision: None,
        };
        let mut all = changes();
        all.extend([
            create(BTreeMap::new()),
            create(terms(None, "7")),
            create(terms(Some(Millis(1)), "")),
            Operation::Update(Update {
                restrictions: Some(codes()),
                ..Update::default()
            }),
            Operation::Update(Update {
                restrictions: Some(codes()),
                restriction_terms: terms(None, "7"),
                ..Update::default()
            }),
            restore(Past::default()),
            restore(Past {
                restriction_actors: BTreeMap::from([("fraud".into(), "op".into())]),
                ..Past::default()
            }),
            restore(Past {
                legal_holds: vec![hold],
                ..Past::default()
            }),
            restore(Past {
                merged_into: Some(id("bob")),
                ..Past::default()
            }),
        ]);
        all
    }
}
