//! Checks that the triggers queue the IDs that the view has. If they queue others, changes are lost
//! although the queue is empty.
//!
//! The data cannot prove that, because two integer columns may have the same values by chance. So
//! this module analyzes the view's query. Wherever the view reads a table, it must select the
//! listed column as the ID, or require that column to equal the ID, directly or transitively. A
//! change of a row can then affect only the queued user. For a table that only a function reads,
//! foreign keys are the evidence.
//!
//! Triggers queue a value as text. If the view's ID is text too, equal values must have one
//! spelling: `'007'` equals `7` as a number, and `Ann` equals `ann` as `citext`.

mod origins;
mod tree;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_external::Error;
use tokio_postgres::Client;

use self::origins::{
    Column, ColumnReference, ComparisonsAndFromItems, EqualityComparison, FromItemSource, ViewQueries,
};
use self::tree::NodeTree;
use crate::catalog::{self, Schema, TableColumn};
use crate::settings::Settings;
use crate::{RetryableResult, refusal};

/// The messages that result from checking the columns in `[tables]`.
#[derive(Default)]
pub(crate) struct IdColumnCheck {
    /// Errors: with these settings, the triggers would miss changes.
    pub(crate) faults: Vec<String>,
    /// Warnings about listed columns that can be neither proved nor disproved to hold the ID.
    pub(crate) warnings: Vec<String>,
}

impl IdColumnCheck {
    /// Checks the ID columns in the settings against the view, whose ID is in the column at
    /// `id_at`.
    pub(crate) async fn analyze_view(
        db: &Client,
        settings: &Settings,
        id_at: usize,
    ) -> RetryableResult<Self> {
        let schema = catalog::read_schema(db, settings, id_at as u32 + 1).await?;
        let views = schema
            .queries
            .iter()
            .map(|(view, text)| Some((*view, NodeTree::parse(text)?)));
        let views: Option<BTreeMap<_, _>> = views.collect();
        let views = views.ok_or_else(|| Error::invalid("the stored query of the view cannot be read"))?;
        let mut queries = ViewQueries::new(&views, &schema.equalities);
        let Some(origins) = queries.origins_of_view_column(schema.view, id_at as u32 + 1) else {
            let fault = "the view computes its ID, or has a LIMIT, DISTINCT ON or window across users, so the \
                         triggers would queue other IDs; select the column that [tables] names";
            return Ok(IdColumnCheck {
                faults: vec![fault.to_owned()],
                ..IdColumnCheck::default()
            });
        };
        let evidence = IdColumnEvidence::new(&schema, &origins, &queries.collect_facts());
        let mut id_check = IdColumnCheck {
            faults: catalog::virtual_id_column_errors(db, settings).await?,
            ..IdColumnCheck::default()
        };
        let listed: BTreeSet<&TableColumn> = schema.columns.values().filter(|one| one.is_listed).collect();
        for column in listed {
            let (table, name) = (&column.table, &column.name);
            match evidence.mismatch_reason(column) {
                Some(why) => id_check.faults.push(format!(
                    "[tables] names {name} for {table}, but {why}, so changes of that table would be lost"
                )),
                None if evidence.referring.contains(column) => {}
                None => id_check.warnings.push(format!(
                    "neither the view nor a foreign key shows that {table}.{name} has the view's ID; if it has \
                     other values, changes of that table are lost"
                )),
            }
        }
        Ok(id_check)
    }

    pub(crate) fn require_consistent_id_columns(&self) -> RetryableResult<()> {
        if self.faults.is_empty() {
            return Ok(());
        }
        Err(refusal(
            self.faults.join("; "),
            "the view's ID and each column in [tables] must have the same values, and each join must require that, \
             without OR; fix the view or [tables], run the SQL of `holdfast move setup`, and verify",
        ))
    }
}

/// What the view and the foreign keys say about the columns of the tables.
struct IdColumnEvidence<'s> {
    /// The columns that the view selects as the ID.
    selected: BTreeSet<&'s TableColumn>,
    /// `selected`, and all columns that the view compares with them.
    compared: BTreeSet<&'s TableColumn>,
    /// `compared`, and all columns that foreign keys link to them.
    referring: BTreeSet<&'s TableColumn>,
    /// The columns of `referring` whose text form equals that of the ID.
    exact: BTreeSet<&'s TableColumn>,
    /// The listed columns of the tables that the view reads.
    read: BTreeSet<&'s TableColumn>,
    /// The columns of `read` that some part of the query does not require to equal the ID.
    free: BTreeSet<&'s TableColumn>,
    links: Vec<(&'s TableColumn, &'s TableColumn)>,
}

impl<'s> IdColumnEvidence<'s> {
    fn new(
        schema: &'s Schema,
        origins: &BTreeSet<ColumnReference>,
        found: &ComparisonsAndFromItems<'_>,
    ) -> Self {
        let named = |(one, other): &(Column, Column)| schema.columns.get(one).zip(schema.columns.get(other));
        let of_reads =
            |(one, other): (ColumnReference, ColumnReference)| named(&one.column.zip(other.column)?);
        let selected = origins.iter().filter_map(|one| schema.columns.get(&one.column?));
        let selected: BTreeSet<&TableColumn> = selected.collect();
        let mut links: Vec<_> = found
            .compared
            .iter()
            .flat_map(EqualityComparison::pairs)
            .filter_map(of_reads)
            .collect();
        let compared = transitive_closure(selected.clone(), &links);
        let keys: Vec<_> = schema.foreign_keys.iter().filter_map(named).collect();
        links.extend(&keys);

        let keeps_spelling = |kind: &str, (one, other): (&TableColumn, &TableColumn)| {
            let is_native = ["integer", "uuid"].contains(&kind) && one.kind == kind && other.kind == kind;
            !schema.has_text_id || kind == "text" || is_native
        };
        let exact_comparisons = found.compared.iter().flat_map(|one| {
            let is_loose = schema.has_text_id && schema.loose_collations.contains(&one.collation);
            one.pairs()
                .filter_map(of_reads)
                .filter(move |pair| !is_loose && keeps_spelling(&schema.equalities[&one.operator], *pair))
        });
        // A foreign key compares values by the type and collation of the column that it references.
        let exact_keys = keys
            .iter()
            .copied()
            .filter(|pair| keeps_spelling(&pair.1.kind, *pair));
        let exact_links: Vec<_> = exact_comparisons.chain(exact_keys).collect();
        let (read, free) = read_and_unconstrained_columns(schema, origins, found);
        IdColumnEvidence {
            referring: transitive_closure(selected.clone(), &links),
            exact: transitive_closure(selected.clone(), &exact_links),
            selected,
            compared,
            read,
            free,
            links,
        }
    }

    /// Why a listed column does not have the view's ID.
    fn mismatch_reason(&self, column: &'s TableColumn) -> Option<String> {
        let (table, name) = (&column.table, &column.name);
        let in_table = |all: &BTreeSet<&TableColumn>| -> Vec<String> {
            let own = all.iter().filter(|one| one.table == *table);
            own.map(|one| one.name.clone()).collect()
        };
        if let Some(id) = in_table(&self.selected).iter().find(|id| *id != name) {
            return Some(format!("the view's ID is {table}.{id}"));
        }
        let mut right = in_table(&self.compared);
        // A foreign key is weak evidence, because it may reference another user, such as the
        // moderator who has issued a ban.
        if right.is_empty() && !self.read.contains(column) {
            right = in_table(&self.referring);
        }
        if right.contains(name) && !self.free.contains(column) {
            let why = "it can equal the view's ID with another spelling; compare both as text in the view";
            return (!self.exact.contains(column)).then(|| why.to_owned());
        }
        if !right.is_empty() && !right.contains(name) {
            return Some(format!(
                "another column refers to the user: {}",
                right.join(" or ")
            ));
        }
        let others = transitive_closure(BTreeSet::from([column]), &self.links);
        let mut others = others.iter().filter(|_| !self.referring.contains(column));
        if let Some(other) = others.find(|other| other.table != *table && !other.is_listed) {
            return Some(format!(
                "it refers to {}.{}, which is not the view's ID",
                other.table, other.name
            ));
        }
        let why = "the view also reads rows in which that is not the user's ID";
        self.free.contains(column).then(|| why.to_owned())
    }
}

/// The column references that equal the ID in every row that contributes to the result.
fn columns_equal_to_id(
    origins: &BTreeSet<ColumnReference>,
    found: &ComparisonsAndFromItems<'_>,
) -> BTreeSet<ColumnReference> {
    let mut steps = Vec::new();
    for EqualityComparison { sides, restricts, .. } in &found.compared {
        steps.extend(restricts[0].then_some((&sides[1], &sides[0])));
        steps.extend(restricts[1].then_some((&sides[0], &sides[1])));
    }
    // Drop a comparison whose target side may be either of two columns of the same row. It does not
    // show which of them equals the ID.
    steps.retain(|(_, to)| {
        to.iter()
            .zip(to.iter().skip(1))
            .all(|(one, next)| one.item != next.item)
    });
    let mut bound = origins.clone();
    // A side of a comparison with several possible columns equals the ID only if all of them do.
    let has_id = |bound: &BTreeSet<ColumnReference>, side: &BTreeSet<ColumnReference>| {
        let mut columns = side.iter().filter(|one| one.column.is_some()).peekable();
        columns.peek().is_some() && columns.all(|one| bound.contains(one))
    };
    while let Some((_, to)) = steps
        .iter()
        .find(|(from, to)| has_id(&bound, from) && !to.is_subset(&bound))
    {
        bound.extend(to.iter());
    }
    bound
}

/// Computes the column sets [`IdColumnEvidence::read`] and [`IdColumnEvidence::free`].
fn read_and_unconstrained_columns<'s>(
    schema: &'s Schema,
    origins: &BTreeSet<ColumnReference>,
    found: &ComparisonsAndFromItems<'_>,
) -> (BTreeSet<&'s TableColumn>, BTreeSet<&'s TableColumn>) {
    let bound = columns_equal_to_id(origins, found);
    // A view or a CTE has one set of `FROM` items, however often it is referenced. So each
    // reference must constrain the same output columns to the ID.
    let outputs = |item: &usize| {
        let own = bound.iter().filter(|one| one.item == *item);
        own.map(|one| one.output).collect::<BTreeSet<_>>()
    };
    let is_inner = |source: &FromItemSource<'_>| match source {
        FromItemSource::Relation(oid) => schema.queries.iter().any(|(view, _)| view == oid),
        FromItemSource::With(..) => true,
    };
    let inner = found.items.iter().filter(|(_, source)| is_inner(source));
    let hides_recursion = inner.clone().any(|(item, _)| found.in_recursion.contains(item));
    let is_mixed = inner.clone().any(|(item, source)| {
        let mut namings = inner.clone().filter(|(_, other)| *other == source);
        namings.any(|(other, _)| outputs(other) != outputs(item))
    });

    let (mut read, mut free) = (BTreeSet::new(), BTreeSet::new());
    for (&column, named) in schema.columns.iter().filter(|(_, named)| named.is_listed) {
        let (source, column) = (FromItemSource::Relation(column.0), Some(column));
        for (&item, _) in found.items.iter().filter(|(_, other)| **other == source) {
            read.insert(named);
            let is_recursive = hides_recursion || found.in_recursion.contains(&item);
            if is_mixed
                || is_recursive
                || !bound.contains(&ColumnReference {
                    item,
                    column,
                    output: 0,
                })
            {
                free.insert(named);
            }
        }
    }
    (read, free)
}

/// The transitive closure of these columns under `links`.
fn transitive_closure<'n>(
    mut all: BTreeSet<&'n TableColumn>,
    links: &[(&'n TableColumn, &'n TableColumn)],
) -> BTreeSet<&'n TableColumn> {
    while let Some((one, other)) = links
        .iter()
        .find(|(one, other)| all.contains(one) != all.contains(other))
    {
        all.extend([*one, *other]);
    }
    all
}
