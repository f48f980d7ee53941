//! Sessions on the PostgreSQL port: logins, limits, settings and transactions.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn parameters_cursors_and_copy() {
    testkit::long_test!(Sql);
    let Some((node, server, client)) = start().await else { return };
    write_orders(&node, 2000).await;
    let sql = "SELECT id, $4::text[] FROM orders WHERE id = ANY ($1) AND customer <> $2 ORDER BY 1 LIMIT $3::INTEGER";
    let texts = vec![Some("a,\"b\\"), None, Some("NULL"), Some("")];
    let row = client.0.query_one(sql, &[&vec![9_i64, 5], &"' OR true --", &1, &texts]).await.unwrap();
    assert_eq!((row.get(0), row.get(1)), (5_i64, texts));
    assert!(
        client.0.query(sql, &[&Vec::<i64>::new(), &"", &1, &None::<Vec<&str>>]).await.unwrap().is_empty()
    );

    assert_eq!(
        client.0.query("SELECT id FROM orders LIMIT $1 OFFSET $2", &[&5_i64, &1998_i64]).await.unwrap().len(),
        2
    );

    let declare = "DECLARE c CURSOR FOR SELECT id FROM orders ORDER BY 1";
    client.expect_error(declare, "25P01", "transaction").await;
    client.expect(&format!("BEGIN; {declare}; MOVE 3 IN c; FETCH 2 FROM c"), "3; 4").await;
    assert_eq!(client.0.query_one("FETCH NEXT c", &[]).await.unwrap().get::<_, i64>(0), 5);
    client.expect_error("FETCH PRIOR c", "0A000", "forward").await;
    server.expect_metric("ksql_pull_queries_running", 1).await;
    client.expect_error("COMMIT; FETCH c", "34000", "does not exist").await;
    server.expect_metric("ksql_pull_queries_running", 0).await;

    for (options, expected) in [
        ("", &b"a,\"\\t\t\\N\t\n"[..]),
        ("WITH (FORMAT csv, HEADER)", b"x,y,z\n\"a,\"\"\t\",,\"\"\n"),
        (
            "BINARY",
            b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0\0\x03\0\0\0\x04a,\"\t\xff\xff\xff\xff\0\0\0\0\xff\xff",
        ),
    ] {
        let chunks = client
            .0
            .copy_out(&format!("COPY (SELECT 'a,\"\t' x, NULL y, '' z) TO STDOUT {options}"))
            .await
            .unwrap();
        assert_eq!(chunks.try_collect::<Vec<_>>().await.unwrap().concat(), expected, "{options}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_acls_and_quotas_apply() {
    let port = testkit::free_port();
    let Some(node) = SecuredNode::start(&format!("postgres.listener=127.0.0.1:{port}")).await else { return };
    let insert = format!("INSERT INTO a VALUES ('k', '{}');", "x".repeat(100_000));
    node.execute("admin", &[stream("a", "alice.a"), stream("b", "bob.b"), insert].concat()).await;
    assert!(Connection::open(port, "user=bob password=wrong").await.is_err());
    let bob = Connection::open(port, "user=bob password=secret").await.unwrap();
    let listing = "SELECT relname, has_table_privilege(oid, 'select'), current_user FROM pg_class ORDER BY 1";
    let readers = [
        "SELECT 1 FROM a",
        "SELECT 1 FROM \"A\"",
        "SELECT 1 FROM \"alice.a\"",
        "EXPLAIN SELECT (SELECT max(v) FROM ottla.public.a) FROM b",
        "WITH a AS (SELECT * FROM a) SELECT 1 FROM a",
        "COPY a TO STDOUT",
    ];
    for sql in [
        "SET ROLE alice",
        "SET role = 'alice'",
        "SET SESSION ROLE \"Bob\"",
        "SET SESSION AUTHORIZATION alice",
        "SET session_authorization TO alice",
        "BEGIN; SET LOCAL ROLE alice",
    ] {
        bob.expect_error(sql, "42501", "log in as that user").await;
    }
    bob.rows("ROLLBACK; SET ROLE Bob; SET ROLE NONE; RESET ROLE; RESET SESSION AUTHORIZATION").await;
    for option in ["-c role=alice", "--role=alice"] {
        assert!(
            Connection::open(port, &format!("user=bob password=secret options='{option}'")).await.is_err()
        );
    }
    bob.expect(listing, "b|t|bob").await;
    for sql in readers {
        bob.expect_error(sql, "42P01", "does not exist").await;
    }
    node.allow("bob", Operation::Describe, "alice.").await;
    bob.expect(listing, "a|f|bob; b|t|bob").await;
    for sql in readers {
        bob.expect_error(sql, "42501", "").await;
    }
    assert_eq!(node.post("bob", "/standard-query", json!({"sql": readers[0]}).to_string()).await.0, 403);
    node.allow("bob", Operation::Read, "alice.").await;
    bob.expect(readers[0], "1").await;
    let user = [("user".to_owned(), Some("bob".to_owned()))].into();
    node.admin().await.alter_client_quotas(user, &[("consumer_byte_rate", Some(100.0))]).await.unwrap();
    let read = async || {
        bob.run("SET statement_timeout = 3000")
            .await
            .and(bob.run(readers[0]).await)
            .err()
            .map(|error| error.0)
    };
    testkit::eventually_async("the quota delays the query", read, |code| code.as_deref() == Some("57014"))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_of_the_port_starts_the_service_of_a_node() {
    let Some(_) = testkit::ottla_binary() else { return };
    let port = testkit::free_port();
    let listener = format!("ottla.sql.postgres.listener=127.0.0.1:{port}");
    let _node = Cluster::combined(1).with_services(&["sql"]).with(&listener).started();
    let query = async || Connection::open(port, "user=me").await.ok()?.run("SELECT current_user").await.ok();
    assert_eq!(testkit::eventually_async("the port responds", query, Option::is_some).await.unwrap().1, "me");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeatable_transaction_keeps_its_end_offsets() {
    testkit::long_test!(Sql);
    let Some((_node, server, client)) = start().await else { return };
    server.execute(ROWS).await;
    client.expect("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM t", "4").await;
    server.execute("INSERT INTO t (id) VALUES (5);").await;
    client.expect("SELECT count(*) FROM t", "4").await;
    client.expect("SHOW transaction_isolation", "repeatable read").await;
    client.expect("COMMIT; BEGIN; SELECT count(*) FROM t", "5").await;
    server.execute("INSERT INTO t (id) VALUES (6);").await;
    client.expect("SELECT count(*) FROM t", "6").await;
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn idle_sessions_leave_descriptors_for_http() {
    use rustix::process::{Pid, Resource, Rlimit, prlimit};
    let Some(node) = Node::start().await else { return };
    node.beside.close().await;
    let port = testkit::free_port();
    let server = Server::start(&node, &["--set", &format!("postgres.listener=127.0.0.1:{port}")]);
    let open = async || Connection::open(port, "user=anyone").await;
    let can_log_in = async || open().await.is_ok();
    testkit::eventually_async("the port listens", can_log_in, |is_ok| *is_ok).await;
    let limit = Rlimit { current: Some(400), maximum: Some(400) };
    prlimit(Pid::from_raw(server.process.id() as i32), Resource::Nofile, limit).unwrap();
    let mut sessions = Vec::new();
    for _ in 0..400 {
        match open().await {
            Ok(session) => sessions.push(session),
            Err(error) => assert_eq!(error.code().unwrap().code(), "53300"),
        }
    }
    assert_eq!(sessions.len(), 300);
    server.execute("SHOW STREAMS;").await;
    sessions.pop();
    testkit::eventually_async("a session is free", can_log_in, |is_ok| *is_ok).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_has_the_days_of_its_time_zone() {
    testkit::long_test!(Sql);
    let port = testkit::free_port();
    let Some((_node, server, client)) = start_on(port, "").await else { return };
    server.execute(ROWS).await;
    let instants = "CREATE VIEW z AS SELECT x::timestamptz AS at FROM (VALUES ('2024-03-30 23:30:00Z'), ('2024-03-31 12:00:00Z'),
        ('2024-10-27 00:30:00Z'), ('2024-10-27 01:30:00Z'), ('2024-12-31 23:30:00Z'), (NULL)) v (x)";
    client.rows(instants).await;
    client.expect_all(include_str!("../../../testdata/time_zones.txt")).await;

    let tokyo = Connection::open(port, "user=anyone options='-c TimeZone=Asia/Tokyo'").await.unwrap();
    for reset in ["RESET ALL", "DISCARD ALL", "SET TIME ZONE LOCAL"] {
        tokyo.expect(&format!("SET TIME ZONE 'UTC'; {reset}; SHOW TIME ZONE"), "Asia/Tokyo").await;
    }
    let epoch = std::time::UNIX_EPOCH;
    let binary = tokyo.0.query_one("SELECT $1::timestamptz, $1::timestamptz::text", &[&epoch]).await.unwrap();
    assert_eq!((binary.get(0), binary.get(1)), (epoch, "1970-01-01 09:00:00+09"));
    tokyo.expect_plan("SELECT id FROM t WHERE rowtime >= '1970-01-02'", "timestamps=54000000..").await;
    tokyo
        .expect_plan(
            "SELECT id FROM t WHERE rowtime >= current_date - 1 AND rowtime < now() + INTERVAL '1 day'",
            "timestamps=1",
        )
        .await;

    for (sql, notice) in [
        ("SELECT rowtime::date FROM t", ""),
        ("SET TIME ZONE 'Mars/Base'", "is unknown"),
        ("SELECT ts < now() FROM t", "taken as UTC"),
        ("SELECT array_agg(rowtime)::date[] FROM t", "in UTC, not in Europe/Berlin"),
        ("CREATE MATERIALIZED VIEW a AS SELECT rowtime AS at FROM t", ""),
        (
            "CREATE MATERIALIZED VIEW b AS SELECT rowtime::date AS day FROM t",
            "in the time zone Europe/Berlin",
        ),
        (
            "CREATE MATERIALIZED VIEW c AS SELECT id FROM t WHERE rowtime > now() - INTERVAL '1 day'",
            "24 hours",
        ),
    ] {
        let (told, zone) = notices_and_zone(port, &format!("SET TIME ZONE 'Europe/Berlin'; {sql}")).await;
        assert!(told.contains(notice) && told.is_empty() == notice.is_empty(), "{sql}: {told}");
        assert_eq!(zone, "Europe/Berlin");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_that_takes_clear_passwords_from_the_network_is_warned_of() {
    let Some(node) = SecuredNode::start("").await else { return };
    let folder = tempfile::tempdir().unwrap();
    let mut command = std::process::Command::new(testkit::ottla_binary().unwrap());
    command.args([
        "sql",
        "server",
        node.cluster.servers(),
        "--registry",
        "127.0.0.1:0",
        "--listen",
        "127.0.0.1:0",
    ]);
    for (name, value) in node.client().security.properties() {
        command.args(["--set", &format!("{name}={value}")]);
    }
    // The server binds the ports in this order.
    for setting in
        ["authentication.method=KAFKA", "postgres.listener=127.0.0.1:0", "ksql.postgres.listener=0.0.0.0:0"]
    {
        command.args(["--set", setting]);
    }
    let server = testkit::Process::spawn(command.current_dir(folder.path()));
    let warning = "send their passwords in clear text";
    server.await_log(warning);
    let log = server.log();
    assert!(
        log.lines().filter(|line| line.contains(warning)).all(|line| line.contains("ksql.postgres.listener")),
        "{log}"
    );
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_low_soft_limit_of_open_files_refuses_no_session() {
    let Some(node) = Node::start_without_sql().await else { return };
    let folder = tempfile::tempdir().unwrap();
    let port = testkit::free_port();
    let mut command = std::process::Command::new("sh");
    command.args(["-c", r#"ulimit -Sn 128 && exec "$@""#, "sh"]).arg(&node.program);
    command.args(["sql", "server", &node.address, "--registry", "127.0.0.1:0", "--listen", "127.0.0.1:0"]);
    command.args(["--set", &format!("postgres.listener=127.0.0.1:{port}")]);
    let server = testkit::Process::spawn(command.current_dir(folder.path()));
    server.await_log("serving the PostgreSQL protocol");
    let mut sessions = Vec::new();
    for _ in 0..128 {
        sessions.push(Connection::open(port, "user=anyone").await.unwrap());
    }
    sessions[127].expect("SELECT 1", "1").await;
}
