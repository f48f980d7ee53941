//! The parameters that a seed chooses for a single-node run: the node's configs, the clients, the faults and
//! their rates.
//!
//! Runs differ in their parameters and not only in their draws (swarm testing): one has slow fsyncs, another
//! many crashes. An even mix in every run would stress nothing enough.

use crate::ledger::Intent;
use crate::random::Random;

/// The durability of topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// `flush.messages=1` on every topic: acknowledged records survive every crash.
    Durable,
    /// The same, with `ottla.log.journal.enable`.
    Journal,
    /// Clusters replicate through the store. For a single node, it is like `Durable`.
    Relay,
    /// Kafka's defaults: a power loss may truncate logs.
    Default,
}

/// The options of a run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The seed.
    pub seed: u64,
    /// The mode; `None` lets the seed choose.
    pub mode: Option<Mode>,
    /// The number of steps before the run winds down.
    pub steps: u64,
    /// Whether to print the transcript while running.
    pub trace: bool,
}

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The durability of topics.
    pub mode: Mode,
    /// In durable mode, whether flushing is configured per topic instead of on the node.
    pub by_topic: bool,
    /// The number of log directories.
    pub dirs: usize,
    /// The number of shards per log directory.
    pub shards: usize,
    /// The maximum number of topics at a time.
    pub topics: usize,
    /// Whether producers auto-create topics.
    pub creates: bool,
    /// Whether topics are deleted.
    pub deletes: bool,
    /// The numbers of plain and of idempotent producers.
    pub producers: (usize, usize),
    /// The number of consumers.
    pub consumers: usize,
    /// Whether a client sends malformed requests.
    pub vandal: bool,
    /// The segment size.
    pub segment_bytes: i64,
    /// The mean number of steps between crashes.
    pub crash_every: u64,
    /// The mean number of steps between disk faults; `None` for no faults.
    pub fault_every: Option<u64>,
    /// The mean number of steps between jumps of the wall clock.
    pub jump_every: u64,
    /// The scheduling weight of each kind of action, in the order of [`crate::world::Kind`].
    pub weights: [u32; 7],
    /// Additional lines of `server.properties`.
    pub configs: Vec<(String, String)>,
}

impl Plan {
    /// Draws a plan.
    pub fn draw(options: &Options, random: &mut Random) -> Self {
        let drawn = if random.chance(1, 2) { Mode::Durable } else { Mode::Default };
        let mode = options.mode.unwrap_or(drawn);
        let by_topic = random.chance(1, 2);
        let creates = random.chance(1, 3) && (mode == Mode::Default || !by_topic);
        let any_weight = |random: &mut Random| *random.pick(&[1, 4, 4, 10]);
        Self {
            mode,
            by_topic,
            dirs: random.range(1, 2) as usize,
            shards: random.range(1, 2) as usize,
            topics: random.range(1, 4) as usize,
            creates,
            // With auto-creation, a deleted topic cannot be expected to stay deleted.
            deletes: !creates && random.chance(1, 2),
            producers: (random.below(3) as usize, random.range(1, 3) as usize),
            consumers: random.below(4) as usize,
            vandal: random.chance(1, 4),
            // The largest batch must fit.
            segment_bytes: *random.pick(&[2600, 2600, 8000, 1 << 20]),
            crash_every: *random.pick(&[50, 150, 400, 1000]),
            fault_every: random.chance(1, 4).then(|| *random.pick(&[200, 600])),
            jump_every: *random.pick(&[200, 5000]),
            // The coordinators' weight is fixed: drawing it would change the runs of recorded seeds.
            weights: std::array::from_fn(|kind| if kind < 6 { any_weight(random) } else { 4 }),
            configs: Vec::new(),
        }
    }

    /// Whether an ack means that the record is on disk.
    pub fn is_durable(&self) -> bool {
        self.mode != Mode::Default
    }

    /// Draws the partition count and configs of a new topic.
    pub fn intent(&self, random: &mut Random) -> Intent {
        let mut configs = vec![("internal.segment.bytes".to_owned(), self.segment_bytes.to_string())];
        let mut set = |name: &str, value: &str| configs.push((name.to_owned(), value.to_owned()));
        if random.chance(1, 2) {
            set("index.interval.bytes", "100");
        }
        match self.mode {
            Mode::Durable | Mode::Journal | Mode::Relay if self.by_topic => set("flush.messages", "1"),
            Mode::Durable | Mode::Journal | Mode::Relay => {}
            Mode::Default if random.chance(1, 4) => set("flush.ms", "20"),
            Mode::Default if random.chance(1, 4) => set("flush.messages", "10"),
            Mode::Default => {}
        }
        if random.chance(1, 5) {
            let (name, value) = *random.pick(&[
                ("compression.type", "lz4"),
                ("compression.type", "zstd"),
                ("compression.type", "uncompressed"),
                ("message.timestamp.type", "LogAppendTime"),
            ]);
            set(name, value);
        }
        let retained = random.chance(1, 8);
        if retained {
            set("retention.bytes", "6000");
            set("file.delete.delay.ms", "100");
        }
        let partitions = random.chance(3, 4).then(|| random.range(1, 3) as i32);
        Intent { partitions, configs, retained, doomed: false }
    }

    /// Returns the node's `server.properties`.
    pub fn properties(&self) -> Vec<(String, String)> {
        let dirs: Vec<String> = (0..self.dirs).map(|index| format!("/data/{index}")).collect();
        let mut set = vec![
            ("process.roles", "broker,controller".to_owned()),
            ("node.id", "1".to_owned()),
            ("listeners", "PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093".to_owned()),
            ("controller.listener.names", "CONTROLLER".to_owned()),
            ("controller.quorum.bootstrap.servers", "127.0.0.1:9093".to_owned()),
            ("log.dirs", dirs.join(",")),
            ("num.partitions", "2".to_owned()),
            ("default.replication.factor", "1".to_owned()),
            ("auto.create.topics.enable", self.creates.to_string()),
            // Intervals and sizes are small, so that each of these tasks runs several times.
            ("log.initial.task.delay.ms", "200".to_owned()),
            ("log.retention.check.interval.ms", "200".to_owned()),
            ("log.flush.offset.checkpoint.interval.ms", "150".to_owned()),
            ("metadata.log.max.record.bytes.between.snapshots", "3000".to_owned()),
            ("metadata.max.retention.bytes", "20000".to_owned()),
        ];
        if self.is_durable() && !self.by_topic {
            set.push(("log.flush.interval.messages", "1".to_owned()));
        }
        if self.mode == Mode::Journal {
            set.push(("ottla.log.journal.enable", "true".to_owned()));
        }
        let own = set.into_iter().map(|(name, value)| (name.to_owned(), value));
        own.chain(self.configs.clone()).collect()
    }
}
