//! The operators and functions of `json` and `jsonb`, on text and on the nested values that the catalog calls `json`.
//!
//! A document is a struct around its text, so that no function takes it for text. `jsonb` differs only in that text's form.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::DFSchema;
use datafusion::functions::core::expr_fn::get_field;
use datafusion::functions_nested::expr_fn::array_element;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{Expr, ExprSchemable, ScalarUDF, lit};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use formats::codec::json::members;
use formats::data::decimal::Decimal;
use formats::data::value::Value;
use serde_json::value::RawValue;

use super::{Arguments, Definition, list_of, strict};
use crate::error::{Error, Result};
use crate::views::Type;

/// The only field of a document. No column has such a name.
pub(crate) const FIELD: &str = "\u{1}json";
const DEPTH_MAX: usize = 100;

pub(super) fn document_type() -> DataType {
    DataType::Struct(vec![Field::new(FIELD, DataType::Utf8, true)].into())
}

pub(crate) fn is_document(kind: &DataType) -> bool {
    matches!(kind, DataType::Struct(fields) if fields.len() == 1 && fields[0].name() == FIELD)
}

pub(super) fn document(text: &str) -> Value {
    Value::Struct([Value::text(text)].into())
}

pub(super) fn quoted(text: &str) -> String {
    serde_json::to_string(text).expect("any text is JSON")
}

/// One level of valid JSON.
enum Node<'a> {
    Object(Vec<(Cow<'a, str>, &'a str)>),
    Array(Vec<&'a str>),
    Scalar,
}

fn node(text: &str) -> Node<'_> {
    match text.as_bytes().first() {
        Some(b'{') => Node::Object(
            members(text).unwrap_or_default().into_iter().map(|(name, value)| (name, value.get())).collect(),
        ),
        Some(b'[') => Node::Array(
            serde_json::from_str::<Vec<&RawValue>>(text)
                .unwrap_or_default()
                .into_iter()
                .map(RawValue::get)
                .collect(),
        ),
        _ => Node::Scalar,
    }
}

/// Returns a JSON value as `->>` does: a string without its quotes, and JSON's null as SQL's.
fn unquoted(text: &str) -> Value {
    match text {
        "null" => Value::Null,
        _ => Value::text(serde_json::from_str::<String>(text).as_deref().unwrap_or(text)),
    }
}

/// Writes JSON as `jsonb` does, with keys sorted by length and then by bytes. With `trims_numbers`, which is for
/// comparisons, numbers also lose their trailing zeros.
fn normalized(text: &str, trims_numbers: bool, depth: usize) -> Result<String> {
    if depth > DEPTH_MAX {
        return Err(Error::new("54001", format!("jsonb can be nested {DEPTH_MAX} deep")));
    }

    let inner = |part| normalized(part, trims_numbers, depth + 1);
    Ok(match node(text) {
        Node::Array(items) => {
            format!("[{}]", items.into_iter().map(inner).collect::<Result<Vec<_>>>()?.join(", "))
        }
        Node::Object(members) => {
            let mut sorted = BTreeMap::new();
            sorted.extend(members.into_iter().map(|(name, value)| ((name.len(), name), value)));
            let members = sorted
                .into_iter()
                .map(|((_, name), value)| Ok(format!("{}: {}", quoted(&name), inner(value)?)));
            format!("{{{}}}", members.collect::<Result<Vec<_>>>()?.join(", "))
        }
        Node::Scalar if let Ok(string) = serde_json::from_str::<String>(text) => quoted(&string),
        Node::Scalar => match text.parse::<Decimal>().map(|number| number.to_string()) {
            Ok(number) if trims_numbers && number.contains('.') => {
                number.trim_end_matches('0').trim_end_matches('.').to_owned()
            }
            number => number.unwrap_or_else(|_| text.to_owned()),
        },
    })
}

/// Writes a value as JSON. A struct has a null for each field that its record lacks, so the null fields of a struct
/// are left out.
pub(super) fn of_value(kind: &Type, value: &Value) -> String {
    let member = |name: &str, kind, value| format!("{}: {}", quoted(name), of_value(kind, value));
    match (kind, value) {
        (Type::Struct(fields), Value::Struct(parts)) => {
            let present = fields.iter().zip(parts.iter()).filter(|(_, part)| !part.is_null());
            format!(
                "{{{}}}",
                Vec::from_iter(present.map(|((name, kind), part)| member(name, kind, part))).join(", ")
            )
        }
        (Type::Map(_, kind), Value::Map(entries)) => {
            let members =
                entries.iter().map(|(key, item)| member(&formats::data::cast::display(key), kind, item));
            format!("{{{}}}", Vec::from_iter(members).join(", "))
        }
        (Type::Array(kind), Value::Array(items)) => {
            format!("[{}]", Vec::from_iter(items.iter().map(|item| of_value(kind, item))).join(", "))
        }
        (_, Value::Double(number)) if number.is_finite() => number.to_string(),
        _ => {
            let mut text = String::new();
            crate::views::json::write(&mut text, kind, value);
            text
        }
    }
}

/// Returns the field of a struct that a JSON key means. The names of fields have lost the letter case that they had in
/// the records, so another case matches too.
fn field_name<'a>(names: impl Iterator<Item = &'a String> + Clone, key: &str) -> Option<&'a String> {
    names
        .clone()
        .find(|name| *name == key)
        .or_else(|| names.clone().find(|name| name.eq_ignore_ascii_case(key)))
}

/// Follows a key into a value of the type `kind`. Returns the name that the key has there, and the type of the part.
/// The part of a JSON document or of text has no known type, and gets `Null`.
fn step<'a>(kind: &'a Type, key: &'a str) -> (&'a str, &'a Type) {
    match kind {
        Type::Array(item) | Type::Map(_, item) => (key, item),
        Type::Struct(fields) => {
            let name = field_name(fields.iter().map(|(name, _)| name), key);
            fields
                .iter()
                .find(|field| Some(&field.0) == name)
                .map_or((key, &Type::Null), |(name, kind)| (name, kind))
        }
        _ => (key, &Type::Null),
    }
}

impl Arguments<'_> {
    /// Returns an argument as valid JSON text.
    fn json(&self, index: usize) -> Result<Cow<'_, str>> {
        match (&self.types[index], &self.values[index]) {
            (kind, Value::Struct(parts)) if kind.is_document() => {
                Ok(parts[0].as_str().unwrap_or("null").into())
            }
            (_, Value::String(text)) => match serde_json::from_str::<&RawValue>(text) {
                Ok(raw) => Ok(raw.get().into()),
                Err(error) => {
                    Err(Error::new("22P02", format!("invalid input syntax for type json: {error}")))
                }
            },
            (kind @ (Type::Struct(_) | Type::Map(..) | Type::Array(_)), value) => {
                Ok(of_value(kind, value).into())
            }
            _ => Err(self.mismatch()),
        }
    }

    /// Follows keys into the first argument. In a path, unlike after `->`, a key that is text can also be the index of
    /// an array.
    fn extract(&self, keys: &[Value], is_path: bool) -> Result<Value> {
        let whole = self.json(0)?;
        let mut text = &*whole;
        let mut kind = &self.types[0];

        for key in keys {
            let name;
            (name, kind) = step(kind, key.as_str().unwrap_or_default());
            let index = key.as_i64().or_else(|| name.parse().ok().filter(|_| is_path));
            let found = match (node(text), index) {
                (Node::Object(members), _) if key.as_str().is_some() => {
                    members.iter().rfind(|member| member.0 == name).map(|member| member.1)
                }
                (Node::Array(items), Some(index)) => {
                    items.get((if index < 0 { index + items.len() as i64 } else { index }) as usize).copied()
                }
                _ => None,
            };
            let Some(found) = found else { return Ok(Value::Null) };
            text = found;
        }
        Ok(document(text))
    }

    fn elements(&self, value: fn(&str) -> Value) -> Result<Value> {
        let text = self.json(0)?;
        let Node::Array(items) = node(&text) else {
            return Err(Error::new("22023", "the JSON value is not an array"));
        };
        Ok(Value::Array(items.into_iter().map(value).collect()))
    }
}

/// Whether `whole`, which has the type `kind`, contains `part` in the sense of `@>`. Both texts must be
/// [`normalized`].
fn contains(whole: &str, kind: &Type, part: &str) -> bool {
    match (node(whole), node(part)) {
        (Node::Object(members), Node::Object(wanted)) => wanted.iter().all(|(key, part)| {
            let (name, kind) = step(kind, key);
            members.iter().any(|member| member.0 == name && contains(member.1, kind, part))
        }),
        (Node::Array(items), Node::Array(wanted)) => {
            wanted.iter().all(|part| items.iter().any(|item| contains(item, step(kind, "").1, part)))
        }
        _ => whole == part,
    }
}

/// Computes `@>`.
fn containment(call: &Arguments<'_>) -> Result<Value> {
    let whole = normalized(&call.json(0)?, true, 0)?;
    let mut part = normalized(&call.json(1)?, true, 0)?;

    // At the top level only, an array also contains a bare scalar.
    if whole.starts_with('[') && matches!(node(&part), Node::Scalar) {
        part = format!("[{part}]");
    }
    Ok(Value::Boolean(contains(&whole, &call.types[0], &part)))
}

/// Computes the operator `?`.
fn exists(call: &Arguments<'_>) -> Result<Value> {
    let text = call.json(0)?;
    let (name, _) = step(&call.types[0], call.text(1)?);
    let is_name = |item: &str| serde_json::from_str::<String>(item).is_ok_and(|item| item == name);
    Ok(Value::Boolean(match node(&text) {
        Node::Object(members) => members.iter().any(|member| member.0 == name),
        Node::Array(items) => items.into_iter().any(is_name),
        Node::Scalar => is_name(&text),
    }))
}

fn type_name(call: &Arguments<'_>) -> Result<Value> {
    Ok(Value::text(match call.json(0)?.as_bytes().first() {
        Some(b'{') => "object",
        Some(b'[') => "array",
        Some(b'"') => "string",
        Some(b't' | b'f') => "boolean",
        Some(b'n') => "null",
        _ => "number",
    }))
}

fn keys(call: &Arguments<'_>) -> Result<Value> {
    let text = call.json(0)?;
    let Node::Object(members) = node(&text) else {
        return Err(Error::new("22023", "the JSON value is not an object"));
    };
    Ok(Value::Array(members.into_iter().map(|(name, _)| Value::text(name)).collect()))
}

/// Computes `json_array_length`. The result is null for anything but an array, as that of ksqlDB's function with this
/// name has always been.
fn array_length(call: &Arguments<'_>) -> Result<Value> {
    let text = call.json(0)?;
    Ok(if let Node::Array(items) = node(&text) { Value::Integer(items.len() as i32) } else { Value::Null })
}

/// Whether a type is a struct, a map or an array of those, which the catalog calls `json`. A cast to JSON leaves such
/// a value in its type, so that its keys still match in any letter case.
fn is_structured(kind: &DataType) -> bool {
    match kind {
        DataType::List(item) => is_structured(item.data_type()),
        DataType::Struct(_) => !is_document(kind),
        _ => matches!(kind, DataType::Map(..)),
    }
}

fn cast_type(kinds: &[DataType]) -> DataType {
    if is_structured(&kinds[0]) { kinds[0].clone() } else { document_type() }
}

fn cast(call: &Arguments<'_>, form: fn(&str) -> Result<String>) -> Result<Value> {
    Ok(if call.result.is_document() { document(&form(&call.json(0)?)?) } else { call.values[0].clone() })
}

fn elements_type(kinds: &[DataType]) -> DataType {
    if matches!(kinds[0], DataType::List(_)) && is_structured(&kinds[0]) {
        kinds[0].clone()
    } else {
        list_of(document_type())
    }
}

/// Returns the JSON functions, each with its name, its range of argument counts, its result type and its body. A
/// `strict` function returns null if an argument is null.
///
/// The flag of `normalized` also drops the trailing zeros of numbers, for comparisons, and its 0 is the starting
/// depth. The flag of `extract` says that the keys are a path, in which text can also index an array.
pub(super) fn definitions() -> Vec<Definition> {
    vec![
        strict("pg_json", 1..=1, cast_type, |call| cast(call, |text| Ok(text.to_owned()))),
        strict("pg_jsonb", 1..=1, cast_type, |call| cast(call, |text| normalized(text, false, 0))),
        strict("pg_json_out", 1..=1, |_| DataType::Utf8, |call| call.json(0).map(Value::text)),
        strict("pg_json_text", 1..=1, |_| DataType::Utf8, |call| Ok(unquoted(&call.json(0)?))),
        strict(
            "pg_json_canonical",
            1..=1,
            |_| DataType::Utf8,
            |call| normalized(&call.json(0)?, true, 0).map(Value::text),
        ),
        strict("pg_json_get", 2..=2, |_| document_type(), |call| call.extract(&call.values[1..], false)),
        strict(
            "pg_json_extract_path",
            2..=DEPTH_MAX,
            |_| document_type(),
            |call| call.extract(call.values[1].as_array().map_or(&call.values[1..], |path| path), true),
        ),
        strict("pg_json_contains", 2..=2, |_| DataType::Boolean, containment),
        strict("pg_json_exists", 2..=2, |_| DataType::Boolean, exists),
        strict("pg_json_typeof", 1..=1, |_| DataType::Utf8, type_name),
        strict("pg_json_array_length", 1..=1, |_| DataType::Int32, array_length),
        strict("pg_json_object_keys", 1..=1, |_| list_of(DataType::Utf8), keys),
        strict(
            "pg_json_array_elements_text",
            1..=1,
            |_| list_of(DataType::Utf8),
            |call| call.elements(unquoted),
        ),
        strict("pg_json_array_elements", 1..=1, elements_type, |call| {
            // A SQL array of nested values is already a list of its elements, and is returned as it is.
            if *call.result == call.types[0] { Ok(call.values[0].clone()) } else { call.elements(document) }
        }),
    ]
}

/// Returns a function of this module, for a rule to insert. The size limit is fixed, so this is only for functions
/// whose result is not much larger than their arguments.
pub(super) fn function(name: &str) -> &'static ScalarUDF {
    static ALL: LazyLock<BTreeMap<&str, Arc<ScalarUDF>>> = LazyLock::new(|| {
        definitions()
            .into_iter()
            .map(|definition| (definition.name, Arc::new(definition.build(1 << 30))))
            .collect()
    });
    &ALL[name]
}

pub(crate) fn call(name: &str, arguments: Vec<Expr>) -> Expr {
    function(name).call(arguments)
}

/// Returns the error for sorting JSON documents. The order of their text is not that of `jsonb`.
pub(crate) fn unordered() -> Error {
    Error::new("0A000", "JSON values have no order here: use ->> and a cast")
}

/// Returns direct access to a field of a struct or an element of an array, if the type and a constant key identify
/// that part.
fn typed_part(whole: &Expr, kind: &DataType, key: &Expr) -> Option<Expr> {
    match (kind, key.as_literal()?) {
        (DataType::Struct(fields), key) if !is_document(kind) => Some(get_field(
            whole.clone(),
            field_name(fields.iter().map(|field| field.name()), key.try_as_str()??)?.as_str(),
        )),
        (DataType::List(_), datafusion::common::ScalarValue::Int64(Some(index @ 0..))) => {
            Some(array_element(whole.clone(), lit(index.checked_add(1)?)))
        }
        _ => None,
    }
}

/// Whether an operand is a quoted JSON array or string.
fn is_json_literal(operand: &Expr) -> bool {
    let text = operand.as_literal().and_then(|literal| literal.try_as_str()?);
    text.is_some_and(|text| text.starts_with(['[', '"']))
}

/// Plans the JSON operators as calls of this module's functions.
#[derive(Debug)]
pub(crate) struct JsonOperators;

impl ExprPlanner for JsonOperators {
    /// Plans the JSON operators `->`, `->>`, `#>`, `#>>`, `?`, `@>` and `<@`, and compares documents by their
    /// canonical text. `Original` leaves an operator to the next planner, perhaps with changed operands.
    fn plan_binary_op(
        &self,
        mut raw: RawBinaryExpr,
        schema: &DFSchema,
    ) -> datafusion::common::Result<PlannerResult<RawBinaryExpr>> {
        use BinaryOperator::*;
        let is_json = |side: &Expr| side.get_type(schema).is_ok_and(|kind| is_document(&kind));
        if matches!(raw.op, Eq | NotEq) && (is_json(&raw.left) || is_json(&raw.right)) {
            let [left, right] = [raw.left, raw.right].map(|side| call("pg_json_canonical", vec![side]));
            return Ok(PlannerResult::Original(RawBinaryExpr { op: raw.op, left, right }));
        }

        if !matches!(raw.op, Arrow | LongArrow | HashArrow | HashLongArrow | Question | AtArrow | ArrowAt) {
            return Ok(PlannerResult::Original(raw));
        }
        if raw.op == ArrowAt {
            raw = RawBinaryExpr { op: AtArrow, left: raw.right, right: raw.left };
        }

        let RawBinaryExpr { op, left, right } = raw;
        let kind = left.get_type(schema)?;

        // `part` is direct access to a struct's field or an array's element, if a constant key identifies one. Where
        // it can, that replaces the detour through JSON text.
        let part = typed_part(&left, &kind, &right);
        let part_type =
            part.as_ref().map(|part| part.get_type(schema)).transpose()?.unwrap_or(DataType::Null);
        let is_text = matches!(op, LongArrow | HashLongArrow);

        let planned = match (op, part) {
            (Arrow, Some(part)) if is_structured(&part_type) => part,
            (LongArrow, Some(part)) if part_type.is_string() => return Ok(PlannerResult::Planned(part)),
            (Arrow | LongArrow, _) => call("pg_json_get", vec![left, right]),
            (HashArrow | HashLongArrow, _) => call("pg_json_extract_path", vec![left, right]),
            (Question, _) => call("pg_json_exists", vec![left, right]),
            // For SQL arrays, DataFusion's operator is used. In PostgreSQL no array contains a null, so the nulls of
            // the left array are removed.
            (op, _) if matches!(right.get_type(schema)?, DataType::List(_) | DataType::Null) => {
                let left = datafusion::functions_nested::expr_fn::array_compact(left);
                return Ok(PlannerResult::Original(RawBinaryExpr { op, left, right }));
            }
            _ if matches!(kind, DataType::List(_))
                && !is_structured(&kind)
                && !is_document(&right.get_type(schema)?)
                && !is_json_literal(&right) =>
            {
                return Err(
                    Error::new("42883", "write the other array of @> or <@ as ARRAY[…], or cast it").into()
                );
            }
            _ => call("pg_json_contains", vec![left, right]),
        };
        Ok(PlannerResult::Planned(if is_text { call("pg_json_text", vec![planned]) } else { planned }))
    }
}
