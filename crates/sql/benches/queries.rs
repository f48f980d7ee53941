//! Measures query throughput per CPU-second, lookup latency, and the memory of a hundred queries.
//! `tests/speed/streams.py` runs it beside the same topologies in Kafka Streams.
//! `cargo bench --no-run -p sql --bench queries` builds it, and prints its path.
//!
//! ```text
//! queries SERVERS fill               writes the sales, once
//! queries SERVERS WHAT STATE_DIR     filter or sum: records, CPU seconds, seconds, peak MiB
//! queries SERVERS rows STATE_DIR     key lookups during updates: queries, p50 ms, p99 ms, max ms
//! queries SERVERS hundred STATE_DIR  a hundred queries: running queries, MiB
//! ```

use std::error::Error;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use client::admin::{NewTopic, OffsetSpec};
use client::{Admin, ClientOptions, Producer, Record, TopicPartition};
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use serde_json::json;
use sql::Beside;
use testkit::Used;
use tokio::net::TcpStream;

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

const SALES: u64 = 1_000_000;
const STORES: u64 = 10_000;

/// Updates and queries per second in the lookup benchmark.
const UPDATES: u64 = 30_000;
const QUERIES: u64 = 2_000;
const CONNECTIONS: u64 = 20;
const SPAN: Duration = Duration::from_secs(20);

const SOURCE: &str = "CREATE STREAM IF NOT EXISTS sales (store STRING KEY, sku STRING, cents BIGINT) \
                      WITH (kafka_topic='sales', value_format='JSON');";

fn sale(number: u64) -> Record {
    let value = format!(r#"{{"SKU":"article {}","CENTS":{}}}"#, number % 977, number % 100);
    Record::new("sales").key(format!("store {}", number.wrapping_mul(7919) % STORES)).value(value)
}

async fn fill(servers: &str) -> Outcome<()> {
    let admin = Admin::connect(ClientOptions::new(servers)).await?;
    for created in admin.create_topics(&[NewTopic::new("sales").partitions(1)], false).await? {
        created?;
    }
    write(servers, 0..SALES, None).await
}

/// Writes sales, at `rate` per second if given.
async fn write(servers: &str, sales: std::ops::Range<u64>, rate: Option<u64>) -> Outcome<()> {
    let producer = Producer::builder(servers).linger(Duration::from_millis(5)).build().await?;
    let (begun, first) = (Instant::now(), sales.start);
    let lost = Arc::new(OnceLock::new());
    for number in sales {
        if let Some(rate) = rate
            && (number - first).is_multiple_of(rate / 100)
        {
            let due = begun + Duration::from_millis((number - first) * 1000 / rate);
            tokio::time::sleep_until(due.into()).await;
        }
        let lost = lost.clone();
        let told = move |sent| {
            if let Err(error) = sent {
                let _ = lost.set(error);
            }
        };
        producer.send_then(sale(number), told).await?;
    }
    producer.flush().await;
    lost.get().map_or(Ok(()), |error| Err(format!("a sale was lost: {error}").into()))
}

/// One connection to the server.
struct Asker {
    sender: SendRequest<Full<Bytes>>,
    address: SocketAddr,
}

impl Asker {
    async fn connect(address: SocketAddr) -> Outcome<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Self { sender, address })
    }

    async fn ask(&mut self, path: &str, body: String) -> Outcome<String> {
        let request = hyper::Request::post(path).header("host", self.address.to_string());
        self.sender.ready().await?;
        let answer = self.sender.send_request(request.body(Full::new(Bytes::from(body)))?).await?;
        let status = answer.status();
        let text = String::from_utf8_lossy(&answer.into_body().collect().await?.to_bytes()).into_owned();
        if status.is_success() { Ok(text) } else { Err(text.into()) }
    }
}

/// Returns the record count of a single-partition topic.
async fn count(admin: &Admin, topic: &str) -> u64 {
    let partition = TopicPartition::new(topic, 0);
    let ends = admin.list_offsets(&[(partition, OffsetSpec::Latest)]).await;
    ends.into_iter().flatten().find_map(|(_, end)| end.ok()).map_or(0, |end| end.offset.0.unsigned_abs())
}

/// Waits for all results of a query.
async fn all_written(admin: &Admin, sink: &str, results: u64) -> Outcome<()> {
    let begun = Instant::now();
    while count(admin, sink).await < results {
        if begun.elapsed() > Duration::from_secs(300) {
            return Err(format!("{} of {results} results in {sink}", count(admin, sink).await).into());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// Runs one query over all sales until it has written all its results.
async fn query(server: &Beside, servers: &str, name: &str) -> Outcome<()> {
    let (statement, sink, results) = match name {
        "filter" => (
            "CREATE STREAM fine AS SELECT store, sku, cents * 2 AS twice FROM sales WHERE cents >= 50 EMIT CHANGES;",
            "FINE",
            SALES / 2,
        ),
        "sum" => (
            "CREATE TABLE sums AS SELECT store, SUM(cents) AS cents FROM sales WINDOW TUMBLING (SIZE 30 DAYS) \
             GROUP BY store EMIT CHANGES;",
            "SUMS",
            SALES,
        ),
        _ => return Err(format!("there is no {name}").into()),
    };
    let admin = Admin::connect(ClientOptions::new(servers)).await?;
    let (begun, before) = (Instant::now(), Used::now()?.cpu);
    Asker::connect(server.sql)
        .await?
        .ask("/ksql", json!({"ksql": format!("{SOURCE}{statement}")}).to_string())
        .await?;
    all_written(&admin, sink, results).await?;
    let Used { cpu, peak_mib } = Used::now()?;
    println!("{name}\t{SALES}\t{:.2}\t{:.2}\t{peak_mib}", cpu - before, begun.elapsed().as_secs_f64());
    Ok(())
}

/// Looks up rows by key during updates.
async fn rows(server: &Beside, servers: &str) -> Outcome<()> {
    let statement =
        "CREATE TABLE totals AS SELECT store, SUM(cents) AS cents FROM sales GROUP BY store EMIT CHANGES;";
    let mut asker = Asker::connect(server.sql).await?;
    asker.ask("/ksql", json!({"ksql": format!("{SOURCE}{statement}")}).to_string()).await?;
    let one = |store: u64| {
        json!({"sql": format!("SELECT * FROM totals WHERE store = 'store {store}';")}).to_string()
    };
    let admin = Admin::connect(ClientOptions::new(servers)).await?;
    all_written(&admin, "TOTALS", SALES).await?;
    let to = servers.to_owned();
    let writes =
        tokio::spawn(async move { write(&to, SALES..SALES + UPDATES * SPAN.as_secs(), Some(UPDATES)).await });
    let every = Duration::from_micros(1_000_000 * CONNECTIONS / QUERIES);
    let mut asking = Vec::new();
    for connection in 0..CONNECTIONS {
        let mut asker = Asker::connect(server.sql).await?;
        asking.push(tokio::spawn(async move {
            let mut took = Vec::new();
            let begun = Instant::now() + every.mul_f64(connection as f64 / CONNECTIONS as f64);
            for number in 0..QUERIES * SPAN.as_secs() / CONNECTIONS {
                // Measure from the scheduled time, to avoid coordinated omission.
                let due = begun + every * u32::try_from(number)?;
                tokio::time::sleep_until(due.into()).await;
                let answer = asker.ask("/query-stream", one((number * 31 + connection) % STORES)).await?;
                if answer.lines().count() != 2 {
                    return Err(format!("a row is missing: {answer}").into());
                }
                took.push(due.elapsed());
            }
            Outcome::Ok(took)
        }));
    }
    let mut took = Vec::new();
    for one in asking {
        took.extend(one.await??);
    }
    let begun = Instant::now();
    writes.await??;
    if begun.elapsed() > SPAN / 10 {
        return Err(format!("the updates came {:?} too late", begun.elapsed()).into());
    }
    took.sort();
    let ms = |share: f64| took[((took.len() - 1) as f64 * share) as usize].as_secs_f64() * 1000.0;
    println!("rows\t{}\t{:.2}\t{:.2}\t{:.2}", took.len(), ms(0.5), ms(0.99), ms(1.0));
    Ok(())
}

/// A hundred queries that run at the same time.
async fn hundred(server: &Beside) -> Outcome<()> {
    let mut asker = Asker::connect(server.sql).await?;
    asker.ask("/ksql", json!({"ksql": SOURCE}).to_string()).await?;
    for number in 0..100 {
        let statement =
            format!("CREATE STREAM s{number} AS SELECT * FROM sales WHERE cents = {number} EMIT CHANGES;");
        let properties = json!({"auto.offset.reset": "latest"});
        asker.ask("/ksql", json!({"ksql": statement, "streamsProperties": properties}).to_string()).await?;
    }
    let begun = Instant::now();
    let running = loop {
        let answer = asker.ask("/ksql", json!({"ksql": "SHOW QUERIES;"}).to_string()).await?;
        let running = answer.matches(r#""state":"RUNNING""#).count();
        if running >= 100 || begun.elapsed() > Duration::from_secs(120) {
            break running;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    };
    tokio::time::sleep(Duration::from_secs(5)).await;
    println!("hundred\t{running}\t{}", Used::now()?.peak_mib);
    Ok(())
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> Outcome<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [servers, name, rest @ ..] = &arguments[..] else {
        return Err("queries SERVERS WHAT [STATE_DIR]".into());
    };
    if name == "fill" {
        return fill(servers).await;
    }
    let state = rest.first().ok_or("a directory for state is missing")?;
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let server = sql::beside_node(servers, Path::new(state), any, any).await?;
    match &**name {
        "rows" => rows(&server, servers).await?,
        "hundred" => hundred(&server).await?,
        other => query(&server, servers, other).await?,
    }
    server.close().await;
    Ok(())
}
