//! Chooses the common type of operands where DataFusion's choice would lose digits or range: DataFusion makes a double
//! a decimal, and counts timestamps in nanoseconds. This rule runs before DataFusion's own coercion.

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
    Case, Distinct, Expr, ExprSchemable, LogicalPlan, Projection, ScalarUDF, Union, WindowFrameBound, case,
    cast, lit,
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

/// The function that marks a value in VALUES or in the recursive term of WITH. DataFusion casts such a value to the
/// type of the other rows, which must not round it.
pub(crate) const UNROUNDED: &str = "unrounded";

/// The function that hides the type of a number in the recursive term of WITH, until [`CommonTypes`] removes the call.
///
/// DataFusion's planner refuses a recursive term whose type is wider than that of the first term, as the type of `x + 1` is for any
/// decimal `x`. It casts a value without a type, and that cast fails only for a number that really does not fit.
pub(crate) const UNTYPED: &str = "untyped_number";

/// Returns the function [`UNTYPED`].
pub(crate) fn untyped() -> ScalarUDF {
    let hidden = |kinds: &[DataType]| if kinds[0].is_numeric() { DataType::Null } else { kinds[0].clone() };
    crate::functions::columnar(UNTYPED, 1, hidden, |mut call| Ok(call.args.swap_remove(0)))
}

#[derive(Debug)]
pub(crate) struct CommonTypes;

/// Returns the common type of floats with exact numbers, or of timestamps with dates. For other types, returns `None`
/// and leaves the choice to DataFusion.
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
    let are_times =
        kinds.iter().any(is_timestamp) && all(&|kind| is_timestamp(kind) || *kind == DataType::Date32);
    are_times.then(|| if has_zone { in_zone(UTC) } else { TIMESTAMP })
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

/// Converts operands that must have one type. `is_comparison` is false if one of the operands becomes the result.
fn unify(mut operands: Vec<&mut Expr>, is_comparison: bool, schema: &DFSchema) {
    // If an operand has no type, nothing is converted, and the error is left to DataFusion.
    let Ok(kinds) = operands.iter().map(|operand| operand.get_type(schema)).collect::<Result<Vec<_>>>()
    else {
        return;
    };

    // The first kind of operand that occurs decides. JSON documents are compared by their canonical text, and
    // intervals by their length, with months of 30 days. Text beside bytes or a boolean is read as that type.
    if kinds.iter().any(json::is_document) {
        let function = if is_comparison { "pg_json_canonical" } else { "pg_json" };
        for operand in operands {
            *operand = json::call(function, vec![std::mem::take(operand)]);
        }
    } else if is_comparison && kinds.iter().any(is_interval) {
        for operand in operands {
            *operand = interval_length().call(vec![std::mem::take(operand)]);
        }
    } else if kinds.contains(&DataType::Binary) {
        for (text, _) in operands.into_iter().zip(kinds).filter(|(_, kind)| kind.is_string()) {
            *text = text_to_bytes(std::mem::take(text));
        }
    } else if kinds.contains(&DataType::Boolean) {
        for operand in operands {
            if matches!(operand, Expr::Literal(ScalarValue::Utf8(_), _)) {
                *operand = cast(std::mem::take(operand), DataType::Boolean);
            }
        }
    } else {
        prepare_numbers(&mut operands, &kinds, is_comparison);
        cast_to_common_type(operands, kinds);
    }
}

/// Reads quoted numbers beside other numbers, and gives decimals one size.
fn prepare_numbers(operands: &mut [&mut Expr], kinds: &[DataType], is_comparison: bool) {
    if kinds.iter().any(DataType::is_decimal) {
        for operand in operands.iter_mut() {
            read_decimal(operand);
        }
        widen_decimals(operands.iter_mut().map(|operand| &mut **operand), kinds);
    }

    // Among the results of CASE or COALESCE, a quoted number takes the type of the other results.
    if !is_comparison
        && let Some(number_type) = kinds.iter().find(|kind| kind.is_integer() || kind.is_floating())
    {
        for operand in operands {
            if let Expr::Literal(ScalarValue::Utf8(Some(text)), _) = operand
                && text.parse::<f64>().is_ok()
            {
                **operand = cast(std::mem::take(*operand), number_type.clone());
            }
        }
    }
}

fn cast_to_common_type(operands: Vec<&mut Expr>, kinds: Vec<DataType>) {
    let Some(common) = common_type(&kinds) else { return };
    for (operand, _) in operands.into_iter().zip(kinds).filter(|(_, kind)| *kind != common) {
        if let Expr::Literal(ScalarValue::Utf8(Some(text)), _) = operand {
            *text = with_seconds(text);
        }
        *operand = cast(std::mem::take(operand), common.clone());
    }
}

/// Converts all operands to durations if one is an interval. Arrow compares intervals field by field, and durations by
/// their length.
fn compare_by_length(operands: &mut [Expr], schema: &DFSchema) {
    if operands.iter().any(|operand| matches!(operand.get_type(schema), Ok(DataType::Interval(_)))) {
        operands.iter_mut().for_each(|operand| *operand = to_duration().call(vec![std::mem::take(operand)]));
    }
}

/// Refuses a cast that PostgreSQL lacks or that would silently round, and converts JSON and bytes in PostgreSQL's way.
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
    let is_number = |bound: &WindowFrameBound| match bound {
        WindowFrameBound::Preceding(ScalarValue::Utf8(Some(text)))
        | WindowFrameBound::Following(ScalarValue::Utf8(Some(text))) => text.parse::<f64>().is_ok(),
        _ => false,
    };
    (is_number(&window.window_frame.start_bound) || is_number(&window.window_frame.end_bound))
        && window.order_by.iter().any(|key| key.expr.get_type(schema).is_ok_and(|kind| kind.is_temporal()))
}

/// Fails if one of the values is a JSON document, which has no order here.
fn check_ordered<'a>(values: impl IntoIterator<Item = &'a Expr>, schema: &DFSchema) -> Result<()> {
    let is_json = |value: &Expr| value.get_type(schema).is_ok_and(|kind| json::is_document(&kind));
    if values.into_iter().any(is_json) { Err(json::unordered().into()) } else { Ok(()) }
}

/// Returns the operands whose order an expression depends on.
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

/// Gives the value and the rows of IN, ANY or ALL a common type, if one of them is a decimal and the other a float.
fn unify_with_subquery(value: &mut Expr, rows: &mut Arc<LogicalPlan>, schema: &DFSchema) -> Result<()> {
    if let ([column], Ok(kind)) = (&rows.schema().columns()[..], value.get_type(schema))
        && let kinds = [kind, rows.schema().field(0).data_type().clone()]
        && kinds.iter().any(DataType::is_decimal)
        && let Some(common) = common_type(&kinds)
    {
        *value = std::mem::take(value).cast_to(&common, schema)?;
        let item = cast(Expr::Column(column.clone()), common).alias("item");
        *rows = Arc::new(LogicalPlan::Projection(Projection::try_new(vec![item], rows.clone())?));
    }
    Ok(())
}

/// Gives one type to the values that a CASE compares, and one to its results.
fn unify_case(choice: &mut Case, schema: &DFSchema) {
    if let Some(value) = &mut choice.expr {
        let candidates = choice.when_then_expr.iter_mut().map(|(candidate, _)| &mut **candidate);
        unify(candidates.chain([&mut **value]).collect(), true, schema);
    }
    let results = choice.when_then_expr.iter_mut().map(|(_, result)| &mut **result);
    unify(results.chain(choice.else_expr.as_deref_mut()).collect(), false, schema);
}

/// Widens the value of LAG or LEAD to hold its default, which DataFusion would cast to the type of the value.
fn widen_for_default(arguments: &mut [Expr], schema: &DFSchema) -> Result<()> {
    if let [value, _, default] = arguments
        && let (value_type, default_type) = (value.get_type(schema)?, default.get_type(schema)?)
        && !value_type.is_floating()
        && !default_type.is_integer()
        && let Some(common) = binary_numeric_coercion(&value_type, &default_type)
    {
        *value = cast(std::mem::take(value), common);
    }
    Ok(())
}

/// Replaces each boolean argument by `t` or `f`, as PostgreSQL writes it in a concatenation.
fn abbreviate_booleans(arguments: &mut [Expr], schema: &DFSchema) -> Result<()> {
    for argument in arguments {
        if argument.get_type(schema).is_ok_and(|kind| kind == DataType::Boolean) {
            *argument =
                case(std::mem::take(argument)).when(lit(true), lit("t")).when(lit(false), lit("f")).end()?;
        }
    }
    Ok(())
}

/// Checks and converts the operands of one expression. `unify` gets `true` if the operands are only compared, and
/// `false` if the result is made of them. `compare_by_length` makes intervals compare by their length instead of field
/// by field.
fn rewrite(mut expression: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    // JSON documents have no order, so an expression that orders them is refused.
    check_ordered(ordered_operands(&expression), schema)?;

    match &mut expression {
        Expr::ScalarFunction(call) if call.name() == UNTYPED => {
            return Ok(Transformed::yes(call.args.swap_remove(0)));
        }
        // Arrow would take a plain number in the bound of such a frame for months.
        Expr::WindowFunction(call) if lacks_unit(&call.params, schema) => {
            return Err(Error::new("0A000", "RANGE over dates or times needs an INTERVAL").into());
        }
        // The operators that have a negation are the comparisons and the pattern matches.
        Expr::BinaryExpr(comparison) if comparison.op.negate().is_some() => {
            if comparison.left.get_type(schema).is_ok_and(|kind| kind == DataType::Date32)
                && comparison.right.get_type(schema).is_ok_and(|kind| kind.is_integer())
            {
                return Err(
                    Error::new("42883", "a date cannot be compared with a number: put it in quotes").into()
                );
            }
            unify(vec![&mut comparison.left, &mut comparison.right], true, schema)
        }
        // If only one side has a time zone, both must become instants before they are subtracted.
        Expr::BinaryExpr(difference)
            if difference.op == datafusion::logical_expr::Operator::Minus
                && [&difference.left, &difference.right]
                    .iter()
                    .any(|side| matches!(side.get_type(schema), Ok(DataType::Timestamp(_, Some(_))))) =>
        {
            unify(vec![&mut difference.left, &mut difference.right], false, schema)
        }
        Expr::Between(between) => {
            unify(vec![&mut between.expr, &mut between.low, &mut between.high], true, schema)
        }
        Expr::InList(list) => unify(list.list.iter_mut().chain([&mut *list.expr]).collect(), true, schema),
        Expr::InSubquery(InSubquery { expr, subquery, .. })
        | Expr::SetComparison(SetComparison { expr, subquery, .. }) => {
            unify_with_subquery(expr, &mut subquery.subquery, schema)?
        }
        Expr::Cast(conversion) => rewrite_cast(&mut conversion.expr, conversion.field.data_type(), schema)?,
        Expr::Case(choice) => unify_case(choice, schema),

        Expr::AggregateFunction(call)
            if call.params.distinct || ["min", "max"].contains(&call.func.name()) =>
        {
            compare_by_length(&mut call.params.args, schema)
        }
        Expr::WindowFunction(call) if ["min", "max"].contains(&call.fun.name()) => {
            compare_by_length(&mut call.params.args, schema)
        }
        Expr::WindowFunction(call) if ["lag", "lead"].contains(&call.fun.name()) => {
            widen_for_default(&mut call.params.args, schema)?
        }

        Expr::ScalarFunction(call)
            if call.name() == "character_length"
                && matches!(&call.args[..], [value] if value.get_type(schema)? == DataType::Binary) =>
        {
            expression = byte_count(call.args.remove(0))
        }
        Expr::ScalarFunction(call) if ["concat", "concat_ws", "format"].contains(&call.name()) => {
            abbreviate_booleans(&mut call.args, schema)?
        }

        // The scale of the result depends on the places, so they become a literal of their final type before other
        // operands are cast to that result.
        Expr::ScalarFunction(call) if call.name() == "round" && call.args.len() == 2 => {
            fix_places(&mut call.args[1])?
        }
        Expr::ScalarFunction(call) if time_windows::FUNCTIONS.contains(&call.name()) => {
            time_windows::check_call(call, schema)?
        }
        // PostgreSQL writes a negative INTEGER with eight hexadecimal digits, where DataFusion would write sixteen.
        Expr::ScalarFunction(call)
            if call.name() == "to_hex"
                && matches!(&call.args[..], [value] if value.get_type(schema)? == DataType::Int32) =>
        {
            call.args[0] = cast(std::mem::take(&mut call.args[0]), DataType::Int64) & lit(i64::from(u32::MAX))
        }
        Expr::ScalarFunction(call)
            if ["coalesce", "nullif", "greatest", "least", "make_array"].contains(&call.name()) =>
        {
            if ["nullif", "greatest", "least"].contains(&call.name()) {
                compare_by_length(&mut call.args, schema);
            }
            unify(call.args.iter_mut().collect(), false, schema)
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

/// Refuses intervals among the first `count` columns, which are grouping keys. Arrow would put `1 day` and `24 hours`
/// into different groups.
fn check_group_keys(schema: &DFSchema, count: usize) -> Result<()> {
    if schema.fields().iter().take(count).any(|field| matches!(field.data_type(), DataType::Interval(_))) {
        return Err(Error::unsupported("grouping by an interval, instead of its EXTRACT(EPOCH …),").into());
    }
    Ok(())
}

/// Checks and converts the keys of one operator, and the columns of a UNION.
fn rewrite_operator(mut plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match &mut plan {
        LogicalPlan::Aggregate(aggregate) => {
            check_group_keys(&aggregate.schema, aggregate.group_expr_len()?)?
        }
        LogicalPlan::Distinct(Distinct::All(rows)) => check_group_keys(rows.schema(), usize::MAX)?,
        LogicalPlan::Union(union) => return unify_union(union.clone()),
        LogicalPlan::Distinct(Distinct::On(distinct)) => {
            check_ordered(distinct.sort_expr.iter().flatten().map(|key| &key.expr), distinct.input.schema())?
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

/// Applies [`widen_decimals`] to each column of a UNION, across its inputs.
fn widen_union(union: &mut Union) -> Result<()> {
    let columns = Vec::from_iter(union.inputs.iter().map(|input| input.schema().columns()));
    let mut values = Vec::from_iter(
        columns.iter().map(|of_input| Vec::from_iter(of_input.iter().cloned().map(Expr::Column))),
    );
    for index in 0..union.schema.fields().len() {
        let kinds = union.inputs.iter().map(|input| input.schema().field(index).data_type().clone());
        widen_decimals(values.iter_mut().map(|of_input| &mut of_input[index]), &Vec::from_iter(kinds));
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

fn check_struct_fields(union: &Union) -> Result<()> {
    for index in 0..union.schema.fields().len() {
        let names = union.inputs.iter().filter_map(|input| match input.schema().field(index).data_type() {
            DataType::Struct(fields) => Some(BTreeSet::from_iter(fields.iter().map(|field| field.name()))),
            _ => None,
        });
        if BTreeSet::from_iter(names).len() > 1 {
            return Err(Error::new("42804", "the structs of a UNION have different fields").into());
        }
    }
    Ok(())
}

/// Returns the type for one column of a UNION, or `None` to leave the choice to DataFusion.
fn union_column_type(union: &Union, index: usize) -> Option<DataType> {
    let kinds =
        Vec::from_iter(union.inputs.iter().map(|input| input.schema().field(index).data_type().clone()));
    if let Some(common) = common_type(&kinds) {
        return Some(common);
    }

    // Text beside numbers is taken for a quoted number, which gets the type of the other inputs.
    if !kinds.iter().any(DataType::is_string) {
        return None;
    }
    if kinds.iter().any(DataType::is_decimal) {
        return Some(DataType::Decimal128(38, crate::arithmetic::NUMERIC_SCALE));
    }
    kinds.into_iter().find(|kind| kind.is_integer() || kind.is_floating())
}

/// Gives each column of a UNION one type in all inputs.
fn unify_union(mut union: Union) -> Result<Transformed<LogicalPlan>> {
    check_struct_fields(&union)?;
    let kinds: Vec<_> =
        (0..union.schema.fields().len()).map(|index| union_column_type(&union, index)).collect();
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
