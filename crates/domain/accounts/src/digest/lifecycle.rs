//! The parts of a digest that cover restrictions with terms, legal holds, immediate purges and
//! merges.
//!
//! Release 0.1.0 had none of these, and its requests must keep their digests. So if such a part
//! belongs to an older operation, it is hashed only if the request has it. It begins with a tag of
//! its own that no other data at that position can begin with. So two different requests still
//! never have the same bytes.

use std::collections::BTreeMap;

use holdfast_types::Millis;

use super::DigestInput;
use crate::{
    Lifecycle, NewRestriction, Privacy, RestoredAccountHistory, RestrictionEnd, RestrictionTerms, Takeover,
};

const RESTRICTION_TERMS_TAG: u8 = 0xfe;
const RESTRICTION_ACTORS_TAG: u8 = 0xfd;
const LEGAL_HOLDS_TAG: u8 = 0xfc;
const MERGED_INTO_TAG: u8 = 0xfb;
pub(super) const LIFTING_TAG: u8 = 0xe7;
const SURVIVOR_VALUES_TAG: u8 = 0xe6;
const SECURE_TIME_TAG: u8 = 0xe1;

impl DigestInput {
    pub(super) fn put_lifecycle_change(&mut self, change: &Lifecycle) {
        match change {
            Lifecycle::EndSessions { .. } => self.put_tag(20),
            Lifecycle::AddRestriction(NewRestriction {
                code,
                end,
                case_reference,
                etag,
                shorten,
                clear_case,
            }) => {
                if *shorten || *clear_case {
                    self.put_tag(LIFTING_TAG);
                    self.put_flag(*shorten);
                    self.put_flag(*clear_case);
                }
                self.put_optional_etag(etag.as_deref());
                self.put_tag(1);
                self.put_text(code);
                self.put_option(*end, |hash, end| match end {
                    RestrictionEnd::At(Millis(time)) => {
                        hash.put_tag(1);
                        hash.put_number(time);
                    }
                    RestrictionEnd::After(ms) => {
                        hash.put_tag(2);
                        hash.put_number(ms);
                    }
                });
                self.put_text(case_reference);
            }
            Lifecycle::RemoveRestriction { code, etag } => {
                self.put_optional_etag(etag.as_deref());
                self.put_tag(2);
                self.put_text(code);
            }
            Lifecycle::EndRestrictions { deadline } => {
                self.put_tag(3);
                self.put_number(deadline.0);
            }
            Lifecycle::PlaceLegalHold { case_reference } => {
                self.put_tag(4);
                self.put_text(case_reference);
            }
            Lifecycle::LiftLegalHold { case_reference } => {
                self.put_tag(5);
                self.put_text(case_reference);
            }
            Lifecycle::PurgeNow { etag } => {
                self.put_tag(6);
                self.put_option(etag.as_deref(), Self::put_text);
            }
            Lifecycle::MergeAccount {
                merged,
                keep_survivor_values,
                ..
            } => {
                if *keep_survivor_values {
                    self.put_tag(SURVIVOR_VALUES_TAG);
                }
                self.put_tag(7);
                self.put_text(merged.as_str());
            }
            Lifecycle::Secure(takeover) => self.put_takeover(takeover),
            Lifecycle::UndoMerge => self.put_tag(8),
            Lifecycle::EndMerge { deadline } => {
                self.put_tag(9);
                self.put_number(deadline.0);
            }
        }
    }

    fn put_takeover(&mut self, takeover: &Takeover) {
        let Takeover {
            since,
            owner_identifiers,
            empty_collections,
            keep_collections,
            case_reference,
        } = takeover;
        self.put_tag(21);
        self.put_number(since.0);
        self.put_list(owner_identifiers, Self::put_identifier_ref);
        self.put_list(empty_collections, |hash, name| hash.put_text(name));
        self.put_list(keep_collections, |hash, name| hash.put_text(name));
        self.put_text(case_reference);
    }

    pub(super) fn put_privacy_change(&mut self, change: &Privacy) {
        self.put_tag(60);
        // The other changes have no request id, so their digests are never stored.
        if let Privacy::Consent(new) = change {
            self.put_text(&new.purpose);
            self.put_flag(new.key.is_some());
            self.put_text(&new.text_version);
            self.put_text(&new.source);
        }
    }

    pub(super) fn put_restriction_terms(&mut self, terms: &BTreeMap<String, RestrictionTerms>) {
        if terms.is_empty() {
            return;
        }
        self.put_tag(RESTRICTION_TERMS_TAG);
        self.put_list(terms, |hash, (code, terms)| {
            hash.put_text(code);
            hash.put_option(terms.expire_time, |hash, Millis(time)| hash.put_number(time));
            hash.put_text(&terms.case_reference);
        });
    }

    pub(super) fn put_restored_lifecycle_fields(&mut self, past: &RestoredAccountHistory) {
        let (actors, holds) = (&past.restriction_actors, &past.legal_holds);
        if !actors.is_empty() {
            self.put_tag(RESTRICTION_ACTORS_TAG);
            self.put_list(actors, |hash, (code, actor)| {
                hash.put_text(code);
                hash.put_text(actor);
            });
        }
        if !holds.is_empty() {
            self.put_tag(LEGAL_HOLDS_TAG);
            self.put_list(holds, |hash, hold| {
                hash.put_text(&hold.case_reference);
                hash.put_text(&hold.actor);
                hash.put_number(hold.create_time.0);
            });
        }
        if let Some(survivor) = &past.merged_into {
            self.put_tag(MERGED_INTO_TAG);
            self.put_text(survivor.as_str());
        }
        if let Some(time) = past.secure_time {
            self.put_tag(SECURE_TIME_TAG);
            self.put_number(time.0);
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

    fn sample_lifecycle_operations() -> Vec<Operation> {
        let add = |code: &str, end, case: &str| {
            Lifecycle::AddRestriction(NewRestriction {
                code: code.into(),
                end,
                case_reference: case.into(),
                ..NewRestriction::default()
            })
        };
        let merge = |merged, keep_survivor_values| Lifecycle::MergeAccount {
            merged: id(merged),
            key_seed: None,
            keep_survivor_values,
            shared_items: None,
        };
        let change = |shorten, clear_case| {
            Lifecycle::AddRestriction(NewRestriction {
                code: "fraud".into(),
                shorten,
                clear_case,
                ..NewRestriction::default()
            })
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
            change(true, false),
            change(false, true),
            merge("bob", false),
            merge("bob", true),
            merge("cid", false),
            Lifecycle::UndoMerge,
            Lifecycle::EndMerge { deadline: Millis(1) },
            Lifecycle::Secure(Takeover::default()),
            Lifecycle::Secure(Takeover {
                empty_collections: ["keys".into()].into(),
                ..Takeover::default()
            }),
            Lifecycle::Secure(Takeover {
                keep_collections: ["keys".into()].into(),
                ..Takeover::default()
            }),
        ];
        changes.into_iter().map(Operation::Lifecycle).collect()
    }

    /// Sample operations that differ in one field each, and so must have different digests.
    pub(in crate::digest) fn distinct_operations() -> Vec<Operation> {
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
        let mut all = sample_lifecycle_operations();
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
            Operation::Update(Update {
                restrictions: Some(codes()),
                lift_restrictions: codes(),
                ..Update::default()
            }),
            restore(RestoredAccountHistory::default()),
            restore(RestoredAccountHistory {
                restriction_actors: BTreeMap::from([("fraud".into(), "op".into())]),
                ..RestoredAccountHistory::default()
            }),
            restore(RestoredAccountHistory {
                legal_holds: vec![hold],
                ..RestoredAccountHistory::default()
            }),
            restore(RestoredAccountHistory {
                merged_into: Some(id("bob")),
                ..RestoredAccountHistory::default()
            }),
        ]);
        all
    }
}
