//! `kafka-dump-log`: prints the contents of segment, index and snapshot files.
//!
//! Files are opened read-only, so the node may be running. The suffix determines a file's type.

mod decode;
mod index;
mod producer_snapshot;
mod segment;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;

use base::ids::Offset;

use super::Tool;
use crate::console::Console;
use crate::failure::{Failure, Result, failed};
use crate::flags::{Arguments, Flag, Flags, Takes, required, switch, value};
use decode::Decoder;
use segment::Depth;
pub(crate) use segment::{DECOMPRESSED_LIMIT, Segment};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-dump-log",
    about: "Prints the contents of log files: segments, indexes and snapshots.",
    flags: Flags::of(&[
        required(value("files", "String: file1,file2,…", "The files, separated by commas.")),
        switch("print-data-log", "Also print keys and values; implied by any decoder."),
        switch("deep-iteration", "Print each record, not only each batch; implied by --print-data-log."),
        switch("verify-index-only", "Compare an index with its segment and print only what differs."),
        switch("index-sanity-check", "Only run a sanity check on an index."),
        value(
            "max-message-size",
            "Integer: bytes",
            "Maximum batch size in bytes when verifying an index. (default: 5242880)",
        ),
        value("max-bytes", "Integer: bytes", "Maximum bytes of batches to read. (default: 2147483647)"),
        switch("skip-record-metadata", "Print only keys and values of records, and no control records."),
        switch("cluster-metadata-decoder", "Decode values as metadata log records and print them as JSON."),
        switch("offsets-decoder", "Decode __consumer_offsets records and print them as JSON."),
        switch("transaction-log-decoder", "Decode __transaction_state records and print them as JSON."),
        switch("share-group-state-decoder", "Decode __share_group_state records and print them as JSON."),
        switch("remote-log-metadata-decoder", "Values are records of __remote_log_metadata."),
        Flag {
            takes: Takes::Optional("String: class"),
            ..switch(
                "key-decoder-class",
                "The key decoder: org.apache.kafka.tools.api.StringDecoder (the default), IntegerDecoder, LongDecoder or \
                 DefaultDecoder.",
            )
        },
        Flag {
            takes: Takes::Optional("String: class"),
            ..switch("value-decoder-class", "The value decoder; see --key-decoder-class.")
        },
    ]),
    run,
};

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let mut report = Report::default();
    for file in arguments.get("files").unwrap_or_default().split(',').map(str::trim) {
        console.line(format_args!("Dumping {file}"));
        dump(file, arguments, &mut report, console)?;
    }
    report.0.values().flatten().for_each(|line| console.error(format_args!("{line}")));
    Ok(())
}

/// Prints one file according to its suffix, and adds its faults to `report`. An unknown suffix is only mentioned.
fn dump(file: &str, arguments: &Arguments, report: &mut Report, console: &mut Console) -> Result<()> {
    let path = Path::new(file);
    let (verify_only, sanity_only) =
        (arguments.has("verify-index-only"), arguments.has("index-sanity-check"));
    match path.extension().and_then(|suffix| suffix.to_str()) {
        Some("log") => {
            let (depth, max_bytes) = (depth(arguments)?, max_bytes(arguments)?);
            console.line(format_args!("Log starting offset: {}", base_offset(path)?));
            segment::dump(path, &depth, max_bytes, report, console)
        }
        Some("checkpoint") if is_snapshot(path) => {
            let (depth, max_bytes) = (depth(arguments)?, max_bytes(arguments)?);
            console.line(format_args!("{}", snapshot_head(path)));
            segment::dump(path, &depth, max_bytes, report, console)
        }
        Some("index") => {
            let max_batch_size = arguments.parsed("max-message-size")?.unwrap_or(5 * 1024 * 1024);
            let check = (verify_only, sanity_only, max_batch_size);
            index::dump_offsets(path, base_offset(path)?, check, report, console)
        }
        Some("timeindex") => {
            let check = (verify_only, sanity_only);
            index::dump_times(path, base_offset(path)?, check, report, console)
        }
        Some("txnindex") => index::dump_transactions(path, console),
        Some("snapshot") => producer_snapshot::dump(path, console),
        _ => {
            console.error(format_args!("Ignoring unknown file {file}"));
            Ok(())
        }
    }
}

/// Returns how much of each batch the flags ask to print.
fn depth(arguments: &Arguments) -> Result<Depth> {
    let contents = Decoder::of(arguments)?;
    let deep = contents.is_some() || arguments.has("deep-iteration");
    Ok(Depth { deep, contents, skip_metadata: arguments.has("skip-record-metadata") })
}

fn max_bytes(arguments: &Arguments) -> Result<u64> {
    Ok(arguments.parsed("max-bytes")?.unwrap_or(i32::MAX as u64))
}

/// Parses the base offset from a file's name.
fn base_offset(path: &Path) -> Result<Offset> {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let digits = name.split('.').next().unwrap_or_default();
    match digits.parse() {
        Ok(offset) => Ok(Offset(offset)),
        Err(_) => failed(format!("{}: its name does not begin with an offset", path.display())),
    }
}

/// Whether a `.checkpoint` file is a snapshot of the metadata log, which holds batches. Other files with that suffix
/// are lists of offsets.
fn is_snapshot(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name == "bootstrap.checkpoint" || snapshot_id(name).is_some()
}

/// Parses the end offset and the epoch from a name such as `00000000000000000007-0000000002.checkpoint`.
fn snapshot_id(name: &str) -> Option<(u64, u32)> {
    let (offset, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
    Some((offset.parse().ok()?, epoch.parse().ok()?))
}

fn snapshot_head(path: &Path) -> String {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    match snapshot_id(name) {
        Some((offset, epoch)) => format!("Snapshot end offset: {offset}, epoch: {epoch}"),
        None => "KRaft bootstrap snapshot".to_owned(),
    }
}

/// The kinds of inconsistency, in the order in which they are reported at the end.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    OffsetMismatch,
    TimeMismatch,
    TimeOrder,
    OffsetNotFound,
    Gap,
}

impl Fault {
    /// Returns the text before the path, and the texts before and between the two numbers of each finding.
    fn words(self) -> (&'static str, [&'static str; 2]) {
        match self {
            Self::OffsetMismatch => ("Mismatches in :", ["  Index offset: ", ", log offset: "]),
            Self::TimeMismatch => {
                ("Found timestamp mismatch in :", ["  Index timestamp: ", ", log timestamp: "])
            }
            Self::TimeOrder => (
                "Found out of order timestamp in :",
                ["  Index timestamp: ", ", Previously indexed timestamp: "],
            ),
            Self::OffsetNotFound => (
                "The following indexed offsets are not found in :",
                ["Indexed offset: ", ", found log offset: "],
            ),
            Self::Gap => ("Non-consecutive offsets in ", ["  ", " is followed by "]),
        }
    }
}

/// The lines about inconsistencies, by kind. The tool prints them after all files.
#[derive(Default)]
struct Report(BTreeMap<Fault, Vec<String>>);

impl Report {
    fn add<A: Display, B: Display>(
        &mut self,
        fault: Fault,
        path: &Path,
        found: impl IntoIterator<Item = (A, B)>,
    ) {
        let (head, [before, between]) = fault.words();
        let mut found = found.into_iter().map(|(a, b)| format!("{before}{a}{between}{b}")).peekable();
        if found.peek().is_some() {
            let lines = self.0.entry(fault).or_default();
            lines.push(format!("{head}{}", absolute(path)));
            lines.extend(found);
        }
    }
}

/// Returns the absolute path, which Kafka uses when it reports a faulty file.
fn absolute(path: &Path) -> String {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string()
}

fn read(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).map_err(|error| unreadable(path, &error))
}

fn unreadable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::Error(format!("{} cannot be read: {error}", path.display()))
}
