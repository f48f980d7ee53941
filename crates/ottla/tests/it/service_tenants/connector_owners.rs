//! A connector runs with the ACLs and quotas of its owner.

use testkit::eventually_async;

use super::*;

impl Node {
    /// Adds alice, who may also manage connectors.
    async fn add_operator(&self) {
        self.add_alice();
        self.acl("--add --operation Alter --cluster");
        let list = async || self.connect_as("alice", "GET /connectors", Value::Null).await.0;
        eventually_async("alice can log in", list, |status| *status == 200).await;
    }

    fn acl(&self, arguments: &str) {
        self.sh(&format!("ottla kafka-acls @admin --force --allow-principal User:alice {arguments}"));
    }

    async fn connect_as(&self, user: &str, request: &str, body: Value) -> (u16, Value) {
        call(&self.connect, request, &[("authorization", &basic(user))], body.to_string()).await
    }

    async fn until_task(&self, connector: &str, state: &str, trace: &str) {
        let status =
            async || self.connect(&format!("GET /connectors/{connector}/status"), Value::Null).await.1;
        let is_reached = |status: &Value| {
            let task = &status["tasks"][0];
            task["state"] == state && task["trace"].as_str().unwrap_or_default().contains(trace)
        };
        eventually_async(&format!("{connector} is {state} {trace}"), status, is_reached).await;
    }

    async fn until_file(&self, name: &str, expected: &str) {
        eventually_async(&format!("{name} is written"), async || self.read(name), |text| text == expected)
            .await;
    }

    async fn write_record(&self, topic: &str, value: Value) {
        let body = json!({"records": [{"value": value}]}).to_string();
        assert_eq!(self.proxy(&format!("POST /topics/{topic}"), body).await.0, 200);
    }

    fn connector_command(&self, arguments: &str) -> String {
        self.sh(&format!("ottla connector {arguments} --connect-url http://{} -X basic.auth.user.info=admin:{PASSWORD} @admin", self.connect))
    }
}

fn sink(topics: &str, file: &str) -> Value {
    json!({"connector.class": "FileStreamSink", "topics": topics, "file": file})
}

fn source(file: &str, topic: &str) -> Value {
    json!({"connector.class": "FileStreamSource", "file": file, "topic": topic, "batch.size": 10})
}

fn with(mut config: Value, name: &str, value: &str) -> Value {
    config[name] = value.into();
    config
}

#[tokio::test]
async fn a_sink_pauses_while_its_owner_lacks_a_permission_or_a_password() {
    testkit::long_test!(Security);
    let mut node = Node::start("");
    node.add_operator().await;
    node.sh("ottla topic create hr -p 1 @admin");
    node.write_record("hr", json!(1)).await;
    for (config, reason) in [
        (sink("alice, hr", "out"), "READ on TOPIC hr"),
        (with(sink("alice", "out"), "errors.deadletterqueue.topic.name", "hr"), "WRITE on TOPIC hr"),
        (with(sink("alice", "out"), "consumer.override.group.id", "bob"), "READ on GROUP bob"),
    ] {
        for request in ["PUT /connectors/c/config", "PUT /connector-plugins/FileStreamSink/config/preview"] {
            assert_refused(node.connect_as("alice", request, config.clone()).await, 403, reason);
        }
    }
    let pattern = json!({"connector.class": "FileStreamSink", "topics.regex": "h.", "file": "matched"});
    assert_eq!(node.connect_as("alice", "PUT /connectors/pattern/config", pattern).await.0, 201);
    node.until_task("pattern", "PAUSED", "its owner User:alice lacks READ on TOPIC hr").await;
    assert_eq!(node.read("matched"), "");

    node.acl("--add --operation Read --topic hr");
    node.until_file("matched", "1\n").await;
    assert_eq!(node.connect_as("alice", "PUT /connectors/c/config", sink("hr", "out")).await.0, 201);
    node.until_file("out", "1\n").await;
    node.acl("--remove --operation Read --topic hr");
    node.until_task("c", "PAUSED", "lacks READ on TOPIC hr").await;
    node.write_record("hr", json!(2)).await;
    node.restart();
    node.until_task("c", "PAUSED", "lacks READ on TOPIC hr").await;
    let listed = node.connector_command("list");
    assert!(listed.contains("PAUSED") && listed.contains("User:alice"), "{listed}");
    assert_eq!(node.read("out"), "1\n");

    node.acl("--add --operation Read --topic hr");
    node.until_file("out", "1\n2\n").await;
    node.sh("ottla user delete alice --yes @admin");
    node.until_task("c", "PAUSED", "the password of its owner User:alice has been deleted").await;
    node.write_record("hr", json!(3)).await;
    node.connector_command("set-owner c admin");
    node.until_file("out", "1\n2\n3\n").await;
}

#[tokio::test]
async fn a_source_writes_and_creates_only_the_topics_of_its_owner() {
    let node = Node::start("");
    node.add_operator().await;
    node.write("in", "line\n");
    assert_eq!(node.connect_as("alice", "PUT /connectors/c/config", source("in", "new")).await.0, 201);
    node.until_task("c", "PAUSED", "lacks WRITE on TOPIC new").await;
    node.acl("--add --operation Write --topic new");
    node.until_task("c", "FAILED", "User:alice may not create it").await;
    assert_eq!(node.proxy("GET /topics/new", String::new()).await.0, 404);
    node.acl("--add --operation Create --topic new");
    assert_eq!(node.connect("PUT /connectors/copy/config", sink("new", "out")).await.0, 201);
    node.until_file("out", "line\n").await;
}

#[tokio::test]
async fn a_connector_of_an_earlier_release_runs_without_an_owner_until_it_gets_one() {
    let mut node = Node::start("");
    node.add_operator().await;
    node.sh("ottla topic create hr -p 1 @admin");
    node.write_record("hr", json!(1)).await;
    assert_eq!(node.connect("GET /connectors", Value::Null).await.0, 200);
    node.write("stored", &json!({"properties": with(sink("hr", "out"), "name", "old")}).to_string());
    node.sh(r#"ottla produce _ottla_connect_configs "$(cat stored)" --key connector-old --internal @admin"#);
    node.restart();
    node.until_file("out", "1\n").await;
    let owners = async || node.connect("GET /connectors?expand=owner", Value::Null).await.1;
    assert_eq!(owners().await, json!({"old": {"owner": null}}));
    for owner in ["alice", "User:", "User:*", "User:a\nb"] {
        assert_refused(
            node.connect("PUT /connectors/old/owner", json!({"owner": owner})).await,
            400,
            "not a principal",
        );
    }
    node.connector_command("set-owner old alice");
    assert_eq!(owners().await, json!({"old": {"owner": "User:alice"}}));
    node.until_task("old", "PAUSED", "lacks READ on TOPIC hr").await;
}

#[tokio::test]
async fn connectors_stay_within_the_quotas_of_their_owner() {
    testkit::long_test!(Security);
    const LINES: usize = 2000;
    let node = Node::start("");
    node.add_operator().await;
    let quota = |change: &str| {
        node.sh(&format!(
            "ottla kafka-configs @admin --alter --entity-type users --entity-name alice {change}"
        ))
    };
    // At these rates, the lines would take more than an hour.
    quota("--add-config producer_byte_rate=50,consumer_byte_rate=50");
    let text = format!("{}\n", "x".repeat(100)).repeat(LINES);
    node.write("in", &text);
    node.sh("ottla topic create t -p 1 @admin");
    node.acl("--add --operation All --topic t");
    assert_eq!(node.connect_as("alice", "PUT /connectors/source/config", source("in", "t")).await.0, 201);
    assert_eq!(node.connect_as("alice", "PUT /connectors/slow/config", sink("t", "slow")).await.0, 201);
    assert_eq!(node.connect("PUT /connectors/fast/config", sink("t", "fast")).await.0, 201);
    let lines = async |name: &str| node.read(name).lines().count();
    eventually_async(
        "the first batch arrives",
        async || lines("slow").await.min(lines("fast").await),
        |count| *count > 0,
    )
    .await;
    // A record that is written later passes the source's lines.
    node.write_record("t", json!("later")).await;
    eventually_async("it arrives", async || node.read("fast"), |text| text.contains("later")).await;
    assert!(lines("fast").await < LINES / 2);
    quota("--delete-config producer_byte_rate");
    eventually_async("the source finishes", async || lines("fast").await, |count| *count > LINES).await;
    assert!(lines("slow").await < LINES / 2);
    quota("--delete-config consumer_byte_rate");
    eventually_async("the sink finishes", async || lines("slow").await, |count| *count > LINES).await;
}

#[tokio::test]
async fn only_a_reader_of_the_input_sees_its_values_in_a_status() {
    testkit::long_test!(Security);
    let node = Node::start("");
    node.add_operator().await;
    node.sh("ottla topic create hr -p 1 @admin");
    node.write_record("hr", json!("salary")).await;
    let cast = with(sink("hr", "out"), "transforms", "c");
    let cast = with(cast, "transforms.c.type", "org.apache.kafka.connect.transforms.Cast$Value");
    let cast = with(with(cast, "transforms.c.spec", "int32"), "task.restart.delay.ms", "0");
    assert_eq!(node.connect("PUT /connectors/c/config", cast).await.0, 201);
    node.until_task("c", "FAILED", "salary").await;
    for path in ["/c/status", "/c/tasks/0/status", "?expand=status"] {
        let status =
            node.connect_as("alice", &format!("GET /connectors{path}"), Value::Null).await.1.to_string();
        assert!(
            status.contains("DataException: The message is hidden") && !status.contains("salary"),
            "{status}"
        );
    }
    let restarted = node.connect_as("alice", "POST /connectors/c/restart?onlyFailed=true", Value::Null).await;
    assert_refused(restarted, 202, "The message is hidden");
    let status_as = |flags: &str| node.sh(&format!("ottla status @admin {flags} || true"));
    let as_alice = format!(
        "-X sasl.mechanism=SCRAM-SHA-512 -X 'sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=alice password={PASSWORD};'"
    );
    testkit::eventually("an administrator sees the cause", || status_as(""), |text| text.contains("salary"));
    let text = status_as(&as_alice);
    assert!(text.starts_with("unknown: this login may not check the brokers; also 1 PROBLEM"), "{text}");
    assert!(text.contains("connector c: The message is hidden") && !text.contains("salary"), "{text}");
    node.acl("--add --operation Read --topic hr");
    let status =
        async || node.connect_as("alice", "GET /connectors/c/status", Value::Null).await.1.to_string();
    eventually_async("a reader sees the value", status, |status| status.contains("salary")).await;
}

#[tokio::test]
async fn a_denied_reset_names_the_permission_instead_of_the_state() {
    let node = Node::start("");
    node.add_alice();
    node.acl("--add --operation Describe --operation DescribeConfigs --cluster");
    assert_eq!(node.connect("PUT /connectors/c/config", sink("alice", "out")).await.0, 201);
    let offsets = async || node.connect_as("alice", "GET /connectors/c/offsets", Value::Null).await.0;
    eventually_async("alice can read the offsets", offsets, |status| *status == 200).await;
    let reset_as = |user: &str| {
        let login =
            format!("--connect-url http://{} -X basic.auth.user.info={user}:{PASSWORD}", node.connect);
        node.try_sh(&format!("ottla connector reset c --yes {login} @admin")).unwrap_err()
    };
    let denial = reset_as("alice");
    assert!(denial.contains("ALTER") && !denial.contains("stopped"), "{denial}");
    assert!(reset_as("admin").contains("c must be stopped first"));
}
