//! When a partition reassignment is complete, and its removed replicas leave the assignment and the ISR.

use base::ids::NodeId;

use super::partition_leader_election::Target;

impl Target {
    /// Completes a reassignment once all added replicas are in the ISR or, if the replication factor shrinks,
    /// all remaining ones. Unlike Kafka, it also requires `min_in_sync` remaining replicas in the ISR,
    /// because the removed replicas are deleted.
    pub(super) fn complete_reassignment(&mut self, min_in_sync: usize) {
        if !self.is_reassigning() {
            return;
        }

        let stays = |id: &&NodeId| !self.removing.contains(id);
        let isr: Vec<_> = self.isr.iter().filter(stays).copied().collect();
        let replicas: Vec<_> = self.replicas.iter().filter(stays).copied().collect();

        let shrinks = self.adding.len() < self.removing.len();
        let needed = if shrinks { &replicas } else { &self.adding };
        let are_enough = isr.len() >= min_in_sync.min(replicas.len()).max(1);
        if are_enough && needed.iter().chain(&self.adding).all(|id| isr.contains(id)) {
            self.replicas = replicas;
            self.isr = isr;
            self.adding = Vec::new();
            self.removing = Vec::new();
        }
    }
}
