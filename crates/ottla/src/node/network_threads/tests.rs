use std::io::{Read, Write};
use std::sync::mpsc::{Receiver, channel};

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

const PATIENCE: Duration = Duration::from_secs(30);

/// Returns threads whose connections stay gathered, unless the test spreads them.
fn ungoverned() -> (NetworkThreads, Arc<Scheduler>) {
    let mut threads = NetworkThreads::start(2).unwrap();
    threads.governor = None;
    let scheduler = threads.spawner.scheduler.clone().unwrap();
    while scheduler.is_spread() {
        scheduler.gather();
    }
    (threads, scheduler)
}

/// Returns the client of a connection that passes each byte to `handle`, and then sends it back.
fn connect(threads: &NetworkThreads, mut handle: impl FnMut(u8) + Send + 'static) -> std::net::TcpStream {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    client.set_read_timeout(Some(PATIENCE)).unwrap();
    let (server, _) = listener.accept().unwrap();
    server.set_nonblocking(true).unwrap();
    threads.spawner().spawn(async move {
        let mut server = tokio::net::TcpStream::from_std(server).unwrap();
        while let Ok(byte) = server.read_u8().await {
            handle(byte);
            server.write_u8(byte).await.unwrap();
        }
    });
    client
}

fn round_trip(client: &mut std::net::TcpStream) {
    client.write_all(&[0]).unwrap();
    client.read_exact(&mut [0]).expect("the connection is served");
}

/// Checks that a connection is served while the runner is in `block`, which returns when its receiver does.
fn check_served_beside(threads: &NetworkThreads, block: fn(&Receiver<()>)) {
    let (began, has_begun) = channel();
    let (release, released) = channel();
    let mut slow = connect(threads, move |byte| {
        if byte == 1 {
            let is_on_runner = RUNNER.with_borrow(Option::is_some);
            began.send(is_on_runner).unwrap();
            if is_on_runner {
                block(&released);
            }
        }
    });
    let mut other = connect(threads, |_| {});
    // A governor gathers the connections once it has seen enough requests.
    loop {
        round_trip(&mut other);
        slow.write_all(&[1]).unwrap();
        if has_begun.recv_timeout(PATIENCE).unwrap() {
            break;
        }
        slow.read_exact(&mut [0]).unwrap();
        std::thread::sleep(Duration::from_millis(1));
    }
    round_trip(&mut other);
    release.send(()).unwrap();
    slow.read_exact(&mut [0]).unwrap();
}

#[test]
fn a_long_poll_holds_up_no_other_connection() {
    check_served_beside(&NetworkThreads::start(2).unwrap(), |released| _ = released.recv());
}

#[test]
fn a_wait_for_the_disk_holds_up_no_other_connection() {
    let (threads, scheduler) = ungoverned();
    check_served_beside(&threads, |released| run_blocking(&mut || run_blocking(&mut || _ = released.recv())));
    assert!(!scheduler.is_spread());
}

#[test]
fn no_wake_up_is_lost_while_the_mode_changes() {
    let (threads, scheduler) = ungoverned();
    let clients: Vec<_> = (0..4).map(|_| connect(&threads, |_| {})).collect();
    std::thread::scope(|scope| {
        let run = |mut client| scope.spawn(move || (0..2_000).for_each(|_| round_trip(&mut client)));
        let running: Vec<_> = clients.into_iter().map(run).collect();
        while !running.iter().all(|client| client.is_finished()) {
            scheduler.spread();
            std::thread::yield_now();
            scheduler.gather();
            std::thread::yield_now();
        }
    });
}

#[test]
fn stopping_closes_the_connections() {
    let (threads, _) = ungoverned();
    let mut client = connect(&threads, |_| {});
    round_trip(&mut client);
    threads.stop(PATIENCE);
    assert_eq!(client.read(&mut [0]).unwrap(), 0);
}
