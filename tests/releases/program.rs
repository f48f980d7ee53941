//! A program that uses each public library as the released manual shows it. It stands for users' programs, so a change that it must
//! be adapted to needs an upgrade step in the changelog.

use std::time::Duration;

use client::admin::acl::AclIndex;
use client::{Consumer, ConsumerRecord, IsolationLevel, Producer, Record, Secured};
use formats::{Definition, Kind, RegistryClient, SchemaChoice, SchemaSerde};
use streams::{Serde, Streams, StreamsBuilder};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

async fn produce_and_consume(servers: &str) -> Result<()> {
    let mut options = Secured::from(Producer::builder(servers));
    options.set("sasl.mechanism", "GSSAPI")?;
    let producer = options.build().await?;
    producer.send(Record::new("lines").key("a").value("b")).await?.await?;
    let mut consumer = Consumer::builder(servers).group_id("readers").build().await?;
    consumer.subscribe(["lines"])?;
    println!("{} records", consumer.poll(Duration::from_secs(1)).await?.len());
    Ok(producer.close().await?)
}

fn invoice_of(_order: &ConsumerRecord) -> Record {
    Record::new("invoices").value("paid")
}

/// The example of docs/transactions.md.
async fn process_exactly_once() -> Result<()> {
    let options = Consumer::builder("127.0.0.1:9092").group_id("billing").auto_commit(false);
    let mut orders = options.isolation_level(IsolationLevel::ReadCommitted).build().await?;
    orders.subscribe(["orders"])?;
    let mut producer = Producer::builder("127.0.0.1:9092").transactional("billing-1").await?;
    loop {
        producer.process(&mut orders, Duration::from_secs(1), |order| vec![invoice_of(order)]).await?;
    }
}

async fn produce(servers: &str, items: &[&str]) -> Result<()> {
    let producer = Producer::builder(servers).build().await?;
    for item in items {
        producer.send(Record::new("orders").value(item.to_string())).await?;
    }
    Ok(producer.close().await?)
}

/// The example of docs/testing.md.
async fn test_with_a_cluster() -> Result<()> {
    let cluster = ephemeral::Cluster::builder().start()?;
    produce(cluster.bootstrap_servers(), &["tea", "rice"]).await?;
    Ok(())
}

async fn count_words(servers: &str) -> Result<()> {
    let builder = StreamsBuilder::new();
    builder.stream::<String, String>("lines").group_by(|_, word| word.clone()).count().to_stream().to("counts");
    let options = Streams::builder("words", servers).server("127.0.0.1:0").queryable::<String, i64>("words");
    Ok(options.start(builder.build()?).await?.close().await?)
}

fn schema_serde() -> Result<impl Serde<String>> {
    let definition = Definition { kind: Kind::Avro, references: Vec::new(), schema: "\"string\"".to_owned() };
    Ok(SchemaSerde::values(RegistryClient::new("http://127.0.0.1:8081")?, SchemaChoice::Register(definition)))
}

async fn serve_sql(servers: &str) -> Result<()> {
    let first = |arguments: &[sql::Value]| Ok(arguments[0].clone());
    let function = sql::Function::new("first", [sql::SqlType::Bigint], sql::SqlType::Bigint, first);
    let options = sql::Options::new(client::ClientOptions::new(servers));
    sql::Server::connect_with(options, vec![function]).await?.close().await;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<()> {
    let servers = std::env::args().nth(1).ok_or("usage: program BOOTSTRAP_SERVERS")?;
    let _: (Option<AclIndex>, connect::Value) = (None, "text".into());
    schema_serde()?;
    produce_and_consume(&servers).await?;
    count_words(&servers).await?;
    serve_sql(&servers).await?;
    test_with_a_cluster().await?;
    process_exactly_once().await
}
