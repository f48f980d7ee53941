//! The JDBC sink gets the types and the key of a view from its topic, and notices a view that was created again.

use serde_json::{Value, json};
use testkit::servers::{PASSWORD, Server};

use super::{Platform, request, until};
use crate::connect::databases::{open, rows, start};

impl Platform {
    pub(super) async fn execute_standard(&self, sql: &str) {
        let url = format!("{}/standard-query", self.sql);
        let (status, body) = request("POST", &url, &[], json!({"sql": sql})).await;
        assert_eq!(status, 200, "{body}");
    }
}

fn sink(server: &Server, view: &str, table: &str) -> Value {
    json!({
        "connector.class": "JdbcSinkConnector", "topics": format!("view.public.{view}"), "table.name.format": table,
        "connection.url": format!("jdbc:postgresql://127.0.0.1:{}/postgres", server.port),
        "connection.user": "tester", "connection.password": PASSWORD,
        "auto.create": true, "insert.mode": "upsert", "pk.mode": "record_key", "delete.enabled": true
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn the_jdbc_copy_of_a_view_has_its_times_and_exact_numbers() {
    let Some(server) = start() else { return };
    let database = open(server.port, "postgres").await;
    let platform = Platform::start(&[]).await;
    let execute = async |sql: &str| platform.execute_standard(sql).await;
    execute(
        "CREATE TABLE sales (id int PRIMARY KEY, at timestamp, rate numeric(3, 2), price numeric(10, 2))",
    )
    .await;
    execute(
        "CREATE MATERIALIZED VIEW hourly AS SELECT date_trunc('hour', at) AS hour, rate, sum(price) AS total, avg(price) AS mean,
            avg(price) * (count(*) / 8.0) AS share FROM sales GROUP BY 1, 2",
    )
    .await;
    execute(
        "INSERT INTO sales VALUES (1, '2024-02-29 10:01', 0.19, 23368.1), (2, '2024-02-29 10:02', 0.19, 0.1),
            (3, '2024-02-29 10:03', 0.19, 0.2), (4, '2024-02-29 11:00', 0.07, 1)",
    )
    .await;
    for (table, release) in [("typed", "1.2"), ("earlier", "1.1")] {
        let mut config = sink(&server, "hourly", table);
        config["ottla.release"] = release.into();
        platform.connector(table, config).await;
        until(2, async || rows(&database, &format!("TABLE {table}")).await.len()).await;
    }
    // The tombstone finds its row by a timestamp and a decimal.
    execute("DELETE FROM sales WHERE id = 4").await;
    let copied = "SELECT hour, rate, total, mean, trim_scale(share) FROM typed";
    let expected = "2024-02-29 10:00:00|0.19|23368.40|7789.46666666666666666667|2921.05000000000000000000125";
    until(expected, async || rows(&database, copied).await.join("\n")).await;

    let types = async |table: &str| {
        let sql = format!("SELECT pg_typeof(hour), pg_typeof(rate), pg_typeof(total) FROM {table}");
        rows(&database, &sql).await.join("\n")
    };
    assert_eq!(types("typed").await, "timestamp without time zone|numeric|numeric");
    until("text|double precision|double precision", async || types("earlier").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_with_an_empty_or_a_null_key_is_copied_or_names_a_remedy() {
    let Some(server) = start() else { return };
    let database = open(server.port, "postgres").await;
    let platform = Platform::start(&[]).await;
    let execute = async |sql: &str| platform.execute_standard(sql).await;
    execute("CREATE TABLE sales (id int PRIMARY KEY, shop text)").await;
    execute("INSERT INTO sales VALUES (1, NULL), (2, 'a')").await;
    execute("CREATE MATERIALIZED VIEW total AS SELECT count(*) AS n FROM sales HAVING count(*) < 4").await;
    execute("CREATE MATERIALIZED VIEW shops AS SELECT shop, count(*) AS n FROM sales GROUP BY 1").await;
    for (view, table, setting, value) in [
        ("total", "total", "errors.tolerance", "none"),
        ("total", "earlier", "ottla.release", "1.1"),
        ("shops", "stopped", "errors.tolerance", "none"),
        ("shops", "tolerant", "errors.tolerance", "all"),
    ] {
        let mut config = sink(&server, view, table);
        config[setting] = value.into();
        platform.connector(table, config).await;
    }
    for (table, remedy) in [("earlier", "pk.mode=record_value"), ("stopped", "group by coalesce")] {
        let url = format!("{}/connectors/{table}/status", platform.connect);
        let status = async || request("GET", &url, &[], Value::Null).await.1;
        testkit::eventually_async(remedy, status, |status| status.contains(remedy)).await;
    }
    let copied = async |sql: &str| rows(&database, sql).await.join("\n");
    until("2", async || copied("SELECT n FROM total").await).await;
    execute("INSERT INTO sales VALUES (3, 'a')").await;
    until("3", async || copied("SELECT n FROM total").await).await;
    until("a|2", async || copied("TABLE tolerant").await).await;
    execute("INSERT INTO sales VALUES (4, 'a')").await;
    until("0", async || copied("SELECT count(*) FROM total").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_a_view_is_widened_instead_of_rounded() {
    let Some(server) = start() else { return };
    let database = open(server.port, "postgres").await;
    database.batch_execute("CREATE TABLE narrow (id int PRIMARY KEY, total numeric(10, 2))").await.unwrap();
    let platform = Platform::start(&[]).await;
    let execute = async |sql: &str| platform.execute_standard(sql).await;
    execute("CREATE TABLE t (id int PRIMARY KEY, price numeric(14, 4))").await;
    execute("INSERT INTO t VALUES (1, 1.2345)").await;
    execute("CREATE MATERIALIZED VIEW v AS SELECT id, sum(price) AS total FROM t GROUP BY 1").await;
    let mut config = sink(&server, "v", "narrow");
    config["auto.evolve"] = true.into();
    platform.connector("copy", config).await;
    until("1.2345", async || rows(&database, "SELECT trim_scale(total) FROM narrow").await.join(" ")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_a_view_that_was_created_again_is_a_finding_until_it_is_rebuilt() {
    let Some(server) = start() else { return };
    let database = open(server.port, "postgres").await;
    let platform = Platform::start(&["num.partitions=3"]).await;
    let execute = async |sql: &str| platform.execute_standard(sql).await;
    let recreate = async |condition: &str| {
        execute("DROP MATERIALIZED VIEW IF EXISTS v").await;
        execute(&format!("CREATE MATERIALIZED VIEW v AS SELECT id FROM t WHERE {condition}")).await;
    };
    let await_copy = async |expected: &str| {
        until(expected, async || rows(&database, "SELECT id FROM routed ORDER BY 1").await.join(" ")).await;
    };
    let await_finding = async |is_shown: bool| {
        let status = async || platform.try_tool("status").1;
        let is_reached = |status: &String| {
            let is_checked = status.contains("checked: 1 connector") && !status.contains("connector_failed");
            is_checked && status.contains("may keep deleted rows") == is_shown
        };
        testkit::eventually_async(&format!("the finding is shown: {is_shown}"), status, is_reached).await
    };
    execute("CREATE TABLE t (id int PRIMARY KEY)").await;
    execute("INSERT INTO t VALUES (1), (2), (3)").await;
    recreate("true").await;
    let mut config = sink(&server, "v", "${topic}");
    let routing = json!({
        "tasks.max": 3, "transforms": "route", "transforms.route.type": "RegexRouter",
        "transforms.route.regex": ".*", "transforms.route.replacement": "routed"
    });
    config.as_object_mut().unwrap().extend(routing.as_object().unwrap().clone());
    platform.connector("copy", config.clone()).await;
    await_copy("1 2 3").await;

    recreate("id > 1").await;
    assert!(await_finding(true).await.contains("ottla connector reset copy"));
    platform.tool("connector restart copy", "").unwrap();
    execute("INSERT INTO t VALUES (4)").await;
    await_copy("1 2 3 4").await;
    await_finding(true).await;

    assert!(
        platform.tool("connector reset copy --yes", "").unwrap_err().contains("`ottla connector stop copy`")
    );
    platform.tool("connector stop copy", "").unwrap();
    until(true, async || platform.try_tool("connector reset copy --yes").0).await;
    database.batch_execute("TRUNCATE routed").await.unwrap();
    platform.tool("connector resume copy", "").unwrap();
    await_copy("2 3 4").await;
    await_finding(false).await;

    // After a reset, the rows in the table are no surprise.
    platform.tool("connector stop copy", "").unwrap();
    until(true, async || platform.try_tool("connector reset copy --yes").0).await;
    platform.tool("connector resume copy", "").unwrap();
    execute("INSERT INTO t VALUES (5)").await;
    await_copy("2 3 4 5").await;
    assert!(!platform.tool("connector describe copy", "").unwrap().contains("already had rows"));

    // A new table needs no reset, and two of the three tasks get no record.
    platform.tool("connector delete copy --yes", "").unwrap();
    recreate("id = 1").await;
    database.batch_execute("DROP TABLE routed").await.unwrap();
    platform.connector("copy", config.clone()).await;
    await_copy("1").await;
    assert!(!await_finding(false).await.contains("already had rows"));

    platform.connector("second", config).await;
    until(true, async || platform.try_tool("status").1.contains("its table already had rows")).await;
}
