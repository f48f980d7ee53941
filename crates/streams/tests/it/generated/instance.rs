//! An application instance: a child process that runs this test binary again.

use std::fmt::{Debug, Write as _};
use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use streams::{DefaultStore, Streams};
use tracing::span::{Attributes, Id, Record};

use super::cluster::application_id;
use super::plan::Plan;
use super::run::{Result, wait_for};
use super::topology;

const LAUNCH: &str = "STREAMS_TEST_LAUNCH";

/// In the case's directory. Every instance appends one byte for each value that it reads from the topic `a`.
pub(crate) const PROGRESS: &str = "progress";
/// In the case's directory: the warnings and errors of all instances.
pub(crate) const LOG: &str = "log";

/// What the child process is told.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct Launch {
    pub(crate) seed: u64,
    pub(crate) servers: String,
    pub(crate) origin: i64,
    pub(crate) directory: PathBuf,
    /// Selects the state directory.
    pub(crate) slot: usize,
    pub(crate) commit_interval_ms: u64,
}

pub(crate) fn state_directory(directory: &Path, slot: usize) -> PathBuf {
    directory.join(format!("state-{slot}"))
}

fn append_to(path: PathBuf) -> File {
    File::options().create(true).append(true).open(path).unwrap()
}

/// Dropping it sends SIGKILL.
pub(crate) struct Instance {
    pub(crate) slot: usize,
    child: Child,
}

impl Instance {
    pub(crate) fn start(launch: &Launch) -> Result<Self> {
        let child = Command::new(std::env::current_exe()?)
            .args(["--exact", "generated::instance::application", "--ignored", "--nocapture"])
            .env(LAUNCH, serde_json::to_string(launch)?)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(append_to(launch.directory.join(LOG)))
            .spawn()?;
        Ok(Self { slot: launch.slot, child })
    }

    pub(crate) fn check_alive(&mut self) -> Result<()> {
        self.child.try_wait()?.map_or(Ok(()), |status| Err(format!("an instance stopped ({status})").into()))
    }

    /// Closes the child's standard input, upon which it closes the application.
    pub(crate) fn request_close(&mut self) {
        self.child.stdin = None;
    }

    pub(crate) async fn close(mut self) -> Result<()> {
        self.request_close();
        wait_for(10, async || match self.child.try_wait()? {
            None => Ok(Some("an instance to close".to_owned())),
            Some(status) if status.success() => Ok(None),
            Some(status) => Err(format!("an instance failed to close ({status})").into()),
        })
        .await
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
#[ignore = "it is started by the generated cases"]
fn application() {
    let Ok(launch) = std::env::var(LAUNCH) else { return };
    let launch: Launch = serde_json::from_str(&launch).unwrap();
    tracing::subscriber::set_global_default(Warnings).unwrap();
    let plan = Plan::generate(launch.seed);
    let progress = append_to(launch.directory.join(PROGRESS));
    let topology = topology::build(&plan, launch.origin, move || (&progress).write_all(b".").unwrap());

    let mut options = Streams::builder(&application_id(plan.seed), &launch.servers)
        .state_dir(state_directory(&launch.directory, launch.slot))
        .default_store(if plan.is_on_disk { DefaultStore::Disk } else { DefaultStore::Memory })
        .threads(plan.threads)
        .task_colocation(plan.needs_colocation())
        .standby_replicas(usize::from(plan.has_standby))
        .record_cache(if plan.has_cache { 1 << 20 } else { 0 });
    if plan.is_exactly_once {
        options = options.exactly_once();
    }
    // Under at-least-once, an instance that a busy machine makes miss its heartbeats repeats records.
    let session_timeout = match (plan.is_exactly_once || plan.may_repeat(), plan.has_kills()) {
        (true, true) => 2000,
        (false, true) => 5000,
        (_, false) => 30_000,
    };
    for (name, value) in [
        ("commit.interval.ms", launch.commit_interval_ms),
        ("session.timeout.ms", session_timeout),
        ("heartbeat.interval.ms", 200),
        ("producer.transaction.timeout.ms", 4000),
        ("producer.linger.ms", 10),
        ("consumer.max.poll.records", plan.poll_records as u64),
    ] {
        options = options.set(name, &value.to_string()).unwrap();
    }
    assert_eq!(options.unused_settings().unwrap(), [""; 0]);

    let (request, requested) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || request.send(std::io::stdin().read(&mut [0]).is_ok()));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        let streams = options.start(topology).await.unwrap();
        tokio::select! {
            stopped = streams.wait() => panic!("the application stopped: {stopped:?}"),
            _ = requested => {}
        }
        streams.close().await.unwrap();
    });
}

/// Prints the runtime's warnings and errors.
struct Warnings;

impl tracing::Subscriber for Warnings {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= tracing::Level::WARN
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &tracing::field::Field, value: &dyn Debug| {
            let _ = write!(line, "{field}={value:?} ");
        });
        eprintln!("{line}");
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
