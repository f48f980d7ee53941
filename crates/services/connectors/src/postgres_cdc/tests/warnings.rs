//! What the task reports while it continues.

use super::*;
use crate::common::cdc::testing::warned;

#[tokio::test]
async fn values_without_a_representation_and_truncations_are_counted() {
    testkit::long_test!(Connect);
    let Some(database) = Database::new().await else { return };
    let insert = "INSERT INTO t VALUES ('1 month', 'NaN', '{{1}}', '{{1,2},{3,4}}', '{1,NaN}')";
    database.run("CREATE TABLE t (i interval, n numeric, r int[] NOT NULL, a int[], e numeric(3)[])").await;
    database.run(insert).await;
    let offsets = StoredOffsets::default();
    let (mut task, warnings) = database.watched_task(&offsets, &[]).await.unwrap();
    let row = |operation| format!("shop.public.t null {operation} null {{i=2629800000000,r=[],e=[1, null]}}");
    database.run(insert).await;
    assert_eq!(changes(&mut *task, &offsets, 2).await, [row("r"), row("c")]);
    database.run("TRUNCATE t; INSERT INTO t (r) VALUES ('{1}')").await;
    assert_eq!(changes(&mut *task, &offsets, 1).await, ["shop.public.t null c null {r=[1]}"]);
    assert_eq!(
        warned(&warnings),
        ["t.i 2", "t.n 2", "t.r 2", "t.a 2", "t.e 2", "t 1"].map(|text| format!("public.{text}"))
    );

    database.run("CREATE TABLE u (n numeric NOT NULL); INSERT INTO u VALUES ('NaN')").await;
    let error = crate::common::testing::polled(&mut *task, 1).await.unwrap_err();
    assert_eq!(error.kind(), connect::ErrorKind::Data);
}

#[tokio::test]
async fn unpublished_tables_and_filled_columns_are_reported() {
    testkit::long_test!(Connect);
    let Some(database) = Database::new().await else { return };
    database
        .run("CREATE TABLE t (a int); CREATE TABLE u (a int); CREATE PUBLICATION dbz_publication FOR TABLE t")
        .await;
    let offsets = StoredOffsets::default();
    let settings = [("table.include.list", "public.*"), ("snapshot.mode", "no_data")];
    let (mut task, warnings) = database.watched_task(&offsets, &settings).await.unwrap();
    for change in ["ADD n int DEFAULT 7", "ADD plain int", "RENAME a TO b", "DROP plain"] {
        database.run(&format!("ALTER TABLE t {change}; INSERT INTO t VALUES (1)")).await;
        assert_eq!(changes(&mut *task, &offsets, 1).await.len(), 1);
    }
    assert_eq!(warned(&warnings), ["public.u 1", "public.t.n 1", "public.t.b 1"]);
}
