//! Appends that change no file, and the preallocation of their blocks.

use testkit::Random;

use super::clean::marker;
use super::*;
use crate::disk::os::OsDisk;

/// A leader and its follower, each on its own disk.
struct Replicas {
    disks: [MemoryDisk; 2],
    leader: Log,
    follower: Log,
    /// The appends of each that were not in place.
    changed_files: [usize; 2],
}

impl Replicas {
    fn new(config: LogConfig) -> Self {
        let disks = [disk(), disk()];
        let [leader, follower] =
            disks.clone().map(|disk| Log::create(spec(disk.shared(), config.clone()), now(0)).unwrap());
        Self { disks, leader, follower, changed_files: [0; 2] }
    }

    /// Appends the batches with as few writes as a shard would, and checks those that were promised to be in place.
    fn append(&mut self, batches: &[(Bytes, Origin)], epoch: LeaderEpoch, at: Now) {
        let mut unchanged = self.disks[0].file_changes();
        for (batch, origin) in batches {
            if self.leader.stage_in_place(at, epoch, batch, *origin).unwrap().is_none() {
                self.leader.write_staged(at).unwrap();
                assert_eq!(self.disks[0].file_changes(), unchanged);
                self.leader.stage(at, epoch, batch.clone(), *origin).unwrap();
                self.leader.write_staged(at).unwrap();
                unchanged = self.disks[0].file_changes();
                self.changed_files[0] += 1;
            }
        }
        self.leader.write_staged(at).unwrap();
        assert_eq!(self.disks[0].file_changes(), unchanged);

        let end = self.leader.ends().log_end;
        while self.follower.ends().log_end < end {
            let read = self.leader.reader().read(self.follower.ends().log_end, end, 1 << 20, true).unwrap();
            let fetched = read.records.unwrap().to_bytes().unwrap();
            let is_in_place = self.follower.replicates_in_place(at, &fetched);
            let before = self.disks[1].file_changes();
            self.follower.stage_replicated(at, LeaderEpoch(9), fetched).unwrap();
            self.follower.write_staged(at).unwrap();
            assert!(!is_in_place || self.disks[1].file_changes() == before);
            self.changed_files[1] += usize::from(!is_in_place);
        }
    }
}

fn transaction(producer: i64, commit: bool, timestamp: i64) -> [(Bytes, Origin); 2] {
    let builder =
        BatchBuilder::new(Compression::None).producer(ProducerId(producer), ProducerEpoch(0), Sequence(0));
    let records = filled(builder.transactional(true), &[(timestamp, "in a transaction")]);
    [(records, Origin::Client), (marker(producer, 0, commit, timestamp), Origin::Coordinator)]
}

#[test]
fn an_append_in_place_changes_no_file() {
    const ROUNDS: i64 = 1500;
    let check = |config: LogConfig, value_bytes_max: usize| {
        let mut random = Random::new(1);
        let mut replicas = Replicas::new(config);
        for round in 0..ROUNDS {
            let mut batches = Vec::new();
            for _ in 0..=random.below(6) {
                let value = "v".repeat(random.below(value_bytes_max));
                batches.push((batch(&[(round, &value)]), Origin::Client));
            }
            if random.below(10) == 0 {
                batches.extend(transaction(round, random.below(2) == 0, round));
            }
            let epoch = [1, 3, 2][(3 * round / ROUNDS) as usize];
            replicas.append(&batches, LeaderEpoch(epoch), now(round));
        }
        for changed in replicas.changed_files {
            assert!((1..ROUNDS as usize / 10).contains(&changed), "{changed} appends were not in place");
        }
    };
    // Rolls by size, rolls by age, index files, and a periodic snapshot.
    check(LogConfig { segment_bytes: 50_000, ..LogConfig::default() }, 100);
    check(LogConfig { segment_ms: 100, ..LogConfig::default() }, 100);
    check(LogConfig { segment_bytes: 200_000, index_interval_bytes: 100, ..LogConfig::default() }, 100);
    check(LogConfig::default(), 7000);
}

#[test]
#[cfg(target_os = "linux")]
fn preallocated_blocks_are_released() {
    const BYTES: u64 = 8 << 20;
    let dir = tempfile::tempdir().unwrap();
    let spec = LogSpec { dir: dir.path().join("t-0"), ..spec(OsDisk::shared(), LogConfig::default()) };
    let allocated_bytes = || {
        let files = OsDisk.list(&spec.dir).unwrap().into_iter();
        files.map(|file| OsDisk.metadata(&spec.dir.join(file.name)).unwrap().allocated_bytes).sum::<u64>()
    };
    let mut log = Log::create(spec.clone(), now(0)).unwrap();
    for (index, ending) in ["release", "roll", "close", "kill", "power loss"].into_iter().enumerate() {
        append(&mut log, now(0), batch(&[(0, "before")])).unwrap();
        let support = if log.preallocate(BYTES) { Ok(()) } else { Err("the file system cannot preallocate") };
        if testkit::require(support).is_none() {
            return;
        }
        append(&mut log, now(0), batch(&[(0, "after")])).unwrap();
        assert!(allocated_bytes() >= BYTES);
        match ending {
            "release" => log.release_preallocation(),
            "roll" => log.roll(now(0)).unwrap(),
            "close" => {
                log.close(now(0)).unwrap();
                log = Log::open(spec.clone(), Recovery::NEW, now(0)).unwrap();
            }
            _ => {
                drop(log);
                let recovery = if ending == "kill" { PROCESS_CRASH } else { POWER_LOSS };
                log = Log::open(spec.clone(), recovery, now(0)).unwrap();
            }
        }
        assert!(allocated_bytes() < BYTES / 4, "{ending}");
        assert_eq!(read_all(&log.reader(), 1 << 20).len(), 2 * (index + 1), "{ending}");
    }
}

#[test]
fn a_roll_releases_the_blocks_that_the_file_system_has_added() {
    let dir = tempfile::tempdir().unwrap();
    let spec = LogSpec { dir: dir.path().join("t-0"), ..spec(OsDisk::shared(), LogConfig::default()) };
    let mut log = Log::create(spec, now(0)).unwrap();
    for _ in 0..9 {
        append(&mut log, now(0), batch(&[(0, &"x".repeat(500_000))])).unwrap();
    }
    let segment = log.active.segment.clone();
    // As XFS does.
    if testkit::require(segment.file().unwrap().preallocate(0..16 << 20)).is_none() {
        return;
    }
    log.roll(now(0)).unwrap();
    assert!(OsDisk.metadata(&segment.path()).unwrap().allocated_bytes < 5 << 20);
}

#[test]
fn a_failed_preallocation_is_harmless() {
    let disk = disk();
    let mut log = Log::create(spec(disk.shared(), LogConfig::default()), now(0)).unwrap();
    append(&mut log, now(0), batch(&[(0, "before")])).unwrap();
    assert!(!log.preallocate(8 << 20));
    assert_eq!(log.preallocated_bytes(), 0);
    append(&mut log, now(0), batch(&[(0, "after")])).unwrap();
    assert_eq!(read_all(&log.reader(), 1 << 20), [(0, "before".to_owned()), (1, "after".to_owned())]);
}
