//! Change data capture into Avro topics.

use serde_json::json;

use super::{Platform, request, until};
use crate::connect::databases::{capture_of, open, start};

#[tokio::test]
async fn a_new_column_with_a_default_keeps_the_schema_compatible() {
    testkit::long_test!(Connect);
    let Some(server) = start() else { return };
    let sql = open(server.port, "postgres").await;
    sql.batch_execute("CREATE TABLE t AS SELECT 1 id").await.unwrap();
    let platform = Platform::start(&[]).await;
    let mut config = json!({
        "connector.class": "PostgresConnector", "database.dbname": "postgres", "topic.prefix": "db",
        "value.converter": "AvroConverter",
    });
    config.as_object_mut().unwrap().extend(capture_of(&server).as_object().unwrap().clone());
    platform.connector("db", config).await;
    let count = async || {
        let (_, status) =
            request("GET", &format!("{}/connectors/db/status", platform.connect), &[], json!(null)).await;
        assert!(!status.contains("FAILED"), "{status}");
        platform.tool("consume db.public.t --output json", "").unwrap_or_default().lines().count()
    };
    until(1, &count).await;
    let change = "ALTER TABLE t ADD c timestamptz NOT NULL DEFAULT now(), ADD price numeric(10, 2) NOT NULL DEFAULT 2,
                  ADD n numeric NOT NULL DEFAULT 0, ADD tags text[] NOT NULL DEFAULT '{}'; INSERT INTO t VALUES (2)";
    sql.batch_execute(change).await.unwrap();
    until(2, &count).await;
}
