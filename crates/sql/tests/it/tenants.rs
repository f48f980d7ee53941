//! Users of a secured cluster reach only what their ACLs cover, and their queries run as them.

use std::time::Duration;

use futures_util::future::join_all;
use security::acl::Operation;
use serde_json::{Value as Json, json};
use testkit::eventually_async;

use crate::secured_node::{SecuredNode, stream};

#[tokio::test(flavor = "multi_thread")]
async fn a_query_is_paused_while_its_owner_lacks_a_permission_or_a_password() {
    testkit::long_test!(Sql);
    let Some(mut node) = SecuredNode::start("").await else { return };
    let insert = |value: &str| format!("INSERT INTO hr VALUES ('k', '{value}');");
    node.execute("admin", &(stream("hr", "hr") + &insert("a"))).await;
    node.allow("alice", Operation::Read, "hr").await;
    // It has a repartition topic, a changelog, a group and a transactional id, for none of which she has an ACL.
    let create = "CREATE TABLE u WITH (kafka_topic='alice.u') AS SELECT v, COUNT(*) AS n FROM hr GROUP BY v;";
    node.execute("alice", create).await;
    let (id, values) = ("CTAS_U_1", "SELECT v FROM u ORDER BY v;");
    node.expect_rows(values, &[json!(["a"])]).await;
    assert_eq!(node.execute("mon", "SHOW QUERIES;").await["queries"][0]["owner"], "User:alice");
    assert_eq!(node.execute("alice", "DESCRIBE u;").await["sourceDescription"]["owner"], "User:alice");

    node.revoke("alice", "hr").await;
    node.expect_paused(id, "User:alice lacks READ on topic hr").await;
    node.execute("admin", &insert("b")).await;
    node.execute("alice", &format!("RESUME {id};")).await;
    node.restart().await;
    node.expect_paused(id, "User:alice lacks READ on topic hr").await;
    node.expect_rows(values, &[json!(["a"])]).await;
    node.allow("alice", Operation::Read, "hr").await;
    node.expect_rows(values, &[json!(["a"]), json!(["b"])]).await;

    node.set_password("alice", false).await;
    node.expect_paused(id, "password").await;
    node.execute("admin", &insert("c")).await;
    assert_eq!(node.rows(values).await.len(), 2);
    node.set_password("alice", true).await;
    node.expect_rows(values, &[json!(["a"]), json!(["b"]), json!(["c"])]).await;

    node.revoke("alice", "alice.").await;
    node.expect_paused(id, "lacks WRITE on topic alice.u").await;
    node.execute("admin", &format!("TERMINATE {id};")).await;
    let state = node.cluster.path(&format!("ottla-data-sql/_confluent-ksql-default_query_{id}"));
    assert!(!state.exists(), "the state of a paused query is deleted too");
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_of_earlier_releases_have_no_owner_until_one_is_assigned() {
    let Some(node) = SecuredNode::start("").await else { return };
    node.execute("admin", &(stream("s", "bob.s") + &stream("u", "bob.u"))).await;
    let copy =
        |id: &str, target: &str| format!("INSERT INTO {target} WITH (QUERY_ID='{id}') SELECT * FROM s;");
    node.store(json!({"sql": copy("FIRST", "u")})).await;
    node.store(json!({"format": 4, "sql": copy("OLD", "u"), "properties": {"num.stream.threads": "30"}}))
        .await;
    // Earlier releases accepted these too.
    let internal =
        "CREATE STREAM i (k STRING KEY, v STRING) WITH (kafka_topic='_schemas', value_format='JSON');";
    for sql in [internal.to_owned(), copy("INTERNAL", "i"), copy("NUL\0", "u")] {
        node.store(json!({"format": 4, "sql": sql})).await;
    }
    node.execute("admin", "INSERT INTO s VALUES ('k', 'a');").await;
    node.expect_rows("SELECT COUNT(*) FROM u;", &[json!([2])]).await;
    node.explain_until("OLD", |query| query["state"] == "RUNNING").await;
    let group = "_confluent-ksql-default_query_OLD";
    let threads = node.admin().await.describe_consumer_groups(&[group]).await.remove(group).unwrap().unwrap();
    assert!((1..=4).contains(&threads.members.len()), "{threads:?}");
    node.expect_paused("INTERNAL", "read-only").await;
    node.expect_paused("NUL\0", "NUL").await;
    let listed = node.execute("mon", "SHOW QUERIES;").await["queries"].clone();
    assert!(
        listed.as_array().unwrap().iter().all(|query| query.get("owner") == Some(&Json::Null)),
        "{listed}"
    );

    let assign = |owner: &str| format!("ALTER QUERY old OWNER TO '{owner}';");
    node.expect_refusal("bob", &assign("User:bob"), 403, "ALTER on CLUSTER").await;
    node.expect_refusal("admin", &assign("bob"), 400, "Invalid owner").await;
    node.execute("admin", &assign("User:alice")).await;
    node.expect_paused("OLD", "User:alice lacks READ on topic bob.s").await;
    node.execute("admin", &assign("User:bob")).await;
    node.explain_until("OLD", |query| query["state"] == "RUNNING" && query["owner"] == "User:bob").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_serves_only_the_router_runs_its_users_queries() {
    let Some(mut node) = SecuredNode::start("").await else { return };
    node.serves_only_router = true;
    node.restart().await;
    let copy =
        "CREATE STREAM o WITH (kafka_topic='bob.o') AS SELECT * FROM s; INSERT INTO s VALUES ('k', 'a');";
    node.execute("bob", &(stream("s", "bob.s") + copy)).await;
    node.expect_rows("SELECT v FROM o;", &[json!(["a"])]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_is_authorized_as_it_is_planned_and_audited_with_its_resources() {
    let Some(node) = SecuredNode::start("").await else { return };
    let avro =
        "CREATE STREAM b (classified INT) WITH (kafka_topic='bob.b', value_format='AVRO', partitions=1);";
    node.execute("bob", &(avro.to_owned() + &stream("`x$${y}`", "bob.x"))).await;
    for with in [
        "kafka_topic='alice.z', partitions=1, `value_schema_id`=1",
        "kafka_topic='alice.z', partitions=1, 'Value_Schema_Id'=1",
        "`kafka_topic`='bob.b', timestamp='classifie'",
        "kafka_topic='alice.z', `kafka_topic`='bob.b', timestamp='classifie'",
    ] {
        node.expect_refusal(
            "alice",
            &format!("CREATE STREAM z WITH (value_format='AVRO', {with});"),
            403,
            "",
        )
        .await;
    }
    // Each substitution of variables removes one `$`, and replay substitutes again.
    node.execute("alice", &stream("`x$$${y}`", "alice.x")).await;
    node.execute("alice", "DROP STREAM `x$$${y}`;").await;
    node.execute("bob", "DESCRIBE `x$${y}`;").await;

    node.execute(
        "bob",
        &(stream("s", "bob.s") + "CREATE STREAM o WITH (kafka_topic='bob.o') AS SELECT * FROM s;"),
    )
    .await;
    node.allow("alice", Operation::Write, "bob.").await;
    node.allow("alice", Operation::Read, "bob.").await;
    let replace = "CREATE OR REPLACE STREAM o WITH (kafka_topic='bob.o') AS SELECT * FROM s WHERE FALSE;";
    let control = [
        "PAUSE CSAS_O_1;",
        "RESUME CSAS_O_1;",
        replace,
        "ALTER STREAM b ADD COLUMN c INT;",
        "TERMINATE CSAS_O_1;",
        "DROP STREAM o;",
    ];
    for sql in control {
        node.expect_refusal("alice", sql, 403, "ALTER on TOPIC bob.").await;
    }
    // What she creates is hers, but not a query that another user adds to it.
    let own = "CREATE STREAM mine (k STRING KEY, v STRING) WITH (kafka_topic='bob.o', value_format='JSON');";
    node.execute("alice", &format!("{own} INSERT INTO mine WITH (QUERY_ID='A') SELECT * FROM s; PAUSE a;"))
        .await;
    node.execute("bob", "INSERT INTO mine WITH (QUERY_ID='B') SELECT * FROM s;").await;
    node.expect_refusal("alice", "DROP STREAM mine;", 403, "ALTER on TOPIC bob.o").await;
    node.execute("bob", "TERMINATE b;").await;
    node.execute("alice", "DROP STREAM mine;").await;
    node.allow("alice", Operation::Alter, "bob.").await;
    node.execute("alice", &control.concat()).await;
    node.execute("bob", "INSERT INTO s VALUES ('k', 'classified');").await;

    let events = async || {
        let log = std::fs::read_to_string(node.cluster.path("audit")).unwrap();
        let events = log.lines().filter_map(|line| serde_json::from_str::<Json>(line).ok());
        events
            .map(|event| {
                format!(
                    "{} {} {}",
                    event["principal"],
                    event["status"],
                    event["api"].as_str().unwrap_or_default()
                )
            })
            .collect::<Vec<_>>()
    };
    let expected = [
        r#""User:bob" 200 CREATE STREAM "O"; topics "bob.o", "bob.s"; queries "CSAS_O_1""#,
        r#""User:alice" 403 DROP STREAM "O"; topics "bob.o", "bob.s"; queries "CSAS_O_1""#,
        r#""User:alice" 200 TERMINATE "CSAS_O_1"; topics "bob.o", "bob.s"; queries "CSAS_O_1""#,
        r#""User:bob" 200 INSERT INTO "S" VALUES; topics "bob.s""#,
    ];
    let has_all = |events: &Vec<String>| expected.iter().all(|line| events.iter().any(|event| event == line));
    let events = eventually_async("the statements are audited", events, has_all).await;
    assert!(!events.concat().contains("classified"));
}

#[tokio::test(flavor = "multi_thread")]
async fn names_and_settings_do_not_reach_the_topics_of_others() {
    let Some(node) = SecuredNode::start("").await else { return };
    let insert = |name: &str, value: &str| format!("INSERT INTO {name} VALUES ('k', '{value}');");
    // Her streams exist before his topic does.
    for name in ["`bob.raw`", "`BOB.RAW`", "a"] {
        node.execute("alice", &(stream(name, "alice.s") + &insert(name, "forged"))).await;
    }
    node.execute("bob", &(stream("b", "bob.raw") + &insert("b", "genuine"))).await;
    for select in ["SELECT v FROM `bob.raw`;", "SELECT v FROM `BOB.RAW`;"] {
        let (status, rows) = node.sql("bob", select).await;
        assert!(status == 200 && rows.contains("genuine") && !rows.contains("forged"), "{rows}");
        node.expect_refusal("admin", select, 400, "could be the topic bob.raw").await;
        assert!(node.sql("alice", select).await.1.contains("forged"));
    }
    for sql in [
        "CREATE STREAM copy WITH (kafka_topic='copy') AS SELECT * FROM `bob.raw`;",
        "EXPLAIN CREATE STREAM copy AS SELECT * FROM `bob.raw`;",
        "INSERT INTO b SELECT * FROM `bob.raw`;",
        "INSERT INTO `bob.raw` SELECT * FROM b;",
        &insert("`bob.raw`", "secret"),
        &stream("IF NOT EXISTS `bob.raw`", "bob.raw"),
        "ALTER STREAM `bob.raw` ADD COLUMN n INT;",
        "DESCRIBE `bob.raw`;",
    ] {
        node.expect_refusal("admin", sql, 400, "could be the topic bob.raw").await;
    }
    let rows = "{\"target\": \"`bob.raw`\"}\n{\"V\": \"secret\"}\n".to_owned();
    assert!(node.post("admin", "/inserts-stream", rows).await.1.contains("could be the topic bob.raw"));
    node.execute("admin", "DROP STREAM `BOB.RAW`;").await;
    assert_eq!(node.rows("SELECT v FROM a;").await.len(), 3);

    node.allow("alice", Operation::Write, "new.").await;
    for (topic, expected) in
        [("new.dead", (403, "CREATE on TOPIC new.dead")), ("alice.dead ", (400, "valid topic name"))]
    {
        for (path, sql) in [
            ("/ksql", "INSERT INTO `bob.raw` SELECT * FROM a;"),
            ("/query", "SELECT * FROM a EMIT CHANGES LIMIT 1;"),
        ] {
            let body =
                json!({"ksql": sql, "streamsProperties": {"errors.dead.letter.queue.topic.name": topic}});
            let post = async || node.post("alice", path, body.to_string()).await;
            let is_refused =
                |(status, text): &(u16, String)| *status == expected.0 && text.contains(expected.1);
            eventually_async(&format!("{sql} is refused"), post, is_refused).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_reader_does_not_keep_a_source_from_being_dropped() {
    let Some(node) = SecuredNode::start("").await else { return };
    node.execute("bob", &stream("b", "bob.public")).await;
    node.allow("alice", Operation::Read, "bob.public").await;
    let copy = "CREATE STREAM a WITH (kafka_topic='alice.a') AS SELECT * FROM b;";
    eventually_async("she may read it", async || node.sql("alice", copy).await, |(status, _)| *status == 200)
        .await;
    node.execute("alice", "PAUSE CSAS_A_1;").await;
    let terminate = async |user| node.sql(user, "TERMINATE CSAS_A_1;").await.0;
    assert_eq!(terminate("bob").await, 403);
    node.revoke("alice", "bob.public").await;
    assert_eq!(terminate("guest").await, 403);
    eventually_async("he may terminate it", async || terminate("bob").await, |status| *status == 200).await;
    node.execute("bob", "DROP STREAM b;").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_is_not_decoded_with_the_schema_of_another_user() {
    let Some(node) = SecuredNode::start("").await else { return };
    let avro = |name: &str, column: &str, topic: &str, more: &str| {
        format!(
            "CREATE STREAM {name} ({column} STRING) WITH (kafka_topic='{topic}', value_format='AVRO', partitions=1{more});"
        )
    };
    // The schemas have the ids 1, 2 and 3.
    node.execute("bob", &avro("b", "classified", "bob.s", "")).await;
    node.execute("alice", &avro("own", "hers", "alice.own", "")).await;
    node.execute("alice", &avro("peek", "x", "alice.peek", ", wrap_single_value=false")).await;
    node.execute("admin", &avro("trusted", "x", "alice.peek", ", wrap_single_value=false")).await;
    let producer = node.client().producer().build().await.unwrap();
    for id in [1, 2] {
        let record = client::Record::new("alice.peek").value(vec![0, 0, 0, 0, id, 2, 2, b'x']);
        producer.send(record).await.unwrap().await.unwrap();
    }
    assert!(node.sql("admin", "SELECT * FROM trusted;").await.1.contains("CLASSIFIED"));
    for select in
        ["SELECT * FROM peek;", "SELECT * FROM `alice.peek`;", "SELECT * FROM peek EMIT CHANGES LIMIT 1;"]
    {
        let rows = node.sql("alice", select).await.1;
        assert!(!rows.contains("CLASSIFIED"), "{select}: {rows}");
        assert_eq!(rows.matches("{\"row\":").count(), 1, "{select}: {rows}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_table_is_followed_only_while_its_owner_may_read_it() {
    testkit::long_test!(Sql);
    let Some(node) = SecuredNode::start("").await else { return };
    let table = |name: &str| {
        format!(
            "CREATE SOURCE TABLE {name} (k STRING PRIMARY KEY, v STRING) WITH (kafka_topic='alice.s', value_format='JSON');"
        )
    };
    node.execute("alice", &(stream("s", "alice.s") + &table("hers") + "INSERT INTO s VALUES ('k', '1');"))
        .await;
    node.execute("admin", &table("other")).await;
    let select = "SELECT v FROM hers WHERE k = 'k';";
    let expect_halt = async |reason: &str| {
        let response = async || node.sql("admin", select).await.1;
        eventually_async(reason, response, |response| response.contains(reason)).await;
    };
    node.expect_rows(select, &[json!(["1"])]).await;
    node.set_password("alice", false).await;
    expect_halt("The password of its owner User:alice has been deleted").await;
    node.revoke("alice", "alice.").await;
    node.execute("admin", "INSERT INTO s VALUES ('k', '2');").await;
    node.expect_rows("SELECT v FROM other WHERE k = 'k';", &[json!(["2"])]).await;
    expect_halt("User:alice lacks READ on topic alice.s").await;
    node.set_password("alice", true).await;
    node.allow("alice", Operation::Read, "alice.").await;
    node.expect_rows(select, &[json!(["2"])]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_that_is_slow_to_stop_delays_no_other() {
    testkit::long_test!(Sql);
    let Some(node) = SecuredNode::start("").await else { return };
    // Each call scans the whole column, so the second row takes the time limit of its lambdas.
    let slow = "CREATE STREAM s (k INT KEY, n INT, a ARRAY<INT>) WITH (kafka_topic='alice.s', value_format='JSON', partitions=1);
        CREATE STREAM slow WITH (kafka_topic='alice.slow') AS
            SELECT k, TRANSFORM(GENERATE_SERIES(1, n), i => ARRAY_CONTAINS(a, 0))[1] AS found FROM s;
        INSERT INTO s VALUES (1, 1, ARRAY[0]);";
    node.execute("alice", slow).await;
    node.expect_rows("SELECT found FROM slow;", &[json!([true])]).await;
    node.execute("alice", "INSERT INTO s VALUES (2, 500000, GENERATE_SERIES(1, 100000));").await;
    node.execute("bob", &(stream("b", "bob.b") + "INSERT INTO b VALUES ('k', 'v');")).await;
    node.execute("alice", "PAUSE CSAS_SLOW_1;").await;
    node.execute("bob", "CREATE STREAM c WITH (kafka_topic='bob.c') AS SELECT * FROM b;").await;
    node.expect_rows("SELECT v FROM c;", &[json!(["v"])]).await;
    let status = node.explain_until("CSAS_SLOW_1", |query| query["state"] == "PAUSED").await;
    assert!(!status.to_string().contains("run for more than"), "it was still busy: {status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_quote_records_only_to_readers_of_the_input() {
    let log =
        "ksql.logging.processing.topic.auto.create=true\nksql.logging.processing.stream.auto.create=true";
    let Some(node) = SecuredNode::start(log).await else { return };
    let create = "CREATE STREAM o WITH (kafka_topic='bob.public') AS SELECT k, CAST(v AS INT) AS n FROM s;";
    node.execute(
        "bob",
        &format!("{}{create} INSERT INTO s VALUES ('k', 'classified');", stream("s", "bob.private")),
    )
    .await;
    node.allow("alice", Operation::Describe, "bob.public").await;
    node.explain_until("CSAS_O_1", |query| query["recordsSetAside"] == 1).await;
    for (user, sql, is_shown) in [
        ("bob", "EXPLAIN CSAS_O_1;", true),
        ("alice", "EXPLAIN CSAS_O_1;", false),
        ("mon", "EXPLAIN CSAS_O_1;", false),
        ("mon", "SHOW QUERIES EXTENDED;", false),
    ] {
        let response = node.execute(user, sql).await.to_string();
        assert!(
            response.contains("classified") == is_shown && response.contains(r#""recordsSetAside":1"#),
            "{user}: {response}"
        );
        // The server's properties can have the passwords of other services.
        assert!(!response.contains("ksql.logging"), "{user}: {response}");
    }
    let logged = async || node.rows("SELECT * FROM ksql_processing_log;").await;
    let logged = eventually_async("the error is logged", logged, |rows| !rows.is_empty()).await;
    assert!(!json!(logged).to_string().contains("classified"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_statement_changes_an_internal_topic() {
    let Some(node) = SecuredNode::start("ksql.readonly.topics=ledger-.*").await else { return };
    let avro =
        "CREATE STREAM s (k STRING KEY, v STRING) WITH (kafka_topic='s', value_format='AVRO', partitions=1);";
    node.execute("admin", avro).await;
    let admin = node.admin().await;
    admin.create_topics(&[client::admin::NewTopic::new("ledger-1")], false).await.unwrap();
    let command_topic = sql::Options::new(client::ClientOptions::new("")).command_topic();
    for topic in ["_schemas", &command_topic, "ledger-1"] {
        node.execute(
            "admin",
            &format!(
                "CREATE STREAM i (k STRING KEY, v STRING) WITH (kafka_topic='{topic}', format='KAFKA');"
            ),
        )
        .await;
        let dead_letters = json!({"errors.dead.letter.queue.topic.name": topic});
        for (path, body) in [
            ("/ksql", json!({"ksql": "DROP STREAM i DELETE TOPIC;"})),
            ("/ksql", json!({"ksql": "INSERT INTO i VALUES ('k', 'v');"})),
            ("/ksql", json!({"ksql": "INSERT INTO i SELECT * FROM s;"})),
            (
                "/ksql",
                json!({"ksql": format!("CREATE STREAM o WITH (kafka_topic='{topic}') AS SELECT * FROM s;")}),
            ),
            (
                "/ksql",
                json!({"ksql": "CREATE STREAM o AS SELECT * FROM s;", "streamsProperties": dead_letters}),
            ),
            (
                "/query",
                json!({"ksql": "SELECT COUNT(*) FROM s EMIT CHANGES LIMIT 0;", "streamsProperties": dead_letters}),
            ),
            ("/inserts-stream", json!({"target": "i"})),
        ] {
            let response = node.post("admin", path, body.to_string()).await;
            assert!(
                response.0 == 400 && response.1.contains("is read-only"),
                "{topic}: {body}: {response:?}"
            );
        }
        node.execute("admin", "DROP STREAM i;").await;
    }
    let prefixed = "SET 'ksql.output.topic.name.prefix'='_sch'; CREATE STREAM `emas` AS SELECT * FROM s;";
    for sql in [prefixed, &stream("c", "_ottla_connect_configs"), &stream("c", "connect-offsets")] {
        node.expect_refusal("admin", sql, 400, "is read-only").await;
    }
    node.execute("admin", "CREATE STREAM i (v STRING) WITH (kafka_topic='_schemas', format='KAFKA');").await;
    assert_eq!(
        node.post("admin", "/ksql/terminate", json!({"deleteTopicList": [".*"]}).to_string()).await.0,
        200
    );
    let topics = async || admin.list_topics(true).await.unwrap();
    let topics = eventually_async("S is deleted", topics, |topics| !topics.contains(&"s".into())).await;
    assert!(topics.contains(&"_schemas".into()), "{topics:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_way_to_read_and_write_waits_for_the_users_quota() {
    testkit::long_test!(Sql);
    const RECORDS: usize = 200;
    let Some(node) = SecuredNode::start("").await else { return };
    let admin = node.admin().await;
    let set_quota = async |user: &str, key: &str, rate: Option<f64>| {
        let entity: client::admin::QuotaEntity = [("user".to_owned(), Some(user.to_owned()))].into();
        admin.alter_client_quotas(entity.clone(), &[(key, rate)]).await.unwrap();
        let stored = async || admin.describe_client_quotas().await.unwrap().remove(&entity)?.remove(key);
        eventually_async("the broker has the quota", stored, |stored| *stored == rate).await;
    };
    // The records take more than three minutes at this rate, after a burst of eleven.
    set_quota("alice", "consumer_byte_rate", Some(1000.0)).await;
    set_quota("bob", "producer_byte_rate", Some(1000.0)).await;
    set_quota("bob", "controller_mutation_rate", Some(0.01)).await;
    let value = "x".repeat(1000);
    let rows = |target: &str| {
        let rows = (0..RECORDS).map(|key| format!("\n{}", json!({"K": key.to_string(), "V": value})));
        json!({"target": target}).to_string() + &rows.collect::<String>()
    };
    let table = "CREATE SOURCE TABLE t (k STRING PRIMARY KEY, v STRING) WITH (kafka_topic='alice.s', value_format='JSON');";
    node.execute(
        "admin",
        &[
            &stream("s", "alice.s"),
            table,
            &stream("a", "alice.a"),
            &stream("b", "bob.b"),
            &stream("c", "bob.c"),
        ]
        .concat(),
    )
    .await;
    assert_eq!(node.post("admin", "/inserts-stream", rows("s")).await.1.matches("\"ok\"").count(), RECORDS);
    node.allow("bob", Operation::Read, "alice.s").await;
    node.execute("alice", "INSERT INTO a SELECT * FROM s;").await;
    node.execute("bob", "INSERT INTO b SELECT * FROM s;").await;

    let statement = |sql: &str| json!({"ksql": sql}).to_string();
    let requests = [
        ("alice", "/query", statement("SELECT COUNT(*) FROM s;")),
        ("alice", "/query", statement("SELECT COUNT(*) FROM t;")),
        ("alice", "/query", statement("SELECT COUNT(*) FROM `alice.s`;")),
        ("alice", "/query", statement(&format!("SELECT k FROM s EMIT CHANGES LIMIT {RECORDS};"))),
        ("alice", "/query", statement(&format!("SELECT k FROM t EMIT CHANGES LIMIT {RECORDS};"))),
        ("alice", "/query", statement(&format!("PRINT 'alice.s' FROM BEGINNING LIMIT {RECORDS};"))),
        ("bob", "/inserts-stream", rows("c")),
        ("bob", "/ksql", statement("INSERT INTO c VALUES ('k', LPAD('x', 500000, 'x'));")),
        ("bob", "/ksql", statement(&stream("d", "bob.d"))),
    ];
    let is_lifted = std::sync::atomic::AtomicBool::new(false);
    let request = async |(user, path, body): &(&str, &str, String)| {
        let response = node.post(user, path, body.clone()).await;
        assert!(response.0 == 200 && !response.1.contains("error"), "{body:.100}: {response:?}");
        assert!(is_lifted.load(std::sync::atomic::Ordering::Relaxed), "{body:.100} did not wait");
    };
    let lift = async {
        for sink in ["a", "b"] {
            let count = async || node.rows(&format!("SELECT k FROM {sink};")).await.len();
            // Its first record can wait behind those of the user's other requests.
            let _ = tokio::time::timeout(
                Duration::from_secs(3),
                eventually_async("", &count, |count| *count == RECORDS),
            )
            .await;
            assert!(count().await < RECORDS, "the query into {sink} did not wait");
        }
        is_lifted.store(true, std::sync::atomic::Ordering::Relaxed);
        set_quota("alice", "consumer_byte_rate", None).await;
        set_quota("bob", "producer_byte_rate", None).await;
        set_quota("bob", "controller_mutation_rate", None).await;
    };
    tokio::time::timeout(testkit::timeout(), async {
        tokio::join!(join_all(requests.iter().map(request)), lift)
    })
    .await
    .unwrap();
    for sink in ["a", "b"] {
        node.expect_rows(&format!("SELECT COUNT(DISTINCT k) FROM {sink};"), &[json!([RECORDS])]).await;
    }
}
