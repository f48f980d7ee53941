//! Chooses the common type of operands where DataFusion's would lose digits or range: it makes a double a decimal, and counts
//! timestamps in nanoseconds. This runs before its own coercion.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::binary::binary_numeric_coercion;
use datafusion::logical_expr::expr::{InSubquery, SetComparison, WindowFunctionParams};
use datafusion::logical_expr::type_coercion::functions::fields_with_udf;
use datafusion::logical_expr::{
    Distinct, Expr, ExprSchemable, LogicalPlan, Projection, Union, WindowFrameBound, case, cast, lit,
};
use datafusion::optimizer::AnalyzerRule;
use datafusion::optimizer::analyzer::type_coercion::TypeCoercionRewriter;
use formats::data::decimal::Decimal;

use crate::arithmetic::{fix_places, rewrite_expressions, scale, widen_decimals};
use crate::error::Error;
use crate::postgres::json;
use crate::text_forms::{byte_count, bytes_to_text, text_to_bytes};
use crate::time_windows;
use crate::times::{in_zone, interval_length, is_interval, to_duration, with_seconds};
use crate::types::{TIMESTAMP, UTC};

/// Marks a value in VALUES or in the recursive term of WITH, which DataFusion casts to the type of other rows.
pub(crate) const UNROUNDED: &str = "unrounded";

#[derive(Debug)]
pub(crate) struct CommonTypes;

fn common_type(kinds: &[DataType]) -> Option<DataType> {
    let is_timestamp = |kind: &DataType| matches!(kind, DataType::Timestamp(..));
    let all = |fits: &dyn Fn(&DataType) -> bool| {
        kinds.iter().all(|kind| fits(kind) || kind.is_null() || kind.is_string())
    };
    if kinds.iter().any(DataType::is_floating)
        && kinds.iter().any(|kind| kind.is_decimal() || kind.is_integer())
        && all(&DataType::is_numeric)
    {
        return Some(DataType::Float64);
    }
    let has_zone = kinds.iter().any(|kind| matches!(kind, DataType::Timestamp(_, Some(_))));
    (kinds.iter().any(is_timestamp) && all(&|kind| is_timestamp(kind) || *kind == DataType::Date32))
        .then(|| if has_zone { in_zone(UTC) } else { TIMESTAMP })
}

/// Makes a quoted number a decimal with all its digits.
fn read_decimal(operand: &mut Expr) {
    if let Expr::Literal(ScalarValue::Utf8(Some(text)), _) = operand
        && let Ok(number) = text.trim().parse::<Decimal>()
        && let Ok(scale @ ..=38) = i8::try_from(number.scale)
    {
        *operand = cast(std::mem::take(operand), DataType::Decimal128(38, scale));
    }
}

fn unify(mut operands: Vec<&mut Expr>, is_comparison: bool, schema: &DFSchema) {
    let Ok(kinds) = operands.iter().map(|operand| operand.get_type(schema)).collect::<Result<Vec<_>>>()
    else {
        return;
    };
    if kinds.iter().any(json::is_document) {
        let function = if is_comparison { "pg_json_canonical" } else { "pg_json" };
        return operands
            .into_iter()
            .for_each(|operand| *operand = json::call(function, vec![std::mem::take(operand)]));
    }
    if is_comparison && kinds.iter().any(is_interval) {
        return operands
            .into_iter()
            .for_each(|operand| *operand = interval_length().call(vec![std::mem::take(operand)]));
    }
    if kinds.contains(&DataType::Binary) {
        let texts = operands.into_iter().zip(kinds).filter(|(_, kind)| kind.is_string());
        return texts.for_each(|(text, _)| *text = text_to_bytes(std::mem::take(text)));
    }
    if kinds.contains(&DataType::Boolean) {
        let quoted =
            operands.into_iter().filter(|operand| matches!(operand, Expr::Literal(ScalarValue::Utf8(_), _)));
        return quoted.for_each(|operand| *operand = cast(std::mem::take(operand), DataType::Boolean));
    }
    if kinds.iter().any(DataType::is_decimal) {
        operands.iter_mut().for_each(|operand| read_decimal(operand));
        widen_decimals(operands.iter_mut().map(|operand| &mut **operand), &kinds);
    }
    // A quoted literal takes the type of the other results.
    if let Some(number) =
        kinds.iter().find(|kind| !is_comparison && (kind.is_integer() || kind.is_floating()))
    {
        let quoted = operands.iter_mut().filter(|operand| matches!(operand, Expr::Literal(ScalarValue::Utf8(Some(text)), _) if text.parse::<f64>().is_ok()));
        quoted.for_each(|operand| **operand = cast(std::mem::take(*operand), number.clone()));
    }
    let Some(common) = common_type(&kinds) else { return };
    for (operand, _) in operands.into_iter().zip(kinds).filter(|(_, kind)| *kind != common) {
        if let Expr::Literal(ScalarValue::Utf8(Some(text)), _) = operand {
            *text = with_seconds(text);
        }
        *operand = cast(std::mem::take(operand), common.clone());
    }
}

fn compare_by_length(operands: &mut [Expr], schema: &DFSchema) {
    if operands.iter().any(|operand| matches!(operand.get_type(schema), Ok(DataType::Interval(_)))) {
        operands.iter_mut().for_each(|operand| *operand = to_duration().call(vec![std::mem::take(operand)]));
    }
}

fn rewrite_cast(value: &mut Expr, to: &DataType, schema: &DFSchema) -> Result<()> {
    let Ok(from) = value.get_type(schema) else { return Ok(()) };
    let rounds = !to.is_floating() && (from.is_floating() || scale(&from) > scale(to))
        || matches!((&from, to), (DataType::Timestamp(..), DataType::Date32));
    if rounds && matches!(value, Expr::ScalarFunction(call) if call.name() == UNROUNDED) {
        let message = "the rows of VALUES or of a recursive query differ in precision: cast them to one type";
        return Err(Error::new("42804", message).into());
    }
    if from.is_temporal() && to.is_floating() || from.is_integer() && matches!(to, DataType::Timestamp(..)) {
        return Err(
            Error::new("42846", "a time is not a number: use EXTRACT(EPOCH …), or to_timestamp, to_timestamp_millis or to_timestamp_micros").into()
        );
    }
    if json::is_document(&from) && !to.is_nested() {
        *value = json::call("pg_json_out", vec![std::mem::take(value)]);
    } else if from.is_string() && *to == DataType::Binary {
        *value = text_to_bytes(std::mem::take(value));
    } else if from == DataType::Binary && to.is_string() {
        *value = bytes_to_text(std::mem::take(value));
    }
    Ok(())
}

/// Whether the bound of a frame over times is a number, which Arrow would take for months.
fn lacks_unit(window: &WindowFunctionParams, schema: &DFSchema) -> bool {
    let is_number = |bound: &WindowFrameBound| matches!(bound, WindowFrameBound::Preceding(ScalarValue::Utf8(Some(text))) | WindowFrameBound::Following(ScalarValue::Utf8(Some(text))) if text.parse::<f64>().is_ok());
    (is_number(&window.window_frame.start_bound) || is_number(&window.window_frame.end_bound))
        && window.order_by.iter().any(|key| key.expr.get_type(schema).is_ok_and(|kind| kind.is_temporal()))
}

fn check_ordered<'a>(values: impl IntoIterator<Item = &'a Expr>, schema: &DFSchema) -> Result<()> {
    let is_json = |value: &Expr| value.get_type(schema).is_ok_and(|kind| json::is_document(&kind));
    if values.into_iter().any(is_json) { Err(json::unordered().into()) } else { Ok(()) }
}

/// The operands whose order an expression depends on.
fn ordered_operands(expression: &Expr) -> Vec<&Expr> {
    use datafusion::logical_expr::Operator::{Gt, GtEq, Lt, LtEq};
    let (name, arguments, keys) = match expression {
        Expr::BinaryExpr(binary) if matches!(binary.op, Lt | LtEq | Gt | GtEq) => {
            return vec![&binary.left, &binary.right];
        }
        Expr::Between(between) => return vec![&between.expr],
        Expr::AggregateFunction(call) => (call.func.name(), &call.params.args, &call.params.order_by[..]),
        Expr::WindowFunction(call) => (call.fun.name(), &call.params.args, &call.params.order_by[..]),
        Expr::ScalarFunction(call) => (call.name(), &call.args, &[][..]),
        _ => return Vec::new(),
    };
    let compared = arguments.iter().filter(|_| ["min", "max", "greatest", "least"].contains(&name));
    compared.chain(keys.iter().map(|key| &key.expr)).collect()
}

fn rewrite(mut expression: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    check_ordered(ordered_operands(&expression), schema)?;
    match &mut expression {
        Expr::WindowFunction(own) if lacks_unit(&own.params, schema) => {
            return Err(Error::new("0A000", "RANGE over dates or times needs an INTERVAL").into());
        }
        Expr::BinaryExpr(own) if own.op.negate().is_some() => {
            if own.left.get_type(schema).is_ok_and(|kind| kind == DataType::Date32)
                && own.right.get_type(schema).is_ok_and(|kind| kind.is_integer())
            {
                return Err(
                    Error::new("42883", "a date cannot be compared with a number: put it in quotes").into()
                );
            }
            unify(vec![&mut own.left, &mut own.right], true, schema)
        }
        // DataFusion would subtract local times.
        Expr::BinaryExpr(own)
            if own.op == datafusion::logical_expr::Operator::Minus
                && [&own.left, &own.right]
                    .iter()
                    .any(|side| matches!(side.get_type(schema), Ok(DataType::Timestamp(_, Some(_))))) =>
        {
            unify(vec![&mut own.left, &mut own.right], false, schema)
        }
        Expr::Between(own) => unify(vec![&mut own.expr, &mut own.low, &mut own.high], true, schema),
        Expr::InList(own) => unify(own.list.iter_mut().chain([&mut *own.expr]).collect(), true, schema),
        Expr::InSubquery(InSubquery { expr, subquery, .. })
        | Expr::SetComparison(SetComparison { expr, subquery, .. }) => {
            let rows = &mut subquery.subquery;
            if let ([column], Ok(kind)) = (&rows.schema().columns()[..], expr.get_type(schema))
                && let kinds = [kind, rows.schema().field(0).data_type().clone()]
                && kinds.iter().any(DataType::is_decimal)
                && let Some(common) = common_type(&kinds)
            {
                **expr = std::mem::take(&mut **expr).cast_to(&common, schema)?;
                let item = cast(Expr::Column(column.clone()), common).alias("item");
                *rows = Arc::new(LogicalPlan::Projection(Projection::try_new(vec![item], rows.clone())?));
            }
        }
        Expr::Cast(own) => rewrite_cast(&mut own.expr, own.field.data_type(), schema)?,
        Expr::AggregateFunction(own) if own.params.distinct || ["min", "max"].contains(&own.func.name()) => {
            compare_by_length(&mut own.params.args, schema)
        }
        Expr::WindowFunction(own) if ["min", "max"].contains(&own.fun.name()) => {
            compare_by_length(&mut own.params.args, schema)
        }
        Expr::ScalarFunction(own)
            if own.name() == "character_length"
                && matches!(&own.args[..], [value] if value.get_type(schema)? == DataType::Binary) =>
        {
            expression = byte_count(own.args.remove(0))
        }
        Expr::ScalarFunction(own) if ["concat", "concat_ws", "format"].contains(&own.name()) => {
            for truth in own
                .args
                .iter_mut()
                .filter(|value| value.get_type(schema).is_ok_and(|kind| kind == DataType::Boolean))
            {
                *truth =
                    case(std::mem::take(truth)).when(lit(true), lit("t")).when(lit(false), lit("f")).end()?;
            }
        }
        Expr::ScalarFunction(own) if own.name() == "round" && own.args.len() == 2 => {
            fix_places(&mut own.args[1])?
        }
        Expr::ScalarFunction(own) if time_windows::FUNCTIONS.contains(&own.name()) => {
            time_windows::check_call(own, schema)?
        }
        // A negative INTEGER has eight digits.
        Expr::ScalarFunction(own)
            if own.name() == "to_hex"
                && matches!(&own.args[..], [value] if value.get_type(schema)? == DataType::Int32) =>
        {
            own.args[0] = cast(std::mem::take(&mut own.args[0]), DataType::Int64) & lit(i64::from(u32::MAX))
        }
        Expr::Case(own) => {
            if let Some(value) = &mut own.expr {
                unify(
                    own.when_then_expr
                        .iter_mut()
                        .map(|(other, _)| &mut **other)
                        .chain([&mut **value])
                        .collect(),
                    true,
                    schema,
                );
            }
            let results = own.when_then_expr.iter_mut().map(|(_, result)| &mut **result);
            unify(results.chain(own.else_expr.as_deref_mut()).collect(), false, schema)
        }
        Expr::ScalarFunction(own)
            if ["coalesce", "nullif", "greatest", "least", "make_array"].contains(&own.name()) =>
        {
            if ["nullif", "greatest", "least"].contains(&own.name()) {
                compare_by_length(&mut own.args, schema);
            }
            unify(own.args.iter_mut().collect(), false, schema)
        }
        // The default of LAG and LEAD would be cast to the type of the value.
        Expr::WindowFunction(own) if ["lag", "lead"].contains(&own.fun.name()) => {
            if let [value, _, default] = &mut own.params.args[..]
                && let (kind, other) = (value.get_type(schema)?, default.get_type(schema)?)
                && !kind.is_floating()
                && !other.is_integer()
                && let Some(common) = binary_numeric_coercion(&kind, &other)
            {
                *value = cast(std::mem::take(value), common);
            }
        }
        _ => return Ok(Transformed::no(expression)),
    }
    Ok(Transformed::yes(expression))
}

/// Gives a quoted argument an explicit cast, if its function takes a time or an interval there.
///
/// DataFusion's coercion would convert the literal at once. The later rules would then find no cast to which they could apply the
/// session's time zone and PostgreSQL's spellings.
fn cast_quoted_times(mut expression: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let is_quoted = |argument: &Expr| matches!(argument, Expr::Literal(ScalarValue::Utf8(Some(_)), _));
    let Expr::ScalarFunction(call) = &mut expression else { return Ok(Transformed::no(expression)) };
    if !call.args.iter().any(is_quoted) {
        return Ok(Transformed::no(expression));
    }

    // A call that fits no signature is left for DataFusion's coercion to report.
    let given: Result<Vec<_>> = call.args.iter().map(|argument| Ok(argument.to_field(schema)?.1)).collect();
    let Ok(expected) = given.and_then(|given| fields_with_udf(&given, &*call.func)) else {
        return Ok(Transformed::no(expression));
    };

    for (argument, parameter) in call.args.iter_mut().zip(expected) {
        if is_quoted(argument) && parameter.data_type().is_temporal() {
            *argument = cast(std::mem::take(argument), parameter.data_type().clone());
        }
    }
    Ok(Transformed::yes(expression))
}

/// Arrow would tell `1 day` from `24 hours`.
fn check_group_keys(schema: &DFSchema, count: usize) -> Result<()> {
    if schema.fields().iter().take(count).any(|field| matches!(field.data_type(), DataType::Interval(_))) {
        return Err(Error::unsupported("grouping by an interval, instead of its EXTRACT(EPOCH …),").into());
    }
    Ok(())
}

fn rewrite_operator(mut plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match &mut plan {
        LogicalPlan::Aggregate(own) => check_group_keys(&own.schema, own.group_expr_len()?)?,
        LogicalPlan::Distinct(Distinct::All(rows)) => check_group_keys(rows.schema(), usize::MAX)?,
        LogicalPlan::Union(union) => return unify_union(union.clone()),
        LogicalPlan::Distinct(Distinct::On(own)) => {
            check_ordered(own.sort_expr.iter().flatten().map(|key| &key.expr), own.input.schema())?
        }
        LogicalPlan::Sort(sort) => {
            check_ordered(sort.expr.iter().map(|key| &key.expr), sort.input.schema())?;
            for key in sort.expr.iter_mut().map(|key| &mut key.expr) {
                if let Ok(DataType::Interval(_)) = key.get_type(sort.input.schema()) {
                    *key = interval_length().call(vec![std::mem::take(key)]);
                }
            }
        }
        _ => {}
    }
    plan.recompute_schema().map(Transformed::yes)
}

/// See [`widen_decimals`].
fn widen_union(union: &mut Union) -> Result<()> {
    let columns = Vec::from_iter(union.inputs.iter().map(|input| input.schema().columns()));
    let mut values =
        Vec::from_iter(columns.iter().map(|own| Vec::from_iter(own.iter().cloned().map(Expr::Column))));
    for index in 0..union.schema.fields().len() {
        let kinds = union.inputs.iter().map(|input| input.schema().field(index).data_type().clone());
        widen_decimals(values.iter_mut().map(|own| &mut own[index]), &Vec::from_iter(kinds));
    }
    for ((input, values), columns) in union.inputs.iter_mut().zip(values).zip(columns) {
        if values.iter().any(|value| value.try_as_col().is_none()) {
            let named = values.into_iter().zip(columns);
            let named = named.map(|(value, column)| value.alias_qualified(column.relation, column.name));
            *input = Arc::new(LogicalPlan::Projection(Projection::try_new(named.collect(), input.clone())?));
        }
    }
    Ok(())
}

fn unify_union(mut union: Union) -> Result<Transformed<LogicalPlan>> {
    for index in 0..union.schema.fields().len() {
        let names = union.inputs.iter().filter_map(|input| match input.schema().field(index).data_type() {
            DataType::Struct(fields) => Some(BTreeSet::from_iter(fields.iter().map(|field| field.name()))),
            _ => None,
        });
        if BTreeSet::from_iter(names).len() > 1 {
            return Err(Error::new("42804", "the structs of a UNION have different fields").into());
        }
    }
    let common = |index| {
        let kinds =
            Vec::from_iter(union.inputs.iter().map(|input| input.schema().field(index).data_type().clone()));
        // A quoted literal takes the type of the other side.
        let has_text = kinds.iter().any(DataType::is_string);
        common_type(&kinds)
            .or_else(|| {
                (has_text && kinds.iter().any(DataType::is_decimal))
                    .then_some(DataType::Decimal128(38, crate::arithmetic::NUMERIC_SCALE))
            })
            .or_else(|| kinds.into_iter().find(|kind| has_text && (kind.is_integer() || kind.is_floating())))
    };
    let kinds: Vec<_> = (0..union.schema.fields().len()).map(common).collect();
    widen_union(&mut union)?;
    for input in union.inputs.iter_mut().filter(|_| kinds.iter().any(Option::is_some)) {
        let columns = input.schema().columns().into_iter().zip(&kinds).map(|(column, kind)| match kind {
            Some(kind) => {
                cast(Expr::Column(column.clone()), kind.clone()).alias_qualified(column.relation, column.name)
            }
            None => Expr::Column(column),
        });
        *input = Arc::new(LogicalPlan::Projection(Projection::try_new(columns.collect(), input.clone())?));
    }
    TypeCoercionRewriter::coerce_union(Union::try_new_with_loose_types(union.inputs)?).map(Transformed::yes)
}

impl AnalyzerRule for CommonTypes {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let rewrite_part = |part, schema: &DFSchema| {
            rewrite(part, schema)?.transform_data(|part| cast_quoted_times(part, schema))
        };
        rewrite_expressions(plan, &rewrite_part)?.transform_up_with_subqueries(rewrite_operator).data()
    }

    fn name(&self) -> &str {
        "common_types"
    }
}
