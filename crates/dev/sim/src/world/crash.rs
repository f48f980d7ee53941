//! Fault injection in the single-node world: crashes, disk faults, jumps of the wall clock, and restarts.

use std::io;
use std::path::Path;

use storage::disk::memory::{Crash, Fault, Operation};

use super::{EVERYWHERE, NO_FAULT, World};
use crate::check::Violation;
use crate::event::{Ending, Event};
use crate::node::Node;

impl World {
    /// Restarts the node if it is down, and otherwise injects faults at random.
    pub(super) fn disturb(&mut self) -> Result<(), Violation> {
        if self.node.is_none() {
            let down_ms = self.random.range(1, 3000) as u64;
            self.clock.pass_ns(down_ms * 1_000_000);
            return self.start_node();
        }
        if self.random.chance(1, self.plan.jump_every) {
            let by_ms = self.random.range(-300_000, 300_000);
            self.transcript.line(format_args!("the wall clock jumps by {by_ms} ms"));
            self.clock.jump_ms(by_ms);
        }
        if self.plan.fault_every.is_some_and(|every| self.random.chance(1, every)) {
            self.fail_disk()?;
        }
        // Crash sooner during a disk fault, because a restart clears it.
        let every = if self.fault.is_some() { self.plan.crash_every.min(100) } else { self.plan.crash_every };
        if self.random.chance(1, every) {
            let endings = [Ending::Clean, Ending::Killed, Ending::PowerLost, Ending::PowerLost];
            let ending = *self.random.pick(&endings);
            return self.crash(ending);
        }
        Ok(())
    }

    fn fail_disk(&mut self) -> Result<(), Violation> {
        let at = self.disk.operations() + self.random.below(20);
        let full = io::ErrorKind::StorageFull;
        let fault = match self.random.below(6) {
            0 => Fault::Once { at, error: io::ErrorKind::Other },
            1 => Fault::From { at, error: io::ErrorKind::Other },
            2 => Fault::Every { operation: Operation::Sync, error: io::ErrorKind::Other },
            3 => Fault::Every { operation: Operation::Write, error: full },
            4 => Fault::Every { operation: Operation::Read, error: io::ErrorKind::Other },
            _ => Fault::Full { left: self.random.below(2000) as usize },
        };
        // The directory without the metadata log may fail alone, and the node then keeps running.
        let below = if self.plan.dirs == 2 && self.random.chance(1, 2) { "/data/1" } else { EVERYWHERE };
        self.transcript.line(format_args!("{fault:?} below {below}/"));
        self.disk.plan_below(fault, Path::new(below));
        self.fault = Some((fault, below));
        self.counts.faults += 1;
        self.note(Event::DiskFails)
    }

    /// Shuts the node down. The kind of shutdown decides which writes survive.
    pub(super) fn crash(&mut self, ending: Ending) -> Result<(), Violation> {
        let Some(node) = self.node.take() else { return Ok(()) };
        self.counts.endings += 1;
        let now = self.clock.now();
        let (noted, disk_failed) = (std::mem::take(&mut self.noted), self.fault.take().is_some());
        let ending = match ending {
            Ending::Clean if !noted => Ending::Killed,
            other => other,
        };
        let stopped = match ending {
            Ending::Clean => Ok(node.stop(now)),
            Ending::Killed | Ending::PowerLost => Err(node),
        };
        // Clear the disk fault before reading the logs: a failed read says nothing about the disk's contents.
        self.disk.plan(NO_FAULT);
        let (ending, logs) = match stopped {
            Ok(stopped) => {
                let logs = stopped.logs();
                match stopped.result {
                    Ok(()) => (ending, logs),
                    Err(error) => {
                        self.note(Event::Halted { error, disk_failed })?;
                        (Ending::Killed, logs)
                    }
                }
            }
            Err(node) => (ending, node.logs()),
        };
        self.network.close_all_by_server();
        self.network.life += 1;
        self.end_disk(ending);
        let event = if noted { Event::Ended { ending, logs } } else { Event::EndedEarly(ending) };
        self.note(event)
    }

    /// Discards the writes that do not survive this kind of shutdown.
    fn end_disk(&mut self, ending: Ending) {
        let crash = match ending {
            Ending::Killed => Crash::KeepAll,
            _ if self.random.chance(1, 3) => Crash::LoseUnsynced,
            // A clean shutdown gets a power loss too, because it must have fsynced everything.
            _ => Crash::Torn(self.random.draw()),
        };
        self.disk.crash(crash);
    }

    /// Starts a node from the disk's contents. If a disk fault fails the start, the next attempt runs without
    /// it.
    pub(super) fn start_node(&mut self) -> Result<(), Violation> {
        self.transcript.line(format_args!("starting"));
        if !self.ending && self.plan.fault_every.is_some() && self.random.chance(1, 10) {
            self.fail_disk()?;
        }
        let disk_failed = self.fault.is_some();
        match Node::start(
            self.disk.shared(),
            self.plan.properties(),
            self.plan.shards,
            self.clock.now(),
            self.random.fork(),
        ) {
            Ok(node) => self.node = Some(node),
            Err(error) => {
                self.note(Event::StartFailed { error, disk_failed })?;
                // A start that a disk fault interrupts is equivalent to a crash during startup.
                self.fault = None;
                let ending = *self.random.pick(&[Ending::Killed, Ending::PowerLost]);
                self.end_disk(ending);
                self.network.life += 1;
                self.note(Event::EndedEarly(ending))?;
            }
        }
        Ok(())
    }

    /// Crashes the node if `result` reports that it halted.
    pub(super) fn on_halt(&mut self, result: Result<(), String>) -> Result<(), Violation> {
        let Err(error) = result else { return Ok(()) };
        self.note(Event::Halted { error, disk_failed: self.fault.is_some() })?;
        let ending = *self.random.pick(&[Ending::Killed, Ending::PowerLost]);
        self.crash(ending)
    }
}
