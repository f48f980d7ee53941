//! What a follower does with what its leader has: it appends it as it is, or cuts its own log where the two part.
//!
//! Invariant: whoever fetched hears of the end only when the log is as the next fetch will say: under `flush.messages=1` on
//! disk.

use base::ids::{LeaderEpoch, Offset};
use base::time::Now;
use bytes::Bytes;
use replication::acks::leader_end;
use storage::error::Error;

use super::Hosted;
use crate::shard::Effects;

/// What a follower is to do.
pub enum Follow {
    /// Append these batches.
    Append {
        /// Whole batches, and perhaps a part of another one.
        batches: Bytes,
        /// What is committed at the leader.
        high_watermark: Offset,
        /// Where the leader's log begins.
        log_start: Offset,
    },
    /// Cut the log where it parts from the leader's, in which the epoch ends at `end`.
    Cut {
        /// The last epoch that both may have in common.
        epoch: LeaderEpoch,
        /// Where it ends in the leader's log.
        end: Offset,
    },
    /// Cut the log here, whatever its epochs say.
    CutAt(Offset),
    /// Forget everything and begin here.
    BeginAt(Offset),
}

/// What came of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Followed {
    /// The log goes on.
    Appended,
    /// It was cut: the checkpoints must be written before anything is appended.
    Cut,
    /// Nothing: another leader is followed, or the log does not take it.
    Refused,
}

/// Told what came of it.
pub type OnFollowed = Box<dyn FnOnce(Followed) + Send>;

impl Hosted {
    /// Does what the leader of `epoch` says.
    pub(in crate::shard) fn follow(
        &mut self,
        epoch: LeaderEpoch,
        follow: Follow,
        on_followed: OnFollowed,
        now: Now,
        effects: &mut Effects,
    ) {
        if self.standing.leads() || self.standing.epoch != epoch || self.log.is_offline() {
            return on_followed(Followed::Refused);
        }
        let followed = match follow {
            Follow::Append { batches, high_watermark, log_start } => {
                self.replicate(batches, high_watermark, log_start, now)
            }
            Follow::Cut { epoch, end } => {
                let to = match self.shared.reader().end_offset_for_epoch(epoch) {
                    Some((own, own_end)) if own == epoch => own_end.min(end),
                    Some((_, own_end)) => own_end,
                    None => self.ends().high_watermark,
                };
                self.cut_at(to, now)
            }
            Follow::CutAt(offset) => self.cut_at(offset, now),
            Follow::BeginAt(offset) => {
                self.log.truncate_fully_and_start_at(offset, now).map(|()| Followed::Cut)
            }
        };
        match followed {
            Ok(followed) => {
                // A leader that names a partition twice in one answer is not waited for twice.
                if let Some((followed, earlier)) = self.followed.replace((followed, on_followed)) {
                    earlier(followed);
                }
            }
            Err(error) => {
                on_followed(Followed::Refused);
                self.fail(&error, effects);
            }
        }
    }

    fn replicate(
        &mut self,
        batches: Bytes,
        high_watermark: Offset,
        log_start: Offset,
        now: Now,
    ) -> Result<Followed, Error> {
        let is_moved = self.log.begin_with(&batches, now)?;
        if !batches.is_empty()
            && let Err(refusal) = self.log.stage_replicated(now, self.standing.epoch, batches)
        {
            let partition = self.log.topic_partition();
            tracing::error!(%partition, reason = refusal.reason, message = ?refusal.message, "what the leader sent is not taken");
            return Ok(Followed::Refused);
        }
        self.log.write_staged(now)?;
        let committed = high_watermark.min(self.ends().log_end);
        let before = self.ends().high_watermark;
        if committed > before {
            self.log.set_high_watermark(committed);
            self.shared.advanced(before, committed);
        }
        let ends = self.ends();
        if log_start > ends.log_start && log_start <= ends.high_watermark {
            self.log.advance_log_start(log_start)?;
        }
        Ok(if is_moved { Followed::Cut } else { Followed::Appended })
    }

    fn cut_at(&mut self, offset: Offset, now: Now) -> Result<Followed, Error> {
        tracing::info!(partition = %self.log.topic_partition(), %offset, "the log is cut where it parts from the leader's");
        self.log.truncate_to(offset, now)?;
        Ok(Followed::Cut)
    }

    /// Tells whoever fetched, once the log is as it will say.
    pub(super) fn tell_follower(&mut self) {
        let ends = self.ends();
        if leader_end(self.durability, ends.log_end, ends.durable_end) < ends.log_end {
            return;
        }
        if let Some((followed, on_followed)) = self.followed.take() {
            on_followed(followed);
        }
    }
}
