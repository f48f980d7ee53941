//! The events of a single-node run, for the checks and the transcript.

use std::fmt;

use base::error_code::ErrorCode;
use base::ids::TopicId;
use protocol::api::ApiKey;
use storage::Ends;

use crate::content::Seen;
use crate::ledger::{Place, ProducerKey};
use crate::network::ConnectionId;
use crate::record::RecordId;

/// How the node shut down, from least to most destructive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ending {
    /// A clean shutdown, which closes all files.
    Clean,
    /// The process was killed. Everything that it wrote survives.
    Killed,
    /// A power loss. Any part of the unsynced writes may be lost.
    PowerLost,
}

/// The state of one log, as its readers see it.
#[derive(Clone, Debug)]
pub struct LogState {
    /// The partition.
    pub place: Place,
    /// The topic id.
    pub topic_id: TopicId,
    /// The log's start and end offsets and its high watermark.
    pub ends: Ends,
    /// Whether its log directory has failed.
    pub offline: bool,
    /// All records from the log start offset to the log end offset, or the error in reading them.
    pub records: Result<Vec<Seen>, String>,
}

/// An observable event of a run.
#[derive(Clone, Debug)]
pub enum Event {
    /// The node has recovered and serves clients.
    Started {
        /// Every partition that it hosts, sorted.
        logs: Vec<LogState>,
        /// Every topic in its metadata, sorted.
        topics: Vec<(String, TopicId)>,
        /// The partitions that were not loaded because their log directory failed, sorted.
        away: Vec<Place>,
    },
    /// The node failed to start.
    StartFailed {
        /// The error.
        error: String,
        /// Whether a disk fault had been injected.
        disk_failed: bool,
    },
    /// A disk fault was injected.
    DiskFails,
    /// The node halted, as it does when its metadata log fails.
    Halted {
        /// The error.
        error: String,
        /// Whether a disk fault had been injected.
        disk_failed: bool,
    },
    /// The node shut down after it had started serving.
    Ended {
        /// The kind of shutdown.
        ending: Ending,
        /// The state of every partition just before it.
        logs: Vec<LogState>,
    },
    /// The node shut down during startup.
    EndedEarly(Ending),
    /// A log's offsets changed.
    Ends(Place, TopicId, Ends),
    /// A client sent a request that expects a response.
    Asked(ConnectionId, i32, ApiKey),
    /// A client received a response.
    Answered(ConnectionId, i32),
    /// A client sent a batch.
    Sent {
        /// The partition.
        place: Place,
        /// Its records, in order.
        records: Vec<RecordId>,
        /// The idempotent producer's id and epoch, and the batch's base sequence.
        producer: Option<(ProducerKey, i32)>,
    },
    /// A batch was acknowledged to its producer.
    Acked {
        /// The life (number of earlier starts) of the node that acknowledged it.
        life: u64,
        /// The partition.
        place: Place,
        /// The offset of its first record.
        base_offset: i64,
        /// Its records, in order.
        records: Vec<RecordId>,
    },
    /// A client received an error code.
    Refused {
        /// The client's name.
        client: String,
        /// The request's API.
        api: ApiKey,
        /// The error code.
        code: ErrorCode,
    },
    /// A batch that was retried across a restart got OUT_OF_ORDER_SEQUENCE_NUMBER. Kafka's producer snapshots
    /// keep only each producer's last batch. The batch is not duplicated, but the client cannot know its
    /// outcome.
    Forgotten(Place),
    /// A consumer received a successful fetch response for a partition.
    Fetched {
        /// The life of the node that responded.
        life: u64,
        /// The partition.
        place: Place,
        /// The fetch offset.
        position: i64,
        /// The high watermark in the response.
        high_watermark: i64,
        /// The records, or the error in decoding them.
        records: Result<Vec<Seen>, String>,
    },
    /// A response reported that a topic exists, with this id.
    TopicTold(String, TopicId),
    /// A client is about to request a topic's deletion.
    DeleteAsked(String),
    /// A topic's deletion was acknowledged.
    Deleted(String),
    /// A client received a producer id and epoch.
    ProducerId(i64, i16),
    /// The run has wound down and the node is idle. It carries the state of every partition.
    Settled(Vec<LogState>),
    /// A client waits, but no progress is possible.
    Stuck(String),
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started { logs, topics, away } => {
                write!(f, "started with {} topics;", topics.len())?;
                put_logs(f, logs)?;
                away.iter().try_for_each(|place| write!(f, " {place} away;"))
            }
            Self::StartFailed { error, disk_failed } => write!(f, "start failed ({disk_failed}): {error}"),
            Self::DiskFails => f.write_str("the disk begins to fail"),
            Self::Halted { error, disk_failed } => write!(f, "halted ({disk_failed}): {error}"),
            Self::Ended { ending, logs } => {
                write!(f, "down ({ending:?});")?;
                put_logs(f, logs)
            }
            Self::EndedEarly(ending) => write!(f, "down while starting ({ending:?})"),
            Self::Ends(place, _, ends) => write!(f, "{place} is {}", Shown(ends)),
            Self::Asked(connection, correlation, api) => write!(f, "{connection} #{correlation} {api}"),
            Self::Answered(connection, correlation) => write!(f, "{connection} #{correlation} answered"),
            Self::Sent { place, records, producer } => {
                write!(f, "sent to {place}: {}", Range(records))?;
                match producer {
                    Some((key, sequence)) => write!(f, " by {key} from sequence {sequence}"),
                    None => Ok(()),
                }
            }
            Self::Acked { place, base_offset, records, .. } => {
                write!(f, "acked in {place} at {base_offset}: {}", Range(records))
            }
            Self::Forgotten(place) => write!(f, "a batch for {place} is not remembered after a restart"),
            Self::Refused { client, api, code } => write!(f, "{client}: {api} refused with {code}"),
            Self::Fetched { place, position, high_watermark, records, .. } => {
                write!(f, "fetched from {place} at {position}, high watermark {high_watermark}: ")?;
                match records {
                    Ok(records) => write!(f, "{} records", records.len()),
                    Err(error) => write!(f, "{error}"),
                }
            }
            Self::TopicTold(name, id) => write!(f, "topic {name} is there as {}", id.0),
            Self::DeleteAsked(name) => write!(f, "deletion of {name} asked for"),
            Self::Deleted(name) => write!(f, "topic {name} is deleted"),
            Self::ProducerId(id, epoch) => write!(f, "producer id {id} epoch {epoch}"),
            Self::Settled(logs) => {
                f.write_str("every client is served;")?;
                put_logs(f, logs)
            }
            Self::Stuck(who) => write!(f, "stuck: {who}"),
        }
    }
}

fn put_logs(f: &mut fmt::Formatter<'_>, logs: &[LogState]) -> fmt::Result {
    for log in logs {
        write!(f, " {} {}", log.place, Shown(&log.ends))?;
        match &log.records {
            Ok(records) => write!(f, " ({} records)", records.len())?,
            Err(error) => write!(f, " ({error})")?,
        }
        if log.offline {
            f.write_str(" offline")?;
        }
        f.write_str(";")?;
    }
    Ok(())
}

/// Formats a log's start offset, durable end, high watermark and end offset.
struct Shown<'a>(&'a Ends);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ends { log_start, durable_end, high_watermark, log_end, .. } = self.0;
        write!(f, "[{log_start} durable {durable_end} hw {high_watermark} end {log_end}]")
    }
}

/// Formats the records of one batch, whose ids are consecutive.
struct Range<'a>(&'a [RecordId]);

impl fmt::Display for Range<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            [] => f.write_str("nothing"),
            [only] => write!(f, "{only}"),
            [first, .., last] => write!(f, "{first}..{last}"),
        }
    }
}
