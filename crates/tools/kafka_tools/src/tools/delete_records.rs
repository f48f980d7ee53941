//! `kafka-delete-records`: drops the oldest records of partitions that a JSON file names.

use std::collections::BTreeMap;

use base::ids::Offset;
use client::TopicPartition;
use serde_json::Value;

use super::Tool;
use super::exceptions::java_exception;
use super::json::{document, number, partition};
use crate::bootstrap_check::connect;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, block_on, client_options, read_text};
use crate::console::Console;
use crate::failure::{Failure, Result, failed};
use crate::flags::{Arguments, Flags, required, value};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-delete-records",
    about: "Deletes the records of partitions before an offset.",
    flags: Flags::of(&[
        BOOTSTRAP,
        COMMAND_CONFIG,
        required(value(
            "offset-json-file",
            "String: file",
            "What to delete, as {\"partitions\": [{\"topic\": \"foo\", \"partition\": 1, \"offset\": 1}], \
             \"version\": 1}; offset -1 deletes up to the high watermark.",
        )),
    ]),
    run,
};

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let file = arguments.get("offset-json-file").unwrap_or_default();
    let text =
        read_text(file).map_err(|error| Failure::Error(format!("Unable to read file {file}: {error}")))?;
    let before = parse(&text)?;
    let options = client_options(arguments, console)?;

    block_on(async {
        let admin = connect(options, console).await?;
        console.line(format_args!("Executing records delete operation"));
        let deleted = admin.delete_records(&before).await?;
        console.line(format_args!("Records delete operation completed:"));
        for (partition, result) in deleted {
            match result {
                Ok(start) => {
                    console.line(format_args!("partition: {partition}\tlow_watermark: {start}"));
                }
                Err(error) => {
                    console.line(format_args!("partition: {partition}\terror: {}", java_exception(&error)));
                }
            }
        }
        Ok(())
    })
}

/// Parses the offset file, which must name each partition only once.
fn parse(text: &str) -> Result<BTreeMap<TopicPartition, Offset>> {
    let json = document(text)?;
    let Some(rows) = json.get("partitions").and_then(Value::as_array) else {
        return failed("Missing partitions field");
    };

    let mut before = BTreeMap::new();
    let mut duplicates = Vec::new();
    for row in rows {
        let partition = partition(row)?;
        if before.insert(partition.clone(), Offset(number(row, "offset")?)).is_some() {
            duplicates.push(partition.to_string());
        }
    }
    if duplicates.is_empty() {
        return Ok(before);
    }
    failed(format!("Offset json file contains duplicate topic partitions: {}", duplicates.join(",")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_and_refused_in_kafkas_words() {
        let check = |text: &str, expect: std::result::Result<usize, &str>| {
            let got = parse(text).map(|before| before.len());
            assert_eq!(got, expect.map_err(|text| Failure::Error(text.to_owned())), "{text}");
        };
        check(r#"{"partitions":[{"topic":"t","partition":0,"offset":5}],"version":1}"#, Ok(1));
        check(r#"{"partitions":[]}"#, Ok(0));
        check(r#"{"partitions":[{"topic":"t","partition":"0","offset":5.0}],"version":"1"}"#, Ok(1));
        let wrong = "The input string is not a valid JSON: expected value at line 2 column 3";
        check("{\"version\":\n  }", Err(wrong));
        let row = r#"{"topic":"t","partition":0,"offset":"all"}"#;
        let wrong = format!("The offset is \"all\" in {row}, which is not a whole number");
        check(&format!(r#"{{"partitions":[{row}]}}"#), Err(&wrong));
        let none = r#"No such field exists: `offset` in {"topic":"t","partition":0}"#;
        check(r#"{"partitions":[{"topic":"t","partition":0}]}"#, Err(none));
        let none = r#"No such field exists: `topic` in {"partition":0}"#;
        check(r#"{"partitions":[{"partition":0}]}"#, Err(none));
        let number = r#"The topic is 7 in {"topic":7,"partition":0}, which is not a topic name"#;
        check(r#"{"partitions":[{"topic":7,"partition":0}]}"#, Err(number));
        check(r#"{"version":1}"#, Err("Missing partitions field"));
        check(r#"{"partitions":[],"version":2}"#, Err("Not supported version field value 2"));
        let row = r#"{"topic":"t","partition":0,"offset":5}"#;
        check(
            &format!(r#"{{"partitions":[{row},{row}]}}"#),
            Err("Offset json file contains duplicate topic partitions: t-0"),
        );
    }
}
