//! Bad input is reported with its location, and never skipped silently.

use std::sync::Arc;

use base::sync::Mutex;
use connect::{
    Config, ErrantRecordReporter, Error, ErrorKind, Result, SinkRecord, SinkTaskContext, StoredOffsets,
    Tasks, async_trait,
};

use super::{Place, record};

#[derive(Default)]
struct Reported(Mutex<Vec<(i64, String)>>);

#[async_trait]
impl ErrantRecordReporter for Reported {
    async fn report(&self, record: &SinkRecord, error: &Error) -> Result<()> {
        self.0.lock().push((record.offset, error.to_string()));
        Ok(())
    }
}

#[tokio::test]
async fn records_that_a_database_cannot_take_are_found_among_the_others() {
    for place in Place::all().await {
        place.run("CREATE TABLE orders (id INTEGER NOT NULL PRIMARY KEY, name VARCHAR(5) NOT NULL)").await;
        let records: Vec<_> = (0..20)
            .map(|id| {
                let name = if [3, 11, 19].contains(&id) { "null" } else { "\"fine\"" };
                record(id, "null", &format!(r#"{{"id": {id}, "name": {name}}}"#))
            })
            .collect();
        let count = async || place.rows("SELECT count(*) FROM orders").await;
        // Without tolerance the error names the record, and exactly the records before it are written.
        let error = place.sink(&[]).await.unwrap().put(&records).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Data, "{error}");
        assert!(error.to_string().starts_with("orders-0@3: "), "{error}");
        assert_eq!(count().await, ["3"], "{}", place.url);
        place.run("DELETE FROM orders").await;

        let reported = Arc::new(Reported::default());
        let Tasks::Sink(make) = crate::jdbc::SINK.tasks else { panic!("it is a sink") };
        let mut sink = make();
        let config = Config::parse(&[crate::jdbc::SINK.keys], &place.settings(&[])).unwrap();
        sink.start(SinkTaskContext::new(reported.clone()), &config).await.unwrap();
        sink.put(&records).await.unwrap();
        assert_eq!(count().await, ["17"], "{}", place.url);
        let found: Vec<_> = reported.0.lock().iter().map(|(offset, _)| *offset).collect();
        assert_eq!(found, [3, 11, 19], "{}", place.url);
    }
}

#[tokio::test]
async fn a_sentence_says_what_is_wrong() {
    let place = Place::sqlite();
    place.run("CREATE TABLE orders (id INTEGER, changed TIMESTAMP)").await;
    let sink = async |settings: &[(&str, &str)], record: SinkRecord| {
        place.sink(settings).await.unwrap().put(&[record]).await.unwrap_err().to_string()
    };
    let check = |said: String, expect: &str| assert!(said.contains(expect), "{expect:?} is not in {said:?}");
    check(sink(&[], record(0, "null", "\"text\"")).await, "the value is a STRING and has no fields");
    check(sink(&[], record(0, "null", "null")).await, "delete.enabled=true");
    check(
        sink(&[], record(0, "null", r#"{"size": 1}"#)).await,
        "lacks the columns size, and auto.evolve=false",
    );
    check(
        sink(&[("table.name.format", "x")], record(0, "null", r#"{"size": 1}"#)).await,
        "there is no table \"x\"",
    );
    check(
        sink(&[("pk.mode", "record_value"), ("pk.fields", "uid")], record(0, "null", r#"{"id": 1}"#)).await,
        "has no field uid (pk.fields); it has id",
    );
    check(
        sink(&[("pk.mode", "record_key")], record(0, "7", r#"{"id": 1}"#)).await,
        "pk.fields has to name its column",
    );

    place.run("CREATE TABLE sums (sum DECIMAL(30,0))").await;
    let mut long = record(0, "null", "{}");
    let sum: connect::data::Decimal = "18446744073709551615".parse().unwrap();
    long.record.value = connect::SchemaAndValue::schemaless(connect::Value::map([("sum", sum)]));
    check(sink(&[("table.name.format", "sums")], long).await, "SQLite would round 18446744073709551615");

    let source =
        async |settings: &[(&str, &str)]| match place.source(&StoredOffsets::default(), settings).await {
            Ok(mut source) => source.read().await.unwrap_err().to_string(),
            Err(error) => error.to_string(),
        };
    check(
        source(&[("mode", "incrementing"), ("incrementing.column.name", "uid")]).await,
        "has no column uid; it has id, changed",
    );
    check(
        source(&[("mode", "incrementing"), ("incrementing.column.name", "id")]).await,
        "may be null, and such rows would never be read",
    );
    check(
        source(&[("mode", "bulk"), ("query", "SELECT * FROM nowhere"), ("topic.prefix", "a")]).await,
        "no such table: nowhere",
    );
    check(
        source(&[("mode", "bulk"), ("connection.url", "jdbc:oracle:thin:@a")]).await,
        "there is no driver for oracle",
    );
    check(
        source(&[("mode", "bulk"), ("connection.url", "jdbc:postgresql://127.0.0.1:1/a")]).await,
        "cannot connect to PostgreSQL at 127.0.0.1:1",
    );
    check(
        source(&[("mode", "bulk"), ("connection.url", "jdbc:mysql://127.0.0.1:1/a")]).await,
        "cannot connect to MySQL at 127.0.0.1:1",
    );
    if let Some(place) = Place::postgres().await {
        let wrong = [("mode", "bulk"), ("connection.password", "wrong")];
        let error = place.source(&StoredOffsets::default(), &wrong).await.err().unwrap().to_string();
        check(error, "password authentication failed for user \"tester\"");
    }
}

#[tokio::test]
async fn an_unknown_field_is_an_error_of_its_record() {
    for place in Place::all().await {
        place.run("CREATE TABLE ids (id INTEGER NOT NULL PRIMARY KEY)").await;

        let mut sink = place.sink(&[("table.name.format", "ids")]).await.unwrap();
        assert_eq!(
            sink.put(&[record(0, "null", r#"{"id": 1, "other": 1}"#)]).await.unwrap_err().kind(),
            connect::ErrorKind::Data
        );
    }
}
