//! Follows a view's columns to the tables that they come from, through joins, subqueries, unions
//! and other views.

use std::collections::{BTreeMap, BTreeSet};

use super::tree::Tree;

/// The OID of a table or a view, and the number of its column.
pub(super) type Column = (u32, u32);

/// The columns whose values an expression passes on. `None`: it computes its value.
type Origins = Option<BTreeSet<Column>>;

/// Two columns that a query compares with `=`.
pub(super) struct Compared {
    pub(super) columns: (Column, Column),
    /// The OIDs of the operator and of its collation.
    pub(super) operator: u32,
    pub(super) collation: u32,
}

/// A query and those that it is a part of, outermost first.
type Scope<'s> = [&'s Tree<'s>];

/// `PARAM_SUBLINK`: a parameter that stands for a column of the subquery in `x IN (SELECT …)`.
const OF_SUBLINK: u32 = 2;
/// `COERCE_EXPLICIT_CAST` and `COERCE_IMPLICIT_CAST`: the call of a function is a cast.
const CASTS: [u32; 2] = [1, 2];

/// The queries of a view and of all views that it reads.
pub(super) struct Queries<'s> {
    /// By the OIDs of their views.
    views: &'s BTreeMap<u32, Tree<'s>>,
    /// The operators `=`, by their OIDs.
    equalities: &'s BTreeMap<u32, String>,
    /// The outputs that are being followed. A recursive query leads back to one of them.
    open: Vec<(&'s Tree<'s>, u32)>,
}

impl<'s> Queries<'s> {
    pub(super) fn new(views: &'s BTreeMap<u32, Tree<'s>>, equalities: &'s BTreeMap<u32, String>) -> Self {
        let open = Vec::new();
        Queries {
            views,
            equalities,
            open,
        }
    }

    pub(super) fn of_column(&mut self, (relation, number): Column) -> Origins {
        match self.views.get(&relation) {
            Some(rule) => self.of_output(&[], rule.item(1)?, number),
            None => Some(BTreeSet::from([(relation, number)])),
        }
    }

    /// All pairs of columns that a query compares with `=`.
    pub(super) fn compared(&mut self) -> Vec<Compared> {
        let mut pairs = Vec::new();
        for rule in self.views.values() {
            self.find_pairs(&[], None, rule, &mut pairs);
        }
        pairs
    }

    /// `sublink` is the subquery of the nearest `IN` around the node.
    fn find_pairs(
        &mut self,
        scope: &Scope<'s>,
        sublink: Option<&'s Tree<'s>>,
        node: &'s Tree<'s>,
        pairs: &mut Vec<Compared>,
    ) {
        if let Some(operator) = node.number("opno").filter(|op| self.equalities.contains_key(op)) {
            let collation = node.number("inputcollid").unwrap_or_default();
            let sides = node.list("args").map(|side| self.of(scope, sublink, side));
            if let [Some(left), Some(right)] = &sides.collect::<Vec<_>>()[..] {
                for one in left {
                    pairs.extend(right.iter().map(|other| Compared {
                        columns: (*one, *other),
                        operator,
                        collation,
                    }));
                }
            }
        }
        let inner = (node.word == "QUERY").then(|| [scope, &[node]].concat());
        let (scope, sublink) = (
            inner.as_deref().unwrap_or(scope),
            node.get("subselect").or(sublink),
        );
        for part in node.parts() {
            self.find_pairs(scope, sublink, part, pairs);
        }
    }

    fn of(&mut self, scope: &Scope<'s>, sublink: Option<&'s Tree<'s>>, value: &'s Tree<'s>) -> Origins {
        let arguments = || value.list("args");
        let is_cast = value
            .number("funcformat")
            .is_some_and(|form| CASTS.contains(&form));
        match value.word {
            "VAR" => self.of_variable(scope, value),
            "CONST" => Some(BTreeSet::new()),
            "PARAM" if value.number("paramkind") == Some(OF_SUBLINK) => {
                self.of_output(scope, sublink?, value.number("paramid")?)
            }
            "RELABELTYPE" | "COERCEVIAIO" | "COERCETODOMAIN" | "COLLATEEXPR" => {
                self.of(scope, sublink, value.get("arg")?)
            }
            // A cast with more arguments has a length, and may cut its value off.
            "FUNCEXPR" if is_cast && arguments().count() == 1 => self.of(scope, sublink, arguments().next()?),
            "COALESCEEXPR" => union(arguments().map(|one| self.of(scope, sublink, one))),
            _ => None,
        }
    }

    fn of_variable(&mut self, scope: &Scope<'s>, variable: &Tree<'_>) -> Origins {
        let scope = outer(scope, variable.number("varlevelsup")?)?;
        let source = scope.last()?.get("rtable")?.item(variable.number("varno")?)?;
        let number = variable.number("varattno")?;
        if let Some(query) = source.get("subquery") {
            self.of_output(scope, query, number)
        } else if let Some(values) = source.get("joinaliasvars").or(source.get("groupexprs")) {
            self.of(scope, None, values.item(number)?)
        } else if let Some(rows) = source.get("values_lists") {
            union(rows.parts().map(|row| self.of(scope, None, row.item(number)?)))
        } else if let Some(name) = source.get("ctename") {
            let scope = outer(scope, source.number("ctelevelsup")?)?;
            let is_named = |one: &&Tree<'_>| one.get("ctename").is_some_and(|own| own.word == name.word);
            let query = scope.last()?.list("cteList").find(is_named)?.get("ctequery")?;
            self.of_output(scope, query, number)
        } else {
            self.of_column((source.number("relid")?, number))
        }
    }

    /// The origins of a column of `query`, which is a part of `scope`.
    fn of_output(&mut self, scope: &Scope<'s>, query: &'s Tree<'s>, number: u32) -> Origins {
        let mut open = self.open.iter();
        if open.any(|(other, at)| std::ptr::eq(*other, query) && *at == number) {
            return Some(BTreeSet::new());
        }
        let scope = [scope, &[query]].concat();
        let value = query.get("targetList")?.item(number)?.get("expr")?;
        self.open.push((query, number));
        let origins = match query.get("setOperations") {
            // The output of a union names only its first branch.
            Some(_) => {
                let branches = query.list("rtable").filter_map(|source| source.get("subquery"));
                union(branches.map(|branch| self.of_output(&scope, branch, number)))
            }
            None => self.of(&scope, None, value),
        };
        self.open.pop();
        origins
    }
}

fn outer<'a, 's>(scope: &'a Scope<'s>, levels: u32) -> Option<&'a Scope<'s>> {
    scope.get(..scope.len().checked_sub(levels as usize)?)
}

fn union(mut all: impl Iterator<Item = Origins>) -> Origins {
    all.try_fold(BTreeSet::new(), |so_far, more| Some(&so_far | &more?))
}
