//! The machine's limit for disk-bound loads: the same I/O without a broker.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::thread::{self, ScopedJoinHandle};
use std::time::Instant;

use super::goals::{Figure, Limit, Workload};
use super::pass::Pass;
use crate::broker::Broker;
use crate::error::{Error, Result, Tried};
use crate::histogram::Histogram;
use crate::load::steady::interval;
use crate::load::{BATCH_RECORDS, ColdBeside, Load, Topic, VALUE_SIZE};

const BATCH_BYTES: usize = BATCH_RECORDS as usize * VALUE_SIZE;

/// Returns the raw disk's figures for a load, measured on the broker's segments of the topic.
pub(super) fn measure(
    workload: &Workload,
    broker: &Broker,
    topic: &Topic,
    pass: &Pass,
) -> Result<Vec<(Figure, f64)>> {
    if workload.limit != Limit::RawDisk {
        return Ok(Vec::new());
    }
    broker.quiet_disk()?;
    broker.drop_pages()?;
    if let Load::ColdBeside(load) = &workload.load {
        return append_beside_read(load, broker, topic);
    }
    let speed = pass.mb / broker.read_raw(&topic.name)?.as_secs_f64();
    eprintln!("a raw read of the same: {speed:.1} MB/s");
    Ok(vec![(Figure::MbPerSecond, speed)])
}

/// Measures the latency of appending batches to a file through a plain socket, from when each batch was due
/// until its ack. It runs first alone, then while another socket streams the topic from disk.
fn append_beside_read(load: &ColdBeside, broker: &Broker, topic: &Topic) -> Result<Vec<(Figure, f64)>> {
    let path = broker.dir.join("bare-appends");
    let through = |what: &str| format!("{what} through a bare socket");
    let file = File::create(&path).tried(|| format!("write {}", path.display()))?;
    let interval = interval(load.rate as f64)?;
    let (mut alone, mut beside) = (Histogram::default(), Histogram::default());
    thread::scope(|scope| {
        let (mut client, server) = pair().tried(|| through("write"))?;
        let appending = scope.spawn(|| append_all(server, file));
        let (batch, mut due) = (vec![7; BATCH_BYTES], Instant::now());
        let mut append = |latency: &mut Histogram| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            client.write_all(&batch)?;
            client.read_exact(&mut [0])?;
            latency.note(due.elapsed());
            due += interval;
            Ok::<_, io::Error>(())
        };
        let begin = Instant::now();
        while begin.elapsed() < load.alone {
            append(&mut alone).tried(|| through("write"))?;
        }
        let (from_disk, mut to_reader) = pair().tried(|| through("read"))?;
        let sending = scope.spawn(move || broker.send_raw(&topic.name, &mut to_reader));
        let reader = scope.spawn(move || receive_all(from_disk));
        while !reader.is_finished() {
            append(&mut beside).tried(|| through("write"))?;
        }
        drop(client);
        ended(sending)??;
        ended(reader)?.tried(|| through("read"))?;
        ended(appending)?.tried(|| through("write"))
    })?;
    fs::remove_file(&path).tried(|| format!("remove {}", path.display()))?;
    let [first, last] = [&alone, &beside].map(|latency| latency.percentile(99.0).as_secs_f64() * 1e3);
    eprintln!(
        "bare sockets: p99 {first:.3} ms alone, {last:.3} ms beside one that sends the same from the disk"
    );
    Ok(vec![(Figure::P99First, first), (Figure::P99Last, last), (Figure::P99Growth, last / first)])
}

/// Returns both ends of a loopback connection, with `TCP_NODELAY`.
fn pair() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let client = TcpStream::connect(listener.local_addr()?)?;
    let (server, _) = listener.accept()?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    Ok((client, server))
}

/// Appends each batch to the file and acknowledges it with one byte.
fn append_all(mut client: TcpStream, mut file: File) -> io::Result<()> {
    let mut batch = vec![0; BATCH_BYTES];
    loop {
        match client.read_exact(&mut batch) {
            Ok(()) => file.write_all(&batch)?,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            Err(error) => return Err(error),
        }
        client.write_all(&[0])?;
    }
}

fn receive_all(mut server: TcpStream) -> io::Result<()> {
    let mut buffer = vec![0; 1 << 20];
    while server.read(&mut buffer)? > 0 {}
    Ok(())
}

fn ended<T>(thread: ScopedJoinHandle<'_, T>) -> Result<T> {
    thread.join().map_err(|_| Error::Answer("a thread of the bare sockets panicked".to_owned()))
}
