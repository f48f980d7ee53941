//! Produces at half of the disk's sustained write rate, so that the kernel writes back the broker's dirty
//! pages during the run.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use base::sync::Mutex;

use super::Topic;
use super::steady::Steady;
use super::{BATCH_RECORDS, Outcome, Site, VALUE_SIZE};
use crate::error::{Error, Result, Tried};
use crate::histogram::Histogram;

/// The bytes written to measure the disk's rate.
const PROBE_BYTES: usize = 2 << 30;

/// The disk's rate in bytes per second. It is measured once, so that all brokers get the same load.
static DISK_RATE: Mutex<Option<f64>> = Mutex::new(None);

/// The load.
#[derive(Clone, Debug)]
pub struct HalfDisk {
    /// How long to produce.
    pub duration: Duration,
}

impl HalfDisk {
    pub(super) fn run(&self, site: &Site, topic: &Topic) -> Result<Outcome> {
        let dir = site.dir.as_deref();
        let dir = dir.ok_or_else(|| Error::Usage("the broker's disk is not known".to_owned()))?;
        let rate = disk_rate(dir)? / 2.0;
        let mut latency = Histogram::default();
        let mut producer = Steady::start(site.address, topic.id, 0, rate)?;
        while producer.elapsed() < self.duration {
            producer.turn(&mut latency)?;
        }
        let elapsed = producer.elapsed();
        let bytes = producer.finish(&mut latency)?;
        let requests = bytes / (u64::from(BATCH_RECORDS) * VALUE_SIZE as u64);
        Ok(Outcome { bytes, requests, elapsed, latency, parts: None })
    }
}

fn disk_rate(dir: &Path) -> Result<f64> {
    let mut known = DISK_RATE.lock();
    if let Some(rate) = *known {
        return Ok(rate);
    }
    let path = dir.join("disk-rate");
    let taken = probe(&path).tried(|| format!("write {}", path.display()))?;
    fs::remove_file(&path).tried(|| format!("remove {}", path.display()))?;
    let rate = PROBE_BYTES as f64 / taken.as_secs_f64();
    eprintln!("the disk writes {:.0} MB/s", rate / 1e6);
    *known = Some(rate);
    Ok(rate)
}

fn probe(path: &Path) -> io::Result<Duration> {
    const PIECE: usize = 4 << 20;
    let (piece, mut file, begin) = (vec![7; PIECE], File::create(path)?, Instant::now());
    (0..PROBE_BYTES / PIECE).try_for_each(|_| file.write_all(&piece))?;
    file.sync_data()?;
    Ok(begin.elapsed())
}
