//! Keys, values and topics of captured rows.

use super::*;

/// Runs `setup`, starts capturing, runs `later`, and compares the records.
async fn check(setup: &str, settings: &[(&str, &str)], later: &str, expected: &[&str]) {
    let Some(database) = Database::new().await else { return };
    database.run(setup).await;
    let offsets = StoredOffsets::default();
    let mut task = database.task(&offsets, settings).await.unwrap();
    database.run(later).await;
    assert_eq!(
        changes(&mut *task, &offsets, expected.len()).await.join("\n").replace("shop.public.", ""),
        expected.join("\n")
    );
}

#[tokio::test]
async fn partitions_published_through_their_root() {
    let setup = "CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE p PARTITION OF t DEFAULT;
        INSERT INTO t VALUES (1); CREATE PUBLICATION dbz_publication FOR TABLE t WITH (publish_via_partition_root)";
    check(setup, &[], "INSERT INTO t VALUES (2)", &["t {id=1} r null {id=1}", "t {id=2} c null {id=2}"])
        .await;
}

#[tokio::test]
async fn a_new_publication_can_go_through_the_partition_root() {
    let setup = "CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE p PARTITION OF t DEFAULT; INSERT INTO t VALUES (1)";
    for mode in ["all_tables", "filtered"] {
        let settings = [
            ("publish.via.partition.root", "true"),
            ("table.include.list", "public.t"),
            ("publication.autocreate.mode", mode),
        ];
        check(
            setup,
            &settings,
            "INSERT INTO t VALUES (2)",
            &["t {id=1} r null {id=1}", "t {id=2} c null {id=2}"],
        )
        .await;
    }
}

#[tokio::test]
async fn keys_are_whole_and_ordered_and_topics_are_legal() {
    let setup = r#"CREATE TABLE "a b" (a int, b int, c int, PRIMARY KEY (b, a) INCLUDE (c)); INSERT INTO "a b" VALUES (1, 2, 3)"#;
    check(setup, &[("column.exclude.list", r".*\.a")], "", &["a_b {b=2,a=1} r null {b=2,c=3}"]).await;
}

#[tokio::test]
async fn field_names_are_adjusted_for_avro() {
    let setup = r#"CREATE TABLE t ("1st" int PRIMARY KEY, "a-é" int); INSERT INTO t VALUES (1, 2)"#;
    check(setup, &[("sanitize.field.names", "true")], "", &["t {_1st=1} r null {_1st=1,a__=2}"]).await;
    check(
        setup,
        &[("field.name.adjustment.mode", "avro_unicode")],
        "",
        &["t {_1st=1} r null {_1st=1,a_u002d_u00e9=2}"],
    )
    .await;
}

#[tokio::test]
async fn no_key_is_invented() {
    let setup = "CREATE TABLE t (id int PRIMARY KEY, m int NOT NULL UNIQUE); ALTER TABLE t REPLICA IDENTITY USING INDEX t_m_key; INSERT INTO t VALUES (1, 1)";
    check(
        setup,
        &[("snapshot.mode", "no_data")],
        "UPDATE t SET m = 2; DELETE FROM t",
        &["t {id=1} u {id=0,m=1} {id=1,m=2}", "t null d {id=0,m=2} null"],
    )
    .await;
}

#[tokio::test]
async fn masks_apply_to_snapshots_and_both_row_images() {
    let setup = "CREATE TABLE t (card text, n text); ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES ('4111', 'äbc')";
    let settings =
        [("column.mask.with.3.chars", "public.t.card"), ("column.truncate.to.1.chars", "public.t.n")];
    check(
        setup,
        &settings,
        "UPDATE t SET n = 'xy'",
        &["t null r null {card=***,n=ä}", "t null u {card=***,n=ä} {card=***,n=x}"],
    )
    .await;
}

#[tokio::test]
async fn unchanged_arrays_have_a_placeholder() {
    let setup = "CREATE TABLE t (id int PRIMARY KEY, a int[]); INSERT INTO t SELECT 1, array_agg(hashint4(n)) FROM generate_series(1, 5000) n";
    check(
        setup,
        &[("snapshot.mode", "no_data"), ("unavailable.value.placeholder", "ab")],
        "UPDATE t SET id = 1",
        &["t {id=1} u null {id=1,a=[97, 98]}"],
    )
    .await;
}

#[tokio::test]
async fn values_and_defaults_are_those_of_debezium() {
    testkit::long_test!(Connect);
    let Some(database) = Database::new().await else { return };
    database.run("CREATE EXTENSION hstore;
             CREATE TABLE t (n numeric(9,2), z timestamptz, h hstore, i timestamp, p point, ok boolean NOT NULL DEFAULT false);
             INSERT INTO t VALUES (NULL, '2024-01-01 01:02:03Z', 'a=>1,b=>NULL', 'infinity', '(1,2)')").await;
    let records = database.task(&StoredOffsets::default(), &[]).await.unwrap().poll().await.unwrap();
    let Some(Value::Struct(row)) = records[0].record.value.value.field("after") else { panic!("a row") };
    let expected = r#"Struct{z=2024-01-01T01:02:03.000000Z,h={"a":"1","b":null},i=9223372036825200000,p=Struct{x=1.0,y=2.0,"#;
    assert!(row.to_string().starts_with(expected), "{row}");
    assert_eq!(row.schema().fields().get("ok").unwrap().default, Some(false.into()));
}

#[tokio::test]
async fn a_filtered_publication_includes_later_partitions() {
    let setup = "CREATE TABLE t (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE t1 PARTITION OF t FOR VALUES IN (1)";
    let settings = [
        ("publication.autocreate.mode", "filtered"),
        ("table.include.list", "public.t.*"),
        ("snapshot.mode", "no_data"),
    ];
    check(
        setup,
        &settings,
        "CREATE TABLE t2 PARTITION OF t DEFAULT; INSERT INTO t VALUES (2)",
        &["t2 {id=2} c null {id=2}"],
    )
    .await;
}

#[tokio::test]
async fn settings_narrow_the_snapshot_and_the_updates() {
    let setup = "CREATE TABLE t (b bytea, n int); INSERT INTO t VALUES ('a', 1), ('b', 2); ALTER TABLE t REPLICA IDENTITY FULL; CREATE TABLE u AS SELECT time(0) '00:00:01' n";
    let settings = [
        ("snapshot.select.statement.overrides", "public.t"),
        ("snapshot.select.statement.overrides.public.t", "SELECT * FROM t WHERE n = 2"),
        ("snapshot.include.collection.list", "public.t"),
        ("binary.handling.mode", "base64"),
        ("column.exclude.list", "public.t.n"),
        ("skip.messages.without.change", "true"),
        ("topic.delimiter", "_"),
        ("time.precision.mode", "adaptive_time_microseconds"),
    ];
    check(
        setup,
        &settings,
        "UPDATE t SET n = 3; INSERT INTO u TABLE u",
        &["shop_public_t null r null {b=Yg==}", "shop_public_u null c null {n=1000000}"],
    )
    .await;
}

#[tokio::test]
async fn a_strict_task_needs_a_setting_for_a_value_that_its_type_would_change() {
    testkit::long_test!(Connect);
    for (value, setting, expected) in [
        ("'NaN'::numeric", ("decimal.handling.mode", "string"), "NaN"),
        ("interval '1 month'", ("interval.handling.mode", "numeric"), "2629800000000"),
    ] {
        let (Some(database), setup) = (Database::new().await, format!("CREATE TABLE t AS SELECT {value} v"))
        else {
            return;
        };
        database.run(&setup).await;
        let error = database
            .task(&StoredOffsets::default(), &[("strict", "true")])
            .await
            .unwrap()
            .poll()
            .await
            .unwrap_err();
        assert!(error.to_string().contains(setting.0), "{error}");
        check(&setup, &[setting, ("strict", "true")], "", &[&format!("t null r null {{v={expected}}}")])
            .await;
    }
}

#[tokio::test]
async fn settings_choose_the_replica_identity_and_emit_truncations() {
    let settings = [
        ("replica.identity.autoset.values", "public.*:FULL"),
        ("truncate.handling.mode", "include"),
        ("snapshot.mode", "no_data"),
    ];
    check(
        "CREATE TABLE t AS SELECT 1 n",
        &settings,
        "UPDATE t SET n = 2; TRUNCATE t",
        &["t null u {n=1} {n=2}", "t null t null null"],
    )
    .await;
}

#[tokio::test]
async fn temporal_values_can_be_iso_text() {
    let setup = "CREATE TABLE t AS SELECT date '2017-09-15' d, time '04:05:11.780' t, timestamp '2019-07-09 02:28:57' s";
    check(
        setup,
        &[("time.precision.mode", "isostring")],
        "",
        &["t null r null {d=2017-09-15Z,t=04:05:11.78Z,s=2019-07-09T02:28:57Z}"],
    )
    .await;
}

#[tokio::test]
async fn logical_messages_arrive_once_across_a_restart() {
    testkit::long_test!(Connect);
    let (Some(database), offsets) = (Database::new().await, StoredOffsets::default()) else { return };
    let settings = [
        ("snapshot.mode", "no_data"),
        ("message.prefix.exclude.list", "skip.*"),
        ("binary.handling.mode", "hex"),
    ];
    let emit = async |is_transactional: bool, prefix: &str| {
        database
            .run(&format!(
                "SELECT pg_logical_emit_message({is_transactional}, '{prefix}', 'A'), txid_current()"
            ))
            .await
    };
    let mut task = database.task(&offsets, &settings).await.unwrap();
    for (is_transactional, prefix) in [(true, "a"), (true, "skipped"), (false, "b")] {
        emit(is_transactional, prefix).await;
    }
    assert_eq!(
        changes(&mut *task, &offsets, 2).await,
        ["shop.message {prefix=a} m - -", "shop.message {prefix=b} m - -"]
    );
    drop(task);
    emit(false, "c").await;
    let mut task = started_again(&database, &offsets, &settings).await;
    let record = crate::common::testing::polled(&mut *task, 1).await.unwrap().remove(0).record;
    assert_eq!(record.value.value.field("message").unwrap().to_string(), "Struct{prefix=c,content=41}");
}

#[tokio::test]
async fn a_null_from_before_a_not_null_constraint_stays_null() {
    let setup = "CREATE TABLE t (id int PRIMARY KEY, n int, s text); ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES (1, 1, NULL)";
    let later = "INSERT INTO t VALUES (2, NULL, 'x'); UPDATE t SET n = 5, s = 'x'; ALTER TABLE t ALTER n SET NOT NULL, ALTER s SET NOT NULL";
    let expected = [
        "t {id=2} c null {id=2,s=x}",
        "t {id=1} u {id=1,n=1} {id=1,n=5,s=x}",
        "t {id=2} u {id=2,s=x} {id=2,n=5,s=x}",
    ];
    check(setup, &[("snapshot.mode", "no_data")], later, &expected).await;
}

#[tokio::test]
async fn a_computed_default_has_a_placeholder_in_new_connectors() {
    testkit::long_test!(Connect);
    let Some(database) = Database::new().await else { return };
    database.run("CREATE TABLE t (c timestamptz NOT NULL DEFAULT now(), u uuid NOT NULL DEFAULT gen_random_uuid(), n serial); INSERT INTO t DEFAULT VALUES").await;
    let placeholders = "1970-01-01T00:00:00.000000Z 00000000-0000-0000-0000-000000000000 0";
    for (release, expected) in [("1.1", placeholders), ("1.0", "")] {
        let mut task =
            started_again(&database, &StoredOffsets::default(), &[("ottla.release", release)]).await;
        let records = task.poll().await.unwrap();
        let Some(Value::Struct(row)) = records[0].record.value.value.field("after") else { panic!("a row") };
        let defaults = row.schema().fields().iter().filter_map(|(_, field)| field.default.as_ref());
        assert_eq!(Vec::from_iter(defaults.map(Value::to_string)).join(" "), expected);
    }
}
