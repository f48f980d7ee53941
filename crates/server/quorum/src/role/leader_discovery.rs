//! Leader discovery: chooses the destination of each fetch.
//!
//! Every controller's response names the leader that this controller knows. Observers (brokers, and controllers
//! outside the voter set) have no role of their own: they are unattached or followers.

use super::{Follower, Role};
use crate::node::Quorum;
use crate::voters::Endpoint;

impl Quorum {
    /// Returns the destination of the next fetch, which is the leader as long as fetches succeed. After failures,
    /// every second fetch goes round-robin to the bootstrap servers and other voters, as does every fetch without a
    /// leader.
    pub(crate) fn fetch_destination(&mut self) -> Option<Endpoint> {
        if let Role::Follower(Follower { endpoint, .. }) = &self.role
            && self.fetch_state.is_leaders_turn()
        {
            return Some(endpoint.clone());
        }

        let others = self.history.voters().iter().filter(|voter| voter.key.id != self.local.key.id);
        let others = others.filter_map(|voter| voter.endpoints.first());
        let is_other = |server: &&Endpoint| {
            !self.local.endpoints.iter().any(|own| (&own.host, own.port) == (&server.host, server.port))
        };
        let servers: Vec<_> = self.servers.iter().filter(is_other).chain(others).collect();
        let index = self.fetch_state.next_server(servers.len())?;
        Some(servers[index].clone())
    }
}
