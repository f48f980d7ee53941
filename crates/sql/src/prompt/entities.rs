//! Formats the server's responses for the terminal.

use serde_json::Value as Json;

use super::table;

/// The heading of each column, and the JSON field that the column shows.
type Columns = &'static [(&'static str, &'static str)];

/// The responses that are printed as tables: the `@type` of each, the field that holds its list, and its columns.
const LISTS: &[(&str, &str, Columns)] = &[
    (
        "streams",
        "streams",
        &[
            ("Stream", "name"),
            ("Topic", "topic"),
            ("Key", "keyFormat"),
            ("Value", "valueFormat"),
            ("Windowed", "isWindowed"),
        ],
    ),
    (
        "tables",
        "tables",
        &[
            ("Table", "name"),
            ("Topic", "topic"),
            ("Key", "keyFormat"),
            ("Value", "valueFormat"),
            ("Windowed", "isWindowed"),
        ],
    ),
    (
        "queries",
        "queries",
        &[
            ("Query", "id"),
            ("State", "state"),
            ("Errors", "recordsSetAside"),
            ("Owner", "owner"),
            ("Writes", "sinks"),
            ("Statement", "queryString"),
        ],
    ),
    ("kafka_topics", "topics", &[("Topic", "name"), ("Replicas of partitions", "replicaInfo")]),
    ("kafka_topics_extended", "topics", &[("Topic", "name"), ("Replicas of partitions", "replicaInfo")]),
    ("properties", "properties", &[("Property", "name"), ("Set by", "level"), ("Value", "value")]),
    ("function_names", "functions", &[("Function", "name"), ("Category", "category")]),
    (
        "connector_list",
        "connectors",
        &[("Connector", "name"), ("Type", "type"), ("Class", "className"), ("State", "state")],
    ),
    (
        "connector_plugins_list",
        "connectorsPlugins",
        &[("Class", "className"), ("Type", "type"), ("Version", "version")],
    ),
    ("variables", "variables", &[("Variable", "name"), ("Value", "value")]),
];

/// Formats a JSON value as a single line that is safe to print.
fn text(value: &Json) -> String {
    match value {
        Json::String(text) => table::escaped(&text.split_whitespace().collect::<Vec<_>>().join(" ")),
        Json::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(", "),
        Json::Null => String::new(),
        other => other.to_string(),
    }
}

/// Formats the schema of a field as an SQL type.
fn kind(schema: &Json) -> String {
    let member = || kind(&schema["memberSchema"]);
    match schema["type"].as_str().unwrap_or_default() {
        "ARRAY" => format!("ARRAY<{}>", member()),
        "MAP" => format!("MAP<STRING, {}>", member()),
        "STRUCT" => {
            let fields = schema["fields"].as_array().into_iter().flatten();
            let all: Vec<String> =
                fields.map(|field| format!("{} {}", text(&field["name"]), kind(&field["schema"]))).collect();
            format!("STRUCT<{}>", all.join(", "))
        }
        "DECIMAL" => {
            format!("DECIMAL({}, {})", schema["parameters"]["precision"], schema["parameters"]["scale"])
        }
        simple => simple.to_owned(),
    }
}

fn columns(description: &Json) {
    let row = |field: &Json| vec![text(&field["name"]), kind(&field["schema"]), text(&field["type"])];
    let rows = description["fields"].as_array().into_iter().flatten().map(row).collect::<Vec<_>>();
    table::print(&["Column", "Type", ""], &rows);
}

fn source(description: &Json) {
    let [name, what, topic, value] =
        ["name", "type", "topic", "valueFormat"].map(|field| text(&description[field]));
    outln!("{name}: a {} on the topic {topic} in {value}", what.to_lowercase());
    columns(description);
    for (word, field) in [("read by", "readQueries"), ("written by", "writeQueries")] {
        for query in description[field].as_array().into_iter().flatten() {
            outln!("{word} {}: {}", text(&query["id"]), text(&query["queryString"]));
        }
    }
}

fn query(description: &Json) {
    if !description["state"].is_null() {
        outln!("{}\nstate: {}", text(&description["statementText"]), text(&description["state"]));
        outln!("owner: {}", description["owner"].as_str().unwrap_or("none"));
    }

    if description["fields"].is_array() {
        columns(description);
    }
    for error in description["queryErrors"].as_array().into_iter().flatten() {
        outln!("problem: {}", text(&error["errorMessage"]));
    }
    if let Some(count @ 1..) = description["recordsUnmatched"].as_u64() {
        outln!("records without a row in the joined table: {count}");
    }

    let parts =
        ["executionPlan", "topology"].map(|field| description[field].as_str().unwrap_or_default().trim_end());
    parts.iter().filter(|part| !part.is_empty()).for_each(|part| outln!("\n{}", table::escaped(part)));
}

fn function(description: &Json) {
    outln!("{}: {}", text(&description["name"]), text(&description["description"]));
    for overload in description["functions"].as_array().into_iter().flatten() {
        let arguments = overload["arguments"].as_array().into_iter().flatten();
        let shown = |argument: &Json| {
            text(&argument["type"]) + if argument["isVariadic"] == true { "..." } else { "" }
        };
        let arguments: Vec<String> = arguments.map(shown).collect();
        outln!("  ({}) -> {}", arguments.join(", "), text(&overload["returnType"]));
    }
}

fn connector(description: &Json) {
    let status = &description["status"];
    let state = text(&status["connector"]["state"]);
    outln!("{}: {}, {state}", text(&status["name"]), text(&description["connectorClass"]));
    let row = |task: &Json| ["id", "state", "trace"].map(|field| text(&task[field])).to_vec();
    let rows: Vec<_> = status["tasks"].as_array().into_iter().flatten().map(row).collect();
    table::print(&["Task", "State", "Error"], &rows);
}

/// Returns the entries of the list in `field`, followed by the materialized views that a response to SHOW QUERIES has.
fn with_views<'a>(answer: &'a Json, field: &str) -> impl Iterator<Item = &'a Json> {
    [&answer[field], &answer["views"]].into_iter().filter_map(Json::as_array).flatten()
}

/// Prints one entity of a response from `/ksql`.
pub(super) fn print(answer: &Json) {
    let found = answer["@type"].as_str().unwrap_or_default();
    if let Some((_, field, columns)) = LISTS.iter().find(|(known, ..)| *known == found) {
        let cell = |entry: &Json, field: &str| match (field, entry["pauseReason"].as_str()) {
            ("owner", _) if entry[field].is_null() => "none".to_owned(),
            ("state", Some(reason)) => format!("{}: {reason}", text(&entry[field])),
            _ => text(&entry[field]),
        };
        let row = |entry: &Json| columns.iter().map(|(_, field)| cell(entry, field)).collect();
        let rows = with_views(answer, field).map(row).collect::<Vec<_>>();
        return table::print(&columns.iter().map(|(name, _)| *name).collect::<Vec<_>>(), &rows);
    }

    match found {
        "currentStatus" => outln!("{}", text(&answer["commandStatus"]["message"])),
        "terminate_query" => outln!("Query terminated."),
        "sourceDescription" => source(&answer["sourceDescription"]),
        "source_descriptions" => {
            answer["sourceDescriptions"].as_array().into_iter().flatten().for_each(source)
        }
        "queryDescription" => query(&answer["queryDescription"]),
        "query_descriptions" => with_views(answer, "queryDescriptions").for_each(query),
        "describe_function" => function(answer),
        "connector_info" => outln!("Created connector {}", text(&answer["info"]["name"])),
        "drop_connector" => outln!("Dropped connector {}", text(&answer["connectorName"])),
        "warning_entity" => outln!("{}", text(&answer["message"])),
        "connector_description" => connector(answer),
        "type_list" => {
            let types = answer["types"].as_object().into_iter().flatten();
            table::print(
                &["Type", "Is"],
                &types.map(|(name, schema)| vec![name.clone(), kind(schema)]).collect::<Vec<_>>(),
            );
        }
        _ => outln!("{answer}"),
    }
}
