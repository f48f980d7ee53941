//! The server side of connections: the runtime's connection task, run turn by turn.
//!
//! Invariant: a session is polled for exactly the same reasons as in the runtime (a wake-up, a frame that it
//! can accept, a sent response, a timer), so a wake-up that is lost there is also lost here. Between any two turns,
//! each parked fetch asserts that it has missed no change of its partitions.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use base::time::{MonoTime, Now};
use broker::broker::Broker;
use broker::request_context::{Advertised, ConnectionContext, ListenerContext};
use broker::session::BrokerSession;
use net::session::{Frame, Session};

use super::Flag;
use crate::network::{ConnectionId, Network, Pipe};
use crate::random::Random;

/// The number of unsent responses at which no further request is read.
const SENDING_LIMIT: usize = 8;

/// The server sessions, by connection.
#[derive(Default)]
pub(super) struct Connections(BTreeMap<ConnectionId, Served>);

struct Served {
    session: BrokerSession,
    woken: Flag,
}

impl Connections {
    pub(super) fn busy(&self, network: &Network, now: Now) -> Vec<ConnectionId> {
        let is_busy = |(id, pipe): &(&ConnectionId, &Pipe)| {
            let Some(served) = self.0.get(id) else { return pipe.server_open };
            served.session.assert_fetch_is_current();
            let handed_over =
                !pipe.to_server.is_empty() && served.session.accepts() && pipe.sending.len() < SENDING_LIMIT;
            served.woken.is_set()
                || handed_over
                || !pipe.sending.is_empty()
                || !pipe.client_open
                || served.session.next_timeout().is_some_and(|at| at <= now.mono)
        };
        network.pipes().filter(is_busy).map(|(id, _)| *id).collect()
    }

    pub(super) fn next_timeout(&self) -> Option<MonoTime> {
        self.0.values().filter_map(|served| served.session.next_timeout()).min()
    }

    pub(super) fn serve(
        &mut self,
        id: ConnectionId,
        broker: &Arc<Broker>,
        network: &mut Network,
        random: &mut Random,
        now: Now,
    ) {
        let Some(pipe) = network.pipe(id) else { return };
        let served = self.0.entry(id).or_insert_with(|| Served::new(broker, pipe.to_controller));
        // Requests that a client sent before closing may or may not be read.
        let given_up = !pipe.client_open && (pipe.to_server.is_empty() || random.chance(1, 2));
        if given_up || served.turn(pipe, random, now).is_err() {
            self.0.remove(&id);
            network.close_by_server(id);
        }
    }
}

impl Served {
    fn new(broker: &Arc<Broker>, is_controller: bool) -> Self {
        let woken = Flag::default();
        let (name, advertised) = ("PLAINTEXT".to_owned(), Advertised::default());
        let listener = ListenerContext { name, advertised, is_controller };
        let dialled = SocketAddr::from(([127, 0, 0, 1], 9092));
        let context = ConnectionContext::new(Arc::new(listener), dialled, dialled.ip());
        Self { session: BrokerSession::new(broker.clone(), context, woken.waker()), woken }
    }

    /// Runs one turn. An error closes the connection.
    fn turn(&mut self, pipe: &mut Pipe, random: &mut Random, now: Now) -> Result<(), ()> {
        self.woken.take();
        self.session.advance(now).map_err(drop)?;
        // Read a random number of frames, because TCP segments end anywhere.
        let mut readable = random.below(pipe.to_server.len() as u64 + 1) + 1;
        while readable > 0 && self.session.accepts() && pipe.sending.len() < SENDING_LIMIT {
            let Some(bytes) = pipe.to_server.pop_front() else { break };
            self.session.on_frame(Frame { bytes, permit: None }, now).map_err(drop)?;
            readable -= 1;
        }
        self.session.end_of_input(now);
        while let Some(output) = self.session.next_output() {
            pipe.sending.push_back(output.map_err(drop)?);
        }
        let sent = random.below(pipe.sending.len() as u64 + 1);
        for _ in 0..sent {
            let output = pipe.sending.pop_front().expect("the count is at most the queue's length");
            let frame = output.to_bytes().map_err(drop)?;
            let size = frame.first_chunk().map(|bytes| i32::from_be_bytes(*bytes));
            assert_eq!(size, i32::try_from(frame.len() - 4).ok(), "a response matches its size prefix");
            pipe.arrived.push_back(frame.slice(4..));
        }
        // The runtime polls again once all responses are sent and the session accepts more requests.
        if sent > 0 && pipe.sending.is_empty() && self.session.accepts() {
            self.woken.set();
        }
        Ok(())
    }
}
