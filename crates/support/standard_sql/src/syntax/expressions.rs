//! Rewrites the expressions that DataFusion lacks, or gives another value or type than PostgreSQL.

use datafusion::sql::sqlparser::ast::{
    AccessExpr, ArrayElemTypeDef, BinaryOperator, CastKind, CharacterLength, DataType, ExactNumberInfo, Expr,
    Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, OrderBySort, Query, Select, SetExpr,
    Subscript, TableFactor, UnaryOperator, Value, VisitorMut, WindowType,
};

use super::parameters::{array_items, literal};
use super::{
    Flow, arguments, as_string, cast, column_name, flow, item_expression, last_name, normalized, null,
    query_template, string, take, template,
};
use crate::arithmetic::{AVERAGED, DIVISIBLE, NUMERIC, ROUNDED, ROUNDED_AVERAGE, WIDEN};
use crate::error::{Error, Result};
use crate::functions::PERCENTILE;
use crate::postgres::dates::long_unit;
use crate::postgres::json_builders;
use crate::session::Environment;

pub(super) struct Rewriter<'a> {
    pub(super) environment: &'a Environment,
    /// Whether the statement reads only the catalog.
    pub(super) is_catalog: bool,
}

/// Whether an identifier is a keyword that calls a function without parentheses.
fn is_session_value(value: &Expr) -> bool {
    matches!(value, Expr::Identifier(name)
        if name.quote_style.is_none() && ["current_schema", "current_role"].contains(&&*normalized(name)))
}

fn wrap(value: &mut Expr, text: &str) {
    *value = template(text, [take(value)]);
}

/// Wraps a value in a call of a conversion function, unless the value is a parameter.
fn convert(value: &mut Expr, function: &str) {
    // DataFusion infers the type of a parameter only from an operator.
    if !matches!(value, Expr::Value(literal) if matches!(literal.value, Value::Placeholder(_))) {
        wrap(value, &format!("{function}(_)"));
    }
}

/// Casts a small integer literal to INTEGER, in a place where that decides the type of a result. DataFusion makes all
/// integer literals BIGINT.
fn narrow(value: &mut Expr) {
    match value {
        Expr::Nested(inner) | Expr::UnaryOp { op: UnaryOperator::Minus, expr: inner } => narrow(inner),
        Expr::Value(literal) if matches!(&literal.value, Value::Number(digits, _) if digits.parse::<i32>().is_ok()) =>
        {
            *value = cast(take(value), DataType::Integer(None));
        }
        _ => {}
    }
}

/// The name of a type such as `regclass`, whose values are ids of catalog objects and are shown as their names.
fn reference_type(kind: &DataType) -> Option<&'static str> {
    let name = match kind {
        DataType::Regclass => return Some("regclass"),
        DataType::Custom(name, _) => last_name(name),
        _ => return None,
    };
    ["regtype", "regnamespace", "regproc"].into_iter().find(|known| *known == name)
}

/// Makes a value such as `oid::regclass` show the name of its object instead of the OID.
fn show_reference(value: &mut Expr) {
    match value {
        Expr::Nested(inner) => show_reference(inner),
        Expr::Function(call)
            if let name @ ("regclass" | "regtype" | "regnamespace") =
                last_name(&call.name).trim_start_matches("to_") =>
        {
            let function = format!("{name}out");
            convert(value, &function)
        }
        _ => {}
    }
}

/// Returns the replacement for a cast of `value` to `kind`, or `None` if DataFusion's cast is right. `template` parses
/// SQL, and puts the given expressions in the places of its underscores.
fn rewrite_cast(value: &mut Expr, kind: &DataType) -> Result<Option<Expr>> {
    Ok(Some(match kind {
        // A type such as `regclass` has the ids of catalog objects. A cast to it becomes a call of the function of the
        // same name.
        _ if let Some(name) = reference_type(kind) => template(&format!("{name}(_)"), [take(value)]),
        DataType::Varchar(Some(CharacterLength::IntegerLength { length, .. }))
        | DataType::CharacterVarying(Some(CharacterLength::IntegerLength { length, .. }))
        | DataType::Character(Some(CharacterLength::IntegerLength { length, .. }))
        | DataType::Char(Some(CharacterLength::IntegerLength { length, .. })) => {
            template(&format!("left(CAST(_ AS TEXT), {length})"), [take(value)])
        }
        DataType::Char(None) | DataType::Character(None) => {
            template("left(CAST(_ AS TEXT), 1)", [take(value)])
        }
        DataType::Timestamp(Some(digits @ ..6), zone) => {
            // The timestamp is rounded to its digits by adding half a step and then truncating.
            let step = 10_u32.pow(6 - *digits as u32);
            let exact = DataType::Timestamp(None, *zone);
            let time = rewrite_cast(value, &exact)?.unwrap_or_else(|| cast(take(value), exact.clone()));
            let rounded =
                format!("date_bin(INTERVAL '{step} microseconds', _ + INTERVAL '{} microseconds')", step / 2);
            cast(template(&rounded, [time]), exact)
        }
        DataType::JSON => template("pg_json(_)", [take(value)]),
        DataType::JSONB => template("pg_jsonb(_)", [take(value)]),
        _ if let Some(text) = as_string(value) => literal(text, kind)?,
        DataType::Uuid => template(&format!("{}(_)", crate::text_forms::UUID), [take(value)]),
        DataType::Numeric(ExactNumberInfo::None) | DataType::Decimal(ExactNumberInfo::None) => {
            template(&format!("{NUMERIC}(_)"), [take(value)])
        }

        // `oid::regclass::text` must give the object's name instead of its OID.
        DataType::Text | DataType::Varchar(None) => {
            show_reference(value);
            return Ok(None);
        }
        _ => return Ok(None),
    }))
}

/// Takes the elements of an array, if the statement lists them.
fn elements(array: &mut Expr) -> Result<Option<Vec<Expr>>> {
    Ok(match array {
        _ if let Some(text) = as_string(array) => {
            Some(array_items(text)?.into_iter().map(|item| item.map_or_else(null, string)).collect())
        }
        Expr::Nested(inner) => elements(inner)?,
        Expr::Array(listed) => Some(std::mem::take(&mut listed.elem)),
        Expr::Cast { expr, data_type: DataType::Array(ArrayElemTypeDef::SquareBracket(kind, _)), .. } => {
            elements(expr)?.map(|items| items.into_iter().map(|item| cast(item, (**kind).clone())).collect())
        }
        _ => None,
    })
}

/// Rewrites `= ANY` or `<> ALL` to IN or NOT IN, if the statement lists the elements of the array.
fn in_list(value: &mut Expr, array: &mut Expr, negated: bool) -> Result<Option<Expr>> {
    Ok(elements(array)?.map(|list| match list.is_empty() {
        true => Expr::value(Value::Boolean(negated)),
        false => Expr::InList { expr: take(value).into(), list, negated },
    }))
}

/// Returns EXTRACT of a field as a double. DataFusion's fields are whole numbers, so seconds and milliseconds are
/// computed from microseconds.
fn date_part(field: &str, value: Expr) -> Expr {
    if long_unit(field).is_some() {
        return template("pg_date_part(_, _)", [string(field), value]);
    }
    let (field, divisor) = match field.to_lowercase().trim_matches('\'').trim_end_matches('s') {
        "second" => (string("microsecond"), " / 1000000"),
        "millisecond" => (string("microsecond"), " / 1000"),
        other => (string(other), ""),
    };
    template(&format!("(CAST(date_part(_, _) AS FLOAT8){divisor})"), [field, value])
}

/// Whether a number is EXTRACT, or arithmetic on EXTRACT and literals. Such a number is a double here, and a decimal
/// in PostgreSQL.
fn is_extracted(number: &Expr) -> bool {
    use BinaryOperator::{Divide, Minus, Multiply, Plus};
    match number {
        Expr::Nested(inner) => is_extracted(inner),
        Expr::BinaryOp { left, op: Plus | Minus | Multiply | Divide, right } => match (&**left, &**right) {
            (Expr::Value(_), other) | (other, Expr::Value(_)) => is_extracted(other),
            _ => is_extracted(left) && is_extracted(right),
        },
        _ => matches!(number, Expr::Extract { .. }),
    }
}

/// Rewrites `percentile_disc` to an element of the sorted array of all values.
fn percentile_disc(call: &mut Function) -> Result<Expr> {
    let fraction = match &arguments(call)[..] {
        [Expr::Value(literal)] => literal.to_string(),
        _ => String::new(),
    };
    let (Ok(fraction @ 0.0..=1.0), [key], None, None) =
        (fraction.parse::<f64>(), &call.within_group[..], &call.filter, &call.over)
    else {
        return Err(Error::unsupported("percentile_disc with FILTER, or without a literal from 0 to 1,"));
    };

    let direction = if key.options.sort == Some(OrderBySort::Desc) { "DESC" } else { "ASC" };
    let text = format!(
        "array_element(array_agg(_ ORDER BY _ {direction} NULLS LAST), greatest(1, ceil({fraction} * count(_))::BIGINT))"
    );
    super::row_comparisons::check_copy(&key.expr)?;
    Ok(template(&text, [(); 3].map(|()| key.expr.clone())))
}

/// Rewrites `percentile_cont` to a function of the array of all values. DataFusion's own aggregate interpolates in
/// steps of a millionth.
fn percentile_cont(call: &mut Function) -> Result<Expr> {
    let keys = <[_; 1]>::try_from(std::mem::take(&mut call.within_group));
    let (Ok([key]), Ok([argument])) = (keys, <[_; 1]>::try_from(arguments(call))) else {
        return Err(Error::new("42809", "percentile_cont needs one fraction, and WITHIN GROUP with one key"));
    };

    let fraction = std::mem::replace(argument, cast(key.expr, DataType::Float8));
    call.name = vec![Ident::new("array_agg")].into();
    let mirror = if key.options.sort == Some(OrderBySort::Desc) { "1 - " } else { "" };
    Ok(template(
        &format!("{PERCENTILE}(_, {mirror}CAST(_ AS FLOAT8))"),
        [Expr::Function(call.clone()), fraction],
    ))
}

/// Refuses the parts of a call that DataFusion would ignore.
fn check_call(call: &Function) -> Result<()> {
    let is_row = |argument: &FunctionArg| {
        matches!(argument, FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(_)))
    };
    Err(Error::unsupported(match (&call.args, &call.over) {
        (FunctionArguments::List(list), _) if list.args.iter().any(is_row) => "a whole row as an argument",
        (_, Some(WindowType::WindowSpec(window))) if window.window_name.is_some() => {
            "extending a named window outside the SELECT list"
        }
        _ => return Ok(()),
    }))
}

/// Whether a regular expression may have several groups, of which one may take no part in a match.
fn may_skip_group(pattern: &str) -> bool {
    pattern.matches('(').count() > 1 && [")?", ")*", "){0", "|"].iter().any(|part| pattern.contains(part))
}

/// Whether an array is one of the vectors of `pg_index`, whose subscripts start at 0 in PostgreSQL.
fn counts_from_zero(array: &Expr) -> bool {
    column_name(array).is_some_and(|name| ["indkey", "indoption", "indclass"].contains(&&*name))
}

fn renamed(call: &Function, name: &str) -> Expr {
    Expr::Function(Function { name: vec![Ident::new(name)].into(), ..call.clone() })
}

/// Gives a quoted date, boolean or JSON value the type of another argument. DataFusion finds no common type for the two.
fn type_literals(values: &mut [&mut Expr]) {
    let is_small = |value: &Expr| value.to_string().len() < 200;
    // Text with an offset is left alone. A cast here would apply the offset, which a timestamp without a time zone
    // ignores.
    let is_local_time = |text: &str| {
        text.len() <= "2026-01-01 00:00:00".len()
            && text.matches(['+', '-']).count() == 2
            && crate::time_texts::parse_instant(text).is_some()
    };
    let has_type =
        |text: &str| is_local_time(text) || ["[]", "{}", "t", "f", "true", "false"].contains(&text);

    for index in 0..values.len() {
        if as_string(values[index]).is_some_and(has_type)
            && let Some(other) = values.iter().find(|value| as_string(value).is_none() && is_small(value))
        {
            *values[index] = template(
                &format!("{}(_, _)", crate::postgres::TYPED_LIKE),
                [values[index].clone(), (**other).clone()],
            );
        }
    }
}

/// Rewrites a call that builds JSON to the internal `function`. An aggregate becomes that function of the result of
/// `array_agg`.
fn build_json(call: &mut Function, function: &str) -> Result<Expr> {
    check_call(call)?;
    let name = last_name(&call.name);

    if function == json_builders::OBJECT_AGG {
        let [key, value] = &mut arguments(call)[..] else {
            return Err(Error::new("42883", format!("{name} takes a key and a value")));
        };
        let member = template("named_struct('key', _, 'value', _)", [take(key), take(value)]);
        if let FunctionArguments::List(list) = &mut call.args {
            list.args = vec![FunctionArg::Unnamed(member.into())];
        }
    }

    let built = if name.ends_with("_agg") {
        template(&format!("{function}(_)"), [renamed(call, "array_agg")])
    } else {
        renamed(call, function)
    };
    Ok(if name.contains("jsonb") { template("pg_jsonb(_)", [built]) } else { built })
}

/// Rewrites calls to the functions of [`crate::postgres`], where those have other names or arguments than
/// PostgreSQL's. Returns the call's replacement, or `None` if the call stays. A function that returns rows becomes
/// `unnest` of an array.
fn rewrite_added_call(call: &mut Function) -> Result<Option<Expr>> {
    let name = last_name(&call.name).replace("jsonb_", "json_");

    // `narrow` makes a small integer literal an INTEGER, as in PostgreSQL, where DataFusion would make it a BIGINT. A
    // quoted step is an interval.
    if name.trim_start_matches("pg_") == "generate_series" {
        arguments(call).into_iter().for_each(narrow);
        if let [_, _, step] = &mut arguments(call)[..]
            && as_string(step).is_some()
        {
            wrap(step, "CAST(_ AS INTERVAL)");
        }
    }

    if let Some(function) = super::row_functions::array_function(&name) {
        return Ok(Some(template("unnest(_)", [renamed(call, function)])));
    }
    if let Some(function) = json_builders::internal_name(&last_name(&call.name)) {
        return build_json(call, function).map(Some);
    }

    Ok(Some(match (&*name, &mut arguments(call)[..]) {
        ("_pg_expandarray", [array]) => template("unnest(pg_numbered(_))", [take(array)]),
        ("generate_subscripts", [array, dimension]) => {
            // Subscripts start at 1, except in the vectors of `pg_index`, where they start at 0.
            let first = i32::from(!counts_from_zero(array));
            let text =
                format!("unnest(pg_generate_series({first}::INT, (array_length(_, _) + {first} - 1)::INT))");
            template(&text, [take(array), take(dimension)])
        }
        ("age", [time]) => template("age(current_date, _)", [take(time)]),
        ("to_number", [_, pattern]) => {
            let scale = as_string(pattern)
                .map_or(Ok(crate::arithmetic::NUMERIC_SCALE as usize), crate::postgres::pattern_scale)?;
            template(&format!("CAST(_ AS NUMERIC(38, {scale}))"), [renamed(call, "pg_to_number")])
        }
        ("convert_from" | "json_typeof" | "json_extract_path" | "json_exists" | "json_array_length", _) => {
            renamed(call, &format!("pg_{name}"))
        }
        ("json_extract_path_text", _) => template("pg_json_text(_)", [renamed(call, "pg_json_extract_path")]),
        _ => return Ok(None),
    }))
}

/// Rewrites `ARRAY(query)` to a scalar subquery that aggregates the rows.
fn array_of_subquery(query: &mut Box<Query>) -> Expr {
    let all = query_template(
        "SELECT coalesce(array_agg(item), ARRAY[]) FROM (SELECT 1) AS items (item)",
        |select| {
            if let TableFactor::Derived { subquery, .. } = &mut select.from[0].relation {
                std::mem::swap(subquery, query);
            }
            super::clauses::keep_order(select);
        },
    );
    Expr::Subquery(all)
}

/// Gives a call DataFusion's name for its function, if that differs from PostgreSQL's `name`.
fn use_synonym(call: &mut Function, name: &str) {
    let synonym = match name {
        "every" => "bool_and",
        "variance" => "var_samp",
        "ceiling" => "ceil",
        "sign" => "signum",
        "array_remove" => "array_remove_all",
        "array_replace" => "array_replace_all",
        _ => return,
    };
    call.name = vec![Ident::new(synonym)].into();
}

/// Rewrites a call of one of DataFusion's functions. Returns its replacement, or `None` if the call stays, perhaps with changed arguments.
fn rewrite_call(call: &mut Function) -> Result<Option<Expr>> {
    let name = last_name(&call.name);
    check_call(call)?;
    match (&*name, &mut call.args) {
        ("array", FunctionArguments::Subquery(query)) => return Ok(Some(array_of_subquery(query))),
        ("percentile_cont", _) => return percentile_cont(call).map(Some),
        ("percentile_disc", _) => return percentile_disc(call).map(Some),
        _ => {}
    }

    // `result_type` is the type to which the call's result is cast, if it needs one. The conversions `WIDEN`,
    // `DIVISIBLE` and `AVERAGED` give an argument enough digits for a sum, a quotient and an average. `ROUNDED` and
    // `ROUNDED_AVERAGE` limit the digits of the result again.
    let result_type = match (&*name, &mut arguments(call)[..]) {
        ("sum", [value]) => {
            narrow(value);
            convert(value, WIDEN);
            None
        }
        ("log", [value]) => return Ok(Some(template("log10(CAST(_ AS FLOAT8))", [take(value)]))),
        ("round", [value, ..]) => {
            convert(value, DIVISIBLE);
            return Ok(Some(template(&format!("{ROUNDED}(_)"), [Expr::Function(call.clone())])));
        }
        ("avg" | "mean", [value]) => {
            convert(value, AVERAGED);
            return Ok(Some(template(&format!("{ROUNDED_AVERAGE}(_)"), [Expr::Function(call.clone())])));
        }
        ("to_timestamp", [seconds]) => {
            return Ok(Some(template(
                &format!("{}(CAST(_ AS FLOAT8))", crate::times::FROM_EPOCH),
                [take(seconds)],
            )));
        }
        ("median" | "log" | "ln" | "log10" | "sqrt" | "exp" | "power" | "pow", values) => {
            values.iter_mut().for_each(|value| **value = cast(take(value), DataType::Float8));
            None
        }

        // `type_literals` gives quoted text the type of another argument. `narrow` makes a small integer literal an
        // INTEGER, as in PostgreSQL, where DataFusion would make it a BIGINT.
        ("coalesce" | "nullif" | "greatest" | "least" | "abs" | "to_hex", values) => {
            type_literals(values);
            values.iter_mut().for_each(|value| narrow(value));
            None
        }
        ("to_char" | "to_date" | "to_timestamp", [_, _])
        | ("json_array_length", [_])
        | ("regexp_split_to_array", [_, _, _]) => {
            return Ok(Some(renamed(call, &format!("pg_{name}"))));
        }

        // DataFusion lacks the long units: decade, century and millennium.
        ("date_trunc", [unit, _]) if as_string(unit).and_then(long_unit).is_some() => {
            return Ok(Some(renamed(call, "pg_date_trunc")));
        }

        // PostgreSQL pads Base64, which DataFusion does only under this name.
        ("encode", [_, format]) if as_string(format) == Some("base64") => {
            **format = string("base64pad");
            None
        }
        ("array_remove", [array, item]) if **item == null() => {
            return Ok(Some(template("array_compact(_)", [take(array)])));
        }
        ("date_part", [field, value]) if let Some(field) = as_string(field) => {
            return Ok(Some(date_part(field, take(value))));
        }
        ("regexp_replace", [_, _, replacement, ..]) => {
            // Only a backslash is special in PostgreSQL's replacement text, whereas DataFusion also expands `$`.
            wrap(replacement, r"replace(replace(replace(_, '$', '$$'), '\\', '\${none}'), '\&', '${0}')");
            None
        }
        // DataFusion leaves out a group that has not matched, which shifts the others.
        ("regexp_match", [_, pattern, ..]) if as_string(pattern).is_none_or(may_skip_group) => {
            return Ok(Some(template("array_element(_, 1)", [renamed(call, "pg_regexp_matches")])));
        }
        ("mod", [a, b]) => return Ok(Some(template("(_ % _)", [take(a), take(b)]))),

        // An empty array has the length null in PostgreSQL.
        ("array_length", _) => {
            return Ok(Some(template("nullif(_::INT, 0::INT)", [Expr::Function(call.clone())])));
        }
        ("date", [value]) => return Ok(Some(cast(take(value), DataType::Date))),
        ("localtimestamp", []) => return Ok(Some(template("CAST(now() AS TIMESTAMP)", []))),
        ("row_number" | "rank" | "dense_rank" | "approx_distinct", _) => Some(DataType::BigInt(None)),
        ("ntile" | "cardinality" | "array_position", _) => Some(DataType::Integer(None)),
        _ => None,
    };

    use_synonym(call, &name);
    Ok(result_type.map(|kind| cast(Expr::Function(call.clone()), kind)))
}

/// Marks the values of the recursive term of WITH, so that they are cast to the types of the first term unless that would round them.
/// A term that does not read its own query (`is_recursive`) is one side of an ordinary UNION, which needs to see its types.
fn mark_recursive_term(term: &mut SetExpr, is_recursive: bool) {
    match term {
        SetExpr::Query(inner) => mark_recursive_term(&mut inner.body, is_recursive),
        SetExpr::Select(select) => {
            for value in select.projection.iter_mut().filter_map(item_expression) {
                convert(value, crate::coercion::UNROUNDED);
                if is_recursive {
                    convert(value, crate::coercion::UNTYPED);
                }
            }
        }
        _ => {}
    }
}

/// Whether a term reads a table, or a query of WITH, by this unqualified name.
fn reads_table(term: &SetExpr, name: &str) -> bool {
    let found = datafusion::sql::sqlparser::ast::visit_relations(term, |relation| match &relation.0[..] {
        [only] if only.as_ident().is_some_and(|ident| ident.value.eq_ignore_ascii_case(name)) => {
            std::ops::ControlFlow::Break(())
        }
        _ => std::ops::ControlFlow::Continue(()),
    });
    found.is_break()
}

/// Drivers write `OPERATOR(pg_catalog.=)` for `=`, so that no operator of another schema is chosen.
fn operator_named(name: &str) -> Option<BinaryOperator> {
    use BinaryOperator::*;
    let comparisons = [Eq, NotEq, Lt, LtEq, Gt, GtEq];
    let arithmetic = [Plus, Minus, Multiply, Divide, Modulo, PGExp, BitwiseAnd, BitwiseOr, StringConcat];
    let likes = [PGLikeMatch, PGILikeMatch, PGNotLikeMatch, PGNotILikeMatch];
    let regexes = [PGRegexMatch, PGRegexIMatch, PGRegexNotMatch, PGRegexNotIMatch];
    let containers = [Arrow, LongArrow, HashArrow, HashLongArrow, AtArrow, ArrowAt, PGOverlap];
    let mut known = comparisons.into_iter().chain(arithmetic).chain(likes).chain(regexes).chain(containers);
    known.find(|operator| operator.to_string() == name)
}

impl Rewriter<'_> {
    /// Rewrites a binary operator or its operands. Returns a replacement for the whole expression, if it needs one.
    fn operator(&self, left: &mut Expr, operator: &mut BinaryOperator, right: &mut Expr) -> Option<Expr> {
        use BinaryOperator::*;
        if let PGCustomBinaryOperator(name) = operator {
            *operator = operator_named(name.last()?)?;
        }

        match operator {
            // `narrow` makes a small integer literal an INTEGER, as in PostgreSQL, where DataFusion would make it a
            // BIGINT.
            Plus | Minus | Multiply | Divide | Modulo => [left, right].into_iter().for_each(narrow),

            // The quoted path of `#>` or `#>>`, such as `'{a,b}'`, becomes an array of keys. Any other operand stays
            // unchanged.
            HashArrow | HashLongArrow => {
                let elem = array_items(as_string(right)?)
                    .ok()?
                    .into_iter()
                    .map(|key| key.map_or_else(null, string))
                    .collect();
                *right = Expr::Array(datafusion::sql::sqlparser::ast::Array { elem, named: true });
            }
            PGExp => {
                return Some(template(
                    "power(CAST(_ AS FLOAT8), CAST(_ AS FLOAT8))",
                    [take(left), take(right)],
                ));
            }
            PGLikeMatch => return Some(template("_ LIKE _", [take(left), take(right)])),
            PGILikeMatch => return Some(template("_ ILIKE _", [take(left), take(right)])),
            PGNotLikeMatch => return Some(template("_ NOT LIKE _", [take(left), take(right)])),
            PGNotILikeMatch => return Some(template("_ NOT ILIKE _", [take(left), take(right)])),
            // The catalog has the names of functions in place of their ids.
            Eq | NotEq if self.is_catalog && ["typreceive", "typsend"].contains(&&*column_name(left)?) => {
                convert(right, "regproc")
            }
            _ => {}
        }
        None
    }

    fn call(&self, call: &mut Function) -> Result<Option<Expr>> {
        let name = last_name(&call.name);
        let is_callers = self.environment.functions.contains_key(&name);

        // `round` and `trunc` keep their literals, because the type of a rounded decimal depends on a literal.
        if is_callers && !["round", "trunc"].contains(&&*name) {
            arguments(call).into_iter().for_each(narrow);
        }

        // A function of the caller takes precedence over an added one of the same name, except for `generate_series`.
        if (!is_callers || name == "generate_series")
            && let Some(added) = rewrite_added_call(call)?
        {
            return Ok(Some(added));
        }
        rewrite_call(call)
    }

    /// Rewrites the subscripts, slices and field names that follow `root`.
    fn accesses(&self, root: &Expr, access_chain: &mut [AccessExpr]) {
        if self.is_catalog
            && let [before @ .., AccessExpr::Subscript(Subscript::Index { index })] = access_chain
        {
            let array = if let Some(AccessExpr::Dot(column)) = before.last() { column } else { root };
            if counts_from_zero(array) {
                wrap(index, "_ + 1");
            }
        }

        // The names before the first subscript of `t.a[1].b` are those of a column.
        let is_column = matches!(root, Expr::Identifier(_));
        for step in access_chain.iter_mut().skip_while(|step| is_column && matches!(step, AccessExpr::Dot(_)))
        {
            if let AccessExpr::Subscript(Subscript::Slice { lower_bound, upper_bound, .. }) = step {
                lower_bound.get_or_insert_with(|| template("1", []));
                upper_bound.get_or_insert_with(|| template(&i32::MAX.to_string(), []));
            }
            if let AccessExpr::Dot(Expr::Identifier(field)) = step {
                *step = AccessExpr::Dot(string(normalized(field)));
            }
        }
    }

    /// Rewrites one expression, whose operands have been rewritten. An arm yields `None` if the expression stays,
    /// perhaps with changed operands. The flag of `in_list` chooses NOT IN.
    fn rewrite(&self, expression: &mut Expr) -> Result<()> {
        let new = match expression {
            // `current_schema` and `current_role` are functions that are written without parentheses.
            _ if is_session_value(expression) => Some(template(&format!("{expression}()"), [])),
            _ if let Some(fields) = super::row_comparisons::compare_rows(expression)? => Some(fields),
            Expr::Function(call) => self.call(call)?,
            Expr::Like { pattern, escape_char, .. } | Expr::ILike { pattern, escape_char, .. } => {
                if let Some(escape) = escape_char.take() {
                    **pattern = template("like_escape(_, _)", [take(pattern), *escape]);
                }
                None
            }
            Expr::Substring {
                expr,
                substring_from: Some(pattern),
                substring_for: None,
                shorthand: false,
                ..
            } if as_string(pattern).is_some() => {
                Some(template("pg_substring(_, _)", [take(expr), take(pattern)]))
            }
            Expr::Value(number)
                if let Value::Number(text, _) = &number.value
                    && has_large_exponent(text) =>
            {
                Some(large_number(text)?)
            }

            // Arrow cannot read an interval such as `1:30:00`, so that is written in words.
            Expr::Interval(interval)
                if interval.leading_field.is_none()
                    && let Some(text) = as_string(&interval.value) =>
            {
                *interval.value = string(crate::times::interval_in_words(text));
                None
            }
            Expr::AtTimeZone { timestamp, time_zone } => {
                Some(template("timezone(_, _)", [take(time_zone), take(timestamp)]))
            }
            Expr::BinaryOp { left, op, right } => self.operator(left, op, right),
            Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr, data_type, .. } => {
                rewrite_cast(expr, data_type)?
            }
            Expr::TypedString(typed) => {
                rewrite_cast(&mut Expr::Value(typed.value.clone()), &typed.data_type)?
            }
            // DataFusion's ANY ignores the nulls of an array, so ANY becomes IN, or the negation of an ALL.
            Expr::AnyOp { left, compare_op: BinaryOperator::Eq, right, .. }
                if !matches!(**right, Expr::Subquery(_)) =>
            {
                in_list(left, right, false)?
                    .or_else(|| Some(template("NOT (_ <> ALL (_))", [take(left), take(right)])))
            }
            Expr::AnyOp { left, compare_op, right, .. } if !matches!(**right, Expr::Subquery(_)) => {
                any_as_negated_all(left, compare_op, right)
            }
            Expr::Substring { substring_from: Some(start), .. } if as_string(start).is_some() => {
                return Err(Error::unsupported("substring with a pattern and an escape character"));
            }
            Expr::AllOp { left, compare_op: BinaryOperator::NotEq, right } => in_list(left, right, true)?,
            Expr::Extract { field, expr, .. } => Some(date_part(&field.to_string(), take(expr))),

            // Text is always compared by its bytes, which is what these three collations mean here.
            Expr::Collate { expr, collation }
                if ["default", "C", "POSIX"].contains(&&*last_name(collation)) =>
            {
                Some(take(expr))
            }
            Expr::Collate { collation, .. } => {
                return Err(Error::unsupported(format!("the collation {collation}")));
            }
            Expr::SimilarTo { .. } => return Err(Error::unsupported("SIMILAR TO")),
            Expr::Case { conditions, else_result, .. } => {
                conditions
                    .iter_mut()
                    .map(|when| &mut when.result)
                    .chain(else_result.as_deref_mut())
                    .for_each(narrow);
                None
            }
            Expr::CompoundFieldAccess { root, access_chain } => {
                self.accesses(root, access_chain);
                None
            }
            Expr::Array(array) => {
                array.elem.iter_mut().for_each(narrow);
                None
            }
            _ => None,
        };
        if let Some(new) = new {
            *expression = new;
        }
        Ok(())
    }
}

/// Whether a numeric literal has an exponent outside -15 to 15.
fn has_large_exponent(text: &str) -> bool {
    text.split_once(['e', 'E']).is_some_and(|(_, exponent)| !matches!(exponent.parse(), Ok(-15..=15)))
}

/// Returns the literal for a number with a large exponent. Most such numbers become doubles, because no decimal has
/// their range.
fn large_number(text: &str) -> Result<Expr> {
    let is_exact = text.parse().is_ok_and(|number| (1e15..1e28).contains(&number));
    literal(text, &if is_exact { DataType::Numeric(ExactNumberInfo::None) } else { DataType::Float8 })
}

/// Rewrites `left op ANY (right)` as the negation of an ALL. Returns `None` if the operator has no known opposite.
fn any_as_negated_all(left: &mut Expr, compare_op: &BinaryOperator, right: &mut Expr) -> Option<Expr> {
    let opposites = [("<>", "="), ("<", ">="), ("<=", ">"), (">", "<="), (">=", "<")];
    let (_, opposite) = opposites.iter().find(|(symbol, _)| *symbol == compare_op.to_string())?;
    Some(template(&format!("NOT (_ {opposite} ALL (_))"), [take(left), take(right)]))
}

impl VisitorMut for Rewriter<'_> {
    type Break = Error;

    fn pre_visit_expr(&mut self, expression: &mut Expr) -> Flow {
        use DataType::{BigInt, Int, Int2, Int4, Int8, Integer, SmallInt};
        // The result of EXTRACT is rounded first, because the cast of a double would round a half to the even number.
        if let Expr::Cast {
            expr,
            data_type: SmallInt(_) | Int(_) | Integer(_) | BigInt(_) | Int2(_) | Int4(_) | Int8(_),
            ..
        } = expression
            && is_extracted(expr)
        {
            wrap(expr, "round(_)");
        }
        Flow::Continue(())
    }

    fn post_visit_expr(&mut self, expression: &mut Expr) -> Flow {
        flow(self.rewrite(expression))
    }

    fn post_visit_select(&mut self, select: &mut Select) -> Flow {
        for value in select.projection.iter_mut().filter_map(item_expression) {
            narrow(value);
            show_reference(value);
        }
        Flow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> Flow {
        for named in query.with.iter_mut().filter(|with| with.recursive).flat_map(|with| &mut with.cte_tables)
        {
            if let SetExpr::SetOperation { right, .. } = &mut *named.query.body {
                let is_recursive = reads_table(right, &named.alias.name.value);
                mark_recursive_term(right, is_recursive);
            }
        }

        if let SetExpr::Values(values) = &mut *query.body {
            for value in values.rows.iter_mut().flat_map(|row| row.iter_mut()) {
                let is_literal = matches!(value, Expr::Value(_));
                narrow(value);
                if !is_literal {
                    convert(value, crate::coercion::UNROUNDED);
                }
            }
        }
        Flow::Continue(())
    }
}
