//! `ottla --service NAME`: the process of a service. Its main thread reads the parent's messages.

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, OnceLock};

use base::sync::Mutex;
use service_runtime::supervisor::{self, STACK_BYTES, Service, StaleState};
use service_runtime::suspension;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;

use super::EXIT_STALE_STATE;
use super::messages::{Current, Launch, Order, REPORT_MAX, Report, encode, receive_descriptors};
use super::thread_events::{self, Event};
use super::users::{ParentUsers, UserSource};
use crate::error::ServiceError;
use crate::node::logging;
use crate::services::{KINDS, Kind, kafka_users};

/// The longest error message that is sent to the parent, in bytes.
const FAILURE_MAX: usize = 8 << 10;

/// The connection to the parent. Only the process of a service has one.
static PARENT: OnceLock<Arc<Parent>> = OnceLock::new();

/// The connection to the parent, and what its messages change.
pub struct Parent {
    socket: Mutex<UnixStream>,
    runtime: OnceLock<Handle>,
    stop: Notify,
}

impl Parent {
    /// Returns whether the report was sent.
    pub fn send(&self, report: &Report) -> bool {
        let line = encode(report);
        line.len() <= REPORT_MAX && self.socket.lock().write_all(&line).is_ok()
    }

    /// Ends the process. An error is reported to the parent first.
    fn exit(&self, outcome: Result<(), ServiceError>) -> ! {
        let Err(error) = outcome else { std::process::exit(0) };
        if matches!(&error, ServiceError::Io(cause) if StaleState::is_cause_of(cause)) {
            std::process::exit(EXIT_STALE_STATE);
        }

        let mut message = error.to_string();
        message.truncate(message.floor_char_boundary(FAILURE_MAX));
        self.send(&Report::Failed(message));
        std::process::exit(1)
    }

    /// Completes at the parent's order or at SIGTERM. Ctrl-C reaches the whole process group, and is the parent's to handle.
    async fn stop_requested(&self) {
        let _ = self.runtime.set(Handle::current());
        // Earlier pings went unanswered, and the configured stall timeout applies only after the first answer.
        self.send(&Report::Pong);

        let (_ignored, mut terminate) =
            (signal(SignalKind::interrupt()), signal(SignalKind::terminate()).ok());
        tokio::select! {
            () = self.stop.notified() => {}
            Some(()) = async { terminate.as_mut()?.recv().await } => {}
        }
    }
}

/// Sends a service's findings to the parent whenever they change, until the runtime ends.
#[cfg(feature = "services")]
pub fn report_findings(current: impl Fn() -> Vec<reports::findings::Finding> + Send + 'static) {
    const INTERVAL: std::time::Duration = std::time::Duration::from_secs(2);
    /// The number of findings that fit into a report. Those that are cut off are the least severe.
    const FINDINGS_MAX: usize = 2000;
    let Some(parent) = PARENT.get() else { return };
    tokio::spawn(async move {
        let mut sent = Vec::new();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let for_metrics = |finding: reports::findings::Finding| {
                reports::findings::Finding::new(finding.subject, finding.code, "").with_remedy("")
            };
            let mut all = Vec::from_iter(current().into_iter().map(for_metrics));
            all.sort_by_key(|finding| finding.severity);
            all.truncate(FINDINGS_MAX);

            if all != sent && parent.send(&Report::Findings(all.clone())) {
                sent = all;
            }
        }
    });
}

/// Runs a service until its parent stops it or exits.
///
/// # Errors
/// The parent is not a node.
pub fn run_child(name: &str) -> Result<(), ServiceError> {
    let kind = KINDS
        .into_iter()
        .find(|kind| kind.name == name)
        .ok_or_else(|| ServiceError::Unknown(name.to_owned()))?;
    serve(kind).map_err(|source| ServiceError::NoParent { name: kind.name, source })
}

/// Sets this process up as the parent's first messages say, starts the service on a thread, and then follows the parent's orders.
fn serve(kind: &'static Kind) -> io::Result<()> {
    // `Launch` documents the order of the descriptors. The socket to the parent arrives as standard input, which is
    // then replaced by the node's own, because a file source connector without a file reads it.
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut descriptors = receive_descriptors(&socket)?.into_iter();
    replace_stdin(descriptors.next().ok_or(io::ErrorKind::UnexpectedEof)?)?;
    thread_events::connect(descriptors.next().ok_or(io::ErrorKind::UnexpectedEof)?.into());

    // The kernel is to end this process with its parent, and before the broker if memory runs out. The error is logged
    // later, because logging has not started yet.
    #[cfg(target_os = "linux")]
    let tie_error = tie_to_parent(kind.name).err();
    #[cfg(not(target_os = "linux"))]
    let tie_error = None::<io::Error>;

    let mut lines = BufReader::new(socket.try_clone()?).lines();
    let mut launch: Launch = serde_json::from_str(&lines.next().ok_or(io::ErrorKind::UnexpectedEof)??)?;
    let parent =
        Arc::new(Parent { socket: Mutex::new(socket), runtime: OnceLock::new(), stop: Notify::new() });
    PARENT.get_or_init(|| parent.clone());

    if launch.has_lock {
        // The directory lock must stay open until the process has exited.
        std::mem::forget(descriptors.next());
    }
    if launch.logs {
        logging::start();
    }

    // Work is something stored that the service runs, such as a query. The parent suspends work that keeps ending the
    // process, and `launch.suspended` lists the work that must not run. The parent is told which work each thread
    // enters, so that it can blame a failure on it, and when a suspension ends.
    suspension::supervise(std::mem::take(&mut launch.suspended), |event| {
        let _sent = match event {
            suspension::Event::Entered(work) => Event::Entered(work).send(),
            suspension::Event::Resumed(work) => Event::Resumed(work).send(),
            _ => false,
        };
    });

    // `current` has the settings that change while the service runs: key stores, memory limit and log filter.
    let mut log_filter = None;
    apply(&mut launch.current, &mut log_filter);
    if let Some(error) = tie_error {
        tracing::warn!(service = kind.name, %error, "cannot set oom_score_adj");
    }

    // Landlock confines only this thread and its future threads, so no other thread may exist yet.
    #[cfg(target_os = "linux")]
    confine_or_exit(kind, &launch, &parent);

    let users = ParentUsers::new(&launch.users, parent.clone());
    let sockets = descriptors.map(TcpListener::from).collect();
    spawn_service(kind, launch, users.clone(), sockets, parent.clone())?;

    follow_orders(lines, &parent, users.as_deref(), log_filter)
}

/// Confines the process if the kernel can. Any other failure to do so ends the process.
#[cfg(target_os = "linux")]
fn confine_or_exit(kind: &Kind, launch: &Launch, parent: &Parent) {
    let is_confined = if base::platform::is_portable() {
        Ok(false)
    } else {
        super::sandbox::confine((kind.writable)(&launch.context, &launch.properties).as_deref())
    };
    match is_confined {
        Ok(true) => {}
        Ok(false) => {
            tracing::info!(service = kind.name, "the service is not confined: Landlock is unavailable")
        }
        Err(error) => parent.exit(Err(ServiceError::Sandbox(error.into()))),
    }
}

/// Builds and runs the service on a new thread, which ends the process when the service ends.
fn spawn_service(
    kind: &'static Kind,
    launch: Launch,
    users: Option<Arc<ParentUsers>>,
    sockets: Vec<TcpListener>,
    parent: Arc<Parent>,
) -> io::Result<()> {
    std::thread::Builder::new().name(kind.name.to_owned()).stack_size(STACK_BYTES).spawn(move || {
        // The parent has built the service too, and logged the warnings about its settings.
        let silent = tracing::subscriber::NoSubscriber::new();
        let built = tracing::subscriber::with_default(silent, || build(kind, launch, users, sockets));
        tracing::callsite::rebuild_interest_cache();

        parent.exit(built.and_then(|(listener, service)| {
            supervisor::run(kind.name, &*service, &listener, parent.stop_requested())
                .map_err(ServiceError::Io)
        }))
    })?;
    Ok(())
}

/// Handles the parent's messages until it closes the socket.
fn follow_orders(
    lines: io::Lines<impl BufRead>,
    parent: &Arc<Parent>,
    users: Option<&ParentUsers>,
    mut log_filter: Option<String>,
) -> io::Result<()> {
    let mut trimmer = crate::heap::Trimmer::new();
    for line in lines.map_while(Result::ok) {
        match serde_json::from_str(&line)? {
            Order::Ping(mut current) => {
                apply(&mut current, &mut log_filter);
                // The service's runtime answers, so that the parent notices if it hangs.
                if let Some(runtime) = parent.runtime.get() {
                    let parent = parent.clone();
                    runtime.spawn(async move { parent.send(&Report::Pong) });
                }
                trimmer.tick(crate::heap::release_free_memory);
            }
            Order::Users(answer) => {
                if let Some(users) = users {
                    users.receive(answer);
                }
            }
            Order::Stop => parent.stop.notify_one(),
        }
    }
    Ok(())
}

/// Builds the service on the sockets that the parent has bound. The first socket is its main listener.
fn build(
    kind: &Kind,
    launch: Launch,
    users: Option<Arc<ParentUsers>>,
    mut sockets: Vec<TcpListener>,
) -> Result<(TcpListener, Box<dyn Service>), ServiceError> {
    let Launch { mut context, properties, .. } = launch;
    context.users = match launch.users {
        UserSource::None => None,
        UserSource::Kafka => Some(kafka_users(&context)?),
        UserSource::Parent(_) => Some(users.expect("they were created from the same source")),
    };

    if sockets.is_empty() {
        return Err(ServiceError::NoListener);
    }
    let (listener, mut access) = (sockets.remove(0), context.rules(kind, &properties)?);
    access.take_over(launch.listeners, sockets)?;
    Ok((listener, context.build(kind, properties, access)?))
}

/// Applies the settings that change while the service runs. `applied` is the parent's last log filter: a filter that
/// the service has set itself stays until the parent's changes.
fn apply(current: &mut Current, applied: &mut Option<String>) {
    if let Some(stores) = current.stores.take() {
        net::key_stores::publish(stores.into_iter().map(Into::into).collect());
    }
    crate::allocator::set_limit(current.memory_limit);
    if current.log_filter != *applied {
        applied.clone_from(&current.log_filter);
        applied.iter().cloned().for_each(logging::set_filter);
    }
}

/// Makes the node's standard input that of this process, because a file source connector without a file reads it.
#[expect(unsafe_code, reason = "the standard library cannot replace a standard stream")]
fn replace_stdin(input: OwnedFd) -> io::Result<()> {
    // SAFETY: both descriptors are open, and no other thread exists that could be using standard input.
    if unsafe { libc::dup2(input.as_raw_fd(), libc::STDIN_FILENO) } < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(())
    }
}

/// Has the kernel end this process with its parent even while it is stuck, and before the broker if memory runs out.
#[cfg(target_os = "linux")]
fn tie_to_parent(name: &str) -> io::Result<()> {
    if base::platform::is_portable() {
        return Ok(());
    }
    // If this fails, the process still ends when it reads the end of the socket.
    let _ = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL));
    let _ = std::fs::write("/proc/self/comm", format!("ottla-{name}"));
    std::fs::write("/proc/self/oom_score_adj", "1000")
}
