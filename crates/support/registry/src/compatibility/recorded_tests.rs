//! Compares verdicts with those recorded from Apache Avro and Confluent's registry for the pairs in
//! `testdata/`, and with the registry's own test cases.
//!
//! The latter are not part of the project. `REGISTRY_CASES` names their directory: `protobuf-….json` and
//! `json-….json`, each a list of `original_schema`, `update_schema` and `compatible`.

use serde_json::Value;

use super::{Level, check};
use schema::{Kind, Schema};

/// Checks each pair of schemas against a recorded matrix with a line per reader, and a 1 for each writer that
/// it can read. Returns the number of mismatches.
fn differing(kind: Kind, schemas: &str, answers: &str) -> usize {
    let schemas: Vec<_> = schemas.lines().collect();
    let parsed: Vec<_> = schemas.iter().map(|text| Schema::parse(kind, text, &[]).unwrap()).collect();
    let mut wrong = Vec::new();
    for (reader, answers) in answers.lines().enumerate() {
        for (writer, answer) in answers.chars().enumerate() {
            let found = check(Level::Backward, &parsed[reader], &[&parsed[writer]]);
            if found.is_empty() != (answer == '1') {
                wrong.push(format!("{} reads {}: {answer}, not {found:?}", schemas[reader], schemas[writer]));
            }
        }
    }
    println!("{kind:?}: {} of {} answers differ: {wrong:#?}", wrong.len(), schemas.len() * schemas.len());
    wrong.len()
}

#[test]
fn avro_schemas_read_what_apache_avro_lets_them_read() {
    let schemas = include_str!("../../testdata/avro-schemas.txt");
    assert_eq!(differing(Kind::Avro, schemas, include_str!("../../testdata/avro-answers.txt")), 0);
}

#[test]
fn json_and_protobuf_schemas_read_what_confluents_registry_lets_them_read() {
    let schemas = include_str!("../../testdata/json-schemas.txt");
    assert_eq!(differing(Kind::Json, schemas, include_str!("../../testdata/json-answers.txt")), 0);
    let schemas = include_str!("../../testdata/protobuf-schemas.txt");
    assert_eq!(differing(Kind::Protobuf, schemas, include_str!("../../testdata/protobuf-answers.txt")), 0);
}

/// Removes trailing commas.
fn strict(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let (mut is_text, mut escaped) = (false, false);
    for letter in text.chars() {
        if !is_text && "]}".contains(letter) {
            out.truncate(out.trim_end().trim_end_matches(',').len());
        }
        is_text ^= letter == '"' && !escaped;
        escaped = letter == '\\' && !escaped;
        out.push(letter);
    }
    out
}

#[test]
#[ignore = "needs REGISTRY_CASES, which no package provides"]
fn answers_are_those_of_confluents_registry() {
    let folder =
        std::env::var("REGISTRY_CASES").expect("REGISTRY_CASES names the folder of the public cases");
    let (mut count, mut wrong) = (0, Vec::new());
    for entry in std::fs::read_dir(folder).unwrap().flatten() {
        let name = entry.file_name().into_string().unwrap();
        let kind = if name.starts_with("protobuf") { Kind::Protobuf } else { Kind::Json };
        let cases: Vec<Value> =
            serde_json::from_str(&strict(&std::fs::read_to_string(entry.path()).unwrap())).unwrap();
        for case in cases {
            let parse = |side: &str| {
                let schema = &case[side];
                let text = schema.as_str().map_or_else(|| schema.to_string(), str::to_owned);
                Schema::parse(kind, &text, &[])
            };
            let found = match (parse("original_schema"), parse("update_schema")) {
                (Ok(old), Ok(new)) => check(Level::Backward, &new, &[&old]),
                (old, new) => vec![format!("{:?} {:?}", old.err(), new.err())],
            };
            count += 1;
            if Value::Bool(found.is_empty()) != case["compatible"] {
                wrong.push(format!("{name}: {} {}: {found:?}", case["description"], case["changes"]));
            }
        }
    }
    println!("{} of {count} answers are equal; not these: {wrong:#?}", count - wrong.len());
    assert!(count > 0 && wrong.is_empty());
}
