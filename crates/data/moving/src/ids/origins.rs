//! Follows a view's columns to the tables that they come from, through joins, subqueries, unions
//! and other views.

use std::collections::{BTreeMap, BTreeSet};

use super::tree::NodeTree;

/// The OID of a table or a view, and the number of its column.
pub(super) type Column = (u32, u32);

/// A reference to a column through one item of `FROM`. A query can read a table several times.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ColumnReference {
    /// Identifies the `FROM` item by the address of its node in the query tree.
    pub(super) item: usize,
    /// The table column. `None` if the `FROM` item is a view or a CTE.
    pub(super) column: Option<Column>,
    /// The number of the output column of that view or CTE. 0 for a table.
    pub(super) output: u32,
}

/// The placeholder column for a constant, which comes from no table.
const PLACEHOLDER_COLUMN_FOR_CONSTANT: Column = (0, 0);

/// The columns whose value an expression returns unchanged. `None` if it computes its value.
type ColumnOrigins = Option<BTreeSet<ColumnReference>>;

/// Two values that a query compares with `=`.
pub(super) struct EqualityComparison {
    /// The possible source columns of each side. In each row, a side has the value of one of them.
    pub(super) sides: [BTreeSet<ColumnReference>; 2],
    /// The OIDs of the operator and of its collation.
    pub(super) operator: u32,
    pub(super) collation: u32,
    /// For each side, whether the comparison filters its rows. It does not under `OR`, on the
    /// preserved side of an outer join, or for an enclosing query.
    pub(super) restricts: [bool; 2],
}

impl EqualityComparison {
    /// The pairs of columns, one from each side, that this comparison may equate.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (ColumnReference, ColumnReference)> {
        let [left, right] = &self.sides;
        left.iter()
            .flat_map(move |one| right.iter().map(move |other| (*one, *other)))
    }
}

/// What an item of `FROM` names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FromItemSource<'s> {
    /// A table or a view.
    Relation(u32),
    /// A CTE, by the OID of its view and its name.
    With(u32, &'s str),
}

/// The comparisons and the items of `FROM` in all queries.
#[derive(Default)]
pub(super) struct ComparisonsAndFromItems<'s> {
    pub(super) compared: Vec<EqualityComparison>,
    /// The relation or CTE of each `FROM` item, keyed by [`ColumnReference::item`].
    pub(super) items: BTreeMap<usize, FromItemSource<'s>>,
    /// The items in a recursive query, which can lead from one user's rows to another's.
    pub(super) in_recursion: BTreeSet<usize>,
}

/// The context of a node in the query tree.
#[derive(Clone, Copy)]
struct NodeContext<'s> {
    view: u32,
    is_recursive: bool,
    /// The subquery of the innermost enclosing sublink, such as `x IN (SELECT …)`.
    sublink: Option<&'s NodeTree<'s>>,
    /// Whether the node must be true for a row to match: it is a whole `WHERE` or `ON` condition,
    /// or one of its `AND` terms.
    is_required: bool,
    /// The part of `FROM` that the condition restricts. `None`: all of it.
    restricted: Option<&'s NodeTree<'s>>,
}

impl NodeContext<'_> {
    fn restricts_rows_of(&self, side: &NodeTree<'_>) -> bool {
        let is_restricted = |variable: &NodeTree<'_>| {
            let is_its_item = |node: &NodeTree<'_>| node.number("rtindex") == variable.number("varno");
            variable.number("varlevelsup") == Some(0)
                && self
                    .restricted
                    .is_none_or(|part| part.find(&is_its_item).is_some())
        };
        self.is_required && side.find(&|node| node.word == "VAR").is_none_or(is_restricted)
    }
}

/// A query and its enclosing queries, outermost first.
type Scope<'s> = [&'s NodeTree<'s>];

/// `PARAM_SUBLINK`: a parameter that stands for a column of the subquery in `x IN (SELECT …)`.
const PARAM_SUBLINK: u32 = 2;
/// PostgreSQL's sublink type for `x = ALL (SELECT …)`.
const ALL_SUBLINK: u32 = 1;
/// `COERCE_EXPLICIT_CAST` and `COERCE_IMPLICIT_CAST`: the call of a function is a cast.
const CAST_COERCION_FORMS: [u32; 2] = [1, 2];
/// PostgreSQL's join type `JOIN_LEFT`. The next constant is `JOIN_RIGHT`.
const LEFT_JOIN: u32 = 1;
const RIGHT_JOIN: u32 = 3;

/// The queries of a view and of all views that it reads.
pub(super) struct ViewQueries<'s> {
    /// The query tree of each view, keyed by the view's OID.
    views: &'s BTreeMap<u32, NodeTree<'s>>,
    /// The equality operators, keyed by their OIDs.
    equalities: &'s BTreeMap<u32, String>,
    /// The stack of (query, output column) pairs being resolved. It detects the cycle in a
    /// recursive query.
    open: Vec<(&'s NodeTree<'s>, u32)>,
    /// The number of `COALESCE` expressions resolved so far, except those generated for a
    /// `FULL JOIN`. It reveals comparisons whose operands contain one.
    choices: usize,
}

impl<'s> ViewQueries<'s> {
    pub(super) fn new(views: &'s BTreeMap<u32, NodeTree<'s>>, equalities: &'s BTreeMap<u32, String>) -> Self {
        let open = Vec::new();
        ViewQueries {
            views,
            equalities,
            open,
            choices: 0,
        }
    }

    pub(super) fn origins_of_view_column(&mut self, view: u32, number: u32) -> ColumnOrigins {
        self.origins_of_output_column(&[], self.views.get(&view)?.item(1)?, number)
    }

    /// Collects the `FROM` items of all queries, and all pairs of columns that they compare with
    /// `=`.
    pub(super) fn collect_facts(&mut self) -> ComparisonsAndFromItems<'s> {
        let mut found = ComparisonsAndFromItems::default();
        for (view, rule) in self.views {
            let position = NodeContext {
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
        position: NodeContext<'s>,
        node: &'s NodeTree<'s>,
        found: &mut ComparisonsAndFromItems<'s>,
    ) {
        if let Some(operator) = node.number("opno").filter(|op| self.equalities.contains_key(op)) {
            let collation = node.number("inputcollid").unwrap_or_default();
            let before = self.choices;
            let sides: Vec<_> = node
                .list("args")
                .map(|side| self.origins_of_expression(scope, position.sublink, side))
                .collect();
            let is_plain = self.choices == before;
            let restricts = [0, 1].map(|at| {
                node.list("args")
                    .nth(at)
                    .is_some_and(|side| is_plain && position.restricts_rows_of(side))
            });
            if let Ok([Some(left), Some(right)]) = <[_; 2]>::try_from(sides) {
                found.compared.push(EqualityComparison {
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
                .map(|name| FromItemSource::With(position.view, name.word));
            let source = with.or(node.number("relid").map(FromItemSource::Relation));
            found
                .items
                .extend(source.map(|source| (node_address(node), source)));
            if position.is_recursive && !says("self_reference", "true") {
                found.in_recursion.insert(node_address(node));
            }
        }
        let position = NodeContext {
            is_recursive: position.is_recursive || says("cterecursive", "true"),
            sublink: node.get("subselect").or(position.sublink),
            is_required: match node.word {
                "FROMEXPR" | "JOINEXPR" => true,
                // `= ALL` does not require equality, because its result depends on the rows that
                // differ.
                "SUBLINK" => node.number("subLinkType") != Some(ALL_SUBLINK),
                "" => position.is_required,
                _ => position.is_required && says("boolop", "and"),
            },
            restricted: match (node.word, node.number("jointype")) {
                ("JOINEXPR", Some(LEFT_JOIN)) => node.get("rarg"),
                ("JOINEXPR", Some(RIGHT_JOIN)) => node.get("larg"),
                ("JOINEXPR" | "FROMEXPR", _) => None,
                // The test expression contains no `FROM` item, so an `IN` restricts only its
                // subquery.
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

    fn origins_of_expression(
        &mut self,
        scope: &Scope<'s>,
        sublink: Option<&'s NodeTree<'s>>,
        value: &'s NodeTree<'s>,
    ) -> ColumnOrigins {
        let arguments = || value.list("args");
        let is_cast = value
            .number("funcformat")
            .is_some_and(|form| CAST_COERCION_FORMS.contains(&form));
        match value.word {
            "VAR" => self.origins_of_var_node(scope, value),
            "CONST" if value.get("constisnull").is_some_and(|is| is.word == "true") => Some(BTreeSet::new()),
            "CONST" => Some(BTreeSet::from([ColumnReference {
                item: node_address(value),
                column: Some(PLACEHOLDER_COLUMN_FOR_CONSTANT),
                output: 0,
            }])),
            "PARAM" if value.number("paramkind") == Some(PARAM_SUBLINK) => {
                self.origins_of_output_column(scope, sublink?, value.number("paramid")?)
            }
            "RELABELTYPE" | "COERCEVIAIO" | "COERCETODOMAIN" | "COLLATEEXPR" => {
                self.origins_of_expression(scope, sublink, value.get("arg")?)
            }
            // Follow only casts with one argument. One with a length, such as `varchar(5)`, may
            // truncate the value.
            "FUNCEXPR" if is_cast && arguments().count() == 1 => {
                self.origins_of_expression(scope, sublink, arguments().next()?)
            }
            "COALESCEEXPR" => {
                self.choices += 1;
                union_of_origins(arguments().map(|one| self.origins_of_expression(scope, sublink, one)))
            }
            _ => None,
        }
    }

    fn origins_of_var_node(&mut self, scope: &Scope<'s>, variable: &NodeTree<'_>) -> ColumnOrigins {
        let scope = outer_scope(scope, variable.number("varlevelsup")?)?;
        let source = scope.last()?.get("rtable")?.item(variable.number("varno")?)?;
        let number = variable.number("varattno")?;
        let read = |column: Option<Column>| {
            Some(BTreeSet::from([ColumnReference {
                item: node_address(source),
                column,
                output: if column.is_some() { 0 } else { number },
            }]))
        };
        if let Some(query) = source.get("subquery") {
            self.origins_of_output_column(scope, query, number)
        } else if let Some(values) = source.get("joinaliasvars").or(source.get("groupexprs")) {
            match values.item(number)? {
                both if both.word == "COALESCEEXPR" && source.get("joinaliasvars").is_some() => {
                    union_of_origins(
                        both.list("args")
                            .map(|one| self.origins_of_expression(scope, None, one)),
                    )
                }
                value => self.origins_of_expression(scope, None, value),
            }
        } else if let Some(rows) = source.get("values_lists") {
            // A `VALUES` list of several rows with column references would pair each outer row with
            // several values.
            let has_columns = rows.item(2).is_some() && rows.find(&|node| node.word == "VAR").is_some();
            union_of_origins(
                rows.parts()
                    .map(|row| self.origins_of_expression(scope, None, row.item(number)?)),
            )
            .filter(|_| !has_columns)
        } else if let Some(name) = source.get("ctename") {
            let scope = outer_scope(scope, source.number("ctelevelsup")?)?;
            let is_named = |one: &&NodeTree<'_>| one.get("ctename").is_some_and(|own| own.word == name.word);
            let query = scope.last()?.list("cteList").find(is_named)?.get("ctequery")?;
            union_of_origins([read(None), self.origins_of_output_column(scope, query, number)].into_iter())
        } else {
            let relation = source.number("relid")?;
            match self.views.contains_key(&relation) {
                true => {
                    union_of_origins([read(None), self.origins_of_view_column(relation, number)].into_iter())
                }
                false => read(Some((relation, number))),
            }
        }
    }

    /// The origins of a column of `query`, which is a part of `scope`.
    fn origins_of_output_column(
        &mut self,
        scope: &Scope<'s>,
        query: &'s NodeTree<'s>,
        number: u32,
    ) -> ColumnOrigins {
        let mut open = self.open.iter();
        if open.any(|(other, at)| std::ptr::eq(*other, query) && *at == number) {
            return Some(BTreeSet::new());
        }
        let scope = [scope, &[query]].concat();
        let output = query.get("targetList")?.item(number)?;
        let value = output
            .get("expr")
            .filter(|_| !rows_depend_on_rows_with_other_values(query, output))?;
        self.open.push((query, number));
        let origins = match query.get("setOperations") {
            // The target list of a `UNION` refers only to its first branch, so visit every branch.
            Some(_) => {
                let branches = query.list("rtable").filter_map(|source| source.get("subquery"));
                union_of_origins(branches.map(|branch| self.origins_of_output_column(&scope, branch, number)))
                    .filter(|_| !selects_outer_query_column(query))
            }
            None => self.origins_of_expression(&scope, None, value),
        };
        self.open.pop();
        origins
    }
}

/// Whether `LIMIT`, `OFFSET`, `DISTINCT ON` or a window makes the rows for one value of `output`
/// depend on rows with other values. One user's change could then affect another user.
fn rows_depend_on_rows_with_other_values(query: &NodeTree<'_>, output: &NodeTree<'_>) -> bool {
    let lacks_it = |owner: &NodeTree<'_>, clause: &str| {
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
fn selects_outer_query_column(query: &NodeTree<'_>) -> bool {
    let is_outer = |node: &NodeTree<'_>| node.word == "VAR" && node.number("varlevelsup") > Some(0);
    let gives_it = |node: &NodeTree<'_>| {
        let mut outputs = node.list("targetList").chain(node.list("values_lists"));
        outputs.any(|output| {
            output.find(&|inner| inner.word == "SUBLINK").is_none() && output.find(&is_outer).is_some()
        })
    };
    query.find(&gives_it).is_some()
}

fn node_address(node: &NodeTree<'_>) -> usize {
    std::ptr::from_ref(node).addr()
}

fn outer_scope<'a, 's>(scope: &'a Scope<'s>, levels: u32) -> Option<&'a Scope<'s>> {
    scope.get(..scope.len().checked_sub(levels as usize)?)
}

fn union_of_origins(mut all: impl Iterator<Item = ColumnOrigins>) -> ColumnOrigins {
    all.try_fold(BTreeSet::new(), |so_far, more| Some(&so_far | &more?))
}
