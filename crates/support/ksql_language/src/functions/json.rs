//! Functions of JSON strings. Parts of a document are copied as text, so that numbers keep their digits.

use formats::codec::json;
use serde::Deserialize;
use serde::de::{MapAccess, Visitor};
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::{Call, Function, f, map, n, text_array};
use crate::budget;
use crate::data::value::Value;
use crate::error::EvaluationError;

pub(super) const FUNCTIONS: &[Function] = &[
    f(
        "EXTRACTJSONFIELD",
        "(STRING, STRING) -> STRING",
        "The value at a path such as $.address.lines[0].",
        |call| {
            let document: &RawValue = parse(call.text(0))?;
            at_path(document, call.text(1))?.map_or(Ok(Value::Null), plain)
        },
    ),
    n("IS_JSON_STRING", "(STRING) -> BOOLEAN", "Whether the text is JSON.", |call| {
        Ok(Value::Boolean(call.arguments[0].as_str().is_some_and(|text| read(text).is_ok())))
    }),
    n("JSON_ARRAY_CONTAINS", "(STRING, T) -> BOOLEAN", "Whether the JSON array has the value.", |call| {
        let Some(text) = call.arguments[0].as_str() else { return Ok(Value::Null) };
        budget::reserve(budget::decoded_json_size(text.as_bytes()))?;
        let Ok(Json::Array(items)) = parse(text) else { return Ok(Value::Boolean(false)) };
        let Some(kind) = &call.kinds[1] else { return Ok(Value::Boolean(items.contains(&Json::Null))) };
        budget::reserve_value(&call.arguments[1], kind)?;
        Ok(Value::Boolean(items.contains(&json::to_json(&call.arguments[1], kind))))
    }),
    f("JSON_ARRAY_LENGTH", "(STRING) -> INT", "How many items the JSON array has.", |call| {
        let Json::Array(items) = read(call.text(0))? else { return Ok(Value::Null) };
        Ok(Value::Integer(items.len() as i32))
    }),
    f(
        "JSON_CONCAT",
        "(STRING...) -> STRING",
        "Merges JSON objects, or concatenates other values as an array.",
        concat,
    ),
    f("JSON_ITEMS", "(STRING) -> ARRAY<STRING>", "The items of the JSON array, each as text.", |call| {
        text_array(items(document(call.text(0))?).ok_or("it is not a JSON array")?.into_iter().map(compact))
    }),
    f("JSON_KEYS", "(STRING) -> ARRAY<STRING>", "The names of the JSON object's fields.", |call| {
        let Json::Object(fields) = read(call.text(0))? else { return Ok(Value::Null) };
        text_array(fields.keys())
    }),
    f(
        "JSON_RECORDS",
        "(STRING) -> MAP<STRING, STRING>",
        "The fields of the JSON object, each as text.",
        |call| {
            let Some(fields) = fields(document(call.text(0))?) else { return Ok(Value::Null) };
            let entries = fields.into_iter().map(|(name, value)| Ok((Value::text(name), plain(value)?)));
            Ok(map(entries.collect::<Result<Vec<_>, EvaluationError>>()?))
        },
    ),
    n("TO_JSON_STRING", "(T) -> STRING", "Any value as JSON.", |call| {
        let Some(kind) = call.kinds[0].clone() else { return Ok(Value::text("null")) };
        budget::reserve_value(&call.arguments[0], &kind)?;
        let mut text = String::new();
        json::write_value(&mut text, &call.arguments[0], &kind, true);
        Ok(Value::text(text))
    }),
];

/// Builds the tree of a document, which can be fifty times the size of its text.
fn read(text: &str) -> Result<Json, EvaluationError> {
    budget::reserve(budget::decoded_json_size(text.as_bytes()))?;
    parse(text)
}

fn parse<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, EvaluationError> {
    serde_json::from_str(text).map_err(|error| EvaluationError::new(format!("Invalid JSON format: {error}")))
}

/// Validates a document, and reserves the memory for splitting it into its items or fields.
fn document(text: &str) -> Result<&RawValue, EvaluationError> {
    budget::reserve(budget::decoded_json_size(text.as_bytes()))?;
    parse(text)
}

fn items(value: &RawValue) -> Option<Vec<&RawValue>> {
    serde_json::from_str(value.get()).ok()
}

/// The fields of an object, in their order.
fn fields(value: &RawValue) -> Option<Vec<(String, &RawValue)>> {
    struct Fields;
    impl<'a> Visitor<'a> for Fields {
        type Value = Vec<(String, &'a RawValue)>;

        fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            formatter.write_str("an object")
        }

        fn visit_map<A: MapAccess<'a>>(self, mut access: A) -> Result<Self::Value, A::Error> {
            std::iter::from_fn(|| access.next_entry().transpose()).collect()
        }
    }
    serde::Deserializer::deserialize_map(value, Fields).ok()
}

/// Removes the whitespace outside strings.
fn compact(value: &RawValue) -> String {
    let (mut in_string, mut is_escaped) = (false, false);
    let is_kept = |c: &char| {
        in_string ^= *c == '"' && !is_escaped;
        is_escaped = *c == '\\' && !is_escaped;
        in_string || !c.is_ascii_whitespace()
    };
    value.get().chars().filter(is_kept).collect()
}

/// Returns a JSON string without its quotes, and any other value as JSON text.
fn plain(value: &RawValue) -> Result<Value, EvaluationError> {
    Ok(match value.get() {
        "null" => Value::Null,
        text if text.starts_with('"') => Value::text(parse::<String>(text)?),
        _ => Value::text(compact(value)),
    })
}

/// Splits a path into its steps: `.name`, `[0]`, `[name]`, `["name"]` or `['name']`.
fn steps(path: &str) -> Option<Vec<String>> {
    let (mut rest, mut steps) = (path.strip_prefix('$')?, Vec::new());
    // Wildcards, slices and filters select several values, and are not supported.
    let name = |text: &str| (!text.is_empty() && !text.contains(['*', '?', ']'])).then(|| text.to_owned());
    while !rest.is_empty() {
        let (step, after) = if let Some(text) = rest.strip_prefix('.') {
            let (step, after) = text.split_at(text.find(['.', '[']).unwrap_or(text.len()));
            (name(step)?, after)
        } else if let Some(text) = rest.strip_prefix("['") {
            text.split_once("']").map(|(step, after)| (step.to_owned(), after))?
        } else if rest.starts_with("[\"") {
            let mut strings = serde_json::Deserializer::from_str(&rest[1..]).into_iter::<String>();
            (strings.next()?.ok()?, rest[1 + strings.byte_offset()..].strip_prefix(']')?)
        } else {
            let (step, after) = rest.strip_prefix('[')?.split_once(']')?;
            (name(step).filter(|step| !step.contains([':', ',']))?, after)
        };

        budget::reserve(steps.len() * budget::ITEM).ok()?;
        steps.push(step);
        rest = after;
    }
    Some(steps)
}

fn at_path<'a>(mut value: &'a RawValue, path: &str) -> Result<Option<&'a RawValue>, EvaluationError> {
    // Estimating the memory takes a scan of the text, which pays only for a large document.
    if value.get().len() > 64 << 10 {
        budget::reserve(budget::decoded_json_size(value.get().as_bytes()) / 4)?;
    }

    for step in steps(path).ok_or_else(|| format!("Invalid JSON path '{path}': use the form $.name[0]"))? {
        budget::spend(value.get().len())?;
        let found = match value.get().starts_with('[') {
            true => step.parse::<usize>().ok().and_then(|index| items(value)?.get(index).copied()),
            false => {
                fields(value).and_then(|fields| Some(fields.into_iter().rfind(|field| field.0 == step)?.1))
            }
        };
        let Some(found) = found else { return Ok(None) };
        value = found;
    }
    Ok(Some(value))
}

/// Implements JSON_CONCAT: merges the arguments if all are objects, and otherwise concatenates them as arrays.
fn concat(call: &Call<'_>) -> Result<Value, EvaluationError> {
    let charged = |place| {
        budget::charge(budget::decoded_json_size(call.text(place).as_bytes()))?;
        parse(call.text(place))
    };
    let all = (0..call.arguments.len()).map(charged).collect::<Result<Vec<&RawValue>, _>>()?;
    let Some(objects) = all.iter().map(|value| fields(value)).collect::<Option<Vec<_>>>() else {
        let items = all.into_iter().flat_map(|value| items(value).unwrap_or_else(|| vec![value]));
        return Ok(Value::text(format!("[{}]", items.map(compact).collect::<Vec<_>>().join(","))));
    };

    let merged: serde_json::Map<_, _> =
        objects.into_iter().flatten().map(|(name, value)| (name, compact(value).into())).collect();
    let field =
        |(name, text): (String, Json)| format!("{}:{}", Json::from(name), text.as_str().unwrap_or_default());
    Ok(Value::text(format!("{{{}}}", merged.into_iter().map(field).collect::<Vec<_>>().join(","))))
}

#[cfg(test)]
mod tests {
    use crate::functions::tests::check;

    #[test]
    fn numbers_keep_their_digits_at_any_depth() {
        let number = "12345678901234567890.10";
        check(
            &format!(r#"EXTRACTJSONFIELD('{{"a": [{number}, "\" "]}}', '$.a')"#),
            &format!(r#"[{number},"\" "]"#),
        );
        check(&format!("JSON_ITEMS('[{number}]')[1]"), number);
        check(&format!(r#"JSON_RECORDS('{{"a": {number}}}')['a']"#), number);
        check(
            &format!(r#"JSON_CONCAT('{{"a": 1, "b": 2}}', '{{"a": {number}}}')"#),
            &format!(r#"{{"a":{number},"b":2}}"#),
        );
    }

    #[test]
    fn paths_are_parsed_whole() {
        let found =
            [(r#"$["a.b"]"#, "1"), ("$[''a.b'']", "1"), ("$.a.0", "2"), ("$[0]", "3"), ("$.a[0]", "2")];
        let invalid = ["$a", "$..a", "$.a[", "$.a.", "$.a[0]]"].map(|path| (path, "null"));
        for (path, expect) in found.into_iter().chain(invalid) {
            check(&format!(r#"EXTRACTJSONFIELD('{{"a.b": 1, "a": [2], "0": 3}}', '{path}')"#), expect);
        }
    }

    #[test]
    fn null_and_malformed_arguments() {
        check("JSON_ARRAY_CONTAINS('[1, null]', NULL)", "true");
        check("JSON_ARRAY_CONTAINS('[1]', CAST(NULL AS INT))", "false");
        check("JSON_ARRAY_CONTAINS('[', 1)", "false");
        check("TO_JSON_STRING(NULL)", "null");
        check("TO_JSON_STRING(NULL) IS NULL", "false");
    }

    #[test]
    fn json_is_read_where_it_stands() {
        check(r#"EXTRACTJSONFIELD('{"a": {"b": [1, 2.50]}}', '$.a.b[1]')"#, "2.50");
        check(r#"EXTRACTJSONFIELD('{"a": "x"}', '$.a')"#, "x");
        check(r#"EXTRACTJSONFIELD('{"a": [1]}', '$.a[-1]')"#, "null");
        check(r#"JSON_CONCAT('[1, 2]', '{"a": 1}', '4')"#, r#"[1,2,{"a":1},4]"#);
        check(r#"JSON_CONCAT('{"a": 1}', '{"b": 2}')"#, r#"{"a":1,"b":2}"#);
        check(r#"JSON_KEYS('{"b": 1, "a": 2}')"#, "[b, a]");
        check("IS_JSON_STRING('abc')", "false");
        check("TO_JSON_STRING(ARRAY[1,2])", "[1,2]");
        check(r#"JSON_ARRAY_CONTAINS('["Pink", null]', 'Pink')"#, "true");
    }
}
