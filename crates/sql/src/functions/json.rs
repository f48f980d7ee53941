//! Functions of JSON strings.

use std::collections::HashMap;

use serde::Deserialize;
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::{Call, Function, f, n, text_array};
use crate::budget;
use crate::data::value::Value;
use crate::formats::json;

pub(super) const FUNCTIONS: &[Function] = &[
    f(
        "EXTRACTJSONFIELD",
        "(STRING, STRING) -> STRING",
        "The value at a path such as $.address.lines[0].",
        |call| {
            let document: &RawValue = parse(call.text(0))?;
            let Some(found) = at_path(document, call.text(1))? else { return Ok(Value::Null) };
            // A number keeps its digits.
            let is_number = found.get().starts_with(|c: char| c == '-' || c.is_ascii_digit());
            if is_number { Ok(Value::text(found.get())) } else { Ok(plain(&read(found.get())?)) }
        },
    ),
    n("IS_JSON_STRING", "(STRING) -> BOOLEAN", "Whether the text is JSON.", |call| {
        Ok(Value::Boolean(call.arguments[0].as_str().is_some_and(|text| read(text).is_ok())))
    }),
    f("JSON_ARRAY_CONTAINS", "(STRING, T) -> BOOLEAN", "Whether the JSON array has the value.", |call| {
        let Json::Array(items) = read(call.text(0))? else { return Ok(Value::Boolean(false)) };
        let kind = call.kinds[1].clone().ok_or("a value without a type")?;
        budget::reserve_value(&call.arguments[1], &kind)?;
        let wanted = json::to_json(&call.arguments[1], &kind);
        Ok(Value::Boolean(items.contains(&wanted)))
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
        let Json::Array(items) = read(call.text(0))? else { return Err("it is not a JSON array".to_owned()) };
        text_array(items.iter().map(Json::to_string))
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
            let Json::Object(fields) = read(call.text(0))? else { return Ok(Value::Null) };
            Ok(Value::Map(fields.iter().map(|(name, value)| (Value::text(name), plain(value))).collect()))
        },
    ),
    n("TO_JSON_STRING", "(T) -> STRING", "Any value as JSON.", |call| {
        let kind = call.kinds[0].clone().ok_or("a null without a type")?;
        budget::reserve_value(&call.arguments[0], &kind)?;
        let mut text = String::new();
        json::write_value(&mut text, &call.arguments[0], &kind, true);
        Ok(Value::text(text))
    }),
];

/// Builds the tree of a document, which can be fifty times the size of its text.
fn read(text: &str) -> Result<Json, String> {
    budget::reserve(budget::decoded_json_size(text.as_bytes()))?;
    parse(text)
}

fn parse<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, String> {
    serde_json::from_str(text).map_err(|error| format!("Invalid JSON format: {error}"))
}

/// Returns a JSON string without its quotes, and any other value as JSON text.
fn plain(value: &Json) -> Value {
    match value {
        Json::Null => Value::Null,
        Json::String(text) => Value::text(text),
        other => Value::text(other.to_string()),
    }
}

fn at_path<'a>(mut value: &'a RawValue, path: &str) -> Result<Option<&'a RawValue>, String> {
    let item =
        |value: &'a RawValue, index: usize| parse::<Vec<&RawValue>>(value.get()).ok()?.get(index).copied();
    let field =
        |value: &'a RawValue, name: &str| parse::<HashMap<String, &RawValue>>(value.get()).ok()?.remove(name);
    // Only a large document is worth a scan.
    if value.get().len() > 64 << 10 {
        budget::reserve(budget::decoded_json_size(value.get().as_bytes()) / 4)?;
    }
    let rest =
        path.strip_prefix('$').ok_or_else(|| format!("Invalid JSON path '{path}': it must begin with $"))?;
    for step in rest.split(['.', '[']).filter(|step| !step.is_empty()) {
        budget::spend(value.get().len())?;
        let found = match step.strip_suffix(']') {
            Some(index) => match index.trim_matches(['\'', '"']).parse::<usize>() {
                Ok(index) => item(value, index),
                Err(_) => field(value, index.trim_matches(['\'', '"'])),
            },
            None => field(value, step),
        };
        let Some(found) = found else { return Ok(None) };
        value = found;
    }
    Ok(Some(value))
}

fn concat(call: &Call<'_>) -> Result<Value, String> {
    let charged = |place| {
        budget::charge(budget::decoded_json_size(call.text(place).as_bytes()))?;
        parse(call.text(place))
    };
    let all = (0..call.arguments.len()).map(charged).collect::<Result<Vec<Json>, _>>()?;
    if all.iter().all(Json::is_object) {
        let fields = all
            .into_iter()
            .filter_map(|one| if let Json::Object(fields) = one { Some(fields) } else { None });
        return Ok(Value::text(Json::Object(fields.flatten().collect()).to_string()));
    }
    let items = all.into_iter().flat_map(|one| match one {
        Json::Array(items) => items,
        other => vec![other],
    });
    Ok(Value::text(Json::Array(items.collect()).to_string()))
}

#[cfg(test)]
mod tests {
    use crate::functions::tests::check;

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
