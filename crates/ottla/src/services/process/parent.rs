//! Starts the process of a service, and ends it if it exceeds its memory limit or stops responding.

use std::fs::File;
use std::io;
use std::net::TcpListener;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Child, Command, ExitStatus};
use std::sync::Arc;
use std::time::Duration;

use base::config::Properties;
use net::key_stores::{self, Published};
use service_runtime::supervisor::{Runner, STOP_TIMEOUT, Service, StaleState};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::unix::OwnedWriteHalf;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use super::messages::{Current, Launch, Order, REPORT_MAX, Report, encode, send_descriptors};
use super::suspension::{Evidence, Suspensions};
use super::thread_events::{DATAGRAM_MAX, Event};
use super::users::{UserServer, UserSource};
use super::{EXIT_STALE_STATE, Limits, STALL_TIMEOUT_DEFAULT};
use crate::allocator::{EXIT_OVER_LIMIT, memory_of};
use crate::arguments::CHILD_SERVICE;
use crate::node::{NOTIFY_SOCKET, logging};
use crate::services::memory::Allowance;
use crate::services::monitor::Reason;
use crate::services::{Context, Kind};

const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Memory is sampled so often that a service that grows at this rate cannot pass the limit unseen.
const GROWTH_BYTES_PER_MS: u64 = 4 << 20;
/// The shortest and the longest time between two samples of the memory.
const SAMPLE_INTERVAL_MS: (u64, u64) = (10, 1000);

type Failure = (Reason, String);
/// The parent's ends of the sockets: one for messages, and one for thread events.
type Sockets = (UnixStream, UnixDatagram);

/// Runs a service in a new process each time.
pub struct ChildProcess {
    name: &'static str,
    context: Context,
    properties: Properties,
    stall_timeout: Duration,
    directory_lock: Option<Arc<File>>,
    /// The service's index in the context's monitor.
    index: usize,
    suspensions: Suspensions,
}

impl ChildProcess {
    pub fn new(
        kind: &Kind,
        context: &Context,
        properties: Properties,
        limits: Limits,
        directory_lock: Option<Arc<File>>,
    ) -> Self {
        Self {
            name: kind.name,
            context: context.clone(),
            properties,
            stall_timeout: limits.stall_timeout.unwrap_or(STALL_TIMEOUT_DEFAULT),
            directory_lock,
            index: context.monitor.add(kind.name, kind.memory_weight),
            suspensions: Suspensions::default(),
        }
    }

    /// Runs one process of the service to its end, and returns why it ended. Returns `None` if that was because its
    /// state is stale: a topic that holds the state was replaced or truncated.
    fn run_once(
        &mut self,
        service: &dyn Service,
        listener: &TcpListener,
        stop: watch::Receiver<bool>,
    ) -> io::Result<Option<Failure>> {
        // The runtime's blocking threads check passwords.
        let runtime =
            tokio::runtime::Builder::new_current_thread().max_blocking_threads(2).enable_all().build()?;

        self.context.monitor.record_start(self.index);
        let (mut child, sockets) = self.spawn(service, listener)?;
        let mut evidence = Evidence::new(child.id());
        let watch = self.watch(child.id(), sockets, service, stop, &mut evidence);
        let failure = runtime.block_on(service_runtime::panics::catch(watch));

        // The kill does not change the status of a process that is already exiting.
        let _ = child.kill();
        let status = child.wait()?;
        if status.code() == Some(EXIT_STALE_STATE) {
            return Ok(None);
        }

        let failure = failure.ok_or_else(|| io::Error::other("its supervisor panicked"))??;
        let failure = failure.unwrap_or_else(|| self.explain(status));

        // The culprit is the stored work, such as a query, that the evidence blames for the failure. Work that is
        // blamed too often is suspended, and then no longer run. `failure.1` is the failure's text, which reaches all
        // users of the service, so it does not name the work.
        if let Some(work) = evidence.culprit {
            let is_suspended = self.suspensions.blame(&work, &failure.1, std::time::Instant::now());
            tracing::error!(service = self.name, work, is_suspended, "stored work has ended its service");
        }
        Ok(Some(failure))
    }

    /// Starts the process. The descriptors are sent first, and wait in the socket until the child reads them.
    fn spawn(&self, service: &dyn Service, listener: &TcpListener) -> io::Result<(Child, Sockets)> {
        let (parent_end, child_end) = UnixStream::pair()?;
        let (events, event_sender) = UnixDatagram::pair()?;

        let input = io::stdin();
        let mut descriptors = vec![input.as_fd(), event_sender.as_fd()];
        descriptors.extend(self.directory_lock.as_deref().map(File::as_fd));
        descriptors
            .extend(std::iter::once(listener).chain(service.access().other_sockets()).map(AsFd::as_fd));
        send_descriptors(&parent_end, &descriptors)?;

        // This link leads to the running version even after an upgrade has replaced the file.
        let running = Path::new("/proc/self/exe");
        let child =
            Command::new(if running.exists() { running.to_owned() } else { crate::procfs::own_program()? })
                .arg0("ottla")
                .args([CHILD_SERVICE, self.name])
                .env_remove(NOTIFY_SOCKET)
                .stdin(OwnedFd::from(child_end))
                .spawn()?;
        Ok((child, (parent_end, events)))
    }

    /// Supervises the child with process id `id` until it exits or must be killed. Returns the failure, or `None` if
    /// only the exit status can explain the end.
    ///
    /// `socket` carries orders to the child and its reports back. On `events`, the child's threads say which stored
    /// work they run. `evidence` collects that, to find the work that is to blame for a failure.
    async fn watch(
        &mut self,
        id: u32,
        (socket, events): Sockets,
        service: &dyn Service,
        mut stop: watch::Receiver<bool>,
        evidence: &mut Evidence,
    ) -> io::Result<Option<Failure>> {
        socket.set_nonblocking(true)?;
        events.set_nonblocking(true)?;
        let events = tokio::net::UnixDatagram::from_std(events)?;
        let (reader, writer) = tokio::net::UnixStream::from_std(socket)?.into_split();

        // `sample` measures the child's memory, and returns its allowance: how much it uses and may use. `current`
        // builds the settings that can change, with the key stores only if they differ from `sent_stores`.
        let (monitor, index) = (self.context.monitor.clone(), self.index);
        let sample = || monitor.record_memory(index, memory_of(id).unwrap_or(0));
        let mut sent_stores = None;
        let launch = encode(&self.launch(service, current(&sample(), &mut sent_stores)));
        let orders = spawn_writer(writer, launch);

        let mut users = self.context.user_host.clone().map(|host| UserServer::new(host, orders.clone()));
        let mut datagram = vec![0; DATAGRAM_MAX];
        let mut reader = BufReader::new(reader);
        let mut line = Vec::new();
        let mut reported = None;
        let mut next_sample = Instant::now();
        let mut kill_at = None;

        let mut pings = interval(PING_INTERVAL);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut stall_detector = StallDetector::new(self.stall_timeout);

        loop {
            // The limit bounds the memory that one report of the child can take in this process. `line` keeps a
            // partial report when another branch wins.
            let mut limited = (&mut reader).take((REPORT_MAX - line.len()) as u64);
            tokio::select! {
                // The order matters. A thread's last event is read before the end of the messages, and the messages
                // come last, so that a flood of them delays no check.
                biased;
                length = events.recv(&mut datagram) => {
                    let Some((thread, event)) = Event::decode(&datagram[..length?]) else { continue };
                    if let Some(failure) = self.handle_thread_event(thread, event, evidence) {
                        return Ok(Some(failure));
                    }
                }

                _ = pings.tick() => {
                    if let Some(stall) = stall_detector.stall() {
                        return Ok(Some(stall));
                    }
                    monitor.record_silence(index, stall_detector.silence);
                    stall_detector.record_ping();

                    users.iter_mut().for_each(UserServer::send_changed_acls);
                    let allowance = sample();

                    // Memory taken while the child uses less than half of its allowance is no evidence against any
                    // work.
                    evidence.update(allowance.used < allowance.bytes / 2);
                    let _ = orders.send(Order::Ping(current(&allowance, &mut sent_stores)));
                }

                () = sleep_until(next_sample) => {
                    let allowance = sample();

                    // `must_end` means that the services exceed their common limit, and this one is the furthest above
                    // its share.
                    if allowance.must_end {
                        evidence.explain_growth();
                        return Ok(Some(self.over_limit()));
                    }
                    next_sample = Instant::now() + sample_interval(&allowance);
                }

                () = async { drop(stop.wait_for(|stop| *stop).await) }, if kill_at.is_none() => {
                    let _ = orders.send(Order::Stop);
                    kill_at = Some(Instant::now() + STOP_TIMEOUT + Duration::from_secs(5));
                }

                _ = limited.read_until(b'\n', &mut line) => {
                    // A line without its end means that the child has closed the socket, or that the report is too
                    // long. `reported` has the failure that the child last reported, if any.
                    if !line.ends_with(b"\n") {
                        return Ok(reported);
                    }
                    match serde_json::from_slice(&std::mem::take(&mut line))? {
                        Report::Pong => stall_detector.record_pong(),
                        Report::Users(request) => if let Some(users) = &mut users { users.handle(request).await },
                        Report::Findings(findings) => monitor.record_findings(index, findings),
                        Report::Failed(message) => reported = Some((Reason::Error, message)),
                    }
                }
            }

            if kill_at.is_some_and(|at| at < Instant::now()) {
                tracing::warn!(service = self.name, "the service did not stop in time and is killed");
                return Ok(None);
            }
        }
    }

    /// Records what happened on a thread of the child. Returns a failure if the child must be killed.
    fn handle_thread_event(
        &mut self,
        thread: u32,
        event: Event<'_>,
        evidence: &mut Evidence,
    ) -> Option<Failure> {
        evidence.record(thread, event);
        match event {
            Event::Refused(_) => {
                evidence.explain_growth();
                return Some(self.over_limit());
            }
            Event::Resumed(work) => drop(self.suspensions.suspended.remove(work)),
            Event::Entered(_) | Event::Aborted => {}
        }
        None
    }

    fn launch(&self, service: &dyn Service, current: Current) -> Launch {
        Launch {
            context: self.context.clone(),
            properties: self.properties.clone(),
            users: UserSource::of(&self.context),
            listeners: service.access().hand_over(),
            has_lock: self.directory_lock.is_some(),
            logs: logging::is_started(),
            suspended: self.suspensions.suspended.clone(),
            current,
        }
    }

    fn over_limit(&self) -> Failure {
        let limit = self.context.monitor.memory_limit() >> 20;
        (
            Reason::Memory,
            format!(
                "it exceeded the memory limit of {limit} MiB that the services share (ottla.services.memory.bytes)"
            ),
        )
    }

    /// Returns the failure that an exit status indicates.
    fn explain(&self, status: ExitStatus) -> Failure {
        match (status.code(), status.signal()) {
            (Some(EXIT_OVER_LIMIT), _) => self.over_limit(),
            (Some(0), _) => (Reason::Crash, "it received SIGTERM".to_owned()),
            (_, Some(libc::SIGKILL)) => {
                (Reason::Crash, "it was killed, perhaps by the kernel for lack of memory".to_owned())
            }
            _ => (Reason::Crash, format!("its process ended with {status}")),
        }
    }
}

/// Detects a child that has stopped answering pings. Pings are counted instead of time, so that a pause of the whole
/// machine is no stall.
struct StallDetector {
    /// One ping interval for each ping since the last answer.
    silence: Duration,
    /// The silence that counts as a stall now.
    silence_max: Duration,
    /// The configured stall timeout.
    timeout: Duration,
}

impl StallDetector {
    fn new(timeout: Duration) -> Self {
        // A short stall timeout applies only after the first answer, so that the service has time to start.
        Self { silence: Duration::ZERO, silence_max: timeout.max(STALL_TIMEOUT_DEFAULT), timeout }
    }

    fn record_ping(&mut self) {
        self.silence += PING_INTERVAL;
    }

    fn record_pong(&mut self) {
        self.silence = Duration::ZERO;
        self.silence_max = self.timeout;
    }

    /// Returns the failure if the child has been silent for too long.
    fn stall(&self) -> Option<Failure> {
        if self.silence < self.silence_max {
            return None;
        }
        Some((Reason::Stall, format!("it did not respond for {} s", self.silence.as_secs())))
    }
}

/// Starts a task that writes `launch` to the child, and then each order from the returned sender. The writes have a task
/// of their own so that a child that does not read cannot block its supervision.
fn spawn_writer(mut writer: OwnedWriteHalf, launch: Vec<u8>) -> mpsc::UnboundedSender<Order> {
    let (orders, mut queue) = mpsc::unbounded_channel::<Order>();
    tokio::spawn(async move {
        writer.write_all(&launch).await?;
        while let Some(order) = queue.recv().await {
            writer.write_all(&encode(&order)).await?;
        }
        io::Result::Ok(())
    });
    orders
}

/// Returns the time until the next sample of the memory, which is shorter the closer the service is to its limit.
fn sample_interval(allowance: &Allowance) -> Duration {
    let (shortest, longest) = SAMPLE_INTERVAL_MS;
    Duration::from_millis((allowance.free / GROWTH_BYTES_PER_MS).clamp(shortest, longest))
}

/// Returns the settings to send with a ping. The key stores are included only if they differ from `sent_stores`.
fn current(allowance: &Allowance, sent_stores: &mut Option<Arc<[Published]>>) -> Current {
    let previous = std::mem::replace(sent_stores, key_stores::published());
    let changed = sent_stores.as_ref().filter(|now| previous.is_none_or(|before| !Arc::ptr_eq(&before, now)));
    let stores = changed.map(|listeners| listeners.iter().map(Into::into).collect());
    Current { memory_limit: allowance.bytes, log_filter: logging::filter(), stores }
}

impl Runner for ChildProcess {
    fn run(
        &mut self,
        service: &dyn Service,
        listener: &TcpListener,
        stop: watch::Receiver<bool>,
    ) -> io::Result<()> {
        let failure = self.run_once(service, listener, stop);
        let failure =
            failure.unwrap_or_else(|error| Some((Reason::Error, format!("its process cannot run: {error}"))));

        if self.context.monitor.is_stopping() {
            self.context.monitor.record_exit(self.index, None);
            return Ok(());
        }
        self.context.monitor.record_exit(self.index, failure.as_ref());
        match failure {
            Some((_, message)) => Err(io::Error::other(message)),
            None => Err(io::Error::other(StaleState::default())),
        }
    }
}
