//! Whether the triggers queue the IDs that the view has. If they queue others, changes are lost
//! although the queue is empty.
//!
//! The values cannot show that, because two columns of integers may have the same ones. So the
//! evidence is the view's query and the foreign keys. For each table, the first of these decides:
//!
//! 1. The view selects a column of it as the ID.
//! 2. The view compares a column of it with the ID, directly or through other columns.
//! 3. Foreign keys lead from a column of it to such a column, and the view joins it by no other.
//! 4. The listed column is tied in these ways to a column that does not have the ID.
//!
//! Triggers queue a value as text. If the view's ID is text too, equal values must have one
//! spelling: `'007'` equals `7` as a number, and `Ann` equals `ann` as `citext`.

mod origins;
mod tree;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_sinks::Error;
use tokio_postgres::Client;

use self::origins::{Column, Compared, Queries};
use self::tree::Tree;
use crate::catalog::{self, Named, Schema};
use crate::settings::Settings;
use crate::{Attempt, refusal};

/// Sentences about the columns in `[tables]`.
#[derive(Default)]
pub(crate) struct Verdict {
    /// Changes would be lost.
    pub(crate) faults: Vec<String>,
    /// There is no evidence either way.
    pub(crate) doubts: Vec<String>,
}

impl Verdict {
    /// Judges the settings, if the view's column at `id_at` is the ID.
    pub(crate) async fn of(db: &Client, settings: &Settings, id_at: usize) -> Attempt<Self> {
        let schema = catalog::schema(db, settings, id_at as u32 + 1).await?;
        let views = schema
            .queries
            .iter()
            .map(|(view, text)| Some((*view, Tree::parse(text)?)));
        let views: Option<BTreeMap<_, _>> = views.collect();
        let views = views.ok_or_else(|| Error::invalid("the stored query of the view cannot be read"))?;
        let mut queries = Queries::new(&views, &schema.equalities);
        let Some(origins) = queries.of_column((schema.view, id_at as u32 + 1)) else {
            let fault = "the view computes its ID, so the triggers would queue other IDs; select the column \
                         that [tables] names";
            return Ok(Verdict {
                faults: vec![fault.to_owned()],
                ..Verdict::default()
            });
        };
        let evidence = Evidence::new(&schema, &origins, &queries.compared());
        let mut verdict = Verdict::default();
        let listed: BTreeSet<&Named> = schema.columns.values().filter(|one| one.is_listed).collect();
        for column in listed {
            let (table, name) = (&column.table, &column.name);
            match evidence.objection(column) {
                Some(why) => verdict.faults.push(format!(
                    "[tables] names {name} for {table}, but {why}, so changes of that table would be lost"
                )),
                None if evidence.referring.contains(column) => {}
                None => verdict.doubts.push(format!(
                    "neither the view nor a foreign key shows that {table}.{name} has the view's ID; if it has \
                     other values, changes of that table are lost"
                )),
            }
        }
        Ok(verdict)
    }

    pub(crate) fn require_no_fault(&self) -> Attempt<()> {
        if self.faults.is_empty() {
            return Ok(());
        }
        Err(refusal(
            self.faults.join("; "),
            "the view's ID and each column in [tables] must have the same values; mend the view or [tables], run \
             the SQL of `holdfast move setup`, and verify",
        ))
    }
}

/// What the view and the foreign keys say about the columns of the tables.
struct Evidence<'s> {
    /// The view selects them as the ID.
    selected: BTreeSet<&'s Named>,
    /// Those, and all that it compares with them.
    compared: BTreeSet<&'s Named>,
    /// Those, and all that foreign keys lead to.
    referring: BTreeSet<&'s Named>,
    /// Those of them that have the ID's spelling.
    exact: BTreeSet<&'s Named>,
    /// The columns that the view compares with those of another table.
    joined: BTreeSet<&'s Named>,
    ties: Vec<(&'s Named, &'s Named)>,
}

impl<'s> Evidence<'s> {
    fn new(schema: &'s Schema, origins: &BTreeSet<Column>, comparisons: &[Compared]) -> Self {
        let named = |(one, other): &(Column, Column)| schema.columns.get(one).zip(schema.columns.get(other));
        let selected: BTreeSet<&Named> = origins.iter().filter_map(|one| schema.columns.get(one)).collect();
        let mut ties: Vec<_> = comparisons.iter().filter_map(|one| named(&one.columns)).collect();
        let compared = tied(selected.clone(), &ties);
        let joins = ties.iter().filter(|(one, other)| one.table != other.table);
        let joined = joins.flat_map(|(one, other)| [*one, *other]).collect();
        let keys: Vec<_> = schema.foreign_keys.iter().filter_map(named).collect();
        ties.extend(&keys);

        let keeps_spelling = |kind: &str, (one, other): (&Named, &Named)| {
            let is_native = ["integer", "uuid"].contains(&kind) && one.kind == kind && other.kind == kind;
            !schema.has_text_id || kind == "text" || is_native
        };
        let exact_comparisons = comparisons.iter().filter_map(|one| {
            let is_loose = schema.has_text_id && schema.loose_collations.contains(&one.collation);
            named(&one.columns)
                .filter(|pair| !is_loose && keeps_spelling(&schema.equalities[&one.operator], *pair))
        });
        // A foreign key compares in the way of the column that it refers to.
        let exact_keys = keys
            .iter()
            .copied()
            .filter(|pair| keeps_spelling(&pair.1.kind, *pair));
        let exact_ties: Vec<_> = exact_comparisons.chain(exact_keys).collect();
        Evidence {
            referring: tied(selected.clone(), &ties),
            exact: tied(selected.clone(), &exact_ties),
            selected,
            compared,
            joined,
            ties,
        }
    }

    /// Why a listed column does not have the view's ID.
    fn objection(&self, column: &'s Named) -> Option<String> {
        let (table, name) = (&column.table, &column.name);
        let in_table = |all: &BTreeSet<&Named>| -> Vec<String> {
            let own = all.iter().filter(|one| one.table == *table);
            own.map(|one| one.name.clone()).collect()
        };
        if let Some(id) = in_table(&self.selected).iter().find(|id| *id != name) {
            return Some(format!("the view's ID is {table}.{id}"));
        }
        let (mut right, joined) = (in_table(&self.compared), in_table(&self.joined));
        if right.is_empty() && joined.is_empty() {
            right = in_table(&self.referring);
        }
        if right.contains(name) {
            let why = "it can equal the view's ID with another spelling; compare both as text in the view";
            return (!self.exact.contains(column)).then(|| why.to_owned());
        }
        if !right.is_empty() {
            return Some(format!(
                "another column refers to the user: {}",
                right.join(" or ")
            ));
        }
        let others = tied(BTreeSet::from([column]), &self.ties);
        let mut others = others.iter().filter(|_| !self.referring.contains(column));
        if let Some(other) = others.find(|other| other.table != *table && !other.is_listed) {
            return Some(format!(
                "it refers to {}.{}, which is not the view's ID",
                other.table, other.name
            ));
        }
        // A foreign key may name another user, such as the moderator who has issued a ban.
        (!joined.is_empty()).then(|| {
            let joined = joined.join(" and ");
            format!("the view joins that table only by {joined}; let it also compare {name} with the ID")
        })
    }
}

/// These columns, and all that the ties lead to.
fn tied<'n>(mut all: BTreeSet<&'n Named>, ties: &[(&'n Named, &'n Named)]) -> BTreeSet<&'n Named> {
    while let Some((one, other)) = ties
        .iter()
        .find(|(one, other)| all.contains(one) != all.contains(other))
    {
        all.extend([*one, *other]);
    }
    all
}
