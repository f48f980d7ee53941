//! Parses the case files: JSON with comments and trailing commas.

use std::collections::BTreeMap;

use registry::Kind;
use serde_json::Value as Json;

#[derive(Clone, Debug)]
pub(super) struct Message {
    pub(super) topic: String,
    pub(super) key: Json,
    pub(super) value: Json,
    pub(super) timestamp: Option<i64>,
    pub(super) window: Option<(i64, i64)>,
    pub(super) headers: Vec<(String, Option<Vec<u8>>)>,
}

/// A schema that is in the registry before the first statement.
#[derive(Clone, Debug)]
pub(super) struct Registered {
    pub(super) subject: String,
    pub(super) kind: Kind,
    pub(super) text: String,
    pub(super) id: Option<i32>,
    pub(super) references: Vec<(String, String)>,
}

#[derive(Clone, Debug)]
pub(super) struct Case {
    pub(super) file: String,
    pub(super) name: String,
    pub(super) statements: Vec<String>,
    pub(super) inputs: Vec<Message>,
    pub(super) outputs: Vec<Message>,
    pub(super) schemas: Vec<Registered>,
    pub(super) properties: BTreeMap<String, String>,
    pub(super) is_rest: bool,
    /// The topics that exist at the start, with their partition counts if the case gives them.
    pub(super) topics: BTreeMap<String, Option<i32>>,
    /// The message of the expected error, or its type if the case gives no message.
    pub(super) error: Option<String>,
    /// The expected responses of a REST case.
    pub(super) answers: Vec<Json>,
    /// The name and columns of each source that must exist at the end.
    pub(super) sources: Vec<(String, String)>,
}

impl Case {
    pub(super) fn title(&self) -> String {
        format!("{}: {}", self.file, self.name).trim().to_owned()
    }
}

/// All cases of a folder, one for each format that they name.
pub(super) fn load(folder: &str) -> Vec<Case> {
    super::udfs::register();
    let entries = std::fs::read_dir(folder).unwrap_or_else(|error| panic!("{folder}: {error}"));
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let mut cases = Vec::new();
    for path in files {
        let text = std::fs::read_to_string(&path).unwrap();
        let json: Json =
            serde_json::from_str(&strict(&text)).unwrap_or_else(|error| panic!("{path:?}: {error}"));
        let file = path.file_stem().unwrap().to_string_lossy().into_owned();
        for test in json["tests"].as_array().into_iter().flatten() {
            if test["enabled"] == Json::Bool(false) {
                continue;
            }
            cases.extend(
                expanded(test)
                    .iter()
                    .map(|test| case(&file, test, folder.ends_with("rest-query-validation-tests"))),
            );
        }
    }
    cases
}

/// Without comments and trailing commas, and with fractions and long integers as marked strings.
pub(super) fn strict(text: &str) -> String {
    let (mut out, mut rest) = (String::with_capacity(text.len()), text.trim_start_matches('\u{feff}'));
    while let Some(c) = rest.chars().next() {
        let length = if c == '"' {
            let mut escaped = false;
            let end = rest[1..].find(|c| {
                let ends = c == '"' && !escaped;
                escaped = c == '\\' && !escaped;
                ends
            });
            end.map_or(rest.len(), |end| end + 2)
        } else if c == '-' || c.is_ascii_digit() {
            let (number, after) = rest.split_at(
                rest.find(|c: char| !c.is_ascii_digit() && !"+-.eE".contains(c)).unwrap_or(rest.len()),
            );
            out += &if number.parse::<i64>().is_ok() {
                number.to_owned()
            } else {
                format!("\"{0}{number}{0}\"", super::compare::NUMBER)
            };
            rest = after;
            continue;
        } else if rest.starts_with("//") {
            rest = &rest[rest.find('\n').unwrap_or(rest.len())..];
            continue;
        } else if rest.starts_with("/*") {
            rest = &rest[rest.find("*/").map_or(rest.len(), |end| end + 2)..];
            continue;
        } else {
            if c == ']' || c == '}' {
                let kept = out.trim_end().trim_end_matches(',').len();
                out.truncate(kept);
            }
            c.len_utf8()
        };
        out.push_str(&rest[..length]);
        rest = &rest[length..];
    }
    out
}

/// A case for each value of `{FORMAT}` and `{CONFIG}`.
fn expanded(test: &Json) -> Vec<Json> {
    let mut all = vec![test.clone()];
    for (list, mark) in [("format", "{FORMAT}"), ("config", "{CONFIG}")] {
        let Some(values) = test[list].as_array() else { continue };
        all = all
            .iter()
            .flat_map(|test| {
                values.iter().map(|value| {
                    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                    let mut variant: Json =
                        serde_json::from_str(&test.to_string().replace(mark, &text)).unwrap();
                    variant["name"] = format!("{} - {text}", variant["name"].as_str().unwrap()).into();
                    variant
                })
            })
            .collect();
    }
    all
}

pub(super) fn text(value: &Json) -> String {
    value
        .as_str()
        .map_or_else(|| super::compare::text(value), |text| text.replace(super::compare::NUMBER, ""))
}

fn messages(list: &Json) -> Vec<Message> {
    let message = |record: &Json| Message {
        topic: text(&record["topic"]),
        key: record["key"].clone(),
        value: record["value"].clone(),
        timestamp: record["timestamp"].as_i64(),
        window: record["window"]["start"].as_i64().zip(record["window"]["end"].as_i64()),
        headers: record["headers"].as_array().into_iter().flatten().map(header).collect(),
    };
    list.as_array().into_iter().flatten().map(message).collect()
}

fn header(header: &Json) -> (String, Option<Vec<u8>>) {
    use base64::Engine as _;
    let value = header["VALUE"].as_str();
    (
        text(&header["KEY"]),
        value.map(|value| base64::engine::general_purpose::STANDARD.decode(value).unwrap()),
    )
}

/// The schemas that are registered before a test starts.
fn schemas(topics: &Json, statements: &str) -> Vec<Registered> {
    let mut all = Vec::new();
    for topic in topics.as_array().into_iter().flatten() {
        for part in ["key", "value"] {
            let schema = &topic[format!("{part}Schema")];
            if schema.is_null() {
                continue;
            }
            let kind = match topic[format!("{part}Format")].as_str().unwrap_or("AVRO") {
                "PROTOBUF" => Kind::Protobuf,
                "JSON" | "JSON_SR" => Kind::Json,
                _ => Kind::Avro,
            };
            let references = topic[format!("{part}SchemaReferences")].as_array().into_iter().flatten();
            all.push(Registered {
                subject: format!("{}-{part}", text(&topic["name"])),
                kind,
                text: text(schema),
                // Some cases count on the input's schema having been registered first.
                id: topic[format!("{part}SchemaId")]
                    .as_i64()
                    .map(|id| id as i32)
                    .or((topic["name"] == "OUTPUT" && statements.contains(&format!("{part}_schema_id=2")))
                        .then_some(2)),
                references: references
                    .map(|reference| (text(&reference["name"]), text(&reference["schema"])))
                    .collect(),
            });
        }
    }
    all
}

fn case(file: &str, test: &Json, is_rest: bool) -> Case {
    let error =
        if test["expectedError"].is_object() { &test["expectedError"] } else { &test["expectedException"] };
    let responses = test["responses"].as_array().into_iter().flatten();
    // This one configures ksqlDB's test tool and not its server. Here numbers are always compared exactly.
    let properties = (test["properties"].as_object().into_iter().flatten())
        .filter(|(name, _)| *name != "use.exact.numeric.comparison");
    let sources = test["post"]["sources"].as_array().into_iter().flatten();
    Case {
        file: file.to_owned(),
        is_rest,
        topics: test["topics"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|topic| (text(&topic["name"]), topic["partitions"].as_i64().map(|count| count as i32)))
            .collect(),
        name: text(&test["name"]),
        statements: test["statements"].as_array().into_iter().flatten().map(text).collect(),
        inputs: messages(&test["inputs"]),
        outputs: messages(&test["outputs"]),
        schemas: schemas(&test["topics"], &test["statements"].to_string()),
        properties: properties.map(|(name, value)| (name.clone(), text(value))).collect(),
        error: error
            .is_object()
            .then(|| error["message"].as_str().or(error["type"].as_str()).unwrap_or_default().to_owned()),
        answers: responses.filter_map(|response| response.get("query").cloned()).collect(),
        sources: sources
            .filter_map(|source| Some((text(&source["name"]), source["schema"].as_str()?.to_owned())))
            .collect(),
    }
}
