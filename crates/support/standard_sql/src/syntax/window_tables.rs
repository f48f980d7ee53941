//! Rewrites TUMBLE and HOP in FROM to a subquery that adds the bounds of each row's windows.
//!
//! ```text
//! RisingWave   HOP(t, at, slide, size [, offset])
//! Flink        TABLE(HOP(TABLE t, DESCRIPTOR(at), slide, size [, offset]))        its arguments can have names
//! ```

use datafusion::sql::sqlparser::ast::{
    ExcludeSelectItem, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, ObjectName, Query,
    SelectItem, TableAlias, TableFactor, VisitorMut, WildcardAdditionalOptions,
};

use super::row_comparisons::check_copy;
use super::{
    Flow, Statement, arguments, as_string, column_name, flow, last_name, normalized, query_template, quoted,
    take, template,
};
use crate::error::{Error, Result};
use crate::time_windows::{HOP, SHIFT, TUMBLE};

const START: &str = "window_start";
const END: &str = "window_end";
/// Flink's last millisecond of a window.
const LAST_TIME: &str = "window_time";

pub(super) struct Rewriter;

/// A call of TUMBLE or HOP.
struct Call {
    table: Expr,
    time: Expr,
    /// The slide of HOP, or `None` for TUMBLE.
    slide: Option<Expr>,
    size: Expr,
    offset: Expr,
    /// Whether the call has Flink's form, whose result also has the column `window_time`.
    is_flinks: bool,
}

fn usage() -> Error {
    Error::new(
        "42883",
        "write TUMBLE(table, time, size [, offset]) or HOP(table, time, slide, size [, offset])",
    )
}

/// Returns an argument as an interval. A quoted argument is cast.
fn interval(value: Expr) -> Result<Expr> {
    check_copy(&value)?;
    Ok(if as_string(&value).is_some() { template("CAST(_ AS INTERVAL)", [value]) } else { value })
}

/// Matches positional and named arguments with the parameters, and returns a value or `None` for each parameter.
/// Returns `None` if an argument fits no parameter, or repeats one.
fn by_position(given: Vec<FunctionArg>, parameters: &[&str]) -> Option<Vec<Option<Expr>>> {
    let mut values = vec![None; parameters.len()];
    for (position, argument) in given.into_iter().enumerate() {
        let (position, value) = match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => (position, value),
            FunctionArg::Named { name, arg: FunctionArgExpr::Expr(value), .. } => {
                (parameters.iter().position(|known| *known == normalized(&name))?, value)
            }
            _ => return None,
        };
        if values.get_mut(position)?.replace(value).is_some() {
            return None;
        }
    }
    Some(values)
}

impl Call {
    fn parse(given: Vec<FunctionArg>, is_hop: bool) -> Result<Self> {
        let mut parameters = vec!["data", "timecol", "slide", "size", "offset"];
        parameters.retain(|name| is_hop || *name != "slide");
        let mut values = by_position(given, &parameters).ok_or_else(usage)?.into_iter();
        let mut next = || values.next().flatten().ok_or_else(usage);

        let table = next()?;
        let mut time = next()?;
        let mut is_flinks = false;
        if let Expr::Function(descriptor) = &mut time
            && last_name(&descriptor.name) == "descriptor"
            && let [column] = &mut arguments(descriptor)[..]
        {
            time = take(column);
            is_flinks = true;
        }

        check_copy(&time)?;
        Ok(Self {
            table,
            time,
            slide: is_hop.then(|| interval(next()?)).transpose()?,
            size: interval(next()?)?,
            offset: interval(next().unwrap_or_else(|_| template("INTERVAL '0 seconds'", [])))?,
            is_flinks,
        })
    }

    /// Builds two nested subqueries: the inner one adds the start of each window, and the outer one computes the end
    /// from that.
    fn into_subquery(self, alias: Option<TableAlias>) -> Result<TableFactor> {
        let (source, name) = source(self.table)?;
        let start = match self.slide {
            None => {
                template(&format!("{TUMBLE}(_, _, _)"), [self.time.clone(), self.size.clone(), self.offset])
            }
            Some(slide) => template(
                &format!("unnest({HOP}(_, _, _, _))"),
                [self.time.clone(), slide, self.size.clone(), self.offset],
            ),
        };
        let mut first_columns = vec![(START.to_owned(), start)];
        // A system column such as `rowtime` is selected by name, because `*` would leave it out.
        if let Some(name) =
            column_name(&self.time).filter(|name| Statement::SYSTEM_COLUMNS.contains(&&**name))
        {
            first_columns.insert(0, (name, self.time));
        }

        let end = template(&format!("{SHIFT}({START}, _)"), [self.size]);
        let mut last_columns = vec![(END.to_owned(), end.clone())];

        // Flink's form also has the column `window_time`, which is the last millisecond of the window.
        if self.is_flinks {
            let last_time = template(&format!("{SHIFT}(_, INTERVAL '-1 millisecond')"), [end]);
            last_columns.push((LAST_TIME.to_owned(), last_time));
        }

        let started = derived(with_columns(source, first_columns), None);
        let alias = alias.or_else(|| {
            name.map(|name| TableAlias { explicit: true, name: quoted(name), columns: Vec::new(), at: None })
        });
        Ok(derived(with_columns(started, last_columns), alias))
    }
}

fn derived(subquery: Box<Query>, alias: Option<TableAlias>) -> TableFactor {
    TableFactor::Derived { lateral: false, subquery, alias, sample: None }
}

/// Returns the first argument as a table, and its name.
fn source(table: Expr) -> Result<(TableFactor, Option<String>)> {
    let parts = match table {
        Expr::Identifier(name) => vec![name],
        Expr::CompoundIdentifier(parts) => parts,
        Expr::Subquery(query) => return Ok((derived(query, None), None)),
        _ => return Err(usage()),
    };
    let own_name = parts.last().map(normalized);
    let mut found = None;
    query_template("SELECT 1 FROM t", |select| found = select.from.pop());
    let mut factor = found.expect("the template has a table").relation;
    if let TableFactor::Table { name, .. } = &mut factor {
        *name = ObjectName::from(parts);
    }
    Ok((factor, own_name))
}

/// Selects all columns of a table, and these in place of those with the same names.
fn with_columns(table: TableFactor, columns: Vec<(String, Expr)>) -> Box<Query> {
    query_template("SELECT 1 FROM t", |select| {
        let replaced = columns.iter().map(|(name, _)| ObjectName::from(vec![quoted(name)])).collect();
        let opt_exclude = Some(ExcludeSelectItem::Multiple(replaced));
        select.from[0].relation = table;
        select.projection =
            vec![SelectItem::Wildcard(WildcardAdditionalOptions { opt_exclude, ..Default::default() })];
        select.projection.extend(
            columns.into_iter().map(|(name, expr)| SelectItem::ExprWithAlias { expr, alias: quoted(name) }),
        );
    })
}

fn rewrite(factor: &mut TableFactor) -> Result<()> {
    let (name, given, alias) = match factor {
        TableFactor::Table { name, args: Some(given), alias, .. } => {
            (last_name(name), &mut given.args, alias)
        }
        TableFactor::TableFunction {
            expr: Expr::Function(Function { name, args: FunctionArguments::List(list), .. }),
            alias,
        } => (last_name(name), &mut list.args, alias),
        _ => return Ok(()),
    };
    if ["tumble", "hop"].contains(&&*name) {
        *factor = Call::parse(std::mem::take(given), name == "hop")?.into_subquery(alias.take())?;
    }
    Ok(())
}

impl VisitorMut for Rewriter {
    type Break = Error;

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> Flow {
        flow(rewrite(factor))
    }
}
