//! What CREATE tells about costs and losses.

use super::*;
use crate::standard::notices_and_zone;

#[tokio::test(flavor = "multi_thread")]
async fn create_names_what_grows_what_one_change_costs_and_what_a_replacement_loses() {
    let Some(node) = Node::start_without_sql().await else { return };
    let member = Member::start(&node).await;
    let notices = async |sql: &str| notices_and_zone(member.port, sql).await.0;
    member.client.rows("CREATE TABLE t (n int, at timestamp); INSERT INTO t VALUES (1), (2), (3)").await;
    let windows = "SELECT window_end, count(*) FROM TUMBLE(t, at, INTERVAL '1 minute') GROUP BY 1";
    for (definition, expected) in [
        ("AS SELECT n, rank() OVER (PARTITION BY at ORDER BY n) FROM t", "all rows of its partition"),
        ("AS SELECT a.n FROM t a JOIN t b ON a.n < b.n", "a join without an equality"),
        ("AS SELECT array_agg(n) FROM t", "all items of its group's list"),
        (&format!("AS {windows}"), "Its state grows with each group"),
        (&format!("WITH (lateness = '1 second') AS {windows}"), "late by their at"),
    ] {
        let told = notices(&format!("BEGIN; CREATE MATERIALIZED VIEW v {definition}; ROLLBACK")).await;
        assert!(told.contains(expected), "{definition}: {told}");
        assert!(!(definition.contains("lateness") && told.contains("grows")), "{told}");
    }

    let total = "CREATE OR REPLACE MATERIALIZED VIEW total AS SELECT sum(n) FROM t";
    member.client.rows(total).await;
    assert!(!notices(&format!("{total} WHERE n > 0")).await.contains("deleted"));
    admin(&node).await.delete_records(&[(TopicPartition::new("t", 0), Offset(2))].into()).await.unwrap();
    member.client.expect_error(total, "55000", "2 offsets of t have been deleted since").await;
    member.client.expect("SELECT * FROM total", "6").await;
    let told = notices(&total.replace(" AS ", " WITH (accept_loss = true) AS ")).await;
    assert!(told.contains("2 offsets of t have been deleted since"), "{told}");
    member.client.expect("SELECT * FROM total", "3").await;
    assert!(!notices(total).await.contains("deleted"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_field_warns_only_inside_a_column_of_the_view() {
    let Some(node) = Node::start_without_sql().await else { return };
    let member = Member::start(&node).await;
    let notices = async |sql: &str| notices_and_zone(member.port, sql).await.0;
    produce(&node, [Record::new("e").value(r#"{"page":"a","geo":{"lat":1}}"#)]).await;
    member.client.rows("CREATE MATERIALIZED VIEW copied AS SELECT page, geo FROM e").await;

    produce(&node, [Record::new("e").key("k").value(r#"{"page":"a","extra":1}"#)]).await;
    let told = notices("FLUSH; SELECT * FROM copied").await;
    assert!(!told.contains("left out"), "{told}");

    produce(&node, [Record::new("e").value(r#"{"page":"a","geo":{"lon":2}}"#)]).await;
    let told = notices("FLUSH; SELECT * FROM copied").await;
    assert!(told.contains("the field geo.lon"), "{told}");
}
