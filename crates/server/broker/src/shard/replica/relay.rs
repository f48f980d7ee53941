//! A leader's part in replication through the store: it passes its appends to [`crate::relay`].

use std::sync::Arc;

use base::ids::Offset;
use base::time::Now;

use super::HostedReplica;
use crate::relay::{Available, Content, RelayedLog, TIMEOUT_MS};

impl HostedReplica {
    /// Opens or closes the relayed log, to match the role, the leader epoch and the topic's mode. The caller wakes the
    /// followers.
    pub(super) fn update_relay(&mut self) {
        let state = &self.leader_and_isr;
        let wanted_epoch = (state.leads() && state.is_relayed).then_some(state.epoch);
        if wanted_epoch == self.relayed.as_ref().map(|log| log.epoch) {
            return;
        }
        self.close_relay();
        if let Some(epoch) = wanted_epoch {
            self.relayed =
                Some(Arc::new(RelayedLog::new(Arc::downgrade(&self.shared), epoch, self.ends().log_end)));
            self.shared.set_relayed_log(self.relayed.clone());
        }
    }

    pub(super) fn close_relay(&mut self) {
        if let Some(log) = self.relayed.take() {
            log.close();
            self.shared.set_relayed_log(None);
        }
    }

    /// Returns the end of what every follower may fetch. A follower that has reached this offset is caught up.
    pub(super) fn released_end(&self) -> Offset {
        match &self.relayed {
            Some(log) => log.released(),
            None => self.ends().log_end,
        }
    }

    /// Returns how long a follower at `offset` may wait for the store before it fetches the same records directly.
    pub(super) fn download_ms_max(&self, offset: Offset, now: Now) -> i64 {
        match self.relayed.as_ref().map(|log| log.available(offset, 1, now.mono)) {
            Some(Available::Extents(_)) => TIMEOUT_MS,
            Some(Available::RecordsUpTo(_)) | None => 0,
        }
    }

    /// Makes the batches that were written at `start` available to the followers, now or after their upload.
    pub(super) fn on_written(&mut self, start: Offset, content: Content, now: Now) {
        let end = self.ends().log_end;
        self.announced.log_end = end;
        if let Some(log) = &self.relayed {
            let relay = self.shared.relay.get().expect("only a broker with a relay has relayed partitions");
            self.followers.written(log.released(), now);
            log.on_written(relay, &self.shared, end, content);
        } else {
            self.followers.written(start, now);
            self.shared.written(start, end);
        }
    }
}
