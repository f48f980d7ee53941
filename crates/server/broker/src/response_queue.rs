//! The response queue of one connection, which releases responses in request order.
//!
//! ```text
//!  tickets   7         8          9         10
//!          | waiting | fulfilled | waiting | fulfilled |      nothing is sent before 7 is fulfilled
//! ```
//! The connection issues a ticket per request ([`Tickets`]), and any thread may fulfil it ([`Replies`]). The
//! connection is woken when its oldest ticket is fulfilled, unless it is running and will poll before it
//! sleeps.
//!
//! Invariant: the connection gets only the first reply to each ticket, and only after the replies to all
//! earlier tickets. A second reply, such as a result that arrives after the timeout's reply, is dropped.
//! Checked by the tests `second_reply_is_dropped` and `replies_are_released_in_request_order`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;

use base::sync::{Mutex, MutexGuard};
use base::time::MonoTime;
use wire::output::Output;

/// The result of a request.
#[derive(Debug)]
pub enum Reply {
    /// Send this response frame.
    Send(Output),
    /// Send nothing, as for a Produce with acks=0.
    Silent,
    /// Close the connection, for this reason.
    Close(String),
}

/// A pending request with a timeout.
pub trait Expire: Send + Sync {
    /// Completes the request with a timeout for its unfinished parts, and fulfils its ticket.
    fn expire(&self);
}

/// A request's position in its connection's response order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// The connection's side of the queue: its outstanding tickets and their timeouts.
#[derive(Default)]
pub struct Tickets {
    /// The oldest ticket whose reply has not been collected.
    first: u64,
    /// The next ticket to issue.
    next: u64,
    /// The timeouts of tickets, oldest ticket first. Those of fulfilled tickets are removed lazily.
    expiring: VecDeque<(Ticket, MonoTime, Arc<dyn Expire>)>,
    /// Whether a later ticket may expire first. Clients use one timeout, so the search is rarely needed.
    has_unordered_timeouts: bool,
}

/// The side of the queue that other threads put replies into.
pub struct Replies {
    waker: Waker,
    ring: Mutex<Ring>,
}

#[derive(Default)]
struct Ring {
    /// The ticket of the oldest slot.
    first: u64,
    /// One slot per ticket, up to the newest fulfilled one.
    slots: VecDeque<Option<Reply>>,
    /// Whether the connection has been woken or is running, and so will poll before it sleeps.
    awake: bool,
}

impl Tickets {
    /// Returns the ticket for the next request.
    pub fn issue(&mut self) -> Ticket {
        let ticket = Ticket(self.next);
        self.next += 1;
        ticket
    }

    /// Sets the time at which a pending request expires.
    pub fn expire_at(&mut self, ticket: Ticket, at: MonoTime, request: Arc<dyn Expire>) {
        self.has_unordered_timeouts = match self.expiring.back() {
            Some((_, last, _)) => self.has_unordered_timeouts || at < *last,
            None => false,
        };
        self.expiring.push_back((ticket, at, request));
    }

    /// Returns the number of tickets whose replies [`Tickets::collect_ready`] has not collected.
    pub fn outstanding(&self) -> usize {
        (self.next - self.first) as usize
    }

    /// Appends the replies that can be sent to `ready`. After this call, the connection is woken again when
    /// its oldest ticket is fulfilled.
    pub fn collect_ready(&mut self, replies: &Replies, ready: &mut VecDeque<Reply>) {
        let mut ring = replies.ring();
        ring.awake = false;
        while let Some(reply) = ring.slots.front_mut().and_then(Option::take) {
            ring.slots.pop_front();
            ring.first += 1;
            ready.push_back(reply);
        }
        self.first = ring.first;
        drop(ring);

        // An expiring request refers back to the replies, so it is dropped outside the lock.
        while self.expiring.front().is_some_and(|(ticket, ..)| ticket.0 < self.first) {
            self.expiring.pop_front();
        }
    }

    /// Returns the earliest timeout of a pending request.
    pub fn next_expiry(&self) -> Option<MonoTime> {
        if self.has_unordered_timeouts {
            self.expiring.iter().map(|(_, at, _)| *at).min()
        } else {
            self.expiring.front().map(|(_, at, _)| *at)
        }
    }

    /// Expires the requests whose timeout has passed.
    pub fn expire(&mut self, now: MonoTime) {
        if self.next_expiry().is_none_or(|at| now < at) {
            return;
        }
        self.expiring.retain(|(_, at, request)| {
            let is_expired = *at <= now;
            if is_expired {
                request.expire();
            }
            !is_expired
        });
    }
}

impl Replies {
    /// Creates the queue of a connection that `waker` wakes.
    pub fn new(waker: Waker) -> Arc<Self> {
        Arc::new(Self { waker, ring: Mutex::default() })
    }

    /// Stores a request's reply. Returns true if the caller must call [`Replies::wake`], which it may defer
    /// until it has stored all its replies, so that the connection sends them together.
    #[must_use]
    pub fn fulfil(&self, ticket: Ticket, reply: Reply) -> bool {
        let mut ring = self.ring();
        let Some(index) = ticket.0.checked_sub(ring.first) else { return false };
        let index = index as usize;
        if ring.slots.len() <= index {
            ring.slots.resize_with(index + 1, || None);
        }

        if ring.slots[index].is_some() {
            return false;
        }
        ring.slots[index] = Some(reply);
        index == 0 && !std::mem::replace(&mut ring.awake, true)
    }

    /// Wakes the connection.
    pub fn wake(&self) {
        self.waker.wake_by_ref();
    }

    /// Stores a request's reply and wakes the connection if necessary.
    pub fn fulfil_and_wake(&self, ticket: Ticket, reply: Reply) {
        if self.fulfil(ticket, reply) {
            self.wake();
        }
    }

    /// Suppresses wake-ups until the next [`Tickets::collect_ready`], because the connection is running.
    pub fn stay_awake(&self) {
        self.ring().awake = true;
    }

    fn ring(&self) -> MutexGuard<'_, Ring> {
        self.ring.lock()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn send(text: &str) -> Reply {
        let mut output = Output::new();
        output.put_slice(text.as_bytes());
        Reply::Send(output)
    }

    fn poll(tickets: &mut Tickets, replies: &Replies) -> String {
        let mut ready = VecDeque::new();
        tickets.collect_ready(replies, &mut ready);
        let text = |reply| match reply {
            Reply::Send(output) => String::from_utf8(output.to_bytes().unwrap().to_vec()).unwrap(),
            Reply::Silent => "-".to_owned(),
            Reply::Close(reason) => reason,
        };
        ready.into_iter().map(text).collect()
    }

    fn connection() -> (Arc<Count>, Tickets, Arc<Replies>) {
        let count = Arc::new(Count::default());
        let replies = Replies::new(Waker::from(count.clone()));
        (count, Tickets::default(), replies)
    }

    #[test]
    fn replies_are_released_in_request_order() {
        let (count, mut tickets, replies) = connection();
        let [a, b, c, _d] = [tickets.issue(), tickets.issue(), tickets.issue(), tickets.issue()];
        replies.fulfil_and_wake(c, send("c"));
        replies.fulfil_and_wake(b, Reply::Silent);
        assert_eq!(poll(&mut tickets, &replies), "");
        assert_eq!(count.0.load(Ordering::Relaxed), 0, "nothing could go out yet");
        replies.fulfil_and_wake(a, send("a"));
        assert_eq!(poll(&mut tickets, &replies), "a-c");
        assert_eq!(count.0.load(Ordering::Relaxed), 1);
        assert_eq!(tickets.outstanding(), 1);
    }

    #[test]
    fn connection_is_woken_once_per_poll() {
        let (count, mut tickets, replies) = connection();
        for (polls, expect) in [(true, 1), (false, 2), (true, 2), (true, 3)] {
            let ticket = tickets.issue();
            replies.fulfil_and_wake(ticket, Reply::Silent);
            assert_eq!(count.0.load(Ordering::Relaxed), expect);
            if polls {
                poll(&mut tickets, &replies);
            }
        }
    }

    #[test]
    fn running_connection_is_not_woken() {
        let (count, mut tickets, replies) = connection();
        let [a, b] = [tickets.issue(), tickets.issue()];
        replies.stay_awake();
        replies.fulfil_and_wake(a, send("a"));
        assert_eq!(poll(&mut tickets, &replies), "a");
        assert_eq!(count.0.load(Ordering::Relaxed), 0);
        replies.fulfil_and_wake(b, send("b"));
        assert_eq!(count.0.load(Ordering::Relaxed), 1, "it has polled since");
    }

    #[test]
    fn second_reply_is_dropped() {
        let (_, mut tickets, replies) = connection();
        let ticket = tickets.issue();
        replies.fulfil_and_wake(ticket, send("first"));
        replies.fulfil_and_wake(ticket, send("second"));
        assert_eq!(poll(&mut tickets, &replies), "first");
        replies.fulfil_and_wake(ticket, send("third"));
        assert_eq!(poll(&mut tickets, &replies), "");
    }

    struct TimesOut(Arc<Replies>, Ticket);

    impl Expire for TimesOut {
        fn expire(&self) {
            self.0.fulfil_and_wake(self.1, send("timed out"));
        }
    }

    #[test]
    fn request_expires_at_its_deadline() {
        let (_, mut tickets, replies) = connection();
        for at in [MonoTime(50), MonoTime(40)] {
            let ticket = tickets.issue();
            tickets.expire_at(ticket, at, Arc::new(TimesOut(replies.clone(), ticket)));
        }
        assert_eq!(tickets.next_expiry(), Some(MonoTime(40)));
        tickets.expire(MonoTime(49));
        assert_eq!(tickets.next_expiry(), Some(MonoTime(50)));
        assert_eq!(poll(&mut tickets, &replies), "");
        tickets.expire(MonoTime(50));
        assert_eq!(poll(&mut tickets, &replies), "timed outtimed out");
        assert_eq!(tickets.next_expiry(), None);
    }
}
