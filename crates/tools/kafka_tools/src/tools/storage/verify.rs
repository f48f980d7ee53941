//! `ottla storage verify`: checks every file of a log directory.
//!
//! The exit status is 0 if there are no problems. Crash leftovers that log recovery handles are reported, but
//! do not count as problems.

use std::path::{Path, PathBuf};

use storage::disk::os::OsDisk;
use storage::disk::{Disk, Lock};
use storage::log_dir::LOCK_FILE;
use storage::verify::{Report, Severity, verify};

use crate::console::Console;
use crate::failure::{Failure, Result, failed};

pub(super) fn run(directories: &[PathBuf], console: &mut Console) -> Result<()> {
    let mut wrong = 0;
    for dir in directories {
        let report = walk(dir)?;
        for finding in &report.findings {
            let mark = if finding.severity == Severity::Wrong { "WRONG" } else { "left " };
            console.line(format_args!("{mark} {finding}"));
        }
        let unsupported = metadata::node::check_stored_levels(&OsDisk::shared(), dir).err();
        unsupported.iter().for_each(|error| console.line(format_args!("WRONG {}: {error}", dir.display())));
        let problems = report.wrong().count() + usize::from(unsupported.is_some());
        wrong += problems;
        console.line(format_args!("{}", summary(dir, &report, problems)));
    }
    if wrong == 0 { Ok(()) } else { Err(Failure::Said) }
}

/// Locks a directory. Unless `always` is set, a missing lock file is not created and no lock is taken.
pub(super) fn lock_directory(dir: &Path, always: bool) -> Result<Option<Box<dyn Lock>>> {
    let shown = dir.display();
    if !dir.is_dir() {
        return failed(format!("{shown} is not a directory"));
    }
    let lock = dir.join(LOCK_FILE);
    if !always && !lock.exists() {
        return Ok(None);
    }
    let locked = OsDisk.lock(&lock).map_err(|error| match error.kind() {
        std::io::ErrorKind::WouldBlock => Failure::Error(format!(
            "{shown} is in use by another process (its .lock is held); stop that process first"
        )),
        _ => Failure::Error(format!("{} cannot be locked: {error}", lock.display())),
    });
    locked.map(Some)
}

fn walk(dir: &Path) -> Result<Report> {
    let _lock = lock_directory(dir, false)?;
    verify(&OsDisk, dir).map_err(|error| Failure::Error(error.to_string()))
}

fn summary(dir: &Path, report: &Report, problems: usize) -> String {
    let Report { partitions, segments, batches, records, bytes, .. } = report;
    let verdict = match problems {
        0 => "no problems".to_owned(),
        1 => "1 problem".to_owned(),
        count => format!("{count} problems"),
    };
    format!(
        "{}: {partitions} partitions, {segments} segments, {batches} batches, {records} records, {bytes} bytes: {verdict}",
        dir.display()
    )
}
