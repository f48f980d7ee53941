//! Rewrites each function that returns rows to `unnest` of an array. In FROM, that becomes a LATERAL subquery.

use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArg, FunctionArguments, Join, JoinConstraint, JoinOperator, Select, SelectItem, TableAlias,
    TableAliasColumnDef, TableFactor, TableWithJoins, Value,
};

use super::row_comparisons::check_copy;
use super::{
    as_string, column_name, last_name, positional, query_template, quoted, take, template, visit_own,
};
use crate::error::{Error, Result};

/// The calls of `generate_series` with constant bounds that stay tables of DataFusion. The others become arrays.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum StreamedSeries {
    All,
    OfNumbers,
    None,
}

/// For a function that returns rows, returns the function that gives the same rows as an array.
pub(super) fn array_function(name: &str) -> Option<&'static str> {
    Some(match &*name.replace("jsonb_", "json_") {
        "generate_series" => "pg_generate_series",
        "regexp_matches" => "pg_regexp_matches",
        "regexp_split_to_table" => "pg_regexp_split_to_array",
        "string_to_table" => "string_to_array",
        "json_array_elements" => "pg_json_array_elements",
        "json_array_elements_text" => "pg_json_array_elements_text",
        "json_object_keys" => "pg_json_object_keys",
        _ => return None,
    })
}

/// Builds a call. `name` is parsed, so it must not be text of a user.
pub(super) fn call(name: &str, arguments: Vec<FunctionArg>) -> Expr {
    let mut call = template(&format!("{name}()"), []);
    if let Expr::Function(function) = &mut call
        && let FunctionArguments::List(list) = &mut function.args
    {
        list.args = arguments;
    }
    call
}

fn has_columns(value: &mut Expr) -> bool {
    let mut found = false;
    visit_own(value, |part| found |= column_name(part).is_some() || matches!(part, Expr::Subquery(_)));
    found
}

/// Whether DataFusion's `generate_series` accepts a bound. That function builds no array, so the length of its series
/// has no limit.
fn is_simple_bound(bound: &mut Expr) -> bool {
    let is_fraction = matches!(bound, Expr::Value(literal) if matches!(&literal.value, Value::Number(digits, _) if digits.contains('.')));
    !is_fraction && as_string(bound).is_none() && !has_columns(bound)
}

/// Whether a series may depend on the session's time zone. DataFusion's `generate_series` is computed before that zone
/// applies.
fn may_use_time_zone(arguments: &mut Vec<FunctionArg>) -> bool {
    let has_step = arguments.len() > 2;
    let mut found = false;
    visit_own(arguments, |part| {
        let is_parameter =
            matches!(part, Expr::Value(literal) if matches!(literal.value, Value::Placeholder(_)));
        found |= matches!(part, Expr::Function(_) | Expr::TypedString(_))
            || as_string(part).is_some()
            || is_parameter && has_step
    });
    found
}

/// Rewrites a function in FROM to a subquery that unnests arrays. `has_left` tells whether other tables come before
/// the function. `series` says which calls of `generate_series` with simple bounds stay tables of DataFusion, which
/// build no array.
fn rewrite_factor(factor: &mut TableFactor, has_left: bool, series: StreamedSeries) -> Result<()> {
    let (name, mut arguments, is_numbered, alias) = match factor {
        TableFactor::UNNEST { array_exprs, with_ordinality, alias, with_offset: false, .. } => (
            "unnest".to_owned(),
            array_exprs.iter().map(|array| FunctionArg::Unnamed(array.clone().into())).collect(),
            *with_ordinality,
            alias,
        ),
        TableFactor::Table { name, args: Some(arguments), with_ordinality, alias, .. } => {
            (last_name(name), arguments.args.clone(), *with_ordinality, alias)
        }
        TableFactor::Function { name, args, with_ordinality, alias, .. } => {
            (last_name(name), args.clone(), *with_ordinality, alias)
        }
        _ => return Ok(()),
    };

    let is_correlated = positional(&mut arguments).into_iter().any(has_columns);
    let mut arrays = match array_function(&name) {
        _ if name == "unnest" => positional(&mut arguments).into_iter().map(take).collect(),
        _ if name == "generate_series"
            && !is_numbered
            && (series == StreamedSeries::All
                || series == StreamedSeries::OfNumbers && !may_use_time_zone(&mut arguments))
            && positional(&mut arguments).into_iter().all(is_simple_bound) =>
        {
            return Ok(());
        }
        Some(function) => vec![call(function, arguments)],
        None => return Ok(()),
    };

    let mut alias = alias.take().unwrap_or_else(|| TableAlias {
        explicit: true,
        name: quoted(&name),
        columns: Vec::new(),
        at: None,
    });
    let mut names = vec![quoted(&name); arrays.len()];
    // The only column has the name of the table. That of the JSON functions is also called `value`.
    let has_value = name.contains("_array_elements") && alias.columns.is_empty();
    if arrays.len() == 1 && alias.columns.is_empty() {
        alias.columns.push(TableAliasColumnDef {
            name: if has_value { quoted("value") } else { alias.name.clone() },
            data_type: None,
        });
    }

    if is_numbered {
        let [array] = &arrays[..] else {
            return Err(Error::unsupported("WITH ORDINALITY for several arrays"));
        };

        // The array is copied, and nested copies multiply, so its size is limited.
        check_copy(array)?;
        arrays.push(template("pg_positions(_)", [array.clone()]));
        names.push(quoted("ordinality"));
    }

    let subquery = query_template("SELECT 1", |select| {
        let items = arrays.into_iter().zip(names);
        select.projection = items
            .map(|(array, alias)| SelectItem::ExprWithAlias { expr: template("unnest(_)", [array]), alias })
            .collect();
    });

    // The subquery is LATERAL only if its arguments use columns, and there are earlier tables that these can belong
    // to.
    *factor = TableFactor::Derived {
        lateral: has_left && is_correlated,
        subquery,
        alias: Some(alias),
        sample: None,
    };
    Ok(())
}

/// Rewrites all functions in the FROM clause of a SELECT.
pub(super) fn rewrite_from(select: &mut Select, series: StreamedSeries) -> Result<()> {
    for mut from in std::mem::take(&mut select.from) {
        rewrite_factor(&mut from.relation, !select.from.is_empty(), series)?;
        from.joins.iter_mut().try_for_each(|join| rewrite_factor(&mut join.relation, true, series))?;
        match select.from.last_mut().filter(|_| continues_left(&from)) {
            Some(left) => {
                left.joins.push(Join {
                    relation: from.relation,
                    global: false,
                    join_operator: JoinOperator::CrossJoin(JoinConstraint::None),
                });
                left.joins.extend(from.joins);
            }
            None => select.from.push(from),
        }
    }
    Ok(())
}

/// Whether an item of FROM is joined onto the item before it. `a, LATERAL b JOIN c ON …` is planned as `a CROSS JOIN
/// LATERAL b JOIN c ON …`, in which `b` is next to `a`.
fn continues_left(from: &TableWithJoins) -> bool {
    use JoinOperator::{Inner, Join, Left, LeftOuter};
    let has_on = |operator: &JoinOperator| matches!(operator, Join(on) | Inner(on) | Left(on) | LeftOuter(on) if matches!(on, JoinConstraint::On(_)));
    matches!(from.relation, TableFactor::Derived { lateral: true, .. })
        && !from.joins.is_empty()
        && from.joins.iter().all(|join| has_on(&join.join_operator))
}
