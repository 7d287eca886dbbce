//! Whether the triggers queue the IDs that the view has. If they queue others, changes are lost
//! although the queue is empty.
//!
//! The values cannot show that, because two columns of integers may have the same ones. So the
//! evidence is the view's query and the foreign keys. For each table, the first of these decides:
//!
//! 1. The view selects a column of it as the ID.
//! 2. The view compares a column of it with the ID, directly or through other columns.
//! 3. Foreign keys lead from a column of it to such a column.
//! 4. The listed column is tied in these ways to a column that does not have the ID.

mod origins;
mod tree;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_sinks::Error;
use tokio_postgres::Client;

use self::origins::Queries;
use self::tree::Tree;
use crate::catalog::{self, Named};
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
        let schema = catalog::schema(db, settings).await?;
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
        let named = |(one, other): &(_, _)| schema.columns.get(one).zip(schema.columns.get(other));
        let mut ties: Vec<_> = queries.compared().iter().filter_map(named).collect();
        let selected: BTreeSet<&Named> = origins.iter().filter_map(|one| schema.columns.get(one)).collect();
        let compared = tied(selected.clone(), &ties);
        ties.extend(schema.foreign_keys.iter().filter_map(named));
        let referring = tied(selected.clone(), &ties);

        let mut verdict = Verdict::default();
        let listed: BTreeSet<&Named> = schema.columns.values().filter(|one| one.is_listed).collect();
        for column in listed {
            let (table, name) = (&column.table, &column.name);
            let in_table = |all: &BTreeSet<&Named>| -> Vec<String> {
                let own = all.iter().filter(|one| one.table == *table);
                own.map(|one| one.name.clone()).collect()
            };
            let evidence = [&compared, &referring].map(in_table);
            let why = if let Some(id) = in_table(&selected).iter().find(|id| *id != name) {
                format!("the view's ID is {table}.{id}")
            } else if let Some(right) = evidence.iter().find(|names| !names.is_empty()) {
                if right.contains(name) {
                    continue;
                }
                format!("another column refers to the user: {}", right.join(" or "))
            } else if let Some(other) = tied(BTreeSet::from([column]), &ties)
                .into_iter()
                .find(|other| other.table != *table && !other.is_listed)
            {
                format!(
                    "it refers to {}.{}, which is not the view's ID",
                    other.table, other.name
                )
            } else {
                verdict.doubts.push(format!(
                    "neither the view nor a foreign key shows that {table}.{name} has the view's ID; if it has \
                     other values, changes of that table are lost"
                ));
                continue;
            };
            verdict.faults.push(format!(
                "[tables] names {name} for {table}, but {why}, so changes of that table would be lost"
            ));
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
