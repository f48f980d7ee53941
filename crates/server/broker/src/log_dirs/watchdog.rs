//! Notices a log directory that hangs or is slow, and a wall clock that jumps. The watchdog touches no file.
//!
//! ```text
//!  an operation spans two ticks ─► stalled ─► DISK_STUCK_MS ─► stuck: heartbeats ask to be fenced ─► fenced ─► withdrawn
//!                                                              └─► or they stop, because the metadata log hangs ─┘
//! ```
//! A withdrawn broker sends its clients to the other brokers, because the requests that it has accepted would wait
//! until they time out. The broker serves again when the disk responds.

use std::path::PathBuf;
use std::sync::Arc;

use base::ids::NodeId;
use base::time::{MonoTime, Now};
use metadata::controller::DISK_STUCK_MS;
use reports::findings::{Code, Finding};

use super::{LogDirState, LogDirs};
use crate::broker::Broker;
use crate::health::broker_finding;

const TICK_MS: i64 = 1_000;
/// A stall of this length counts towards a slow disk.
const SLOW_STALL_MS: i32 = 2_000;
/// This many stalls make a disk slow, until it has gone without one for [`SLOW_FOR_MS`].
const SLOW_STALLS: u32 = 3;
const SLOW_FOR_MS: i64 = 60_000;
/// The wall clock may gain this much on the monotonic clock from one tick to the next.
const CLOCK_TOLERANCE_MS: i64 = 10_000;
/// A greater gain is believed once it has lasted this long.
const CLOCK_TRUSTED_AFTER_MS: i64 = 120_000;

/// Watches the log directories of one node.
pub struct Watchdog {
    broker: Arc<Broker>,
    dirs: Vec<WatchedDir>,
    clock: ClockWatch,
    last_tick: MonoTime,
}

struct WatchedDir {
    state: Arc<LogDirState>,
    recent_stalls: u32,
    last_stall: MonoTime,
}

struct ClockWatch {
    /// The wall clock minus the monotonic clock, as far as it is believed.
    trusted_offset_ms: i64,
    jumped_at: Option<MonoTime>,
}

/// A change that the watchdog has noticed. The caller logs it, because the log may be on the disk that hangs.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchdogEvent {
    /// This directory has stopped responding.
    Stuck(PathBuf),
    /// This directory has responded after so many milliseconds.
    Responded(PathBuf, i32),
    /// The broker has withdrawn. The caller must close the connections of clients.
    Withdrawn,
    /// The wall clock has jumped ahead by so many milliseconds.
    ClockJumped(i64),
}

impl WatchdogEvent {
    /// Logs the event.
    pub fn log(&self) {
        match self {
            Self::Stuck(dir) => tracing::error!(dir = %dir.display(), "the log directory does not respond"),
            Self::Responded(dir, stall_ms) => {
                tracing::warn!(dir = %dir.display(), stall_ms, "the log directory has responded after a stall")
            }
            Self::Withdrawn => tracing::warn!("clients are sent to other brokers until the disk responds"),
            Self::ClockJumped(by_ms) => {
                tracing::warn!(by_ms, "the clock has jumped ahead; retention ignores that for two minutes")
            }
        }
    }
}

impl Watchdog {
    /// Creates the watchdog. A node has at most one.
    pub fn new(broker: Arc<Broker>, dirs: &LogDirs, now: Now) -> Self {
        let watched = |(_, state): &(_, Arc<LogDirState>)| WatchedDir {
            state: state.clone(),
            recent_stalls: 0,
            last_stall: now.mono,
        };
        let dirs = dirs.locked.iter().map(watched).collect();
        let clock = ClockWatch { trusted_offset_ms: clock_offset_ms(now), jumped_at: None };
        let watchdog = Self { broker, dirs, clock, last_tick: now.mono };
        watchdog.limit_retention_time();
        watchdog
    }

    /// Returns when [`Watchdog::tick`] is due.
    pub fn next_timeout(&self) -> MonoTime {
        self.last_tick.plus_ms(TICK_MS)
    }

    /// Checks the directories and the clock, if that is due.
    pub fn tick(&mut self, now: Now) -> Vec<WatchdogEvent> {
        if now.mono < self.next_timeout() {
            return Vec::new();
        }

        // The elapsed time is capped, because a pause of the whole process is not the disk's fault.
        let elapsed_ms = now.mono.since(self.last_tick).as_millis().min(2 * TICK_MS as u128) as i32;
        self.last_tick = now.mono;

        let mut events: Vec<_> =
            self.dirs.iter_mut().filter_map(|dir| dir.tick(elapsed_ms, now.mono)).collect();
        events.extend(self.clock.tick(now));
        self.limit_retention_time();

        let must_withdraw = self.dirs.iter().any(|dir| dir.state.is_stuck()) && self.is_replaced(now.mono);
        let was_withdrawn = self.broker.set_withdrawn(must_withdraw);
        if must_withdraw && !was_withdrawn {
            events.push(WatchdogEvent::Withdrawn);
        }

        let node = self.broker.node();
        let findings = self.dirs.iter().filter_map(|dir| dir.finding(node)).chain(self.clock.finding(node));
        self.broker.health().set_watchdog_findings(findings.collect());
        events
    }

    fn limit_retention_time(&self) {
        for dir in &self.dirs {
            dir.state.set_clock_offset_max(self.clock.trusted_offset_ms + CLOCK_TOLERANCE_MS);
        }
    }

    /// Returns whether other brokers have taken over, or must be assumed to have.
    fn is_replaced(&self, now: MonoTime) -> bool {
        let image = self.broker.image();
        let node = self.broker.node();
        // A broker whose metadata log hangs too cannot learn that it is fenced.
        let silence_ms = 2 * i64::from(self.broker.config().broker_heartbeat_interval_ms);
        let is_silent =
            self.broker.controller().last_heartbeat().is_some_and(|at| at.plus_ms(silence_ms) < now);
        let is_fenced = image.broker(node).is_some_and(|own| own.fenced);
        (is_silent || is_fenced) && image.brokers().any(|other| other.id != node && !other.fenced)
    }
}

impl WatchedDir {
    fn tick(&mut self, elapsed_ms: i32, now: MonoTime) -> Option<WatchdogEvent> {
        let has_responded = self.state.activity()?.tick();
        let before_ms = self.state.stall_ms();
        let stall_ms = if has_responded { 0 } else { before_ms.saturating_add(elapsed_ms) };
        self.state.set_stall_ms(stall_ms);

        if self.last_stall.plus_ms(SLOW_FOR_MS) <= now {
            self.recent_stalls = 0;
        }
        let path = || self.state.path().to_owned();
        if has_responded && before_ms >= SLOW_STALL_MS {
            self.recent_stalls += 1;
            self.last_stall = now;
            return Some(WatchdogEvent::Responded(path(), before_ms));
        }
        (before_ms < DISK_STUCK_MS && stall_ms >= DISK_STUCK_MS).then(|| WatchdogEvent::Stuck(path()))
    }

    fn finding(&self, node: NodeId) -> Option<Finding> {
        let path = self.state.path().display();
        if self.state.is_stuck() {
            Some(broker_finding(node, Code::DiskStuck, format!("log directory {path} does not respond")))
        } else if self.recent_stalls >= SLOW_STALLS {
            let cause = format!("log directory {path} keeps stalling for seconds, and writes wait for it");
            Some(broker_finding(node, Code::DiskSlow, cause))
        } else {
            None
        }
    }
}

impl ClockWatch {
    fn tick(&mut self, now: Now) -> Option<WatchdogEvent> {
        let gain_ms = clock_offset_ms(now) - self.trusted_offset_ms;
        let has_lasted = self.jumped_at.is_some_and(|at| at.plus_ms(CLOCK_TRUSTED_AFTER_MS) <= now.mono);
        if gain_ms <= CLOCK_TOLERANCE_MS || has_lasted {
            *self = Self { trusted_offset_ms: clock_offset_ms(now), jumped_at: None };
            return None;
        }
        let is_new = self.jumped_at.is_none();
        self.jumped_at.get_or_insert(now.mono);
        is_new.then_some(WatchdogEvent::ClockJumped(gain_ms))
    }

    fn finding(&self, node: NodeId) -> Option<Finding> {
        let cause =
            "the clock has jumped ahead, or the machine was suspended; retention waits for two minutes";
        self.jumped_at.map(|_| broker_finding(node, Code::ClockJump, cause))
    }
}

/// Returns the wall clock minus the monotonic clock.
pub(super) fn clock_offset_ms(now: Now) -> i64 {
    now.wall.0 - (now.mono.0 / 1_000_000) as i64
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use base::time::WallTime;

    use super::*;

    const MONTH_MS: i64 = 30 * 86_400_000;

    /// Returns how far ahead of the true time retention is at each second, while the clock is ahead for `jump_seconds`.
    fn retention_leads(jump_seconds: i64) -> Vec<i64> {
        let dir = LogDirState::new(PathBuf::new(), None, false, Waker::noop().clone());
        let mut clock = ClockWatch { trusted_offset_ms: 0, jumped_at: None };
        dir.set_clock_offset_max(CLOCK_TOLERANCE_MS);
        let lead = |second: i64| {
            let jump_ms = if (1..=jump_seconds).contains(&second) { MONTH_MS } else { 0 };
            let now =
                Now { mono: MonoTime(0).plus_ms(second * 1000), wall: WallTime(second * 1000 + jump_ms) };
            // Retention may run before the watchdog has seen the jump.
            let lead_ms = dir.retention_time(now).wall.0 - second * 1000;
            clock.tick(now);
            dir.set_clock_offset_max(clock.trusted_offset_ms + CLOCK_TOLERANCE_MS);
            assert_eq!(clock.finding(NodeId(1)).is_some(), jump_ms > 0 && second <= 120, "at {second} s");
            lead_ms
        };
        (0..200).map(lead).collect()
    }

    #[test]
    fn retention_follows_a_jump_of_the_clock_only_if_it_lasts() {
        assert_eq!(retention_leads(8).into_iter().max(), Some(CLOCK_TOLERANCE_MS));
        let lasting = retention_leads(1000);
        assert_eq!((lasting[120], lasting[122]), (CLOCK_TOLERANCE_MS, MONTH_MS));
    }
}
