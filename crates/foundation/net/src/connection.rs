//! The task that drives one socket and its session: reads frames, passes them to the session and writes its
//! output.
//!
//! Invariant (backpressure): the socket is not read while any of these holds:
//! - The session accepts no frames, for example because its client is throttled.
//! - At least `SEND_QUEUE_LIMIT` bytes of output are queued. Responses to requests that were already
//!   dispatched can take the queue beyond that limit.
//! - A partly read large frame waits for its memory permit. No permit is needed before authentication.
//!
//! TCP flow control therefore stalls a client that lets its responses pile up unread. `read` is the only
//! reader and checks all three conditions first (`the_socket_is_not_read_under_backpressure`).

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker, ready};

use base::time::{MonoTime, Now};
use bytes::BufMut;
use thiserror::Error;

use tokio::time::Sleep;

use crate::clock::SystemClock;
use crate::framing::{FrameError, Framing, Next};
use crate::listener::{Activity, ConnectionSlot};
use crate::memory_permits::{FREE, Permit, Permits};
use crate::send_queue::{SendQueue, Sent};
use crate::session::{Close, Frame, Session};
use crate::transport::Transport;

/// Bytes of queued responses at which the connection stops taking requests.
const SEND_QUEUE_LIMIT: usize = 256 * 1024;
/// Read and write iterations per poll before the task yields to other connections.
const MAX_ITERATIONS: usize = 32;
/// While other frames wait for memory, a frame that holds a permit has this long to arrive, and 1 ms more for each KiB
/// that has arrived.
const PERMIT_GRACE_MS: i64 = 10_000;

/// The limits that a listener applies to its connections.
#[derive(Clone, Debug)]
pub struct Limits {
    /// `socket.request.max.bytes`.
    pub request_max_bytes: usize,
    /// `connections.max.idle.ms`. A negative value disables the idle timeout.
    pub max_idle_ms: i64,
    /// The memory pool for large frames, shared with other connections.
    pub permits: Permits,
}

/// Why a connection ended.
#[derive(Debug, Error)]
pub enum Closed {
    /// The client closed or reset the connection.
    #[error("closed by the client")]
    ByClient,
    /// The connection exceeded the idle timeout, or was evicted to free a file descriptor.
    #[error("idle for too long")]
    Idle,
    /// An incomplete frame held memory that other connections waited for.
    #[error("its request arrived too slowly while others waited for memory")]
    TooSlow,
    /// A frame had an invalid size.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The session closed the connection, for this reason.
    #[error("{0}")]
    Session(String),
    /// An I/O error on the socket or a segment file.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<Close> for Closed {
    fn from(close: Close) -> Self {
        Self::Session(close.0)
    }
}

/// Serves one connection until it closes. `session` receives a waker that schedules [`Session::advance`].
pub async fn serve<S: Session>(
    stream: impl Into<Transport>,
    limits: Limits,
    clock: SystemClock,
    session: impl FnOnce(Waker) -> S,
) -> Closed {
    drive(stream.into(), limits, clock, Arc::default(), session).await
}

/// Like [`serve`], for an accepted connection that may be evicted when file descriptors run short.
pub async fn serve_in_slot<S: Session>(
    stream: impl Into<Transport>,
    limits: Limits,
    clock: SystemClock,
    slot: ConnectionSlot,
    session: impl FnOnce(Waker) -> S,
) -> Closed {
    drive(stream.into(), limits, clock, slot.activity.clone(), session).await
}

async fn drive<S: Session>(
    stream: Transport,
    limits: Limits,
    clock: SystemClock,
    activity: Arc<Activity>,
    session: impl FnOnce(Waker) -> S,
) -> Closed {
    // A task's waker is the same for its whole life, so the session may keep it.
    let waker = std::future::poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
    let _ = activity.waker.set(waker.clone());

    let mut connection = Connection {
        stream,
        activity,
        session: session(waker),
        framing: Framing::new(limits.request_max_bytes),
        permit: None,
        permit_deadline: clock.now().mono,
        send_queue: SendQueue::default(),
        timer: None,
        is_logging_in: true,
        last_activity: clock.now().mono,
        limits,
        clock,
    };

    connection.apply_login_limit();
    std::future::poll_fn(|cx| connection.poll(cx)).await
}

/// The state of one served connection.
struct Connection<S> {
    stream: Transport,
    session: S,
    framing: Framing,
    /// The permit of the large frame that is being read.
    permit: Option<Permit>,
    /// When the frame that holds `permit` counts as too slow, unless more of it arrives.
    permit_deadline: MonoTime,
    send_queue: SendQueue,
    /// Whether the client has yet to authenticate, so that the frame limit of the login applies.
    is_logging_in: bool,
    /// The armed timer, with the time for which it is armed.
    timer: Option<(MonoTime, Pin<Box<Sleep>>)>,
    last_activity: MonoTime,
    activity: Arc<Activity>,
    limits: Limits,
    clock: SystemClock,
}

/// The work that remains after one iteration.
#[derive(Clone, Copy, PartialEq)]
enum Remaining {
    Nothing,
    /// Another iteration may make progress.
    More,
    /// The connection is sending from disk and has used its share of the thread, so its task must yield.
    Yield,
}

impl<S: Session> Connection<S> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Closed> {
        if self.activity.is_evicted.load(Ordering::SeqCst) {
            return Poll::Ready(Closed::Idle);
        }

        let start = self.session.is_timed().then(|| self.clock.now().mono);
        let result = self.run_until_idle(cx);
        if let Some(start) = start {
            let now = self.clock.now();
            self.session.charge(now.mono.since(start), now);
        }

        match result {
            Ok(Some(now)) => self.poll_timer(cx, now),
            Ok(None) => {
                // `yield_now` defers the wakeup until the runtime has polled the I/O driver for other
                // sockets, which no other thread may be doing. Its first poll always returns `Pending`.
                let _ = pin!(tokio::task::yield_now()).poll(cx);
                Poll::Pending
            }
            Err(closed) => Poll::Ready(closed),
        }
    }

    /// Runs until no work is left and returns the current time, or returns `None` if the task must yield
    /// first.
    fn run_until_idle(&mut self, cx: &mut Context<'_>) -> Result<Option<Now>, Closed> {
        let mut now = self.clock.now();
        // The reason for the wakeup is unknown, so the first iteration does every step.
        let mut remaining = Remaining::More;
        for iteration in 0..MAX_ITERATIONS {
            let has_input = self.read(cx, now)?;
            if !has_input && remaining == Remaining::Nothing {
                // A read that finds no data has registered the waker for the socket.
                return Ok(Some(now));
            }
            if iteration > 0 {
                now = self.clock.now();
            }
            remaining = self.run_iteration(cx, now)?;
            if remaining == Remaining::Yield {
                break;
            }
        }
        Ok(None)
    }

    /// Passes complete frames to the session, then queues and writes its responses.
    fn run_iteration(&mut self, cx: &mut Context<'_>, now: Now) -> Result<Remaining, Closed> {
        self.session.advance(now)?;
        self.dispatch_frames(now)?;
        self.session.end_of_input(now);

        let is_late = !self.send_queue.is_empty();
        while let Some(output) = self.session.next_output() {
            match output {
                Ok(output) => self.send_queue.push(output)?,
                // Earlier responses, such as the reason for a failed authentication, get one attempt to be
                // sent.
                Err(close) => return self.write(cx, now).and(Err(close.into())),
            }
        }

        self.session.after_output(&|| self.clock.mono());
        let remaining = self.write(cx, now)?;
        if is_late && self.send_queue.is_empty() {
            self.session.on_sent_late(now);
        }
        Ok(remaining)
    }

    /// Applies the session's frame limit until the client has authenticated, and the normal limit afterwards.
    fn apply_login_limit(&mut self) {
        if !self.is_logging_in {
            return;
        }
        let limit = self.session.login_frame_max();
        self.framing.set_limit(limit.unwrap_or(self.limits.request_max_bytes));
        if limit.is_none() {
            self.is_logging_in = false;
            self.stream.finish_login();
        }
    }

    /// Returns whether the session takes frames and the send queue is below its limit.
    fn ready_for_input(&self) -> bool {
        self.session.accepts() && self.send_queue.len() < SEND_QUEUE_LIMIT
    }

    fn dispatch_frames(&mut self, now: Now) -> Result<(), Closed> {
        while self.ready_for_input() {
            let Next::Complete { size } = self.framing.next()? else { return Ok(()) };
            let frame = Frame { bytes: self.framing.take(size), permit: self.permit.take() };
            self.activity.at.store(now.mono.0, Ordering::Relaxed);
            self.session.on_frame(frame, now)?;
            self.apply_login_limit();
        }
        Ok(())
    }

    /// Sends queued output, as far as the socket accepts it.
    fn write(&mut self, cx: &mut Context<'_>, now: Now) -> Result<Remaining, Closed> {
        if self.send_queue.is_empty() {
            return Ok(Remaining::Nothing);
        }
        let was_backpressured = self.send_queue.len() >= SEND_QUEUE_LIMIT;
        self.last_activity = now.mono;

        let sent = match self.stream.plain() {
            Some(socket) => self.send_queue.send(socket, cx.waker())?,
            None => match self.send_queue.poll_encrypt(Pin::new(&mut self.stream), cx)? {
                Poll::Ready(sent) => sent,
                Poll::Pending => return Ok(Remaining::Nothing),
            },
        };

        match sent {
            // The send queue has drained, so the session can take requests again.
            Sent::All if was_backpressured => Ok(Remaining::More),
            Sent::All | Sent::Loading => Ok(Remaining::Nothing),
            Sent::Some if self.send_queue.is_behind() => Ok(Remaining::Yield),
            Sent::Some => Ok(Remaining::More),
            // Registers the waker for the socket. Ready only if the socket drained in the meantime.
            Sent::Blocked => match self.stream.plain().map(|socket| socket.poll_write_ready(cx)) {
                Some(Poll::Ready(Ok(()))) => Ok(Remaining::More),
                _ => Ok(Remaining::Nothing),
            },
        }
    }

    /// Reads from the socket unless backpressure applies. Returns whether there is new input to process.
    fn read(&mut self, cx: &mut Context<'_>, now: Now) -> Result<bool, Closed> {
        if !self.ready_for_input() {
            return Ok(false);
        }

        let next = self.framing.next()?;
        match next {
            Next::Complete { .. } => return Ok(true),

            // A frame of more than `FREE` bytes does not fit the read buffer, and needs a permit for its memory. If
            // none is available, the task is woken later.
            Next::Begun { size } if size > FREE && self.permit.is_none() && !self.is_logging_in => {
                self.permit = self.limits.permits.take(size, cx.waker());
                if self.permit.is_none() {
                    return Ok(false);
                }
                self.permit_deadline = now.mono.plus_ms(PERMIT_GRACE_MS);
            }
            _ => {}
        }

        let fill = |buffer: &mut bytes::BytesMut, wanted| {
            // A short read tells tokio that the socket is drained, which saves a second system call.
            tokio_util::io::poll_read_buf(Pin::new(&mut self.stream), cx, &mut buffer.limit(wanted))
        };

        // Before the login, the buffer grows only with the bytes that arrive, whatever size the frame claims.
        let read = if self.is_logging_in {
            self.framing.read_incrementally(fill)
        } else {
            self.framing.read(next, fill)
        };

        match read {
            Poll::Pending => Ok(false),
            Poll::Ready(Ok(0)) => Err(Closed::ByClient),
            Poll::Ready(Ok(bytes)) => {
                self.last_activity = now.mono;

                // Each KiB that arrives extends the permit's deadline by 1 ms.
                self.permit_deadline = self.permit_deadline.plus_ms((bytes >> 10) as i64);
                Ok(true)
            }
            Poll::Ready(Err(error))
                if matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::UnexpectedEof) =>
            {
                Err(Closed::ByClient)
            }
            Poll::Ready(Err(error)) => Err(error.into()),
        }
    }

    /// Arms the timer for the session's timeout, or else the idle timeout. A timer armed for an earlier time
    /// is kept: one spurious wakeup costs less than re-arming for every request.
    fn poll_timer(&mut self, cx: &mut Context<'_>, now: Now) -> Poll<Closed> {
        // A negative `max_idle_ms` turns the idle timeout off.
        let idle_deadline =
            (self.limits.max_idle_ms >= 0).then(|| self.last_activity.plus_ms(self.limits.max_idle_ms));

        // A frame that is too slow closes its connection only if other frames wait for its memory. While the
        // connection is not ready for input, the delay is not the client's, because the socket is not being read.
        if self.permit.is_some() && now.mono >= self.permit_deadline {
            if self.ready_for_input() && self.limits.permits.has_waiters() {
                return Poll::Ready(Closed::TooSlow);
            }

            // Otherwise the frame keeps its permit, and is checked again in a second.
            self.permit_deadline = now.mono.plus_ms(1000);
        }

        let permit_deadline = self.permit.as_ref().map(|_| self.permit_deadline);
        // A connection whose session has a pending timeout is not idle.
        let Some(wanted) =
            self.session.next_timeout().or(idle_deadline).into_iter().chain(permit_deadline).min()
        else {
            return Poll::Pending;
        };

        match &self.timer {
            // The timer was polled when it was armed, so it will wake the task.
            Some((armed, _)) if *armed <= wanted && now.mono < *armed => return Poll::Pending,
            Some((armed, _)) if *armed <= wanted => {}
            _ => {
                let at = self.clock.instant(wanted).into();
                self.timer = Some((wanted, Box::pin(tokio::time::sleep_until(at))));
            }
        }

        let (_, sleep) = self.timer.as_mut().expect("armed above");
        // Without cooperative budget, a `Sleep` returns `Pending` before it registers, and the shortcut above
        // never polls it again.
        ready!(pin!(tokio::task::unconstrained(sleep.as_mut())).poll(cx));

        self.timer = None;
        let now = self.clock.now();
        if idle_deadline.is_some_and(|idle_deadline| now.mono >= idle_deadline)
            && self.session.next_timeout().is_none()
        {
            return Poll::Ready(Closed::Idle);
        }

        // The timer was for another deadline, so the task runs again to handle that and to arm the next one.
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::time::Duration;

    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use wire::output::Output;

    /// Exhausts the task's cooperative budget in each turn, like a connection with much to read.
    struct Busy {
        deadline: MonoTime,
        accepts: bool,
    }

    impl Session for Busy {
        fn accepts(&self) -> bool {
            self.accepts
        }

        fn on_frame(&mut self, _: Frame, _: Now) -> Result<(), Close> {
            Ok(())
        }

        fn end_of_input(&mut self, _: Now) {}

        fn advance(&mut self, now: Now) -> Result<(), Close> {
            if now.mono >= self.deadline {
                return Err(Close("timed out".to_owned()));
            }
            Ok(())
        }

        fn next_output(&mut self) -> Option<Result<Output, Close>> {
            None
        }

        fn next_timeout(&self) -> Option<MonoTime> {
            let mut cx = Context::from_waker(Waker::noop());
            while let Poll::Ready(unit) = tokio::task::coop::poll_proceed(&mut cx) {
                unit.made_progress();
            }
            Some(self.deadline)
        }
    }

    /// Returns whether the connection reads the bytes that have arrived.
    async fn reads(connection: &mut Connection<Busy>) -> bool {
        connection.stream.plain().unwrap().readable().await.unwrap();
        let now = connection.clock.now();
        connection.read(&mut Context::from_waker(Waker::noop()), now).unwrap()
    }

    #[tokio::test]
    async fn the_socket_is_not_read_under_backpressure() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let frame_size = 2 * FREE;
        let permits = Permits::new(frame_size);
        let clock = SystemClock::start();
        let mut connection = Connection {
            stream: listener.accept().await.unwrap().0.into(),
            activity: Arc::default(),
            session: Busy { deadline: clock.mono(), accepts: false },
            framing: Framing::new(frame_size),
            permit: None,
            permit_deadline: clock.mono(),
            send_queue: SendQueue::default(),
            timer: None,
            is_logging_in: false,
            last_activity: clock.mono(),
            limits: Limits { request_max_bytes: frame_size, max_idle_ms: -1, permits: permits.clone() },
            clock,
        };
        client.write_all(&(frame_size as u32).to_be_bytes()).unwrap();
        assert!(!reads(&mut connection).await, "the session accepts no frames");

        connection.session.accepts = true;
        let mut responses = Output::new();
        responses.put_slice(&vec![0; SEND_QUEUE_LIMIT]);
        connection.send_queue.push(responses).unwrap();
        assert!(!reads(&mut connection).await, "the send queue is full");
        connection.send_queue = SendQueue::default();
        assert!(reads(&mut connection).await);

        let all_memory = permits.take(frame_size, Waker::noop());
        client.write_all(b"the body begins").unwrap();
        assert!(!reads(&mut connection).await, "the frame has no permit");
        drop(all_memory);
        assert!(reads(&mut connection).await);
    }

    #[tokio::test]
    async fn a_timeout_fires_although_the_task_had_no_budget_left_to_register_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, clock) = (listener.accept().await.unwrap().0, SystemClock::start());
        let limits = Limits { request_max_bytes: 1024, max_idle_ms: -1, permits: Permits::new(1024) };
        let deadline = clock.mono().plus_ms(300);
        let task = tokio::spawn(serve(stream, limits, clock, move |_| Busy { deadline, accepts: true }));
        let closed =
            tokio::time::timeout(Duration::from_secs(20), task).await.expect("it times out").unwrap();
        assert_eq!(closed.to_string(), "timed out");
    }
}
