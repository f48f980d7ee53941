//! What a user of Connect, the schema registry, the console and the REST proxy cannot do to a secured node or to other users.

mod awkward_names;
mod connector_owners;

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::ops::Deref;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use testkit::{Cluster, eventually, eventually_async};

const PASSWORD: &str = "hunter2";
const RECORDS: &str = "application/vnd.kafka.json.v2+json";

/// A node from `ottla security init` with the super user admin. Its services listen without TLS.
struct Node {
    cluster: Cluster,
    environment: String,
    registry: String,
    connect: String,
    console: String,
    proxy: String,
}

impl Node {
    fn start(environment: &str) -> Self {
        Self::start_with(environment, "")
    }

    fn start_with(environment: &str, settings: &str) -> Self {
        let login = "org.apache.kafka.common.security.plain.PlainLoginModule required";
        let own = format!(
            "listener.name.client.plain.sasl.jaas.config={login} user_admin={PASSWORD};\n\
             offsets.topic.num.partitions=1\ntransaction.state.log.num.partitions=1\n\
             ottla.connect.config.providers=file,dir"
        );
        let services = ["registry", "connect", "console", "proxy"];
        let mut cluster = Cluster::secured().with_services(&services).with(&own).with(settings);
        let [registry, connect, console, proxy] = services.map(|name| cluster.named_address(name));
        let client = cluster.address(1);
        let mut node =
            Self { cluster, environment: environment.to_owned(), registry, connect, console, proxy };
        let admin = format!(
            "bootstrap.servers={client}\nsasl.mechanism=PLAIN\nsasl.jaas.config={login} username=admin password={PASSWORD};\n"
        );
        node.write("admin", &(node.read("keys/admin.properties") + &admin));
        node.restart();
        node
    }

    fn restart(&mut self) {
        self.cluster.kill(1);
        let mut server = self.shell(&format!("exec env {} ottla server server.properties", self.environment));
        self.cluster.spawn_with(1, &mut server);
        self.await_log(1, &self.console);
    }

    fn shell(&self, line: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &line.replace(" @admin", " --command-config admin")]).current_dir(&self.folder);
        shell.env_clear().env("PATH", testkit::search_path()).env("HOME", self.folder.path());
        shell
    }

    fn try_sh(&self, line: &str) -> Result<String, String> {
        let output = self.shell(line).output().unwrap();
        let [out, errors] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        if output.status.success() { Ok(out) } else { Err(errors) }
    }

    #[track_caller]
    fn sh(&self, line: &str) -> String {
        self.try_sh(line).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    /// Adds the user alice, who may do everything with the topic of her name.
    fn add_alice(&self) {
        self.sh(&format!(
            "ottla topic create alice -p 3 @admin; echo {PASSWORD} | ottla user set alice @admin
            ottla kafka-acls @admin --add --allow-principal User:alice --operation All --topic alice"
        ));
    }

    /// `request` is a method and a path.
    async fn registry(&self, user: &str, request: &str, body: Value) -> (u16, Value) {
        call(&self.registry, request, &[("authorization", &basic(user))], body.to_string()).await
    }

    async fn connect(&self, request: &str, body: Value) -> (u16, Value) {
        call(&self.connect, request, &[("authorization", &basic("admin"))], body.to_string()).await
    }

    async fn cluster_id(&self) -> String {
        let clusters = self.proxy("GET /v3/clusters", String::new()).await.1;
        clusters["data"][0]["cluster_id"].as_str().unwrap().to_owned()
    }

    async fn proxy(&self, request: &str, body: String) -> (u16, Value) {
        call(&self.proxy, request, &[("authorization", &basic("admin")), ("content-type", RECORDS)], body)
            .await
    }

    async fn console(&self, cookie: &str, operation: &str, body: String) -> (u16, Value) {
        let headers = [("cookie", cookie), ("x-ottla-console", "1")];
        call(&self.console, &format!("POST /api/{operation}"), &headers, body).await
    }

    /// Returns the cookie of a new login.
    async fn log_in(&self, user: &str) -> String {
        let request = http_server::client().post(format!("http://{}/api/login", self.console));
        let body = json!({"user": user, "password": PASSWORD}).to_string();
        let response = request.header("x-ottla-console", "1").body(body).send().await.unwrap();
        response.headers()["set-cookie"].to_str().unwrap().split(';').next().unwrap().to_owned()
    }

    /// The peak memory of the node and its child processes, in MiB.
    fn peak_memory(&self) -> usize {
        let id = self.process(1).id();
        let peaks = self.sh(&format!(
            "for id in {id} $(cat /proc/{id}/task/*/children 2>/dev/null); do grep VmHWM /proc/$id/status; done"
        ));
        peaks.split_whitespace().filter_map(|word| word.parse::<usize>().ok()).sum::<usize>() >> 10
    }
}

impl Deref for Node {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

fn basic(user: &str) -> String {
    let request = http_server::client().get("http://localhost").basic_auth(user, Some(PASSWORD));
    request.build().unwrap().headers()["authorization"].to_str().unwrap().to_owned()
}

/// A body that is not JSON is returned as a string, and a broken connection as status 0.
async fn call(address: &str, request: &str, headers: &[(&str, &str)], body: String) -> (u16, Value) {
    let (method, path) = request.split_once(' ').unwrap();
    let request = http_server::client().request(method.parse().unwrap(), format!("http://{address}{path}"));
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let response = match request.body(body).timeout(testkit::timeout()).send().await {
        Ok(response) => response,
        Err(error) => return (0, http_server::describe(error).into()),
    };
    let (status, text) = (response.status().as_u16(), response.text().await.unwrap());
    (status, serde_json::from_str(&text).unwrap_or(text.into()))
}

#[track_caller]
fn assert_refused((status, body): (u16, Value), expected: u16, reason: &str) {
    assert!(status == expected && body.to_string().contains(reason), "{status} {:.500}", body.to_string());
}

fn fixed(size: usize) -> Value {
    json!({"schema": json!({"type": "fixed", "name": "F", "size": size}).to_string()})
}

#[tokio::test]
async fn only_an_operator_chooses_schema_ids_and_recovers_from_the_last() {
    testkit::long_test!(Security);
    let mut node = Node::start("");
    node.add_alice();
    let (import, mut last) = (json!({"mode": "IMPORT"}), fixed(1));
    last["id"] = i32::MAX.into();
    let (mode, versions) = ("PUT /mode/alice-value", "POST /subjects/alice-value/versions");
    assert_refused(node.registry("alice", mode, import.clone()).await, 403, "CLUSTER");
    assert_eq!(node.registry("admin", mode, import).await.0, 200);
    assert_refused(node.registry("alice", versions, last.clone()).await, 403, "CLUSTER");
    assert_eq!(node.registry("admin", versions, last).await.1["id"], i32::MAX);
    for request in ["DELETE /subjects/alice-value", "DELETE /subjects/alice-value?permanent=true"] {
        assert_eq!(node.registry("admin", request, Value::Null).await.0, 200);
    }
    assert_refused(
        node.registry("admin", "POST /subjects/a/versions", fixed(2)).await,
        422,
        "PUT /schemas/next-id",
    );
    assert_eq!(node.registry("alice", "PUT /schemas/next-id", json!({"id": 100})).await.0, 403);
    assert_eq!(node.registry("admin", "PUT /schemas/next-id", json!({"id": 100})).await.0, 200);
    assert_eq!(node.registry("admin", "POST /subjects/a/versions", fixed(2)).await.1["id"], 100);
    node.restart();
    assert_eq!(node.registry("admin", "POST /subjects/b/versions", fixed(3)).await.1["id"], 101);
}

#[tokio::test]
async fn schemas_are_found_by_guid_and_resolved_for_those_who_see_them() {
    testkit::long_test!(Security);
    let node = Node::start("");
    node.add_alice();
    let guid = node.registry("admin", "POST /subjects/hidden/versions", fixed(1)).await.1["guid"].clone();
    let by_guid = format!("GET /schemas/guids/{}", guid.as_str().expect("there is a GUID"));
    assert_eq!(node.registry("admin", &by_guid, Value::Null).await.1["guid"], guid);
    assert_eq!(node.registry("admin", "GET /subjects/hidden/versions/1", Value::Null).await.1["guid"], guid);
    assert_eq!(node.registry("alice", &by_guid, Value::Null).await.0, 403);
    assert_eq!(node.registry("admin", "GET /schemas/guids/0", Value::Null).await.0, 404);

    let list = json!({"schema": r#"{"type":"array","items":"F"}"#, "references": [{"name": "F", "subject": "hidden", "version": 1}]});
    assert_eq!(node.registry("admin", "POST /subjects/alice-value/versions", list).await.0, 200);
    let resolved = "GET /schemas/ids/2?format=resolved&fetchMaxId=true";
    let found = node.registry("admin", resolved, Value::Null).await.1;
    assert_eq!(found["schema"], r#"{"type":"array","items":{"type":"fixed","name":"F","size":1}}"#);
    assert_eq!(found["maxId"], 2);
    assert_eq!(node.registry("alice", resolved, Value::Null).await.0, 403);
    let scope = node.registry("admin", "GET /v1/metadata/id", Value::Null).await.1["scope"].clone();
    assert_eq!(scope["clusters"]["kafka-cluster"], node.cluster_id().await);
    assert_eq!(node.registry("admin", "GET /v1/metadata/version", Value::Null).await.0, 200);
}

#[tokio::test]
async fn a_schema_that_does_not_fit_is_a_client_error() {
    testkit::long_test!(Security);
    let node = Node::start("");
    let register = async |size: usize| {
        let schema = json!({"type": "fixed", "name": "F", "size": 1, "doc": "x".repeat(size)}).to_string();
        node.registry("admin", "POST /subjects/a/versions", json!({"schema": schema})).await
    };
    assert_refused(register(1_500_000).await, 422, "the limit is 1048448");
    assert_refused(register(3_000_000).await, 413, "larger than 2 MiB");
    assert_eq!(register(1_048_200).await.0, 200);
    node.sh("ottla topic config _schemas max.message.bytes=10000 --internal @admin");
    assert_refused(register(20_000).await, 422, "max.message.bytes");
}

#[tokio::test]
async fn a_large_produce_request_takes_memory_near_its_size() {
    testkit::long_test!(Security);
    const COUNT: usize = 100_000;
    let node = Node::start("");
    node.sh("ottla topic create t -p 1 @admin");
    let produce = async |count| {
        let records = vec![r#"{"value":1}"#; count].join(",");
        node.proxy("POST /topics/t/", format!(r#"{{"records":[{records}]}}"#)).await
    };
    assert_refused(node.proxy("GET /topics/", String::new()).await, 200, r#""t""#);
    assert_eq!(produce(1).await.0, 200);
    let (before, (status, body)) = (node.peak_memory(), produce(COUNT).await);
    assert_eq!(status, 200, "{:.500}", body.to_string());
    let offsets = body["offsets"].as_array().unwrap().iter().map(|one| one["offset"].as_u64().unwrap());
    assert!(offsets.eq(1..=COUNT as u64));
    assert!(node.peak_memory() < before + 80, "{before} MiB, then {}", node.peak_memory());
}

#[tokio::test]
async fn bodies_that_would_expand_are_refused_on_every_port() {
    testkit::long_test!(Security);
    let node = Node::start("");
    node.sh("ottla topic create t @admin");
    let (cookie, values) = (node.log_in("admin").await, json!({"a": vec![1; 600_000]}));
    let cluster = format!("/v3/clusters/{}/topics/t", node.cluster_id().await);
    let import =
        format!("records.import?params={}", http_server::encode_segment(r#"{"topic":"t","file":"a.txt"}"#));
    let reason = "more than 500000 JSON values";
    assert_refused(node.console(&cookie, "topics.list", values.to_string()).await, 400, reason);
    assert_refused(
        node.console(&cookie, &import, "1\n".repeat(1_000_001)).await,
        400,
        "more than 1000000 records",
    );
    assert_refused(node.registry("admin", "PUT /config", values.clone()).await, 413, reason);
    assert_refused(node.connect("POST /connectors", values.clone()).await, 413, reason);
    assert_refused(node.proxy("POST /consumers/g", values.to_string()).await, 413, reason);
    assert_refused(node.proxy(&format!("POST {cluster}/records"), values.to_string()).await, 200, reason);
    let batch = json!({"entries": vec![json!({}); 10_001]}).to_string();
    assert_refused(node.proxy(&format!("POST {cluster}/records:batch"), batch).await, 413, "10000 entries");
}

#[tokio::test]
async fn a_live_tail_ends_with_its_login() {
    testkit::long_test!(Security);
    let node = Node::start("");
    node.add_alice();
    let tail = async |cookie: &str| {
        let request = http_server::client().post(format!("http://{}/api/records.scan", node.console));
        let body = json!({"topic": "alice", "from": "end"}).to_string();
        let mut response =
            request.header("x-ottla-console", "1").header("cookie", cookie).body(body).send().await.unwrap();
        assert!(response.status() == 200 && response.chunk().await.unwrap().is_some());
        response
    };
    let cookies = [node.log_in("admin").await, node.log_in("alice").await, node.log_in("admin").await];
    let (logged_out, deleted, mut kept) =
        (tail(&cookies[0]).await, tail(&cookies[1]).await, tail(&cookies[2]).await);
    assert_eq!(node.console(&cookies[0], "logout", "{}".to_owned()).await.0, 200);
    node.sh("ottla user delete alice --yes @admin");
    for response in [logged_out, deleted] {
        assert!(tokio::time::timeout(testkit::timeout(), response.text()).await.expect("it ends").is_err());
    }
    node.sh("ottla produce alice later @admin");
    while !String::from_utf8_lossy(&kept.chunk().await.unwrap().unwrap()).contains("later") {}
}

#[tokio::test]
async fn a_streaming_produce_request_ends_with_its_login() {
    testkit::long_test!(Security);
    let node = Node::start("");
    node.add_alice();
    let mut socket = TcpStream::connect(&node.proxy).unwrap();
    socket.set_read_timeout(Some(testkit::timeout())).unwrap();
    let (cluster, record) = (node.cluster_id().await, r#"{"value":{"type":"JSON","data":1}}"#);
    let head = format!("POST /v3/clusters/{cluster}/topics/alice/records HTTP/1.1\r\nhost: localhost");
    let (login, size) = (basic("alice"), record.len());
    write!(
        socket,
        "{head}\r\nauthorization: {login}\r\ntransfer-encoding: chunked\r\n\r\n{size:x}\r\n{record}\r\n"
    )
    .unwrap();
    let mut results =
        BufReader::new(&socket).lines().map(Result::unwrap).filter(|line| line.starts_with('{'));
    assert!(results.next().unwrap().contains(r#""error_code":200"#));
    node.sh("ottla user delete alice --yes @admin");
    assert!(results.next().unwrap().contains(r#""error_code":40101"#));
}

#[tokio::test]
async fn unfinished_uploads_do_not_keep_out_others_and_end_with_their_login() {
    testkit::long_test!(Security);
    let node = Node::start("");
    node.add_alice();
    let unfinished = |address: &str, path: &str, declared: usize, sent: usize| {
        let (mut socket, login) = (TcpStream::connect(address).unwrap(), basic("alice"));
        socket
            .set_read_timeout(Some(testkit::timeout()))
            .and(socket.set_write_timeout(Some(testkit::timeout())))
            .unwrap();
        let head = format!("POST {path} HTTP/1.1\r\nhost: localhost\r\nauthorization: {login}");
        write!(socket, "{head}\r\ncontent-length: {declared}\r\n\r\n{{\"a\":\"{}", "x".repeat(sent)).unwrap();
        socket
    };
    let status = |socket: &TcpStream| BufReader::new(socket).lines().next().unwrap().unwrap();
    let v3 = format!("/v3/clusters/{}/topics/alice/records", node.cluster_id().await);
    let records = json!({"records": [{"value": "x".repeat(600_000)}]}).to_string();
    let v2 = [(); 3].map(|()| unfinished(&node.proxy, "/topics/alice", 64 << 20, 3 << 20));
    let _stream = unfinished(&node.proxy, &v3, 64 << 20, 3 << 20);
    assert_eq!(node.proxy("POST /topics/alice", records).await.0, 200);
    assert_refused(node.console("", "login", " ".repeat(20_000)).await, 400, "larger than 16 KiB");

    let mut schema = unfinished(&node.registry, "/subjects/alice-value/versions", 8, 0);
    node.sh("ottla user delete alice --yes @admin");
    assert!(v2.iter().all(|socket| status(socket).contains("401")));
    let subjects = async || node.registry("alice", "GET /subjects", Value::Null).await.0;
    eventually_async("the registry refuses her", subjects, |status| *status == 401).await;
    // A login is not checked twice for a body that arrives within a second.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    schema.write_all(b"\"}").unwrap();
    assert!(status(&schema).contains("401"));
}

#[tokio::test]
async fn a_consumer_of_the_proxy_leaves_its_group_when_its_password_changes() {
    testkit::long_test!(Security);
    let node = Node::start("");
    node.add_alice();
    node.sh("ottla kafka-acls @admin --add --allow-principal User:alice --operation Read --group g");
    let alice = async |request: &str, body: Value| {
        call(&node.proxy, request, &[("authorization", &basic("alice"))], body.to_string()).await.0
    };
    assert_eq!(alice("POST /consumers/g", json!({"name": "i"})).await, 200);
    assert_eq!(alice("POST /consumers/g/instances/i/subscription", json!({"topics": ["alice"]})).await, 204);
    let state =
        || node.try_sh("ottla kafka-consumer-groups @admin --describe --group g --state").unwrap_or_default();
    let poll =
        async || (alice("GET /consumers/g/instances/i/records?timeout=100", Value::Null).await, state());
    eventually_async("she has joined", poll, |(_, state)| state.contains("Stable")).await;
    node.sh("echo another | ottla user set alice @admin");
    eventually("she has left", state, |state| state.contains("Empty"));
}

#[tokio::test]
async fn a_connector_with_an_ignored_login_or_a_control_character_is_refused() {
    testkit::long_test!(Security);
    let node = Node::start("");
    let mut config = json!({"connector.class": "FileStreamSink", "file": "out", "topics": "t"});
    let create = async |name: &str, config: &Value| {
        node.connect("POST /connectors", json!({"name": name, "config": config})).await
    };
    for name in ["a\nb", "a\0b", "a\u{1b}[2Jb", "a\u{85}b"] {
        assert_refused(create(name, &config).await, 400, "may not contain control sequences");
    }
    assert_refused(
        node.connect("PUT /connectors/a%0Db/config", config.clone()).await,
        400,
        "ASCII chars: 13",
    );
    config["consumer.override.sasl.mechanism"] = "PLAIN".into();
    config["consumer.override.sasl.jaas.config"] = "Module required username=alice password=secret;".into();
    assert_refused(create("a", &config).await, 400, "would be ignored, because the client's protocol is SSL");
}

#[tokio::test]
async fn ordinary_commands_do_not_change_internal_topics() {
    testkit::long_test!(Security);
    let node = Node::start("");
    assert_eq!(node.registry("admin", "POST /subjects/a/versions", fixed(1)).await.0, 200);
    node.sh("ottla topic create t @admin; ottla produce t 1 @admin");
    node.sh("ottla group reset g --topic t --to end --yes @admin");
    let stored = json!({"connector.class": "FileStreamSink", "topics": "t", "file": "stored"});
    assert_eq!(node.connect("PUT /connectors/stored/config", stored).await.0, 201);
    let state =
        || node.sh("ottla kafka-get-offsets @admin --topic _schemas; ottla topic config _schemas @admin");
    let (before, cookie) = (state(), node.log_in("admin").await);
    for line in [
        "topic delete t _schemas --yes",
        "topic delete _ottla_connect_configs --yes",
        "topic delete __consumer_offsets --yes",
        "topic config _schemas cleanup.policy=delete",
        "topic partitions _schemas 2",
        "topic replay t --to _schemas --yes",
        "produce _schemas 1 --key 1",
    ] {
        let error = node.try_sh(&format!("ottla {line} @admin")).expect_err(line);
        assert!(error.contains("is internal") && error.contains("--internal"), "{line}: {error}");
    }
    node.sh("ottla topic create dead @admin; ottla produce dead 1 --key 1 --header __connect.errors.topic=_schemas @admin");
    assert!(node.try_sh("ottla topic replay dead --yes @admin").unwrap_err().contains("is internal"));
    let params = json!({
        "name": "_schemas", "topic": "_schemas", "target": "_schemas", "count": 2, "file": "a.txt", "key": "1",
        "configs": {"cleanup.policy": "delete"}, "names": "t _schemas",
    });
    let query = http_server::encode_segment(&params.to_string());
    for operation in
        "topics.create topics.delete topics.delete_all topics.configure topics.set_partitions records.produce records.import records.replay"
            .split(' ')
    {
        assert_refused(
            node.console(&cookie, &format!("{operation}?params={query}"), "1".to_owned()).await,
            403,
            "is internal",
        );
    }
    let records = json!({"records": [{"key": 1}]}).to_string();
    assert_refused(node.proxy("POST /topics/_schemas", records).await, 403, "is internal");
    let v3 = format!("POST /v3/clusters/{}/topics/_schemas/records", node.cluster_id().await);
    assert_refused(
        node.proxy(&v3, r#"{"key":{"type":"JSON","data":1}}"#.to_owned()).await,
        200,
        "is internal",
    );
    node.write("line", "junk\n");
    let mut source = json!({"connector.class": "FileStreamSource", "file": "line", "topic": "_schemas"});
    let sink = json!({"connector.class": "FileStreamSink", "topics": "t", "errors.deadletterqueue.topic.name": "_ottla_connect_configs"});
    for config in [&source, &sink] {
        assert_refused(node.connect("PUT /connectors/c/config", config.clone()).await, 400, "is internal");
    }
    let router = [
        ("type", "org.apache.kafka.connect.transforms.RegexRouter"),
        ("regex", "t"),
        ("replacement", "_schemas"),
    ];
    router.iter().for_each(|(name, value)| source[format!("transforms.r.{name}")] = json!(value));
    (source["transforms"], source["topic"]) = (json!("r"), json!("t"));
    assert_eq!(node.connect("PUT /connectors/c/config", source).await.0, 201);
    let status = async || node.connect("GET /connectors/c/status", Value::Null).await.1.to_string();
    eventually_async("the task fails", status, |status| status.contains("_schemas is internal")).await;
    assert_eq!(state(), before);
    node.sh("ottla topic describe t @admin; ottla topic delete _schemas --yes --internal @admin");
}

#[tokio::test]
async fn a_registry_without_its_topic_says_so_and_reuses_no_id() {
    testkit::long_test!(Security);
    let mut node = Node::start("");
    assert_eq!(node.registry("admin", "POST /subjects/a/versions", fixed(1)).await.1["id"], 1);
    node.sh("ottla kafka-topics @admin --delete --topic _schemas");
    let list = || node.sh("ottla kafka-topics @admin --list");
    eventually("the topic is gone", list, |topics| !topics.contains("_schemas"));
    assert_refused(
        node.registry("admin", "POST /subjects/b/versions", fixed(2)).await,
        500,
        "_schemas was deleted",
    );
    node.restart();
    let register = async || node.registry("admin", "POST /subjects/b/versions", fixed(2)).await;
    let response = eventually_async("the registry responds", register, |(status, _)| *status != 0).await;
    assert_refused(response, 503, "_schemas was deleted");
    node.sh("ottla topic create _schemas --partitions 1 --config cleanup.policy=compact @admin");
    eventually_async("the registry starts anew", register, |(status, _)| *status == 200).await;
}

#[tokio::test]
async fn an_s3_sink_uses_its_own_endpoint_and_keys_or_those_of_the_profile() {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = requests.clone();
    let store = axum::Router::new().fallback(async move |request: axum::extract::Request| {
        let header = |name| request.headers().get(name).map_or("", |value| value.to_str().unwrap());
        let (path, key) = (request.uri().path(), header("authorization").split(['=', '/']).nth(1).unwrap());
        let place = path.split("/topics").next().unwrap();
        if request.method() == "PUT" {
            seen.lock().unwrap().push(format!("{place} {key} {}", header("x-amz-security-token")));
        }
        [("etag", "\"1\"")]
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, store).into_future());
    // If the profile were ignored, the instance's role would be looked up at the mock too.
    let node = Node::start(&format!(
        "AWS_ENDPOINT_URL_S3={url}/node AWS_METADATA_ENDPOINT={url}/metadata AWS_SESSION_TOKEN=node AWS_PROFILE=lake"
    ));
    node.sh("mkdir .aws; ottla topic create t @admin; ottla produce t 1 @admin");
    node.write(".aws/credentials", "[lake]\naws_access_key_id=profile\naws_secret_access_key=secret\n");
    let own = json!({"store.url": format!("{url}/own"), "aws.access.key.id": "own", "aws.secret.access.key": "secret"});
    for (index, (mut config, expected)) in
        [(own, "/own/lake own "), (json!({}), "/node/lake profile ")].into_iter().enumerate()
    {
        let common = json!({"connector.class": "io.confluent.connect.s3.S3SinkConnector", "topics": "t", "s3.bucket.name": "lake", "flush.size": 1});
        config.as_object_mut().unwrap().extend(common.as_object().unwrap().clone());
        assert_eq!(node.connect(&format!("PUT /connectors/s{index}/config"), config).await.0, 201);
        let upload = async || requests.lock().unwrap().get(index).cloned();
        assert_eq!(eventually_async("the sink uploads", upload, Option::is_some).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn the_error_of_a_sink_has_its_url_without_the_login() {
    let store = axum::Router::new().fallback(async || axum::http::StatusCode::FORBIDDEN);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, store).into_future());
    let node = Node::start("");
    node.sh("ottla topic create t @admin; ottla produce t 1 @admin");
    let config = json!({
        "connector.class": "io.confluent.connect.s3.S3SinkConnector", "topics": "t", "s3.bucket.name": "lake", "flush.size": 1,
        "store.url": format!("http://ann:in-the-url@{address}"), "aws.access.key.id": "own", "aws.secret.access.key": "secret",
    });
    assert_eq!(node.connect("PUT /connectors/s/config", config).await.0, 201);
    let status = async || node.connect("GET /connectors/s/status", Value::Null).await.1.to_string();
    let status = eventually_async("the task fails", status, |status| status.contains("FAILED")).await;
    assert!(status.contains(&format!("http://{address}")) && !status.contains("in-the-url"), "{status}");
    assert!(!node.log(1).contains("in-the-url"), "{}", node.log(1));
}

#[tokio::test]
async fn connectors_of_a_secured_node_cannot_use_its_keys_configuration_or_data() {
    testkit::long_test!(Security);
    let node = Node::start("");
    node.sh("echo public >public; ln -s keys/admin.password link; ottla topic create t @admin; ottla produce t 1 @admin");
    let preview = async |file: &str| {
        let config = json!({"connector.class": "FileStreamSource", "name": "p", "topic": "t", "file": file});
        node.connect("PUT /connector-plugins/FileStreamSource/config/preview", config).await
    };
    let denied = "keys/node-1.pem link keys/../server.properties ottla-data-1/meta.properties ottla-data-1-sql/a \
                  ottla-audit-1.jsonl /proc/self/environ ${dir:keys:admin.password} ${file:server.properties:node.id}";
    for file in denied.split(' ') {
        assert_refused(preview(file).await, 400, "connectors may not use the path");
    }
    assert_refused(preview("public").await, 200, "public");

    let mut sink = json!({"connector.class": "FileStreamSink", "topics": "t", "file": "keys/new"});
    assert_eq!(node.connect("PUT /connectors/sink/config", sink.clone()).await.0, 201);
    let status = async || node.connect("GET /connectors/sink/status", Value::Null).await.1.to_string();
    eventually_async("the task fails", status, |status| status.contains("may not use the path")).await;
    assert!(!node.path("keys/new").exists());
    sink["value.converter.schema.registry.ssl.keystore.location"] = "keys/node-1.pem".into();
    assert_refused(node.connect("PUT /connectors/sink/config", sink).await, 400, "may not use the path");
}
