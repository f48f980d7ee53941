//! The transcript of a run: its lines, and a hash of all of them.

use std::fmt::{self, Write};

/// The number of most recent lines that are kept.
const KEPT: usize = 400;

/// The lines of a run. The hash covers all of them, also those that are no longer kept.
#[derive(Clone, Debug)]
pub struct Transcript {
    lines: std::collections::VecDeque<String>,
    count: u64,
    hash: u64,
    /// Whether every line is printed when it is added.
    traced: bool,
}

impl Transcript {
    /// Creates an empty transcript.
    pub fn new(traced: bool) -> Self {
        Self { lines: Default::default(), count: 0, hash: 0xcbf2_9ce4_8422_2325, traced }
    }

    /// Adds a line.
    pub fn line(&mut self, text: fmt::Arguments<'_>) {
        let oldest = if self.lines.len() == KEPT { self.lines.pop_front() } else { None };
        let mut line = oldest.unwrap_or_default();
        line.clear();
        line.write_fmt(text).expect("a String accepts any text");
        for byte in line.bytes().chain(*b"\n") {
            // FNV-1a.
            self.hash = (self.hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
        if self.traced {
            println!("{:6} {line}", self.count);
        }
        self.count += 1;
        self.lines.push_back(line);
    }

    /// Returns the hash of all lines. Runs with equal hashes were identical.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the number of lines added.
    pub fn len(&self) -> u64 {
        self.count
    }

    /// Whether no line was added.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns up to `most` of the last lines, with their numbers.
    pub fn last(&self, most: usize) -> impl Iterator<Item = (u64, &str)> {
        let from = self.lines.len().saturating_sub(most);
        let first = self.count - (self.lines.len() - from) as u64;
        self.lines
            .iter()
            .skip(from)
            .enumerate()
            .map(move |(index, line)| (first + index as u64, line.as_str()))
    }
}
