//! Simulated connections: ordered queues of frames, until either end closes.
//!
//! ```text
//!  client ─► to_server ─► session ─► sending ─► arrived ─► client
//!                                     │           └ survives a crash of the node, like a socket buffer
//!                                     └ in the node's memory; file ranges are not read yet
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use bytes::Bytes;
use wire::output::Output;

/// Identifies a connection. Ids are not reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// A node's incoming connections that are open at one end at least.
#[derive(Debug, Default)]
pub struct Network {
    next: u64,
    changes: u64,
    /// Whether the node accepts connections.
    pub accepting: bool,
    /// The node's life: the number of times that it has shut down.
    pub life: u64,
    pipes: BTreeMap<ConnectionId, Pipe>,
}

/// One connection.
#[derive(Debug, Default)]
pub struct Pipe {
    /// The life of the node that accepted it.
    pub life: u64,
    /// Request frames, without their size prefix.
    pub to_server: VecDeque<Bytes>,
    /// Responses that are still in the node's memory.
    pub sending: VecDeque<Output>,
    /// Response frames that the client can read, without their size prefix.
    pub arrived: VecDeque<Bytes>,
    /// Whether the client's end is open.
    pub client_open: bool,
    /// Whether the node's end is open.
    pub server_open: bool,
    /// Whether the connection is to a controller listener.
    pub to_controller: bool,
}

impl Network {
    /// Opens a connection. Returns `None` if the node does not accept connections.
    pub fn connect(&mut self) -> Option<ConnectionId> {
        if !self.accepting {
            return None;
        }
        let id = ConnectionId(self.next);
        self.next += 1;
        self.changes += 1;
        let life = self.life;
        self.pipes.insert(id, Pipe { life, client_open: true, server_open: true, ..Pipe::default() });
        Some(id)
    }

    /// Sets whether a new connection is to a controller listener.
    pub fn mark(&mut self, id: ConnectionId, to_controller: bool) {
        if let Some(pipe) = self.pipes.get_mut(&id) {
            pipe.to_controller = to_controller;
        }
    }

    /// Returns a connection, mutably.
    pub fn pipe(&mut self, id: ConnectionId) -> Option<&mut Pipe> {
        self.pipes.get_mut(&id)
    }

    /// Returns a connection.
    pub fn get(&self, id: ConnectionId) -> Option<&Pipe> {
        self.pipes.get(&id)
    }

    /// Whether the client can read a response or an end of stream.
    pub fn readable(&self, id: ConnectionId) -> bool {
        self.pipes.get(&id).is_none_or(|pipe| !pipe.arrived.is_empty() || !pipe.server_open)
    }

    /// Sends a frame from the client.
    pub fn send(&mut self, id: ConnectionId, frame: Bytes) {
        self.changes += 1;
        if let Some(pipe) = self.pipes.get_mut(&id).filter(|pipe| pipe.server_open) {
            pipe.to_server.push_back(frame);
        }
    }

    /// Takes the client's next response.
    pub fn receive(&mut self, id: ConnectionId) -> Option<Bytes> {
        self.pipes.get_mut(&id)?.arrived.pop_front()
    }

    /// Closes the client's end.
    pub fn close_by_client(&mut self, id: ConnectionId) {
        self.changes += 1;
        if let Some(pipe) = self.pipes.get_mut(&id) {
            pipe.client_open = false;
            pipe.arrived.clear();
            if !pipe.server_open {
                self.pipes.remove(&id);
            }
        }
    }

    /// Closes the node's end. Responses that have arrived can still be read.
    pub fn close_by_server(&mut self, id: ConnectionId) {
        if let Some(pipe) = self.pipes.get_mut(&id) {
            pipe.server_open = false;
            pipe.to_server.clear();
            pipe.sending.clear();
            if !pipe.client_open {
                self.pipes.remove(&id);
            }
        }
    }

    /// Closes the node's end of every connection and stops accepting, as a crash does.
    pub fn close_all_by_server(&mut self) {
        self.accepting = false;
        for id in self.ids() {
            self.close_by_server(id);
        }
    }

    /// Returns a counter of client connects, sends and closes.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Iterates over all connections.
    pub fn pipes(&self) -> impl Iterator<Item = (&ConnectionId, &Pipe)> {
        self.pipes.iter()
    }

    /// Returns the ids of all connections.
    pub fn ids(&self) -> Vec<ConnectionId> {
        self.pipes.keys().copied().collect()
    }
}

impl fmt::Display for ConnectionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}", self.0)
    }
}
