//! Measures records processed per CPU-second. `testdata/Speed.java` is the Kafka Streams equivalent, and
//! `tests/speed/streams.py` runs both. `cargo bench --no-run -p streams --bench speed` builds it,
//! and prints its path.
//!
//! ```text
//! speed SERVERS fill               writes the inputs, once
//! speed SERVERS WHAT STATE_DIR     words, windows, join, q3, q4, q5 or q8
//! speed SERVERS restore STATE_DIR  restores the million keys of `windows` into a new state directory
//! speed SERVERS backlog STATE_DIR  times queries and `close` behind a backlog at 60 ms a record
//! speed SERVERS written TOPIC FROM stream|table   prints the end offset, key count and checksum of a topic
//! ```

mod nexmark;
mod written;

use std::error::Error;
use std::time::{Duration, Instant};

use client::admin::NewTopic;
use client::{Admin, ClientOptions, Producer, Record};
use streams::{Streams, StreamsBuilder, StreamsState, TimeWindows, Topology};
use testkit::Used;

const EVENTS: u64 = 1_000_000;
const USERS: u64 = 100_000;
const LINES: u64 = 200_000;
const WORDS_IN_LINE: u64 = 5;

/// Returns the benchmark's topology and its number of input records.
fn topology(name: &str) -> Result<(Topology, u64), Box<dyn Error>> {
    let builder = StreamsBuilder::new();
    let records = match name {
        "words" => {
            let lines = builder.stream::<String, String>("lines");
            let words = lines.flat_map_values(|line| line.split(' ').map(str::to_owned).collect::<Vec<_>>());
            words.group_by(|_, word| word.clone()).materialized("words").count().to_stream().to("counts");
            LINES
        }
        "join" => {
            let users = builder.table::<String, String>("users");
            let events = builder.stream::<String, String>("events");
            events.join_table(&users, |event, user| format!("{event} {user}")).to("joined");
            EVENTS + USERS
        }
        "windows" | "restore" => {
            let events = builder.stream::<String, String>("events").group_by_key();
            let windows = TimeWindows::of_size(Duration::from_secs(3600)).grace(Duration::from_secs(3600));
            events.windowed_by(windows).materialized("windows").count();
            EVENTS
        }
        _ => nexmark::query(&builder, name).ok_or_else(|| format!("there is no {name}"))?,
    };
    Ok((builder.build()?, records))
}

/// Returns a deterministic pseudo-random number.
fn mix(number: u64) -> u64 {
    let mixed = (number ^ (number >> 31)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed ^ (mixed >> 29)
}

async fn fill(servers: &str) -> Result<(), Box<dyn Error>> {
    let admin = Admin::connect(ClientOptions::new(servers)).await?;
    let topics = ["lines", "counts", "events", "users", "joined"].into_iter().chain(nexmark::TOPICS);
    let topics: Vec<_> = topics.map(|name| NewTopic::new(name).partitions(1)).collect();
    for created in admin.create_topics(&topics, false).await? {
        created?;
    }
    let producer = Producer::builder(servers).linger(Duration::from_millis(50)).build().await?;
    let line = |line: u64| {
        let word = |index| format!("word{}", mix(line * WORDS_IN_LINE + index) % 10_000);
        Record::new("lines").value((0..WORDS_IN_LINE).map(word).collect::<Vec<_>>().join(" "))
    };
    let user =
        |user: u64| Record::new("users").key(format!("user{user}")).value(format!("region{}", user % 50));
    let event = |event: u64| Record::new("events").key(format!("user{event}")).value(format!("event{event}"));
    let all = (0..LINES).map(line).chain((0..USERS).map(user)).chain((0..EVENTS).map(event));
    for record in all.chain(nexmark::events()) {
        producer.send_then(record, |sent| drop(sent.expect("a record arrives"))).await?;
    }
    producer.flush().await;
    Ok(())
}

/// Prints the longest of 20 queries, and the time of `close`, in milliseconds.
async fn behind_a_backlog(servers: &str, state: &str) -> Result<(), Box<dyn Error>> {
    let builder = StreamsBuilder::new();
    let slow =
        builder.stream::<String, String>("events").peek(|_, _| std::thread::sleep(Duration::from_millis(60)));
    slow.group_by_key().materialized("counts").count();
    let app = Streams::builder("speed-backlog", servers).state_dir(state).start(builder.build()?).await?;
    let (counts, key) = (app.key_value_store::<String, i64>("counts")?, "user0".to_owned());
    while counts.get(&key).await?.is_none() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let mut longest = Duration::ZERO;
    for _ in 0..20 {
        tokio::time::sleep(Duration::from_millis(7)).await;
        let begun = Instant::now();
        counts.get(&key).await?;
        longest = longest.max(begun.elapsed());
    }
    let begun = Instant::now();
    app.close().await?;
    println!("backlog\t{}\t{}", longest.as_millis(), begun.elapsed().as_millis());
    Ok(())
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [servers, name, rest @ ..] = &arguments[..] else {
        return Err("speed SERVERS WHAT [STATE_DIR]".into());
    };
    if name == "fill" {
        return fill(servers).await;
    }
    if let ("written", [topic, from, kind]) = (&**name, rest) {
        let written = written::written(servers, topic, from.parse()?, kind == "table").await?;
        println!("written\t{written}");
        return Ok(());
    }
    let state = rest.first().ok_or("a directory for state is missing")?;
    if name == "backlog" {
        return behind_a_backlog(servers, state).await;
    }
    let (topology, records) = topology(name)?;
    let restores = name == "restore";
    let application = if restores { "speed-windows".to_owned() } else { format!("speed-{name}") };
    let (begun, before) = (Instant::now(), Used::now()?.cpu);
    let app = Streams::builder(&application, servers).state_dir(state).start(topology).await?;
    let processed = || {
        let metrics = app.metrics();
        let processed = metrics.iter().find(|metric| metric.name == "process-total");
        processed.map_or(0, |metric| metric.value.unsigned_abs())
    };
    // Internal topics add records, so the total is unknown. Stop after one idle second, and measure up to the
    // last record.
    let mut last = (0, Instant::now(), before);
    loop {
        tokio::time::sleep(Duration::from_millis(20)).await;
        let now = processed();
        if restores && app.state() == StreamsState::Running {
            last = (records, Instant::now(), Used::now()?.cpu);
            break;
        }
        if now != last.0 {
            last = (now, Instant::now(), Used::now()?.cpu);
        } else if !restores && now >= records && last.1.elapsed() > Duration::from_secs(1) {
            break;
        }
    }
    app.close().await?;
    let (time, cpu) = ((last.1 - begun).as_secs_f64(), last.2 - before);
    println!("{name}\t{records}\t{cpu:.2}\t{time:.2}\t{}", Used::now()?.peak_mib);
    Ok(())
}
