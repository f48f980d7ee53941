//! Runs a topology on the common input, and compares its description and output with Kafka Streams' recording.

use std::fmt::Write;
use std::time::Duration;

use client::Record as Raw;
use streams::{StreamsBuilder, TestDriver};

use super::{Build, INPUT};

pub(super) const GOLDEN: &str = include_str!("../../../testdata/topologies.txt");

fn printed(bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return "-".to_owned() };
    let mut text = "'".to_owned();
    for byte in bytes {
        match byte {
            32..127 if *byte != b'\\' => text.push(char::from(*byte)),
            byte => write!(text, "\\{byte:02x}").unwrap(),
        }
    }
    text + "'"
}

fn line(number: usize, topic: &str, record: &Raw) -> String {
    let (key, value) = (printed(record.key.as_deref()), printed(record.value.as_deref()));
    let time = record.timestamp.map_or_else(|| "null".to_owned(), |time| time.to_string());
    let mut line = format!("{number} {topic} {key} {value} {time}");
    for header in &record.headers {
        let key = std::str::from_utf8(&header.key).unwrap();
        write!(line, " {key}={}", printed(header.value.as_deref())).unwrap();
    }
    line
}

/// Returns the topology's description and output.
fn answer(name: &str, build: Build, nulls: bool) -> String {
    let builder = StreamsBuilder::new();
    build(&builder);
    let topology = if name.ends_with("optimized") { builder.build_optimized() } else { builder.build() };
    let topology = topology.unwrap();
    let mut text = topology.describe();
    text.push_str("---\n");
    let mut driver = TestDriver::new(&topology).unwrap();
    for (number, (topic, key, value, time)) in INPUT.iter().enumerate() {
        if *topic == "clock" {
            driver.advance_wall_clock_time(Duration::from_millis(*time as u64)).unwrap();
        } else if !driver.reads(topic) || value.is_none() && !nulls {
            continue;
        } else {
            driver.pipe_at(*time, topic, *key, *value).unwrap();
        }
        let topics: Vec<String> = driver.produced_topics().map(str::to_owned).collect();
        for topic in topics {
            for record in driver.read_records(&topic) {
                text.push_str(&line(number, &topic, &record));
                text.push('\n');
            }
        }
    }
    text
}

/// Normalizes the order of suppression changelog records, which Kafka Streams writes in hash set order.
fn in_one_order(text: &str) -> String {
    let mut lines: Vec<&str> = text.lines().collect();
    let place = |line: &str| {
        let words: Vec<&str> = line.splitn(3, ' ').collect();
        let held = words.len() == 3 && (words[1].contains("-SUPPRESS-") || words[1].contains("-held-"));
        held.then(|| (words[0].to_owned(), words[1].to_owned()))
    };
    lines
        .chunk_by_mut(|left, right| place(left).is_some() && place(left) == place(right))
        .for_each(<[_]>::sort_unstable);
    lines.join("\n")
}

/// The final results that Ottla emits in addition: Kafka loses them, since the record that closes a window also expires it.
const LOST_WINDOWS: &str = include_str!("../../../testdata/lost-windows.txt");

/// The lines that only Ottla (`+`) or only Kafka (`-`) writes: Kafka emits an out-of-order record as unmatched at once, although
/// its match may arrive within the grace period.
const GRACE_WAITS: &str = include_str!("../../../testdata/grace-waits.txt");

/// Removes the lines that a list of differences gives after a prefix. Each must occur once.
fn without(mut text: String, differences: &str, prefix: &str) -> String {
    for line in differences.lines().filter_map(|line| line.strip_prefix(prefix)) {
        assert_eq!(text.lines().filter(|own| *own == line).count(), 1, "{prefix}{line}");
        text = text.replacen(&format!("\n{line}"), "", 1);
    }
    text
}

pub(super) fn check(group: &[(&str, Build)], nulls: impl Fn(&str) -> bool) {
    let mut wrong = Vec::new();
    for (name, build) in group {
        let golden = GOLDEN.split("=== ").find_map(|text| text.strip_prefix(&format!("{name}\n")));
        let golden = golden.unwrap_or_else(|| panic!("topologies.txt has no {name}"));
        let answer =
            without(in_one_order(&answer(name, *build, nulls(name))), LOST_WINDOWS, &format!("{name}: "));
        let answer = without(answer, GRACE_WAITS, &format!("{name}: + "));
        let golden = without(in_one_order(golden), GRACE_WAITS, &format!("{name}: - "));
        if answer != golden {
            let mut lines = answer.lines().zip(golden.lines().chain(std::iter::repeat("(nothing)")));
            let first = lines.find(|(ours, theirs)| ours != theirs);
            let (ours, theirs) = first.unwrap_or_else(|| {
                ("(nothing)", golden.lines().nth(answer.lines().count()).unwrap_or_default())
            });
            wrong.push(format!("{name}\n    ours   {ours}\n    Kafka  {theirs}"));
        }
    }
    let total = group.len();
    assert!(wrong.is_empty(), "{} of {total} differ:\n{}", wrong.len(), wrong.join("\n"));
}
