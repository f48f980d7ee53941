//! Compares, sorts and truncates the ISO 8601 times of an undeclared topic as instants. The type of these times is
//! text, and stays text for everything else. This rule runs before type coercion.

use std::sync::Arc;

use datafusion::arrow::array::timezone::Tz;
use datafusion::arrow::array::{AsArray, TimestampMicrosecondArray};
use datafusion::arrow::compute::kernels::cast_utils::string_to_datetime;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::functions::expr_fn::nullif;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    ColumnarValue, Distinct, Expr, ExprSchemable, LogicalPlan, Operator, Projection, ScalarUDF, SortExpr, lit,
};
use datafusion::optimizer::AnalyzerRule;
use formats::data::types::SqlType;
use formats::data::value::Value;

use crate::error::Error;
use crate::functions::{by_row, columnar};
use crate::origins::{Origin, origin};
use crate::scan::table_of;
use crate::time_windows::{HOP, TUMBLE};
use crate::times::{in_zone, with_seconds};
use crate::types::{TIMESTAMP, UTC};
use crate::values::cast;

const WITH_SORT_PREFIX: &str = "with_sort_prefix";
const WITHOUT_SORT_PREFIX: &str = "without_sort_prefix";
const PREFIX_LENGTH: usize = 16;

/// Reads an ISO 8601 time as microseconds since the epoch. A time without an offset is in UTC.
pub(crate) fn parse_instant(text: &str) -> Option<i64> {
    let utc: Tz = UTC.parse().expect("it is an offset");
    let time =
        string_to_datetime(&utc, text).or_else(|_| string_to_datetime(&utc, &with_seconds(text.trim())));
    Some(time.ok()?.timestamp_micros())
}

/// Returns the function that reads text as a time in UTC. Empty text gives null.
pub(crate) fn to_instant() -> ScalarUDF {
    let read = |text: &str| {
        parse_instant(text).ok_or_else(|| {
            Error::new(
                "22007",
                format!("\"{text:.100}\" is not a time: to compare it as text, cast it to text"),
            )
        })
    };

    columnar(
        "to_instant",
        1,
        |_| TIMESTAMP,
        move |call| {
            let texts = cast(&call.args[0].to_array(call.number_rows)?, &DataType::Utf8)?;
            let instants = texts
                .as_string::<i32>()
                .iter()
                .map(|text| text.filter(|text| !text.is_empty()).map(read).transpose());
            Ok(ColumnarValue::Array(Arc::new(
                instants.collect::<crate::Result<TimestampMicrosecondArray>>()?,
            )))
        },
    )
}

/// Returns the function that starts a text with hexadecimal digits that sort like its instant. Text that is no time
/// sorts first.
pub(crate) fn with_sort_prefix() -> ScalarUDF {
    by_row(WITH_SORT_PREFIX, 1, SqlType::String, |row| {
        let text = row[0].as_str().unwrap_or_default();
        let rank = parse_instant(text).map_or(0, |micros| micros ^ i64::MIN);
        Ok(Value::text(format!("{rank:0PREFIX_LENGTH$x}{text}")))
    })
}

pub(crate) fn without_sort_prefix() -> ScalarUDF {
    by_row(WITHOUT_SORT_PREFIX, 1, SqlType::String, |row| {
        Ok(Value::text(row[0].as_str().and_then(|text| text.get(PREFIX_LENGTH..)).unwrap_or_default()))
    })
}

/// Whether a column of a plan, or the field at `path` in it, has the times of a source unchanged.
pub(crate) fn has_times(plan: &LogicalPlan, index: usize, path: &[&str]) -> bool {
    match origin(plan, index) {
        Origin::Scan(scan) => {
            let path = [&[&**plan.schema().field(index).name()], path].concat();
            table_of(scan).is_some_and(|table| table.has_time_texts(&path))
        }
        Origin::Inputs(index) => plan.inputs().iter().all(|input| has_times(input, index, path)),
        Origin::Computed(value) => value.is_some_and(|value| is_time(&value, &plan.inputs(), path)),
    }
}

/// Like [`has_times`], for an expression over the columns of `inputs`: returns whether the expression, or its field at
/// `path`, has the times of a source unchanged.
fn is_time(expression: &Expr, inputs: &[&LogicalPlan], path: &[&str]) -> bool {
    // These functions return one of their inputs unchanged.
    const CHOOSING: [&str; 6] = ["min", "max", "lag", "lead", "first_value", "last_value"];
    let first =
        |arguments: &[Expr]| arguments.first().is_some_and(|argument| is_time(argument, inputs, path));

    match expression {
        Expr::Column(column) => inputs.iter().any(|input| {
            input.schema().maybe_index_of_column(column).is_some_and(|index| has_times(input, index, path))
        }),
        Expr::Alias(alias) => is_time(&alias.expr, inputs, path),
        Expr::ScalarSubquery(inner) => {
            !inner.subquery.schema().fields().is_empty() && has_times(&inner.subquery, 0, path)
        }
        Expr::AggregateFunction(call) => CHOOSING.contains(&call.func.name()) && first(&call.params.args),
        Expr::WindowFunction(call) => CHOOSING.contains(&call.fun.name()) && first(&call.params.args),
        Expr::ScalarFunction(call) => match (call.name(), &call.args[..]) {
            (WITHOUT_SORT_PREFIX, _) => true,
            ("get_field", [whole, names @ ..]) => {
                let path: Vec<&str> =
                    names.iter().filter_map(literal_text).chain(path.iter().copied()).collect();
                is_time(whole, inputs, &path)
            }
            ("array_element" | "nullif", arguments) => first(arguments),
            ("coalesce", [_, others @ ..]) => {
                first(&call.args)
                    && others.iter().all(|other| is_literal_time(other) || is_time(other, inputs, path))
            }
            _ => false,
        },
        _ => false,
    }
}

fn literal_text(expression: &Expr) -> Option<&str> {
    match expression {
        Expr::Cast(cast) if cast.field.data_type().is_string() => literal_text(&cast.expr),
        Expr::ScalarFunction(call) if call.name() == crate::postgres::TYPED_LIKE => {
            literal_text(&call.args[0])
        }
        _ => expression.as_literal()?.try_as_str()?,
    }
}

fn is_literal_time(expression: &Expr) -> bool {
    literal_text(expression).and_then(parse_instant).is_some()
}

fn wrap(value: &mut Expr, function: ScalarUDF) {
    *value = function.call(vec![std::mem::take(value)]);
}

/// What the expressions of one operator read.
struct Scope<'a> {
    inputs: Vec<&'a LogicalPlan>,
    schema: DFSchema,
    is_utc: bool,
}

impl Scope<'_> {
    fn has_type(&self, value: &Expr, fits: fn(&DataType) -> bool) -> bool {
        value.get_type(&self.schema).is_ok_and(|kind| fits(&kind))
    }

    fn is_time(&self, value: &Expr) -> bool {
        self.has_type(value, DataType::is_string) && is_time(value, &self.inputs, &[])
    }

    /// Converts text to a time. Outside UTC this is a cast, to which a later rule applies the session's zone.
    fn read(&self, text: &mut Expr) {
        if self.is_utc {
            return wrap(text, to_instant());
        }
        *text = datafusion::logical_expr::cast(nullif(std::mem::take(text), lit("")), in_zone(UTC));
    }

    /// Makes a comparison one of instants, if all its operands are times. A comparison with other text, such as
    /// `'2025-03'`, stays one of text.
    fn compare(&self, mut operands: Vec<&mut Expr>) {
        if !operands.iter().any(|operand| self.is_time(operand)) {
            return;
        }
        operands.retain(|operand| !self.has_type(operand, |kind| kind.is_temporal() || kind.is_null()));
        if operands.iter().all(|operand| self.is_time(operand) || is_literal_time(operand)) {
            for operand in operands {
                self.read(operand);
            }
        }
    }

    fn make_sortable<'a>(&self, values: impl IntoIterator<Item = &'a mut Expr>) {
        for value in values.into_iter().filter(|value| self.is_time(value)) {
            wrap(value, with_sort_prefix());
        }
    }

    fn sort(&self, keys: &mut [SortExpr]) {
        self.make_sortable(keys.iter_mut().map(|key| &mut key.expr));
    }

    /// Makes one comparison, ordering or time function treat its ISO 8601 texts as instants. `make_sortable` gives a
    /// text a prefix by which it sorts as its instant, and `without_sort_prefix` removes that prefix again.
    fn rewrite(&self, mut expression: Expr) -> Expr {
        use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
        match &mut expression {
            Expr::BinaryExpr(binary) if matches!(binary.op, Eq | NotEq | Lt | LtEq | Gt | GtEq) => {
                self.compare(vec![&mut binary.left, &mut binary.right])
            }
            Expr::Between(between) => {
                self.compare(vec![&mut between.expr, &mut between.low, &mut between.high])
            }
            Expr::InList(list) => self.compare(list.list.iter_mut().chain([&mut *list.expr]).collect()),

            // The result of MIN or MAX then has the prefix too. `remove_sort_prefixes` takes it off above the
            // operator.
            Expr::AggregateFunction(call) if is_extreme(call.func.name()) => {
                self.make_sortable(&mut call.params.args)
            }
            Expr::AggregateFunction(call) if !call.params.distinct => self.sort(&mut call.params.order_by),
            Expr::WindowFunction(call) => {
                self.sort(&mut call.params.order_by);
                if is_extreme(call.fun.name()) {
                    self.make_sortable(&mut call.params.args);
                }
            }
            Expr::ScalarFunction(call) => match (call.func.name(), &mut call.args[..]) {
                // PostgreSQL accepts no text in these functions, so text of any column is read as a time, also that of
                // a declared one.
                ("date_trunc" | "date_part" | "date_bin", [_, time, ..])
                | ("pg_to_char" | TUMBLE | HOP, [time, ..])
                    if self.has_type(time, DataType::is_string) && literal_text(time).is_none() =>
                {
                    self.read(time);
                    // The result must have the same type in every zone, so the instant becomes a timestamp without a
                    // zone.
                    if !self.is_utc && matches!(call.func.name(), "date_trunc" | "date_bin" | TUMBLE | HOP) {
                        *time = datafusion::logical_expr::cast(std::mem::take(time), TIMESTAMP);
                    }
                }
                ("greatest" | "least", values) if values.iter().all(|value| self.is_time(value)) => {
                    self.make_sortable(values);
                    wrap(&mut expression, without_sort_prefix());
                }
                _ => {}
            },
            _ => {}
        }
        expression
    }
}

fn is_extreme(function: &str) -> bool {
    matches!(function, "min" | "max")
}

fn returns_sort_prefix(call: &Expr) -> bool {
    let arguments = match call {
        Expr::Alias(alias) => return returns_sort_prefix(&alias.expr),
        Expr::AggregateFunction(call) => &call.params.args,
        Expr::WindowFunction(call) => &call.params.args,
        _ => return false,
    };
    matches!(&arguments[..], [Expr::ScalarFunction(argument)] if argument.name() == WITH_SORT_PREFIX)
}

/// Gives the results of MIN and MAX their original text.
fn remove_sort_prefixes(plan: LogicalPlan) -> Result<LogicalPlan> {
    let calls = match &plan {
        LogicalPlan::Aggregate(aggregate) => &aggregate.aggr_expr[..],
        LogicalPlan::Window(window) => &window.window_expr,
        _ => &[],
    };
    if !calls.iter().any(returns_sort_prefix) {
        return Ok(plan);
    }

    let first_call = plan.schema().fields().len() - calls.len();
    let mut columns = Vec::new();
    for (index, column) in plan.schema().columns().into_iter().enumerate() {
        let mut value = Expr::Column(column.clone());
        if index >= first_call && returns_sort_prefix(&calls[index - first_call]) {
            value = without_sort_prefix().call(vec![value]).alias_qualified(column.relation, column.name);
        }
        columns.push(value);
    }
    Projection::try_new(columns, Arc::new(plan)).map(LogicalPlan::Projection)
}

fn rewrite_operator(plan: LogicalPlan, is_utc: bool) -> Result<Transformed<LogicalPlan>> {
    let scope = Scope { inputs: plan.inputs(), schema: merge_schema(&plan.inputs()), is_utc };
    let names = NamePreserver::new(&plan);
    let rewritten = plan.clone().map_expressions(|expression| {
        let name = names.save(&expression);
        let rewritten = expression.transform_up(|part| Ok(Transformed::yes(scope.rewrite(part))))?;
        Ok(rewritten.update_data(|new| name.restore(new)))
    });
    let mut rewritten = rewritten.data()?;

    match &mut rewritten {
        LogicalPlan::Sort(sort) => scope.sort(&mut sort.expr),
        // The first sort keys must stay equal to the expressions of DISTINCT ON.
        LogicalPlan::Distinct(Distinct::On(distinct)) => {
            let keys = distinct.sort_expr.iter_mut().flatten().skip(distinct.on_expr.len());
            scope.make_sortable(keys.map(|key| &mut key.expr));
        }
        _ => {}
    }
    remove_sort_prefixes(rewritten.recompute_schema()?).map(Transformed::yes)
}

#[derive(Debug)]
pub(crate) struct TimeTexts {
    pub(crate) is_utc: bool,
}

impl AnalyzerRule for TimeTexts {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        plan.transform_up_with_subqueries(|plan| rewrite_operator(plan, self.is_utc)).data()
    }

    fn name(&self) -> &str {
        "time_texts"
    }
}
