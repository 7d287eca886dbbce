//! Follows a view's columns to the tables that they come from, through joins, subqueries, unions
//! and other views.

use std::collections::{BTreeMap, BTreeSet};

use super::tree::Tree;

/// The OID of a table or a view, and the number of its column.
pub(super) type Column = (u32, u32);

/// A reference to a column through one item of `FROM`. A query can read a table several times.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ColumnReference {
    /// Identifies the item of `FROM`.
    pub(super) item: usize,
    /// `None` if the item is a view or a CTE.
    pub(super) column: Option<Column>,
    /// The number of the output column of that view or CTE. 0 for a table.
    pub(super) output: u32,
}

/// Stands for the column of a constant.
const CONSTANT: Column = (0, 0);

/// The columns whose value an expression returns unchanged. `None` if it computes its value.
type Origins = Option<BTreeSet<ColumnReference>>;

/// Two values that a query compares with `=`.
pub(super) struct Compared {
    /// In each row, a side has the value of one of its columns.
    pub(super) sides: [BTreeSet<ColumnReference>; 2],
    /// The OIDs of the operator and of its collation.
    pub(super) operator: u32,
    pub(super) collation: u32,
    /// For each side, whether the comparison filters its rows. It does not under `OR`, on the
    /// preserved side of an outer join, or for an enclosing query.
    pub(super) restricts: [bool; 2],
}

impl Compared {
    /// The columns that may be equal.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (ColumnReference, ColumnReference)> {
        let [left, right] = &self.sides;
        left.iter()
            .flat_map(move |one| right.iter().map(move |other| (*one, *other)))
    }
}

/// What an item of `FROM` names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source<'s> {
    /// A table or a view.
    Relation(u32),
    /// A query of `WITH` in this view.
    With(u32, &'s str),
}

/// The comparisons and the items of `FROM` in all queries.
#[derive(Default)]
pub(super) struct Found<'s> {
    pub(super) compared: Vec<Compared>,
    /// By [`ColumnReference::item`].
    pub(super) items: BTreeMap<usize, Source<'s>>,
    /// The items in a recursive query, which can lead from one user's rows to another's.
    pub(super) in_recursion: BTreeSet<usize>,
}

/// The context of a node in the query tree.
#[derive(Clone, Copy)]
struct Position<'s> {
    view: u32,
    is_recursive: bool,
    /// The subquery of the nearest `IN`.
    sublink: Option<&'s Tree<'s>>,
    /// Whether the node is a condition, or a part of one that `AND` joins.
    is_required: bool,
    /// The part of `FROM` that the condition restricts. `None`: all of it.
    restricted: Option<&'s Tree<'s>>,
}

impl Position<'_> {
    fn restricts(&self, side: &Tree<'_>) -> bool {
        let is_restricted = |variable: &Tree<'_>| {
            let is_its_item = |node: &Tree<'_>| node.number("rtindex") == variable.number("varno");
            variable.number("varlevelsup") == Some(0)
                && self
                    .restricted
                    .is_none_or(|part| part.find(&is_its_item).is_some())
        };
        self.is_required && side.find(&|node| node.word == "VAR").is_none_or(is_restricted)
    }
}

/// A query and its enclosing queries, outermost first.
type Scope<'s> = [&'s Tree<'s>];

/// `PARAM_SUBLINK`: a parameter that stands for a column of the subquery in `x IN (SELECT …)`.
const OF_SUBLINK: u32 = 2;
/// `x = ALL (SELECT …)`.
const ALL_SUBLINK: u32 = 1;
/// `COERCE_EXPLICIT_CAST` and `COERCE_IMPLICIT_CAST`: the call of a function is a cast.
const CASTS: [u32; 2] = [1, 2];
/// `JOIN_LEFT` and `JOIN_RIGHT`.
const LEFT_JOIN: u32 = 1;
const RIGHT_JOIN: u32 = 3;

/// The queries of a view and of all views that it reads.
pub(super) struct Queries<'s> {
    /// By the OIDs of their views.
    views: &'s BTreeMap<u32, Tree<'s>>,
    /// The operators `=`, by their OIDs.
    equalities: &'s BTreeMap<u32, String>,
    /// The outputs that are being followed. A recursive query leads back to one of them.
    open: Vec<(&'s Tree<'s>, u32)>,
    /// The number of `COALESCE`s that were followed, apart from those that `FULL JOIN` makes.
    choices: usize,
}

impl<'s> Queries<'s> {
    pub(super) fn new(views: &'s BTreeMap<u32, Tree<'s>>, equalities: &'s BTreeMap<u32, String>) -> Self {
        let open = Vec::new();
        Queries {
            views,
            equalities,
            open,
            choices: 0,
        }
    }

    pub(super) fn of_view(&mut self, view: u32, number: u32) -> Origins {
        self.of_output(&[], self.views.get(&view)?.item(1)?, number)
    }

    /// All that the queries read, and all pairs of columns that they compare with `=`.
    pub(super) fn search(&mut self) -> Found<'s> {
        let mut found = Found::default();
        for (view, rule) in self.views {
            let position = Position {
                view: *view,
                is_recursive: false,
                sublink: None,
                is_required: false,
                restricted: None,
            };
            self.visit(&[], position, rule, &mut found);
        }
        found
    }

    fn visit(
        &mut self,
        scope: &Scope<'s>,
        position: Position<'s>,
        node: &'s Tree<'s>,
        found: &mut Found<'s>,
    ) {
        if let Some(operator) = node.number("opno").filter(|op| self.equalities.contains_key(op)) {
            let collation = node.number("inputcollid").unwrap_or_default();
            let before = self.choices;
            let sides: Vec<_> = node
                .list("args")
                .map(|side| self.of(scope, position.sublink, side))
                .collect();
            let is_plain = self.choices == before;
            let restricts = [0, 1].map(|at| {
                node.list("args")
                    .nth(at)
                    .is_some_and(|side| is_plain && position.restricts(side))
            });
            if let Ok([Some(left), Some(right)]) = <[_; 2]>::try_from(sides) {
                found.compared.push(Compared {
                    sides: [left, right],
                    operator,
                    collation,
                    restricts,
                });
            }
        }
        let says = |field: &str, word: &str| node.get(field).is_some_and(|value| value.word == word);
        // Before PostgreSQL 16, a view also has two items that name itself.
        if says("inFromCl", "true") && node.get("subquery").is_none() {
            let with = node
                .get("ctename")
                .map(|name| Source::With(position.view, name.word));
            let source = with.or(node.number("relid").map(Source::Relation));
            found.items.extend(source.map(|source| (address(node), source)));
            if position.is_recursive && !says("self_reference", "true") {
                found.in_recursion.insert(address(node));
            }
        }
        let position = Position {
            is_recursive: position.is_recursive || says("cterecursive", "true"),
            sublink: node.get("subselect").or(position.sublink),
            is_required: match node.word {
                "FROMEXPR" | "JOINEXPR" => true,
                // The rows that differ decide `= ALL`.
                "SUBLINK" => node.number("subLinkType") != Some(ALL_SUBLINK),
                "" => position.is_required,
                _ => position.is_required && says("boolop", "and"),
            },
            restricted: match (node.word, node.number("jointype")) {
                ("JOINEXPR", Some(LEFT_JOIN)) => node.get("rarg"),
                ("JOINEXPR", Some(RIGHT_JOIN)) => node.get("larg"),
                ("JOINEXPR" | "FROMEXPR", _) => None,
                // It has no part of `FROM`, so `IN` restricts only its subquery.
                ("SUBLINK", _) => node.get("testexpr"),
                _ => position.restricted,
            },
            ..position
        };
        let inner = (node.word == "QUERY").then(|| [scope, &[node]].concat());
        for part in node.parts() {
            self.visit(inner.as_deref().unwrap_or(scope), position, part, found);
        }
    }

    fn of(&mut self, scope: &Scope<'s>, sublink: Option<&'s Tree<'s>>, value: &'s Tree<'s>) -> Origins {
        let arguments = || value.list("args");
        let is_cast = value
            .number("funcformat")
            .is_some_and(|form| CASTS.contains(&form));
        match value.word {
            "VAR" => self.of_variable(scope, value),
            "CONST" if value.get("constisnull").is_some_and(|is| is.word == "true") => Some(BTreeSet::new()),
            "CONST" => Some(BTreeSet::from([ColumnReference {
                item: address(value),
                column: Some(CONSTANT),
                output: 0,
            }])),
            "PARAM" if value.number("paramkind") == Some(OF_SUBLINK) => {
                self.of_output(scope, sublink?, value.number("paramid")?)
            }
            "RELABELTYPE" | "COERCEVIAIO" | "COERCETODOMAIN" | "COLLATEEXPR" => {
                self.of(scope, sublink, value.get("arg")?)
            }
            // A cast with more arguments has a length, and may cut its value off.
            "FUNCEXPR" if is_cast && arguments().count() == 1 => self.of(scope, sublink, arguments().next()?),
            "COALESCEEXPR" => {
                self.choices += 1;
                union(arguments().map(|one| self.of(scope, sublink, one)))
            }
            _ => None,
        }
    }

    fn of_variable(&mut self, scope: &Scope<'s>, variable: &Tree<'_>) -> Origins {
        let scope = outer(scope, variable.number("varlevelsup")?)?;
        let source = scope.last()?.get("rtable")?.item(variable.number("varno")?)?;
        let number = variable.number("varattno")?;
        let read = |column: Option<Column>| {
            Some(BTreeSet::from([ColumnReference {
                item: address(source),
                column,
                output: if column.is_some() { 0 } else { number },
            }]))
        };
        if let Some(query) = source.get("subquery") {
            self.of_output(scope, query, number)
        } else if let Some(values) = source.get("joinaliasvars").or(source.get("groupexprs")) {
            match values.item(number)? {
                both if both.word == "COALESCEEXPR" && source.get("joinaliasvars").is_some() => {
                    union(both.list("args").map(|one| self.of(scope, None, one)))
                }
                value => self.of(scope, None, value),
            }
        } else if let Some(rows) = source.get("values_lists") {
            // Its rows would pair each row around it with several values.
            let has_columns = rows.item(2).is_some() && rows.find(&|node| node.word == "VAR").is_some();
            union(rows.parts().map(|row| self.of(scope, None, row.item(number)?))).filter(|_| !has_columns)
        } else if let Some(name) = source.get("ctename") {
            let scope = outer(scope, source.number("ctelevelsup")?)?;
            let is_named = |one: &&Tree<'_>| one.get("ctename").is_some_and(|own| own.word == name.word);
            let query = scope.last()?.list("cteList").find(is_named)?.get("ctequery")?;
            union([read(None), self.of_output(scope, query, number)].into_iter())
        } else {
            let relation = source.number("relid")?;
            match self.views.contains_key(&relation) {
                true => union([read(None), self.of_view(relation, number)].into_iter()),
                false => read(Some((relation, number))),
            }
        }
    }

    /// The origins of a column of `query`, which is a part of `scope`.
    fn of_output(&mut self, scope: &Scope<'s>, query: &'s Tree<'s>, number: u32) -> Origins {
        let mut open = self.open.iter();
        if open.any(|(other, at)| std::ptr::eq(*other, query) && *at == number) {
            return Some(BTreeSet::new());
        }
        let scope = [scope, &[query]].concat();
        let output = query.get("targetList")?.item(number)?;
        let value = output.get("expr").filter(|_| !mixes_values(query, output))?;
        self.open.push((query, number));
        let origins = match query.get("setOperations") {
            // The output of a union names only its first branch.
            Some(_) => {
                let branches = query.list("rtable").filter_map(|source| source.get("subquery"));
                union(branches.map(|branch| self.of_output(&scope, branch, number)))
                    .filter(|_| !outputs_outer_column(query))
            }
            None => self.of(&scope, None, value),
        };
        self.open.pop();
        origins
    }
}

/// Whether the rows with one value of this output depend on the rows with another.
fn mixes_values(query: &Tree<'_>, output: &Tree<'_>) -> bool {
    let lacks_it = |owner: &Tree<'_>, clause: &str| {
        let mut keys = owner.list(clause);
        !keys.any(|key| key.number("tleSortGroupRef") == output.number("ressortgroupref"))
    };
    query.get("limitCount").or(query.get("limitOffset")).is_some()
        || (query.get("distinctClause").is_some() && lacks_it(query, "distinctClause"))
        || query
            .list("windowClause")
            .any(|window| lacks_it(window, "partitionClause"))
}

/// Whether a subquery outputs a column of an enclosing query. In a union, a condition on the result
/// then does not filter that column's row.
fn outputs_outer_column(query: &Tree<'_>) -> bool {
    let is_outer = |node: &Tree<'_>| node.word == "VAR" && node.number("varlevelsup") > Some(0);
    let gives_it = |node: &Tree<'_>| {
        let mut outputs = node.list("targetList").chain(node.list("values_lists"));
        outputs.any(|output| {
            output.find(&|inner| inner.word == "SUBLINK").is_none() && output.find(&is_outer).is_some()
        })
    };
    query.find(&gives_it).is_some()
}

fn address(node: &Tree<'_>) -> usize {
    std::ptr::from_ref(node).addr()
}

fn outer<'a, 's>(scope: &'a Scope<'s>, levels: u32) -> Option<&'a Scope<'s>> {
    scope.get(..scope.len().checked_sub(levels as usize)?)
}

fn union(mut all: impl Iterator<Item = Origins>) -> Origins {
    all.try_fold(BTreeSet::new(), |so_far, more| Some(&so_far | &more?))
}
