//! `ottla storage repair`: prints a remedy for each finding of `verify`, and applies them with `--execute`.
//!
//! The exit status is 0 if there were no problems or all were repaired.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::ids::{DirectoryId, NodeId, TopicId};
use base::time::{Now, WallTime};
use base::uuid::Uuid;
use metadata::format::draw_id;
use storage::disk::os::OsDisk;
use storage::journal;
use storage::repair::{Known, Plan, Remedy, default_backup_dir, repair};
use storage::verify::verify;

use super::{SystemRandom, verify::lock_directory};
use crate::console::Console;
use crate::failure::{Failure, Result, failed, usage};
use crate::flags::Arguments;
use crate::time;

pub(super) fn run(
    directories: &[PathBuf],
    node_id: Option<NodeId>,
    arguments: &Arguments,
    console: &mut Console,
) -> Result<()> {
    let known = known(arguments, node_id)?;
    let kept = arguments.get("keep").map(PathBuf::from);
    if kept.is_some() && directories.len() > 1 {
        return usage("--keep is for one directory; name it with --directory.");
    }
    let mut left = 0;
    for dir in directories {
        left += repair_directory(dir, &known, kept.as_deref(), arguments.has("execute"), console)?;
    }
    if left == 0 { Ok(()) } else { Err(Failure::Said) }
}

/// Collects the ids that the user supplies, for repairs that cannot read them from the directory.
fn known(arguments: &Arguments, node_id: Option<NodeId>) -> Result<Known> {
    let id = |flag: &str, text: &str| -> Result<Uuid> {
        text.parse().map_err(|_| Failure::Error(format!("--{flag} {text}: not an id")))
    };
    let mut topic_ids = BTreeMap::new();
    for text in arguments.each("topic-id") {
        let Some((topic, topic_id)) = text.split_once('=') else {
            return failed(format!("--topic-id {text}: expected NAME=ID"));
        };
        topic_ids.insert(topic.to_owned(), TopicId(id("topic-id", topic_id)?));
    }

    let given = arguments.get("node-id").map(|text| text.parse().map(NodeId));
    let given = given.transpose().map_err(|_| Failure::Error("--node-id: not a number".to_owned()))?;
    let directory_id = arguments.get("directory-id").map(|text| id("directory-id", text)).transpose()?;
    Ok(Known {
        cluster_id: arguments.get("cluster-id").map(str::to_owned),
        node_id: given.or(node_id),
        directory_id: directory_id.map(DirectoryId),
        unused_directory_id: Some(DirectoryId(draw_id(&mut SystemRandom))),
        topic_ids,
    })
}

/// Checks one directory, and repairs it with `--execute`. Returns the number of remaining findings.
///
/// `known` has the identities that the operator supplies, in case the directory has lost them. `kept` is where the
/// repair keeps copies, by default beside the directory.
fn repair_directory(
    dir: &Path,
    known: &Known,
    kept: Option<&Path>,
    execute: bool,
    console: &mut Console,
) -> Result<usize> {
    let as_failure = |error: storage::Error| Failure::Error(error.to_string());
    let shown = dir.display();

    // Without `--execute` nothing may be written, so the lock is then taken only if its file exists.
    let _lock = lock_directory(dir, execute)?;

    let has_journal = journal::exists(&OsDisk, dir).map_err(as_failure)?;
    if execute && has_journal {
        let quarantined = journal::recover(&OsDisk, dir).map_err(as_failure)?;
        if quarantined.is_empty() {
            console.line(format_args!("{shown}: the journal is replayed"));
        }
        for folder in quarantined {
            console.line(format_args!(
                "{shown}: records of the journal no longer fit their log, and are in {}",
                folder.display()
            ));
        }
    }

    let report = verify(&OsDisk, dir).map_err(as_failure)?;
    let plan = Plan::of(&OsDisk, dir, &report, known).map_err(as_failure)?;
    for (finding, remedy) in &plan.steps {
        let mark = match remedy {
            Remedy::Wait => "left  ",
            Remedy::Ask(_) => "ASK   ",
            _ => "REPAIR",
        };
        console.line(format_args!("{mark} {finding} - {remedy}"));
    }

    if plan.to_repair() == 0 || !execute {
        console.line(format_args!(
            "{shown}: {} to repair{}, {} unrepairable",
            plan.to_repair(),
            if plan.to_repair() > 0 { " (with --execute)" } else { "" },
            plan.to_ask()
        ));
        if has_journal && !execute {
            console.line(format_args!(
                "{shown}: replay the journal with --execute before Apache Kafka or an earlier release starts"
            ));
        }
        return Ok(plan.to_repair() + plan.to_ask());
    }

    let now = Now { wall: WallTime(time::now_ms()), ..Now::default() };
    let beside = default_backup_dir(dir, now.wall.0);
    let kept = kept.unwrap_or(&beside);
    let done = repair(Arc::new(OsDisk), dir, &plan, kept, now).map_err(as_failure)?;
    for copy in &done.copies {
        console.line(format_args!("KEPT   {}", copy.display()));
    }
    for lost in &done.lost {
        console.line(format_args!("LOST   {lost}"));
    }

    let after = verify(&OsDisk, dir).map_err(as_failure)?;

    // A missing segment between two others does not count, because only a broker can fetch it again.
    let wrong = Vec::from_iter(after.wrong().filter(|finding| !finding.is_gap()));
    for finding in &wrong {
        console.line(format_args!("WRONG  {finding}"));
    }
    let left = wrong.len();
    console.line(format_args!("{shown}: {} repaired, {left} left", plan.to_repair()));
    Ok(left)
}
