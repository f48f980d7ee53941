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

const FAILURE_MAX: usize = 8 << 10;

/// Set in the process of a service.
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
    async fn told_to_stop(&self) {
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
    /// So many fit into a report. Problems come first.
    const FINDINGS_MAX: usize = 2000;
    let Some(parent) = PARENT.get() else { return };
    tokio::spawn(async move {
        let mut sent = Vec::new();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let for_metrics = |found: reports::findings::Finding| {
                reports::findings::Finding::new(found.subject, found.code, "").with_remedy("")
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

fn serve(kind: &'static Kind) -> io::Result<()> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut descriptors = receive_descriptors(&socket)?.into_iter();
    replace_stdin(descriptors.next().ok_or(io::ErrorKind::UnexpectedEof)?)?;
    thread_events::connect(descriptors.next().ok_or(io::ErrorKind::UnexpectedEof)?.into());
    #[cfg(target_os = "linux")]
    let warning = tie_to_parent(kind.name).err();
    #[cfg(not(target_os = "linux"))]
    let warning = None::<io::Error>;
    let mut lines = BufReader::new(socket.try_clone()?).lines();
    let mut launch: Launch = serde_json::from_str(&lines.next().ok_or(io::ErrorKind::UnexpectedEof)??)?;
    let parent =
        Arc::new(Parent { socket: Mutex::new(socket), runtime: OnceLock::new(), stop: Notify::new() });
    PARENT.get_or_init(|| parent.clone());
    if launch.has_lock {
        // It must stay open until the process has exited.
        std::mem::forget(descriptors.next());
    }
    if launch.logs {
        logging::start();
    }
    suspension::supervise(std::mem::take(&mut launch.suspended), |event| {
        let _sent = match event {
            suspension::Event::Entered(work) => Event::Entered(work).send(),
            suspension::Event::Resumed(work) => Event::Resumed(work).send(),
            _ => false,
        };
    });
    let mut log_filter = None;
    apply(&mut launch.current, &mut log_filter);
    warning.iter().for_each(|error| tracing::warn!(service = kind.name, %error, "cannot set oom_score_adj"));
    // No other thread exists yet.
    #[cfg(target_os = "linux")]
    match if base::platform::is_portable() {
        Ok(false)
    } else {
        super::sandbox::confine((kind.writable)(&launch.context, &launch.properties).as_deref())
    } {
        Ok(true) => {}
        Ok(false) => {
            tracing::info!(service = kind.name, "the service is not confined: Landlock is unavailable")
        }
        Err(error) => parent.exit(Err(ServiceError::Sandbox(error.into()))),
    }
    let users = ParentUsers::new(&launch.users, parent.clone());
    let (own, own_users, sockets) =
        (parent.clone(), users.clone(), descriptors.map(TcpListener::from).collect());
    std::thread::Builder::new().name(kind.name.to_owned()).stack_size(STACK_BYTES).spawn(move || {
        // The parent has built the service too, and logged the warnings about its settings.
        let silent = tracing::subscriber::NoSubscriber::new();
        let built = tracing::subscriber::with_default(silent, || build(kind, launch, own_users, sockets));
        tracing::callsite::rebuild_interest_cache();
        own.exit(built.and_then(|(listener, service)| {
            supervisor::run(kind.name, &*service, &listener, own.told_to_stop()).map_err(ServiceError::Io)
        }))
    })?;
    let mut trimmer = crate::heap::Trimmer::new();
    for line in lines.map_while(Result::ok) {
        match serde_json::from_str(&line)? {
            Order::Ping(mut current) => {
                apply(&mut current, &mut log_filter);
                if let Some(runtime) = parent.runtime.get() {
                    let parent = parent.clone();
                    runtime.spawn(async move { parent.send(&Report::Pong) });
                }
                trimmer.tick(crate::heap::release_free_memory);
            }
            Order::Users(answer) => {
                if let Some(users) = &users {
                    users.receive(answer);
                }
            }
            Order::Stop => parent.stop.notify_one(),
        }
    }
    Ok(())
}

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

/// A filter that the service has set itself stays until the parent's changes.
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

/// A file source connector without a file reads the node's standard input.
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
    // If this fails, the end of the socket still ends the process.
    let _ = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL));
    let _ = std::fs::write("/proc/self/comm", format!("ottla-{name}"));
    std::fs::write("/proc/self/oom_score_adj", "1000")
}
