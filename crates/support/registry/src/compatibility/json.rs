//! JSON Schema compatibility: the reader's schema must accept everything that the writer's accepts.
//!
//! Keywords are compared one by one. Keywords without a rule, such as `if` and `format`, are ignored.

mod content;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};

use serde_json::{Map, Value as Json};

/// A document, and the documents that it references by name.
type Document<'a> = (&'a Json, &'a BTreeMap<String, Json>);

/// Where the reader's and the writer's `$ref`s resolve, and the state of the whole check.
type Roots<'a> = (Document<'a>, Document<'a>, &'a Progress);

#[derive(Default)]
struct Progress {
    /// The first problem of each pair of subschemas that was reached through `$ref`. A pair that is still being
    /// compared has none, which ends a recursion.
    pairs: RefCell<HashMap<[String; 2], Option<String>>>,
    steps: Cell<usize>,
}

const DEPTH_MAX: usize = 200;
const STEPS_MAX: usize = 200_000;

/// Returns the reasons why `reader` may refuse a value that `writer` accepts.
pub(super) fn reads(reader: Document<'_>, writer: Document<'_>) -> Vec<String> {
    let (mut problems, progress) = (Vec::new(), Progress::default());
    compare(reader.0, writer.0, "#/", (reader, writer, &progress), 0, &mut problems);
    if progress.steps.get() > STEPS_MAX {
        return vec![format!("the comparison exceeds {STEPS_MAX} steps or {DEPTH_MAX} levels")];
    }
    problems
}

/// Returns the target of a schema's `$ref`, and the document that contains the target.
fn resolved<'a>(schema: &Json, (root, named): Document<'a>) -> Option<(&'a Json, Document<'a>)> {
    let target = schema["$ref"].as_str()?;
    let (name, pointer) = target.split_once('#').unwrap_or((target, ""));
    let root = if name.is_empty() { root } else { named.get(name)? };
    Some((root.pointer(pointer)?, (root, named)))
}

/// Compares two subschemas, following their references, and adds each incompatibility to `problems`. Each pair that is
/// reached through a reference is compared once.
///
/// `roots` has the reader's document (`.0`), the writer's document (`.1`) and the progress of the whole check (`.2`).
/// Here and below, `new` is the reader and `old` the writer.
fn compare(
    reader: &Json,
    writer: &Json,
    path: &str,
    roots: Roots<'_>,
    depth: usize,
    problems: &mut Vec<String>,
) {
    let progress = roots.2;

    // Excessive depth uses up all the steps, which ends the whole check.
    progress.steps.update(|steps| steps + if depth > DEPTH_MAX { STEPS_MAX } else { 1 });
    if progress.steps.get() > STEPS_MAX {
        return;
    }

    let (new, old) = (resolved(reader, roots.0), resolved(writer, roots.1));
    if new.is_none() && old.is_none() {
        return compare_keywords(reader, writer, path, roots, depth, problems);
    }

    // A reference means something only within its document, so the key has each document's address besides the
    // schema's text.
    let pair = [(reader, roots.0), (writer, roots.1)].map(|(schema, (root, _))| format!("{root:p}{schema}"));
    if let Some(known) = progress.pairs.borrow().get(&pair) {
        return problems.extend(known.clone());
    }

    // While a pair is being compared it has no problem, which ends a recursion. Afterwards it keeps its first problem.
    progress.pairs.borrow_mut().insert(pair.clone(), None);
    let (new, old) = (new.unwrap_or((reader, roots.0)), old.unwrap_or((writer, roots.1)));
    let before = problems.len();
    compare(new.0, old.0, path, (new.1, old.1, progress), depth + 1, problems);
    progress.pairs.borrow_mut().insert(pair, problems.get(before).cloned());
}

/// The subschemas that are a `$ref`.
fn references(schema: &Json) -> Vec<&Json> {
    match schema {
        Json::Object(_) if schema["$ref"].is_string() => vec![schema],
        Json::Object(object) => object.values().flat_map(references).collect(),
        Json::Array(items) => items.iter().flat_map(references).collect(),
        _ => Vec::new(),
    }
}

fn types(schema: &Map<String, Json>) -> Option<Vec<&str>> {
    match schema.get("type")? {
        Json::String(name) => Some(vec![name]),
        Json::Array(all) => Some(all.iter().filter_map(Json::as_str).collect()),
        _ => None,
    }
}

fn has_type(types: &[&str], wanted: &str) -> bool {
    types.contains(&wanted) || wanted == "integer" && types.contains(&"number")
}

/// Returns whether a schema accepts every value.
fn is_open(schema: &Json) -> bool {
    schema == &Json::Bool(true) || schema.as_object().is_some_and(Map::is_empty)
}

/// The keywords with an upper bound, which may only grow, and those with a lower bound, which may only shrink.
const UPPER: &[&str] =
    &["maximum", "exclusiveMaximum", "maxLength", "maxItems", "maxContains", "maxProperties"];
const LOWER: &[&str] =
    &["minimum", "exclusiveMinimum", "minLength", "minItems", "minContains", "minProperties"];

/// Compares the keywords of two subschemas, after their references have been followed.
fn compare_keywords(
    reader: &Json,
    writer: &Json,
    path: &str,
    roots: Roots<'_>,
    depth: usize,
    problems: &mut Vec<String>,
) {
    if reader == writer {
        // Equal text may refer to definitions that differ.
        for inner in references(reader).into_iter().filter(|inner| resolved(inner, roots.0).is_some()) {
            compare(inner, inner, path, roots, depth + 1, problems);
        }
        return;
    }

    // Nothing can be wrong if the reader accepts every value, or if the writer accepts none.
    if is_open(reader) || writer == &Json::Bool(false) {
        return;
    }

    let mut problem = |what: &str| problems.push(format!("{what} at {path}"));
    let (Json::Object(new), Json::Object(old)) = (reader, writer) else { return problem("TYPE_NARROWED") };
    match (types(new), types(old)) {
        (Some(new), Some(old)) if !old.iter().all(|wanted| has_type(&new, wanted)) => {
            let narrowed =
                old.iter().any(|wanted| has_type(&new, wanted)) || has_type(&old, new.first().unwrap_or(&""));
            return problem(if narrowed { "TYPE_NARROWED" } else { "TYPE_CHANGED" });
        }
        // The reader demands a type, and the writer names none. A writer with only a list of values counts as having a
        // type of its own. One that combines schemas is left to `combinations`.
        (Some(_), None) if combined(old).is_none() => return problem("TYPE_CHANGED"),
        _ => {}
    }

    // Bounds on numbers, lengths and counts.
    for keyword in UPPER.iter().chain(LOWER) {
        // Lower bounds are negated, so that a smaller number is always the narrower bound.
        let sign = if UPPER.contains(keyword) { 1.0 } else { -1.0 };
        let number = |schema: &Map<String, Json>| {
            schema.get(*keyword).and_then(Json::as_f64).map(|number| number * sign)
        };
        match (number(new), number(old)) {
            (Some(_), None) => problem(&format!("{keyword} ADDED")),
            (Some(new), Some(old)) if new < old => problem(&format!("{keyword} NARROWED")),
            _ => {}
        }
    }
    match (new.get("multipleOf").and_then(Json::as_f64), old.get("multipleOf").and_then(Json::as_f64)) {
        (Some(new), Some(old)) if old % new != 0.0 => problem("multipleOf CHANGED"),
        (Some(_), None) => problem("multipleOf ADDED"),
        _ => {}
    }

    // Constraints on the values themselves.
    for keyword in ["pattern", "const"] {
        if new.get(keyword).is_some_and(|new| old.get(keyword) != Some(new)) {
            problem(&format!("{keyword} CHANGED"));
        }
    }
    if let Some(Json::Array(symbols)) = new.get("enum") {
        let fits = old
            .get("enum")
            .and_then(Json::as_array)
            .is_some_and(|old| old.iter().all(|value| symbols.contains(value)));
        if !fits {
            problem("ENUM_ARRAY_NARROWED");
        }
    }
    if new.get("uniqueItems") == Some(&Json::Bool(true)) && old.get("uniqueItems") != Some(&Json::Bool(true))
    {
        problem("UNIQUE_ITEMS_ADDED");
    }

    // `not` reverses the direction: the reader may exclude only values that the writer also excluded.
    match (new.get("not"), old.get("not")) {
        (Some(_), None) => problem("NOT_ADDED"),
        (Some(new), Some(old)) => {
            let mut wider = Vec::new();
            compare(old, new, "", (roots.1, roots.0, roots.2), depth + 1, &mut wider);
            if !wider.is_empty() {
                problem("NOT_TYPE_EXTENDED");
            }
        }
        _ => {}
    }

    // `content::compare` checks the properties of objects and the items of arrays.
    content::compare(new, old, path, roots, depth, problems);
    combinations(new, old, path, roots, depth, problems);
}

/// Returns the keyword and the subschemas of a schema that combines others.
fn combined(schema: &Map<String, Json>) -> Option<(&'static str, &Vec<Json>)> {
    ["anyOf", "oneOf", "allOf"]
        .into_iter()
        .find_map(|keyword| Some((keyword, schema.get(keyword)?.as_array()?)))
}

/// Checks that each of the writer's alternatives matches one of the reader's.
fn combinations(
    new: &Map<String, Json>,
    old: &Map<String, Json>,
    path: &str,
    roots: Roots<'_>,
    depth: usize,
    problems: &mut Vec<String>,
) {
    let fits = |reader: &Json, writer: &Json| {
        let mut found = Vec::new();
        compare(reader, writer, "", roots, depth + 1, &mut found);
        found.is_empty()
    };
    let whole = Json::Object(old.clone());

    let good = match (combined(new), combined(old)) {
        (None, None) => true,
        (Some(("allOf", new)), Some(("allOf", old))) => {
            new.iter().all(|new| old.iter().any(|old| fits(new, old)))
        }
        (Some(("allOf", new)), _) => new.iter().all(|new| fits(new, &whole)),
        (Some((_, new)), Some((keyword, old))) if keyword != "allOf" => {
            old.iter().all(|old| new.iter().any(|new| fits(new, old)))
        }
        (Some((_, new)), _) => new.iter().any(|new| fits(new, &whole)),

        // The writer's `allOf` only narrows what its other keywords accept, and those have already been compared.
        (None, Some(("allOf", _))) => true,
        (None, Some((_, old))) => {
            let reader = Json::Object(new.clone());
            old.iter().all(|old| fits(&reader, old))
        }
    };
    if !good {
        problems.push(format!("COMBINED_TYPE_SUBSCHEMAS_CHANGED at {path}"));
    }
}
