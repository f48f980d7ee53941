//! A replica that does not know its leader, and one that never votes: whom it asks.
//!
//! Any controller knows who leads, or that nobody does. Brokers, and controllers that are no voters, only ever look for a leader
//! and follow it.

use super::{Follower, Role};
use crate::node::Quorum;
use crate::voters::Endpoint;

impl Quorum {
    /// The leader, as long as it answers; in between and without one every other voter and every server of the configuration in
    /// turn.
    pub(crate) fn whom_to_ask(&mut self) -> Option<Endpoint> {
        if let Role::Follower(Follower { endpoint, .. }) = &self.role
            && self.questions.failures().is_multiple_of(2)
        {
            return Some(endpoint.clone());
        }
        let others = self.history.voters().iter().filter(|voter| voter.key.id != self.local.key.id);
        let others = others.filter_map(|voter| voter.endpoints.first());
        let is_other = |server: &&Endpoint| {
            !self.local.endpoints.iter().any(|own| (&own.host, own.port) == (&server.host, server.port))
        };
        let servers: Vec<_> = self.servers.iter().filter(is_other).chain(others).collect();
        let place = self.questions.next_server(servers.len())?;
        Some(servers[place].clone())
    }
}
