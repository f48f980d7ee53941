//! Limits the functions whose result can be far larger than their arguments. DataFusion's memory pool does not count values.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::array::{Array, AsArray};
use datafusion::arrow::compute::kernels::length::length;
use datafusion::arrow::datatypes::{DataType, FieldRef, Int64Type};
use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, LogicalPlan, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature,
};
use datafusion::optimizer::AnalyzerRule;

use crate::arithmetic::rewrite_expressions;
use crate::error::Error;
use crate::functions::columnar;
use crate::values::cast;

/// DataFusion's functions that are left out. Each can build values of any size, and PostgreSQL has no such scalar
/// function.
const REMOVED: [&str; 6] =
    ["array_repeat", "array_resize", "range", "generate_series", "arrow_cast", "arrow_try_cast"];

/// Returns the estimate for the bytes of a function's result, if the function needs a limit. The estimate gets the
/// size of each argument: the length of a string or array, or the value of an integer.
fn estimator(name: &str) -> Option<fn(&[usize]) -> usize> {
    Some(match name {
        "repeat" | "array_to_string" => |sizes| sizes[0].saturating_mul(sizes[1]),
        "lpad" | "rpad" => |sizes| sizes[1],
        "replace" => |sizes| (sizes[0] / sizes[1].max(1)).saturating_mul(sizes[2]),
        "regexp_replace" => {
            |sizes| if sizes.len() > 3 { sizes[0].saturating_mul(sizes[2]) } else { sizes[0] }
        }
        "encode" => |sizes| 2 * sizes[0],
        "concat" => |sizes| sizes.iter().fold(0, |total, size| size.saturating_add(total)),
        "concat_ws" => {
            |sizes| sizes.iter().fold(0, |total, size| size.saturating_add(total).saturating_add(sizes[0]))
        }
        _ => return None,
    })
}

pub(crate) fn check(name: &str, bytes: usize, bytes_max: usize) -> crate::Result<()> {
    if bytes <= bytes_max {
        return Ok(());
    }
    Err(Error::new(
        Error::INSUFFICIENT_RESOURCES,
        format!("the results of {name} need more than {bytes_max} bytes"),
    ))
}

/// Returns the size of an argument for [`estimator`]: one size for a constant, or else one for each row.
fn sizes(argument: &ColumnarValue) -> Result<Vec<usize>> {
    let array = argument.to_array(1)?;
    let numbers = if array.data_type().is_integer() { Ok(array) } else { length(&array) };
    let Ok(numbers) = numbers else { return Ok(vec![0]) };
    let numbers = cast(&numbers, &DataType::Int64)?;
    Ok(numbers.as_primitive::<Int64Type>().iter().map(|size| size.unwrap_or(0).max(0) as usize).collect())
}

/// A function that fails if the results of one batch are estimated to need more than so many bytes.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Bounded(Arc<ScalarUDF>, usize);

impl ScalarUDFImpl for Bounded {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn coerce_types(&self, kinds: &[DataType]) -> Result<Vec<DataType>> {
        self.0.coerce_types(kinds)
    }

    fn return_type(&self, kinds: &[DataType]) -> Result<DataType> {
        self.0.return_type(kinds)
    }

    fn return_field_from_args(&self, arguments: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        self.0.return_field_from_args(arguments)
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let estimate = estimator(self.name()).expect("only such functions are wrapped");
        let columns = call.args.iter().map(sizes).collect::<Result<Vec<_>>>()?;

        let mut row = Vec::new();
        let mut total = 0;
        for index in 0..call.number_rows {
            row.clear();
            row.extend(columns.iter().map(|column| column[index.min(column.len() - 1)]));
            total = estimate(&row).saturating_add(total);
        }

        check(self.name(), total, self.1)?;
        self.0.invoke_with_args(call)
    }
}

/// Removes the functions that cannot be limited, and puts a limit on those that have an [`estimator`].
pub(crate) fn bounded(mut functions: Vec<Arc<ScalarUDF>>, bytes_max: usize) -> Vec<Arc<ScalarUDF>> {
    functions.retain(|function| !REMOVED.contains(&function.name()));
    for function in functions.iter_mut().filter(|function| estimator(function.name()).is_some()) {
        *function = Arc::new(ScalarUDF::new_from_impl(Bounded(function.clone(), bytes_max)));
    }
    functions
}

/// Returns a function that passes its argument on, and fails if the argument is too large.
pub(crate) fn bounded_value(bytes_max: usize) -> ScalarUDF {
    columnar(
        "bounded",
        1,
        |kinds| kinds[0].clone(),
        move |mut call| {
            let bytes = match &call.args[0] {
                ColumnarValue::Array(array) => array.get_buffer_memory_size(),
                ColumnarValue::Scalar(value) => value.size().saturating_mul(call.number_rows),
            };
            check("a concatenation", bytes, bytes_max)?;
            Ok(call.args.swap_remove(0))
        },
    )
}

/// The rule that checks the size of each concatenation and array constructor. These can double a value in each of many
/// nested subqueries.
#[derive(Debug)]
pub(crate) struct BoundedConcatenation(pub(crate) usize);

impl AnalyzerRule for BoundedConcatenation {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let checked = bounded_value(self.0);
        rewrite_expressions(plan, &|expression, _| {
            let grows = match &expression {
                Expr::BinaryExpr(BinaryExpr { op, .. }) => *op == Operator::StringConcat,
                Expr::ScalarFunction(call) => {
                    ["array_concat", "make_array", "overlay"].contains(&call.name())
                }
                _ => false,
            };
            Ok(if grows {
                Transformed::yes(checked.call(vec![expression]))
            } else {
                Transformed::no(expression)
            })
        })
    }

    fn name(&self) -> &str {
        "bounded_concatenation"
    }
}

/// Returns how many operators each computed column would have if the optimizer put the definitions of its operands in
/// their places. Fails for a column that has doubled too often in that way.
pub(crate) fn inlined_sizes(plan: &LogicalPlan) -> Result<BTreeMap<String, usize>> {
    const SIZE_MAX: usize = 100_000;
    plan.apply_subqueries(|inner| inlined_sizes(inner).map(|_| TreeNodeRecursion::Continue))?;

    let mut below = BTreeMap::new();
    let inputs =
        if let LogicalPlan::Subquery(nested) = plan { vec![&*nested.subquery] } else { plan.inputs() };
    for input in inputs {
        for (name, size) in inlined_sizes(input)? {
            below.entry(name).and_modify(|known| *known = size.max(*known)).or_insert(size);
        }
    }

    let LogicalPlan::Projection(projection) = plan else { return Ok(below) };
    let mut sizes = BTreeMap::new();
    for (expression, field) in projection.expr.iter().zip(plan.schema().fields()) {
        let mut size = 0;
        expression.apply(|part| {
            size += part.try_as_col().and_then(|column| below.get(&column.name)).unwrap_or(&1);
            Ok(TreeNodeRecursion::Continue)
        })?;
        if size > SIZE_MAX {
            return Err(Error::too_complex(SIZE_MAX, "operators in the definition of a column").into());
        }
        sizes.insert(field.name().clone(), size);
    }
    Ok(sizes)
}

/// Fails if a plan has too many operators. Each use of a plain view is a copy of its plan, so views on views can
/// double a plan many times.
pub(crate) fn check_operators(plan: &LogicalPlan) -> Result<()> {
    const OPERATORS_MAX: usize = 5000;
    let mut count = 0;
    plan.apply_with_subqueries(|_| {
        count += 1;
        if count > OPERATORS_MAX {
            return Err(Error::too_complex(OPERATORS_MAX, "operators").into());
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(())
}
