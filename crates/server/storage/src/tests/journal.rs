//! The journal, through crashes and faults at every disk operation of a script for two logs.

use std::io::ErrorKind;

use base::ids::{BrokerEpoch, TopicId};
use base::uuid::Uuid;

use super::*;
use crate::disk::crash_recorder::{Change, RecorderDisk};
use crate::disk::memory::{Crash, Fault, Operation};
use crate::disk::{read_file, remove_dir_with_files};
use crate::file_names::{DirKind, FileKind};
use crate::flush::SyncJob;
use crate::journal::{self, FILE_NAMES, Journal, WITNESS_DIR};
use crate::log_dir::LogDir;
use crate::{partition_metadata, quarantine};

/// Room for four entries.
const FILE_BYTES: u64 = 1300;

/// The steps of [`Node::play`]. Each change of a log meets entries in one file and in both.
const SCRIPT: &str = "a0 a1 s a0 a1 s a0 s a1 a0 s a0 a1 a0 a1 s trim a1 s a1 s trim a1 s cut1 a1 s a0 s trim a0 s a0 s a0 s \
    trim delete1 a1 s a1 s a0 roll0 a0 s a0 s trim clear1 a1 s a1 s quarantine1 a0 s trim restart a0 s a0 s";

/// What a log holds after a crash: a prefix of `written`, with at least `durable` records.
#[derive(Clone, Debug, Default)]
struct Promise {
    written: Vec<String>,
    durable: usize,
}

struct Node<'a> {
    dir: LogDir,
    journal: Arc<Journal>,
    logs: Vec<Log>,
    promises: [Promise; 2],
    /// Called before the disk can show a weaker promise, and after it holds a stronger one.
    on_promise: &'a dyn Fn(&[Promise; 2]),
    steps: u32,
    /// A job that was created, and has not run yet.
    held: Option<SyncJob>,
}

fn log_spec(disk: &Arc<dyn Disk>, index: usize) -> LogSpec {
    let topic_partition = TopicPartition::new("t", index as i32);
    LogSpec {
        dir: Path::new(DATA).join(topic_partition.dir_name()),
        topic_partition,
        topic_id: Some(TopicId(Uuid::ONE)),
        ..spec(disk.clone(), LogConfig { flush_messages: 1, ..LogConfig::default() })
    }
}

fn open_logs(disk: &Arc<dyn Disk>) -> Result<(LogDir, Vec<Log>), Error> {
    let mut dir = LogDir::open(disk.clone(), DATA)?;
    dir.begin()?;
    let found = dir.partitions()?;
    let mut logs = Vec::new();
    for spec in [0, 1].map(|index| log_spec(disk, index)) {
        logs.push(match found.iter().find(|partition| partition.path == spec.dir) {
            Some(partition) => dir.open_log(partition, None, spec.config, now(0))?,
            None => Log::create(spec, now(0))?,
        });
    }
    dir.opened()?;
    Ok((dir, logs))
}

impl<'a> Node<'a> {
    fn start(disk: &Arc<dyn Disk>, on_promise: &'a dyn Fn(&[Promise; 2])) -> Result<Self, Error> {
        let (dir, mut logs) = open_logs(disk)?;
        let journal = Journal::create(disk, dir.path(), FILE_BYTES, 7)?.expect("the volume has no limit");
        for log in &mut logs {
            log.use_journal(&journal);
        }
        Ok(Self { dir, journal, logs, promises: Default::default(), on_promise, steps: 0, held: None })
    }

    /// `a` appends and `s` syncs. A digit names the log.
    fn play(mut self, script: &str) -> Result<Self, Error> {
        for step in script.split_whitespace() {
            self.steps += 1;
            let index = usize::from(step.ends_with('1'));
            let end = self.promises[index].written.len();
            match step.trim_end_matches(['0', '1']) {
                "a" => self.append(index)?,
                "s" => self.sync()?,
                "hold" => self.held = self.logs[index].sync_job(),
                "run" => self.logs[index].synced(self.held.take().unwrap().run(), now(0))?,
                "trim" => self.journal.trim_job().map_or(Ok(()), |job| job.run())?,
                "roll" => self.logs[index].roll(now(0))?,
                "cut" => self.shorten(index, end - 2, |log, end| log.truncate_to(end, now(0)))?,
                "clear" => self.shorten(index, 0, |log, end| log.truncate_fully_and_start_at(end, now(0)))?,
                "quarantine" => self
                    .shorten(index, end - 1, |log, end| log.quarantine_and_truncate(end, now(0)).map(drop))?,
                "delete" => self.create_again(index)?,
                "restart" => self = self.restart()?,
                other => panic!("{other} is no step"),
            }
        }
        Ok(self)
    }

    fn promise(&mut self, index: usize, change: impl FnOnce(&mut Promise)) {
        change(&mut self.promises[index]);
        (self.on_promise)(&self.promises);
    }

    fn append(&mut self, index: usize) -> Result<(), Error> {
        // Frames of one size line up with those that an earlier generation has left.
        let value = format!("{:03} {}", self.steps, "x".repeat(160));
        self.promise(index, |promise| promise.written.push(value.clone()));
        let log = &mut self.logs[index];
        log.stage(now(0), EPOCH, batch(&[(0, &value)]), Origin::Client).map_err(refused)?;
        log.write_staged(now(0))
    }

    fn sync(&mut self) -> Result<(), Error> {
        for index in 0..self.logs.len() {
            let log = &mut self.logs[index];
            let Some(job) = log.sync_job() else { continue };
            log.synced(job.run(), now(0))?;
            let durable = log.ends().durable_end.0 as usize;
            self.promise(index, |promise| promise.durable = durable);
        }
        Ok(())
    }

    fn shorten(
        &mut self,
        index: usize,
        end: usize,
        shorten: impl FnOnce(&mut Log, Offset) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.promise(index, |promise| promise.durable = promise.durable.min(end));
        shorten(&mut self.logs[index], Offset(end as i64))?;
        self.promise(index, |promise| promise.written.truncate(end));
        Ok(())
    }

    /// As when a replica is reassigned and comes back: with the same topic id, and with a late append to the old log.
    fn create_again(&mut self, index: usize) -> Result<(), Error> {
        let spec = log_spec(self.dir.disk(), index);
        let deleted = Path::new(DATA).join(spec.topic_partition.renamed_dir(DirKind::Deleted, Uuid::ONE));
        self.shorten(index, 0, |log, _| {
            log.reader().rename_dir(&deleted)?;
            log.stage(now(0), EPOCH, batch(&[(0, "late")]), Origin::Client).map_err(refused)?;
            log.write_staged(now(0))
        })?;
        self.logs[index] = Log::create(spec, now(0))?;
        self.logs[index].use_journal(&self.journal);
        Ok(())
    }

    fn stop(self) -> Result<(), Error> {
        let closed: Result<Vec<_>, _> = self.logs.into_iter().map(|log| log.close(now(0))).collect();
        self.dir.stop(&closed?, BrokerEpoch(1))
    }

    fn restart(self) -> Result<Self, Error> {
        let Self { on_promise, steps, .. } = self;
        let disk = self.dir.disk().clone();
        let promises = self.promises.clone();
        self.stop()?;
        Ok(Self { promises, steps, ..Self::start(&disk, on_promise)? })
    }
}

fn played(disk: &Arc<dyn Disk>, script: &str) -> Node<'static> {
    Node::start(disk, &|_| {}).unwrap().play(script).unwrap()
}

fn values(log: &Log) -> Vec<String> {
    read_all(&log.reader(), 10_000).into_iter().map(|(_, value)| value).collect()
}

fn check(disk: &MemoryDisk, promises: &[Promise; 2], what: &str) {
    let quarantined = || quarantine::list(disk, Path::new(DATA)).map_or(0, |folders| folders.len());
    let before = quarantined();
    journal::check_complete(disk, Path::new(DATA)).unwrap_or_else(|error| panic!("{what}: {error}"));
    journal::recover(disk, Path::new(DATA)).unwrap_or_else(|error| panic!("{what}: {error}"));
    assert_eq!(quarantined(), before, "{what}: an entry was stale");
    let (_, logs) = open_logs(&disk.shared()).unwrap_or_else(|error| panic!("{what}: {error}"));
    for (log, promise) in logs.iter().zip(promises) {
        let found = values(log);
        let name = log.topic_partition();
        assert!(found.len() >= promise.durable, "{what}: {name} has {} of {}", found.len(), promise.durable);
        assert!(promise.written.starts_with(&found), "{what}: {name} has records that were removed");
    }
}

fn check_crash_states(script: &str, then: impl FnOnce(&Arc<dyn Disk>)) -> usize {
    let (recorder, recording) = RecorderDisk::new(MemoryDisk::new().shared());
    let disk: Arc<dyn Disk> = Arc::new(recorder);
    let history = std::cell::RefCell::new(vec![Default::default()]);
    let on_promise = |promises: &[Promise; 2]| {
        recording.mark(history.borrow().len() as u64);
        history.borrow_mut().push(promises.clone());
    };
    Node::start(&disk, &on_promise).unwrap().play(script).unwrap();
    then(&disk);
    recording.states(torn(), |state| {
        let what = format!("{} changes, {:?}", state.changes, state.crash);
        check(&state.disk, &history.borrow()[state.mark as usize], &what);
    })
}

#[test]
fn every_crash_state_has_what_was_acknowledged_and_nothing_that_was_removed() {
    let count = check_crash_states(SCRIPT, |_| {});
    assert!(count > 400, "{count}");
}

#[test]
fn a_log_that_is_created_again_gets_no_entry_of_its_predecessor() {
    check_crash_states("a1 s a1 s delete1 a1 s a1 s a1 s", |_| {});
}

#[test]
fn a_new_segment_gets_no_entry_while_its_own_fsync_is_in_flight() {
    let script = "a1 s a0 hold0 a0 a1 s run0 s trim a0 roll0 a0 hold0 a0 a1 s run0 a0 s";
    check_crash_states(script, |_| {});
    let mut node = played(&MemoryDisk::new().shared(), "a0 hold0 a0 run0");
    assert!(
        node.logs[0].sync_job().unwrap().uses_journal(),
        "a log under constant load must reach the journal"
    );
}

#[test]
fn a_replay_survives_a_crash_at_every_step() {
    let script = "a0 a1 s a0 a1 s a1 a1 s a0 s cut1";
    check_crash_states(script, |disk| _ = journal::recover(&**disk, Path::new(DATA)).unwrap());
}

#[test]
fn no_fault_loses_what_was_acknowledged() {
    let whole = MemoryDisk::new();
    played(&whole.shared(), SCRIPT);
    let once = (0..whole.operations()).map(|at| Fault::Once { at, error: ErrorKind::Other });
    let full = (0..9000).step_by(331).map(|left| Fault::Full { left });
    let mut failures = BTreeSet::new();
    for (number, fault) in once.chain(full).enumerate() {
        let disk = MemoryDisk::new();
        disk.plan(fault);
        let last = std::cell::RefCell::default();
        let on_promise = |promises: &[Promise; 2]| _ = last.replace(promises.clone());
        if let Err(error) = Node::start(&disk.shared(), &on_promise).and_then(|node| node.play(SCRIPT)) {
            failures.insert(super::faults::describe_failure(&error));
        }
        let crash = [Crash::KeepAll, Crash::LoseUnsynced, Crash::Torn(number as u64)][number % 3];
        disk.crash(crash);
        check(&disk, &last.borrow(), &format!("{fault:?}, {crash:?}"));
    }
    check_failed(&failures, &["write .ottla_journal_0", "sync .ottla_journal_1", "sync .log", "write .log"]);
}

#[test]
fn one_fsync_covers_all_logs_and_the_recovery_point_waits_for_a_trim() {
    let (recorder, recording) = RecorderDisk::new(MemoryDisk::new().shared());
    let is_sync = |change: &&Change| matches!(change, Change::Sync { .. } | Change::SyncDir(_));
    let syncs = || recording.changes().iter().filter(is_sync).count();
    let node = played(&(Arc::new(recorder) as Arc<dyn Disk>), "a0 a1 s");
    let before = syncs();
    let node = node.play("a0 a1 a0 a1 s").unwrap();
    assert_eq!(syncs(), before + 1);
    assert!(
        node.logs.iter().all(|log| log.ends().durable_end == Offset(3) && log.recovery_point() == Offset(1))
    );
    let node = node.play("a0 s trim a0 s").unwrap();
    assert_eq!(node.logs[0].recovery_point(), Offset(3));
}

#[test]
fn after_a_failed_fsync_of_a_segment_its_entries_stay() {
    let disk = MemoryDisk::new();
    let mut node = played(&disk.shared(), "a0 s a0 a0 a0 a0 s a0 a0 a0 a0 s a0");
    let job = node.logs[0].sync_job().unwrap();
    assert!(!job.uses_journal(), "both files are full");
    disk.plan(Fault::Once { at: disk.operations(), error: ErrorKind::Other });
    assert!(!job.run().is_ok());
    assert!(node.journal.trim_job().unwrap().run().is_err());
}

#[test]
fn a_failed_commit_fails_every_log_that_waits_for_it() {
    let disk = MemoryDisk::new();
    let mut node = played(&disk.shared(), "a0 a1 s a0 a1");
    disk.plan(Fault::Every { operation: Operation::Sync, error: ErrorKind::Other });
    assert!(!node.logs[0].sync_job().unwrap().run().is_ok());
    disk.plan(Fault::Once { at: 0, error: ErrorKind::Other });
    assert!(!node.logs[1].sync_job().unwrap().run().is_ok());
}

#[test]
fn a_clean_shutdown_leaves_no_journal() {
    let disk = MemoryDisk::new();
    played(&disk.shared(), "a0 s a0 s").stop().unwrap();
    disk.crash(Crash::LoseUnsynced);
    let names: Vec<_> = disk.list(Path::new(DATA)).unwrap().into_iter().map(|entry| entry.name).collect();
    assert!(!names.iter().any(|name| name.contains("journal")), "{names:?}");
    assert_eq!(values(&open_logs(&disk.shared()).unwrap().1[0]).len(), 2);
}

#[test]
fn a_move_to_another_directory_leaves_no_entry_behind() {
    let disk = MemoryDisk::new();
    let mut node = played(&disk.shared(), "a0 s a0 a0 s");
    let _other = LogDir::open(disk.shared(), "/other").unwrap();
    let log = &mut node.logs[0];
    let name = |kind| TopicPartition::new("t", 0).renamed_dir(kind, Uuid::ONE);
    for (from, to, end) in [(DATA, "/other", 3), ("/other", DATA, 2)] {
        log.truncate_to(Offset(end), now(0)).unwrap();
        let spec = LogSpec { dir: Path::new(to).join(name(DirKind::Future)), ..log_spec(&disk.shared(), 0) };
        let future = Log::create_future(spec, &log.reader(), now(0)).unwrap();
        log.replace_by(future, &Path::new(from).join(name(DirKind::Deleted)), now(0)).unwrap().unwrap();
    }
    disk.crash(Crash::LoseUnsynced);
    assert_eq!(values(&open_logs(&disk.shared()).unwrap().1[0]), node.promises[0].written[..2]);
}

#[test]
fn a_directory_that_has_lost_its_journal_opens_only_after_the_operator_gives_that_up() {
    for lost in [&FILE_NAMES[..], &FILE_NAMES[..1], &FILE_NAMES[1..]] {
        let disk = MemoryDisk::new();
        played(&disk.shared(), "a0 s a0 s");
        disk.crash(Crash::LoseUnsynced);
        for name in lost {
            disk.remove_file(&Path::new(DATA).join(name)).unwrap();
        }
        assert!(open_logs(&disk.shared()).is_err_and(|error| error.to_string().contains(lost[0])));
        remove_dir_with_files(&disk, &Path::new(DATA).join(WITNESS_DIR)).unwrap();
        assert_eq!(values(&open_logs(&disk.shared()).unwrap().1[0]).len(), 1);
    }
}

/// After a power loss, only the journal has offsets 1 and 2. Returns the log's length and the quarantined offsets.
fn after_interference(interfere: impl FnOnce(&MemoryDisk)) -> (usize, Vec<i64>) {
    let disk = MemoryDisk::new();
    played(&disk.shared(), "a0 s a0 s a0 s");
    disk.crash(Crash::LoseUnsynced);
    interfere(&disk);
    let (_, logs) = open_logs(&disk.shared()).unwrap();
    assert!(FILE_NAMES.iter().all(|name| disk.metadata(&Path::new(DATA).join(name)).is_err()));
    let mut quarantined = Vec::new();
    for folder in quarantine::list(&disk, Path::new(DATA)).unwrap() {
        let bytes = read_file(&disk, &FileKind::Log.path(&folder.path, Offset(1))).unwrap().unwrap();
        quarantined.extend(records_of(&bytes.into()).into_iter().map(|(offset, _)| offset));
    }
    (values(&logs[0]).len(), quarantined)
}

#[test]
fn records_are_quarantined_if_their_segment_is_gone_or_shortened() {
    let segment = FileKind::Log.path(&Path::new(DATA).join("t-0"), Offset::ZERO);
    let remove = |disk: &MemoryDisk| disk.remove_file(&segment).unwrap();
    let shorten = |disk: &MemoryDisk| _ = disk.open(&segment, crate::disk::OpenMode::Truncate).unwrap();
    assert_eq!(after_interference(remove), (0, vec![1, 2]));
    assert_eq!(after_interference(shorten), (0, vec![1, 2]));
}

#[test]
fn records_are_quarantined_if_another_program_has_opened_their_log() {
    let open_directory =
        |disk: &MemoryDisk| remove_dir_with_files(disk, &Path::new(DATA).join(WITNESS_DIR)).unwrap();
    let reuse_an_offset = |disk: &MemoryDisk| {
        let mut log = Log::open(log_spec(&disk.shared(), 0), POWER_LOSS, now(0)).unwrap();
        append(&mut log, now(0), batch(&[(0, "other")])).unwrap();
    };
    let replace_the_topic = |disk: &MemoryDisk| {
        let path = Path::new(DATA).join("t-0").join(partition_metadata::FILE_NAME);
        partition_metadata::write(disk, &path, TopicId(Uuid::from_u128(9))).unwrap();
    };
    assert_eq!(after_interference(|_| {}), (3, vec![]));
    assert_eq!(after_interference(open_directory), (1, vec![1, 2]));
    assert_eq!(after_interference(reuse_an_offset), (2, vec![1, 2]));
    assert_eq!(after_interference(replace_the_topic), (1, vec![]));
}
