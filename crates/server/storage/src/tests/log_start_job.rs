//! A log start offset that a job makes durable, beside appends, truncations and crashes.

use super::*;
use crate::disk::memory::Crash;
use crate::remote::Tiering;

fn write(log: &mut Log, count: i64) {
    (0..count).for_each(|at| _ = append(log, now(0), batch(&[(at, "v")])).unwrap());
}

/// Returns a log with ten records, of which the first six are to be deleted.
fn requested(disk: &MemoryDisk, tiering: Option<Tiering>) -> Log {
    let mut log = Log::create(spec(disk.shared(), small_config()), now(0)).unwrap();
    log.open_tiered(tiering);
    write(&mut log, 10);
    let flush = log.sync_job().unwrap();
    log.synced(flush.run(), now(0)).unwrap();
    log.request_log_start(Offset(6));
    log
}

fn start_after_crash(disk: &MemoryDisk, log: Log, crash: Crash) -> Offset {
    drop(log);
    disk.crash(crash);
    open(disk, small_config(), POWER_LOSS, now(0)).ends().log_start
}

#[test]
fn only_the_job_waits_for_the_disk_and_readers_see_its_offset_afterwards() {
    let tiered = base::config::TopicConfig { remote_storage_enable: true, ..Default::default() };
    for tiering in [None, Tiering::of(&tiered)] {
        let disk = disk();
        let mut log = requested(&disk, tiering);
        let job = log.log_start_job().unwrap();
        log.request_log_start(Offset(8));
        assert!(log.log_start_job().is_none(), "one is in flight");
        let written = job.run();
        assert_eq!(log.reader().ends().log_start, Offset(0));

        let file_changes = disk.file_changes();
        log.log_start_written(written).unwrap();
        assert_eq!(disk.file_changes(), file_changes);
        assert_eq!(log.reader().ends().log_start, Offset(6));

        let next = log.log_start_job().unwrap();
        log.log_start_written(next.run()).unwrap();
        assert!(log.log_start_job().is_none() && !log.has_requested_log_start());
        assert_eq!(start_after_crash(&disk, log, Crash::LoseUnsynced), Offset(8));
    }
}

#[test]
fn a_truncation_cancels_a_requested_log_start() {
    for has_run_before in [false, true] {
        let disk = disk();
        let mut log = requested(&disk, None);
        let mut job = log.log_start_job();
        let early = job.take_if(|_| has_run_before).map(|job| job.run());
        log.truncate_to(Offset(3), now(0)).unwrap();
        write(&mut log, 10);
        log.log_start_written(early.unwrap_or_else(|| job.unwrap().run())).unwrap();
        assert!(log.log_start_job().is_none());
        assert_eq!(log.ends().log_start, Offset(0));
        assert_eq!(start_after_crash(&disk, log, Crash::KeepAll), Offset(0), "{has_run_before}");
    }
}

#[test]
fn a_late_job_does_not_write_to_the_directory_of_a_later_log() {
    let disk = disk();
    let mut log = requested(&disk, None);
    let job = log.log_start_job().unwrap();
    drop(log);
    let later = open(&disk, small_config(), PROCESS_CRASH, now(0));
    drop(job.run());
    assert_eq!(start_after_crash(&disk, later, Crash::KeepAll), Offset(0));
}
