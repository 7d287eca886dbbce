//! Checks a request that secures an account. The field paths in violations follow
//! `SecureAccountRequest`.

use std::collections::BTreeSet;

use holdfast_types::Rejection;

use super::{Check, IdentifierToAdd, SeenIdentifiers};
use crate::limits::{COLLECTIONS_MAX, IDENTIFIERS_MAX};
use crate::{NewIdentifier, Takeover, is_collection_name};

impl<'a> Check<'a> {
    pub(crate) fn validate_takeover(&mut self, takeover: &Takeover) {
        self.require(takeover.since <= self.ctx.now, "since_time", "is in the future");
        self.check_case_reference("case_reference", &takeover.case_reference);
        let count = takeover.owner_identifiers.len();
        self.require_at_most("owner_identifiers", count, IDENTIFIERS_MAX, "identifiers");
        for (field, names) in named_collections(takeover) {
            self.require_at_most(field, names.len(), COLLECTIONS_MAX, "collections");
            let are_names = names.iter().all(|name| is_collection_name(name));
            self.require(are_names, field, "must have only names of collections");
        }
    }

    /// Checks the named collections against the realm's rules. The account has items in those of
    /// `used`, which may have been dropped.
    pub(crate) fn validate_takeover_collections(&mut self, takeover: &Takeover, used: &BTreeSet<String>) {
        let declared = &self.ctx.realm.config.collections;
        for (field, names) in named_collections(takeover) {
            for name in names {
                let is_known = declared
                    .get(name)
                    .map_or(used.contains(name), |rules| rules.of_realm.is_none());
                self.require(
                    is_known,
                    field,
                    format_args!("{name:?} is no collection of accounts"),
                );
            }
        }
        for name in &takeover.keep_collections {
            let is_emptied = takeover.empty_collections.contains(name)
                || declared
                    .get(name)
                    .is_some_and(|rules| rules.sessions || rules.has_tokens());
            self.require(
                !is_emptied,
                "keep_collections",
                format_args!("{name:?} holds sessions or tokens, or is in `empty_collections`"),
            );
        }
    }

    /// Validates the identifiers that the owner gets, as new ones.
    pub(crate) fn validate_owner_identifiers<'n>(
        &self,
        all: &'n [NewIdentifier],
    ) -> Result<Vec<IdentifierToAdd<'n>>, Rejection>
    where
        'a: 'n,
    {
        let (mut check, mut seen) = (Check::new(self.ctx), SeenIdentifiers::default());
        let wanted = all.iter().enumerate().filter_map(|(at, new)| {
            check.check_identifier(&format_args!("owner_identifiers[{at}]"), new, at, &mut seen)
        });
        let wanted = wanted.collect();
        check.finish()?;
        Ok(wanted)
    }
}

fn named_collections(takeover: &Takeover) -> [(&'static str, &BTreeSet<String>); 2] {
    [
        ("empty_collections", &takeover.empty_collections),
        ("keep_collections", &takeover.keep_collections),
    ]
}
