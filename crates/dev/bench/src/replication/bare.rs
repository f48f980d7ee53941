//! The machine's limit for replication: three threads that make only the system calls that no broker can omit.
//!
//! ```text
//!  producer ─► leader: recv, write, sendfile twice ─► followers: recv, write, ack ─► leader: ack
//! ```
//! Nothing is parsed or checksummed, and the leader pushes without waiting for a fetch.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

use crate::load::replicated::{IN_FLIGHT, Replicated};

/// Like a broker that leads two of six partitions.
const WINDOW: usize = 2 * IN_FLIGHT as usize;

/// What a run measured.
pub(super) struct Measured {
    pub(super) bytes: u64,
    pub(super) elapsed: Duration,
    /// Of the leader and the followers.
    pub(super) cpu: Duration,
}

/// Replicates the load into three files in `dir`.
pub(super) fn run(load: Replicated, dir: &Path) -> io::Result<Measured> {
    let size = load.records as usize * load.value_size;
    let [(producer, inbound), (to_one, one), (to_other, other)] = [pair()?, pair()?, pair()?];
    let file =
        |name: &str| File::options().read(true).write(true).create(true).truncate(true).open(dir.join(name));
    let files = [file("leader")?, file("follower-1")?, file("follower-2")?];
    std::thread::scope(|scope| {
        let nodes = [(inbound, vec![to_one, to_other]), (one, Vec::new()), (other, Vec::new())];
        let threads: Vec<_> = nodes
            .into_iter()
            .zip(files)
            .map(|((source, followers), file)| scope.spawn(move || replicate(source, file, followers, size)))
            .collect();
        let produced = produce(producer, load, size);
        let cpu = threads
            .into_iter()
            .map(|thread| thread.join().expect("the loop does not panic"))
            .sum::<io::Result<_>>()?;
        produced.map(|(bytes, elapsed)| Measured { bytes, elapsed, cpu })
    })
}

fn pair() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let (client, server) = (TcpStream::connect(listener.local_addr()?)?, listener.accept()?.0);
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    Ok((client, server))
}

fn produce(mut leader: TcpStream, load: Replicated, size: usize) -> io::Result<(u64, Duration)> {
    let (batch, begin) = (vec![7; size], Instant::now());
    let (mut bytes, mut in_flight) = (0, 0);
    while bytes < load.bytes_max && begin.elapsed() < load.duration {
        if in_flight == WINDOW {
            in_flight -= leader.read(&mut [0; WINDOW]).and_then(|count| {
                if count == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(count) }
            })?;
        }
        leader.write_all(&batch)?;
        (bytes, in_flight) = (bytes + size as u64, in_flight + 1);
    }
    leader.read_exact(&mut [0; WINDOW][..in_flight])?;
    Ok((bytes, begin.elapsed()))
}

/// Stores and forwards batches of `size` bytes, and acknowledges each with one byte. Returns the thread's CPU time.
fn replicate(
    mut source: TcpStream,
    mut file: File,
    mut followers: Vec<TcpStream>,
    size: usize,
) -> io::Result<Duration> {
    let (mut buffer, mut filled, mut end) = (vec![0; WINDOW * size], 0, 0);
    loop {
        match source.read(&mut buffer[filled..])? {
            0 => return Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).map_err(io::Error::other),
            count => filled += count,
        }
        let (batches, start) = (filled / size, end);
        if batches == 0 {
            continue;
        }
        file.write_all(&buffer[..batches * size])?;
        end += (batches * size) as u64;
        for follower in &followers {
            let mut position = start;
            while position < end {
                let length = (end - position) as usize;
                rustix::fs::sendfile(follower, &file, Some(&mut position), length)?;
            }
        }
        for follower in &mut followers {
            follower.read_exact(&mut [0; WINDOW][..batches])?;
        }
        source.write_all(&[0; WINDOW][..batches])?;
        buffer.copy_within(batches * size..filled, 0);
        filled %= size;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_three_files_get_every_acknowledged_byte() {
        let dir = tempfile::tempdir().unwrap();
        let load =
            Replicated { records: 16, value_size: 1000, duration: Duration::MAX, bytes_max: 1_600_000 };
        assert_eq!(run(load, dir.path()).unwrap().bytes, 1_600_000);
        for name in ["leader", "follower-1", "follower-2"] {
            assert_eq!(std::fs::read(dir.path().join(name)).unwrap(), vec![7; 1_600_000]);
        }
    }
}
