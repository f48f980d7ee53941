//! Applies a session's time zone other than UTC. This runs after type coercion, when every conversion is a cast.
//!
//! Invariant: the type of an instant has the zone UTC, and no expression changes its type here.

pub(crate) mod functions;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    BinaryExpr, Cast, Expr, ExprSchemable, LogicalPlan, Operator, ScalarUDF, TryCast, lit,
};
use datafusion::optimizer::AnalyzerRule;

use crate::arithmetic::rewrite_expressions;
use crate::notes::{Note, Notes};
use crate::origins::{Origin, origin};
use crate::postgres::TYPED_LIKE;
use crate::time_zone::TimeZone;

#[derive(Debug)]
pub(crate) struct LocalTimes {
    pub(crate) zone: TimeZone,
    pub(crate) notes: Notes,
}

fn is_instant(kind: &DataType) -> bool {
    matches!(kind, DataType::Timestamp(_, Some(_)))
}

/// Whether the column at `index` of a plan stems from the timestamps of records.
fn has_recorded_times(plan: &LogicalPlan, index: usize) -> bool {
    match origin(plan, index) {
        Origin::Scan(scan) => crate::scan::table_of(scan).is_some(),
        Origin::Inputs(index) => plan.inputs().iter().any(|input| has_recorded_times(input, index)),
        Origin::Computed(value) => value.is_some_and(|value| is_recorded(&value, &plan.inputs())),
    }
}

/// Whether a timestamp without a time zone stems from a record. Such a timestamp counts from the epoch in UTC, and is
/// no local time.
fn is_recorded(value: &Expr, inputs: &[&LogicalPlan]) -> bool {
    let schema = merge_schema(inputs);
    let walk = value.apply(|part| {
        let can_hold_time = |kind: DataType| matches!(kind, DataType::Timestamp(_, None)) || kind.is_nested();
        if !part.get_type(&schema).is_ok_and(can_hold_time) {
            return Ok(TreeNodeRecursion::Jump);
        }

        let is_found = match part {
            Expr::Column(column) => inputs.iter().any(|input| {
                input
                    .schema()
                    .maybe_index_of_column(column)
                    .is_some_and(|index| has_recorded_times(input, index))
            }),
            Expr::ScalarSubquery(inner) => has_recorded_times(&inner.subquery, 0),
            Expr::OuterReferenceColumn(..) => true,
            _ => false,
        };
        Ok(if is_found { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    matches!(walk, Ok(TreeNodeRecursion::Stop))
}

/// What the expressions of one operator read.
struct Scope<'a> {
    rule: &'a LocalTimes,
    options: &'a ConfigOptions,
    inputs: Vec<&'a LogicalPlan>,
    schema: DFSchema,
}

impl Scope<'_> {
    fn kind(&self, value: &Expr) -> DataType {
        value.get_type(&self.schema).unwrap_or(DataType::Null)
    }

    /// Returns the session's zone as a literal, and notes that the statement depends on the zone.
    fn zone_name(&self) -> Expr {
        self.rule.notes.add(Note::UsesTimeZone);
        lit(self.rule.zone.name())
    }

    /// Calls one of [`functions`], which take the zone as their last argument.
    fn call(&self, function: ScalarUDF, mut arguments: Vec<Expr>) -> Expr {
        arguments.push(self.zone_name());
        function.call(arguments)
    }

    fn wrap(&self, value: &mut Expr, function: ScalarUDF) {
        *value = self.call(function, vec![std::mem::take(value)]);
    }

    fn wrap_instants(&self, values: &mut [Expr], function: fn() -> ScalarUDF) {
        for value in values.iter_mut().filter(|value| is_instant(&self.kind(value))) {
            self.wrap(value, function());
        }
    }

    /// Converts a local time, a date or text to an instant, in the session's zone.
    fn make_instant(&self, value: &mut Expr) {
        match self.kind(value) {
            DataType::Timestamp(_, None) if is_recorded(value, &self.inputs) => {
                self.rule.notes.add(Note::RecordedTimeInUtc)
            }
            DataType::Timestamp(_, None) | DataType::Date32 => self.wrap(value, functions::instant()),
            kind if kind.is_string() => self.wrap(value, functions::read()),
            _ => {}
        }
    }

    /// Applies the session's zone to the operand of a cast, so that the cast itself can work in UTC.
    fn prepare_cast(&self, value: &mut Expr, to: &DataType) {
        match (self.kind(value), to) {
            _ if is_instant(to) => self.make_instant(value),
            (from, _) if is_instant(&from) && to.is_string() => self.wrap(value, functions::write()),
            (from, _) if is_instant(&from) && to.is_temporal() => self.wrap(value, functions::local()),
            (DataType::List(from), DataType::List(to))
                if is_instant(from.data_type()) != is_instant(to.data_type())
                    && !from.data_type().is_null() =>
            {
                match value {
                    Expr::ScalarFunction(call) if call.name() == "make_array" => {
                        for item in &mut call.args {
                            self.prepare_cast(item, to.data_type());
                        }
                    }
                    _ => self.rule.notes.add(Note::ArrayCastInUtc),
                }
            }
            _ => {}
        }
    }

    /// Whether an interval may have days or months, whose length depends on the zone.
    fn may_have_days(&self, interval: &Expr) -> bool {
        match interval.as_literal() {
            Some(ScalarValue::IntervalMonthDayNano(Some(step))) => step.months != 0 || step.days != 0,
            _ => matches!(self.kind(interval), DataType::Interval(_)),
        }
    }

    /// Makes the sum or difference of an instant and an interval count days in the local calendar.
    fn rewrite_sum(&self, sum: BinaryExpr) -> Expr {
        let moves = |time: &Expr, step: &Expr| is_instant(&self.kind(time)) && self.may_have_days(step);
        let arguments = match sum.op {
            Operator::Plus if moves(&sum.left, &sum.right) => vec![*sum.left, *sum.right],
            Operator::Plus if moves(&sum.right, &sum.left) => vec![*sum.right, *sum.left],
            Operator::Minus if moves(&sum.left, &sum.right) => vec![*sum.left, Expr::Negative(sum.right)],
            _ => return Expr::BinaryExpr(sum),
        };
        self.call(functions::add(), arguments)
    }

    /// Makes a function of times work in the session's zone. `result` is the type of the call. `functions::local`
    /// converts an instant to its local time, `functions::instant` does the opposite, and `read` and `write` convert
    /// from and to text.
    fn rewrite_call(&self, mut call: ScalarFunction, result: &DataType) -> Expr {
        match (call.func.name(), &mut call.args[..]) {
            ("current_date" | "current_time", _) => {
                let now = datafusion::functions::datetime::now(self.options).call(Vec::new());
                return self.call(functions::local(), vec![now]);
            }
            ("date_trunc", _) if is_instant(result) => return self.call(functions::truncate(), call.args),

            // `TYPED_LIKE` gives quoted text the type of its second argument. For an instant, the text is read in the
            // session's zone.
            (TYPED_LIKE, [text, _]) if is_instant(result) => {
                return self.call(functions::read(), vec![std::mem::take(text)]);
            }
            ("pg_date_trunc" | "pg_to_timestamp", values) if is_instant(result) => {
                self.wrap_instants(values, functions::local);
                return self.call(functions::instant(), vec![Expr::ScalarFunction(call)]);
            }

            // The seconds since the epoch do not depend on the zone.
            ("date_part", [field, _]) if *field == lit("epoch") => {}
            ("date_part" | "pg_date_part" | "age" | "to_date" | "to_local_time", values) => {
                self.wrap_instants(values, functions::local)
            }
            ("concat" | "concat_ws" | "format" | "quote_literal", values) => {
                self.wrap_instants(values, functions::write)
            }
            ("timezone", [_, time]) if !is_instant(result) => self.make_instant(time),
            ("pg_to_char", [time, _])
                if matches!(self.kind(time), DataType::Date32 | DataType::Timestamp(_, Some(_))) =>
            {
                self.make_instant(time);
                call.args.push(self.zone_name());
            }
            ("pg_generate_series", [first, last, _]) if matches!(result, DataType::List(item) if is_instant(item.data_type())) =>
            {
                self.make_instant(first);
                self.make_instant(last);
                call.args.push(self.zone_name());
            }
            _ => {}
        }
        Expr::ScalarFunction(call)
    }

    fn rewrite(&self, mut expression: Expr) -> Result<Expr> {
        let kind = self.kind(&expression);
        match &mut expression {
            Expr::TryCast(cast) if is_instant(&kind) && self.kind(&cast.expr).is_string() => {
                self.wrap(&mut cast.expr, functions::try_read())
            }
            Expr::Cast(Cast { expr, .. }) | Expr::TryCast(TryCast { expr, .. }) => {
                self.prepare_cast(expr, &kind)
            }
            _ => {}
        }

        let rewritten = match expression {
            Expr::BinaryExpr(sum) => self.rewrite_sum(sum),
            Expr::ScalarFunction(call) => self.rewrite_call(call, &kind),
            other => return Ok(other),
        };

        // The functions have their own result types, and no expression may change its type here.
        if kind.is_temporal() { rewritten.cast_to(&kind, &self.schema) } else { Ok(rewritten) }
    }
}

impl LocalTimes {
    /// Notes each AT TIME ZONE that takes the timestamp of a record for a local time. No source can declare a
    /// `timestamptz`, so the user may have meant the opposite conversion.
    fn note_shifted_records(&self, plan: &LogicalPlan) -> Result<TreeNodeRecursion> {
        plan.apply_expressions(|expression| {
            expression.apply(|part| {
                if let Expr::ScalarFunction(call) = part
                    && let ("timezone", [Expr::Literal(name, _), time]) = (call.name(), &call.args[..])
                    && TimeZone::parse(&name.to_string()).is_some_and(|zone| !zone.is_utc())
                    && is_recorded(time, &plan.inputs())
                {
                    self.notes.add(Note::RecordedTimeAsLocal);
                }
                Ok(TreeNodeRecursion::Continue)
            })
        })
    }
}

impl AnalyzerRule for LocalTimes {
    fn analyze(&self, plan: LogicalPlan, options: &ConfigOptions) -> Result<LogicalPlan> {
        plan.apply_with_subqueries(|plan| self.note_shifted_records(plan))?;
        if self.zone.is_utc() {
            return Ok(plan);
        }

        plan.transform_up_with_subqueries(|plan| {
            let scope =
                Scope { rule: self, options, inputs: plan.inputs(), schema: merge_schema(&plan.inputs()) };
            let names = NamePreserver::new(&plan);
            let rewritten = plan.clone().map_expressions(|expression| {
                let name = names.save(&expression);
                let rewritten = expression.transform_up(|part| scope.rewrite(part).map(Transformed::yes))?;
                Ok(rewritten.update_data(|new| name.restore(new)))
            })?;
            rewritten.map_data(LogicalPlan::recompute_schema)
        })
        .data()
    }

    fn name(&self) -> &str {
        "local_times"
    }
}

/// Whether the quoted operands of an expression become instants.
fn takes_instants(expression: &Expr, schema: &DFSchema) -> bool {
    let has_zone = |value: &Expr| value.get_type(schema).is_ok_and(|kind| is_instant(&kind));
    match expression {
        Expr::BinaryExpr(binary) => {
            binary.op != Operator::StringConcat && (has_zone(&binary.left) || has_zone(&binary.right))
        }
        Expr::Between(between) => has_zone(&between.expr),
        Expr::InList(list) => has_zone(&list.expr),
        Expr::ScalarFunction(call) => {
            call.name() != "timezone"
                && call.args.iter().any(has_zone)
                && !expression.get_type(schema).is_ok_and(|kind| kind.is_string())
        }
        other => has_zone(other),
    }
}

/// Gives the quoted instants of a plain view an explicit offset. As in PostgreSQL, they then mean what they meant to
/// the view's creator, in any reader's zone.
pub(crate) fn pin_literals(plan: LogicalPlan, zone: &TimeZone) -> Result<LogicalPlan> {
    rewrite_expressions(plan, &|expression, schema| {
        if !takes_instants(&expression, schema) {
            return Ok(Transformed::no(expression));
        }
        expression.map_children(|operand| {
            match operand.as_literal().and_then(|value| functions::parse(value.try_as_str()??, zone)) {
                Some(instant) => Ok(Transformed::yes(lit(functions::show(instant, &TimeZone::default())?))),
                None => Ok(Transformed::no(operand)),
            }
        })
    })
}
