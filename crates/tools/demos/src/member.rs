//! A member of a demo's consumer group: a child process that the driver starts, queries and kills.
//!
//! ```text
//! standard input:   one query per line; at EOF the member leaves the group and exits
//! standard output:  has 3@120 5@0      assigned partitions and their start offsets
//!                   read 3@150         the position, printed after the results of those records
//!                   gone 3 5           revoked partitions
//!                   late 12*3 40*1     a histogram of end-to-end latencies
//!                   anything else      demo-specific
//! ```
//! Invariant (at-least-once): results are printed before the offsets of their records are committed. If a
//! member is killed in between, the next owner prints them again; none is lost.

use std::collections::BTreeMap;
use std::fmt::{Arguments, Write as _};
use std::io::{BufRead, Write as _};
use std::sync::Arc;
use std::time::Duration;

use base::ids::Offset;
use base::sync::Mutex;
use client::error::Result as ClientResult;
use client::{
    Assignor, AutoOffsetReset, Consumer, ConsumerRecord, ListenerFuture, Membership, RebalanceListener,
    TopicPartition,
};
use terminal::failure::{Result, failed};
use terminal::runtime::block_on;
use tokio::sync::oneshot;

use super::latencies::{Latencies, now_us};

/// What a demo does with the records of its partitions.
pub(super) trait Work: Send {
    /// Called when a partition is assigned, with the group's committed offset. Returns the offset to start
    /// from.
    fn begin(&mut self, partition: i32, committed: i64) -> ClientResult<i64>;

    /// Called when a partition is revoked.
    fn end(&mut self, partition: i32);

    /// Processes polled records, which are in offset order per partition.
    fn take(&mut self, records: &[ConsumerRecord], report: &mut Report) -> ClientResult<()>;

    /// Returns the response to a query from the driver.
    fn answer(&mut self, _question: &str) -> String {
        String::new()
    }
}

/// The output for one batch of records.
#[derive(Default)]
pub(super) struct Report {
    lines: String,
    latencies: Latencies,
}

impl Report {
    /// Adds a demo-specific line.
    pub(super) fn line(&mut self, line: Arguments<'_>) {
        let _ = writeln!(self.lines, "{line}");
    }

    /// Records the latency of a record that was sent at `sent_us`, in microseconds since the epoch.
    pub(super) fn done(&mut self, sent_us: u64) {
        self.latencies.add(now_us().saturating_sub(sent_us));
    }
}

/// The group protocol for an external cluster. With Kafka's defaults, the consumer protocol detects a dead
/// member after 45 s, whereas the classic protocol allows a session timeout of 6 s.
pub(super) const CLASSIC: &str = "classic";
/// The group protocol for the demo's own node, which has short session timeouts for both protocols.
pub(super) const CONSUMER: &str = "consumer";

/// The timeout for leaving the group: the node may have exited with the driver.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

type Shared = Arc<Mutex<Box<dyn Work>>>;

/// Runs `demo member NAME server topic protocol …` until standard input ends or the process is killed.
pub(super) fn run(work: fn(&[String]) -> Result<Box<dyn Work>>, arguments: &[String]) -> Result<()> {
    let [server, topic, protocol, rest @ ..] = arguments else {
        return failed("members can be started only by their demo");
    };
    let work = Arc::new(Mutex::new(work(rest)?));
    block_on(consume(server, topic, protocol, work))
}

/// Passes the topic's records to `work`, and reports to the driver, until standard input ends. The group has the name
/// of the topic.
async fn consume(server: &str, topic: &str, protocol: &str, work: Shared) -> Result<()> {
    let mut options = Consumer::builder(server)
        .client_id("demo")
        .group_id(topic)
        .auto_offset_reset(AutoOffsetReset::Earliest)
        .max_poll_records(5000);
    options.group.auto_commit_interval = Duration::from_millis(200);
    if protocol == CLASSIC {
        options.group.session_timeout = Some(Duration::from_secs(6));
        options.group.heartbeat_interval = Some(Duration::from_millis(500));
        options.group.assignors = Some(vec![Assignor::CooperativeSticky]);
    }

    let mut consumer = options.build().await?;
    consumer.on_rebalance(WorkListener(work.clone()))?;
    consumer.subscribe([topic])?;
    let mut leave = answer_questions(work.clone());

    loop {
        let records = tokio::select! {
            records = consumer.poll(Duration::MAX) => records?,
            _ = &mut leave => break,
        };
        let mut report = Report::default();
        work.lock().take(&records, &mut report)?;

        let mut ends = BTreeMap::new();
        for record in &records {
            ends.insert(record.partition.0, record.offset.0 + 1);
        }
        if !report.latencies.is_empty() {
            let latencies = std::mem::take(&mut report.latencies);
            report.line(format_args!("late {latencies}"));
        }
        for (partition, end) in ends {
            report.line(format_args!("read {partition}@{end}"));
        }
        write_to_driver(&report.lines);
    }
    consumer.close_with(Membership::Default, LEAVE_TIMEOUT).await?;
    Ok(())
}

/// Responds to queries on a separate thread, independently of the consumer. The receiver fires at EOF.
fn answer_questions(work: Shared) -> oneshot::Receiver<()> {
    let (end, ended) = oneshot::channel();
    std::thread::spawn(move || {
        for question in std::io::stdin().lock().lines().map_while(std::result::Result::ok) {
            let answer = work.lock().answer(&question);
            write_to_driver(&format!("{answer}\n"));
        }
        let _ = end.send(());
    });
    ended
}

/// Writes lines to the driver. Exits if the driver is gone.
pub(super) fn write_to_driver(lines: &str) {
    let mut output = std::io::stdout().lock();
    if output.write_all(lines.as_bytes()).and_then(|()| output.flush()).is_err() {
        std::process::exit(1);
    }
}

/// Passes the changes of the assignment to the demo's [`Work`], and prints them for the driver.
struct WorkListener(Shared);

impl RebalanceListener for WorkListener {
    fn assigned<'a>(
        &'a mut self,
        consumer: &'a mut Consumer,
        partitions: &'a [TopicPartition],
    ) -> ListenerFuture<'a> {
        Box::pin(async move {
            if partitions.is_empty() {
                return Ok(());
            }
            let committed = consumer.committed(partitions).await?;
            let mut line = "has".to_owned();
            for partition in partitions {
                let committed = committed.get(partition).and_then(Option::as_ref);
                let committed = committed.map_or(0, |committed| committed.offset.0);
                let index = partition.partition.0;
                let next = self.0.lock().begin(index, committed)?;
                consumer.seek(partition, Offset(next))?;
                let _ = write!(line, " {index}@{next}");
            }
            write_to_driver(&(line + "\n"));
            Ok(())
        })
    }

    fn revoked<'a>(
        &'a mut self,
        _consumer: &'a mut Consumer,
        partitions: &'a [TopicPartition],
    ) -> ListenerFuture<'a> {
        Box::pin(async move {
            let mut line = "gone".to_owned();
            for partition in partitions {
                self.0.lock().end(partition.partition.0);
                let _ = write!(line, " {}", partition.partition);
            }
            write_to_driver(&(line + "\n"));
            Ok(())
        })
    }
}
