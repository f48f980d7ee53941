//! Gives each table its schema, and checks the size of a statement. Afterwards, only the queries of WITH have bare names.

use std::collections::{BTreeSet, VecDeque};

use datafusion::sql::sqlparser::ast::{Expr, ObjectName, Query, Select, Statement, TableFactor, VisitorMut};

use super::{Flow, normalized, quoted};
use crate::catalog::{self, DATABASE, PG_CATALOG, PUBLIC};
use crate::error::Error;
use crate::relation::Name;

/// The most tables and subqueries of a statement. Each use of a query of WITH counts with all its parts, because it is
/// planned and run again.
const RELATIONS_MAX: usize = 500;

/// A query that is being visited.
#[derive(Default)]
struct Scope {
    /// The names in the query's WITH whose definitions have not been visited to their end.
    pending: VecDeque<String>,
    /// The names in the query's WITH that are defined, each with its size.
    named: Vec<(String, usize)>,
    is_recursive: bool,
    /// The tables and subqueries in the query so far.
    size: usize,
}

#[derive(Default)]
pub(super) struct Resolver {
    pub(super) found: BTreeSet<Name>,
    /// How often the statement names any of the found tables.
    pub(super) table_uses: usize,
    scopes: Vec<Scope>,
    pub(super) functions: BTreeSet<String>,
    /// Whether a query of WITH calls `random` or `uuid`.
    has_random: bool,
    /// The queries of WITH that have been used.
    used: BTreeSet<String>,
}

impl Resolver {
    /// Returns the size of the query of WITH that has this name, or `None` if no such query is in scope.
    fn size_of_named(&self, name: &String) -> Option<usize> {
        self.scopes.iter().rev().find_map(|scope| {
            let in_own_definition = (scope.is_recursive && scope.pending.front() == Some(name)).then_some(1);
            in_own_definition.or(scope.named.iter().find(|(known, _)| known == name).map(|(_, size)| *size))
        })
    }

    fn grow(&mut self, size: usize) -> Flow {
        let Some(scope) = self.scopes.last_mut() else { return Flow::Continue(()) };
        scope.size += size;
        if scope.size > RELATIONS_MAX {
            return Flow::Break(Error::too_complex(RELATIONS_MAX, "tables and subqueries"));
        }
        Flow::Continue(())
    }
}

impl VisitorMut for Resolver {
    type Break = Error;

    fn pre_visit_statement(&mut self, _: &mut Statement) -> Flow {
        Flow::Break(Error::new("25006", "only queries can run in standard SQL"))
    }

    fn pre_visit_query(&mut self, query: &mut Query) -> Flow {
        let pending = query
            .with
            .iter()
            .flat_map(|with| &with.cte_tables)
            .map(|named| normalized(&named.alias.name))
            .collect();
        let is_recursive = query.with.as_ref().is_some_and(|with| with.recursive);
        self.scopes.push(Scope { pending, is_recursive, ..Scope::default() });
        Flow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> Flow {
        let size = self.scopes.pop().map_or(0, |scope| scope.size).max(1);

        // The definitions in WITH are visited first and in order, so a query that ends while one is pending is that
        // definition.
        if let Some(outer) = self.scopes.last_mut()
            && let Some(name) = outer.pending.pop_front()
        {
            outer.named.push((name, size));
            return self.grow(1);
        }
        self.grow(size)
    }

    fn pre_visit_select(&mut self, _: &mut Select) -> Flow {
        self.grow(1)
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> Flow {
        let TableFactor::Table { name, args, .. } = factor else { return self.grow(1) };
        let parts: Vec<String> = name.0.iter().filter_map(|part| part.as_ident()).map(normalized).collect();

        // PostgreSQL's function `pg_get_keywords()` is a table of the catalog here.
        args.take_if(|_| parts == [catalog::KEYWORDS]);
        let (schema, table) = match &parts[..] {
            _ if args.is_some() => return self.grow(1),
            [table] if let Some(size) = self.size_of_named(table) => {
                if !self.used.insert(table.clone()) && self.has_random {
                    return Flow::Break(Error::unsupported(
                        "a second use of a WITH query with random values",
                    ));
                }
                return self.grow(size);
            }
            [table] => (if catalog::has_table(table) { PG_CATALOG } else { PUBLIC }, table),
            [schema, table] => (&**schema, table),
            [database, schema, table] if database == DATABASE => (&**schema, table),
            _ => return Flow::Break(Error::undefined_table(&parts.join("."))),
        };

        *name = ObjectName::from(vec![quoted(schema), quoted(table)]);
        self.table_uses += 1;
        self.found.insert(Name { schema: schema.to_owned(), name: table.clone() });
        self.grow(1)
    }

    fn post_visit_expr(&mut self, part: &mut Expr) -> Flow {
        if let Expr::Function(call) = part {
            let name = super::last_name(&call.name);
            let is_in_with = self.scopes.iter().any(|scope| !scope.pending.is_empty());
            self.has_random |= is_in_with && ["random", "rand", "uuid"].contains(&&*name);
            self.functions.insert(name);
        }
        Flow::Continue(())
    }
}

/// The schema and the name of a resolved table.
pub(super) fn table_name(factor: &TableFactor) -> Option<(&str, &str)> {
    let TableFactor::Table { name, args: None, .. } = factor else { return None };
    let [schema, table] = &name.0[..] else { return None };
    Some((&schema.as_ident()?.value, &table.as_ident()?.value))
}
