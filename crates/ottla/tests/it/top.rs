//! What an operator can find out about clients: `ottla top`, the request log, and the metrics of phases and quotas.

use base::error_code::ErrorCode;
use protocol::api::ApiKey;
use protocol::messages::api_versions_request::ApiVersionsRequest;
use protocol::messages::api_versions_response::ApiVersionsResponse;
use protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use protocol::messages::fetch_response::FetchResponse;
use protocol::messages::init_producer_id_request::InitProducerIdRequest;
use protocol::messages::init_producer_id_response::InitProducerIdResponse;
use protocol::messages::produce_response::ProduceResponse;
use serde_json::Value;
use testkit::{Cluster, eventually};

use crate::rig::{Rig, batch, produce_request};
use crate::wire::Connection;

struct Client {
    id: String,
    connection: Connection,
}

impl Client {
    fn connect(cluster: &Cluster, broker: i32, id: &str) -> Self {
        let mut connection = Connection::dial(&cluster.address(broker));
        let request = ApiVersionsRequest {
            client_software_name: "lib".into(),
            client_software_version: "1.5".into(),
            ..Default::default()
        };
        connection.ask_as::<_, ApiVersionsResponse>(Some(id), ApiKey::API_VERSIONS, 3, &request).unwrap();
        Self { id: id.to_owned(), connection }
    }

    fn produce(&mut self, topic: &str, partition: i32, batch: &bytes::Bytes) -> ErrorCode {
        let request = produce_request(topic, [partition], batch);
        let response: ProduceResponse =
            self.connection.ask_as(Some(&self.id), ApiKey::PRODUCE, 9, &request).unwrap();
        response.responses[0].partition_responses[0].error_code
    }

    fn replay(&mut self, topic: &str) {
        let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
        let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
        let request = FetchRequest { topics, ..Default::default() };
        self.connection.ask_as::<_, FetchResponse>(Some(&self.id), ApiKey::FETCH, 12, &request).unwrap();
    }

    fn init_producer_id(&mut self) {
        let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
        self.connection
            .ask_as::<_, InitProducerIdResponse>(Some(&self.id), ApiKey::INIT_PRODUCER_ID, 4, &request)
            .unwrap();
    }
}

fn top(cluster: &Cluster, flags: &str) -> Value {
    serde_json::from_str(&cluster.tool(&format!("top -o json {flags}"))).unwrap()
}

#[test]
fn each_troublemaker_comes_first_among_two_hundred_clients() {
    let rig = Rig::new(1, 2, "").started();
    rig.create("t", "1:2,2:1");
    rig.create("large", "1:2,2:1");
    let mut ordinary =
        Vec::from_iter((0..200).map(|number| Client::connect(&rig, 1 + number % 2, &format!("app{number}"))));
    let _leaked = Vec::from_iter(
        (0..30).map(|number| Client::connect(&rig, 1 + number % 2, &format!("adminclient-{number}"))),
    );
    let mut heavy = [1, 2].map(|broker| Client::connect(&rig, broker, "heavy"));
    let [mut replaying, mut refused] =
        ["replaying", "refused\u{1b}[2J"].map(|id| Client::connect(&rig, 1, id));
    let mut producer_count = 0;
    let mut firsts = || {
        for (number, client) in (0..).zip(&mut ordinary) {
            client.produce("t", number % 2, &batch(100, None));
        }
        for (partition, client) in (0..).zip(&mut heavy) {
            client.produce("large", partition, &batch(200_000, None));
        }
        replaying.replay("large");
        for _ in 0..300 {
            assert_eq!(refused.produce("missing", 0, &batch(1, None)), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        }
        for _ in 0..5 {
            producer_count += 1;
            Client::connect(&rig, 1, &format!("producer-{producer_count}")).init_producer_id();
        }
        ["bytes-in", "bytes-out", "requests", "errors", "connections", "producer-ids"].map(|column| {
            top(&rig, &format!("--sort {column}"))["clients"][0]["client_id"].as_str().unwrap().to_owned()
        })
    };
    let expected =
        ["heavy", "replaying", "refused\u{1b}[2J", "refused\u{1b}[2J", "adminclient-*", "producer-*"];
    eventually("each is the first", &mut firsts, |firsts| *firsts == expected);

    let first = &top(&rig, "")["clients"][0];
    assert_eq!([&first["user"], &first["address"], &first["library"]], ["ANONYMOUS", "127.0.0.1", "lib 1.5"]);
    assert_eq!(first["connections"], 2, "the brokers are summed");
    assert!(top(&rig, "--addresses")["addresses"][0]["connections"].as_i64() > Some(230));
    assert_eq!(top(&rig, "--topics")["topics"][0]["topic"], "large");
    let text = rig.tool("top --sort errors -n 2");
    assert!(text.lines().count() == 3 && text.contains(r"refused\u{1b}[2J"), "{text}");
    assert!(rig.try_tool("top --topics --sort connections").1.contains("has no column connections"));

    rig.signal(2, "-STOP");
    let output = testkit::ottla(&format!("top -b {}", rig.address(1))).1;
    rig.signal(2, "-CONT");
    assert!(output.contains("not measured: broker 2"), "{output}");
}

#[test]
fn the_metrics_and_top_name_a_throttled_client() {
    let node = Cluster::standalone(&["ottla.services="]).started();
    node.tool("topic create t");
    node.tool("kafka-configs --alter --client slow --add-config producer_byte_rate=10000");
    let mut slow = Client::connect(&node, 1, "slow");
    let series =
        r#"ottla_quota_throttle_seconds_total{user="ANONYMOUS",client_id="slow",address="127.0.0.1"}"#;
    let throttled = || {
        slow.produce("t", 0, &batch(30_000, Some(0)));
        node.metric(1, series)
    };
    eventually("it is throttled", throttled, |seconds| *seconds > Some(0.0));
    assert_eq!(top(&node, "--sort throttle-ms")["clients"][0]["client_id"], "slow");
    assert_eq!(node.metric(1, "ottla_producer_ids"), Some(1.0));
    for phase in ["local", "throttle"] {
        let series = format!(r#"ottla_request_phase_seconds_total{{api="Produce",phase="{phase}"}}"#);
        assert!(node.metric(1, &series) > Some(0.0), "{series}");
    }
    // A client id is text, also in a label.
    node.tool("kafka-configs --alter --client-defaults --add-config producer_byte_rate=1");
    let mut awkward = Client::connect(&node, 1, "a\"\n\\b");
    awkward.produce("t", 0, &batch(100, None));
    eventually("it is escaped", || node.get(1, "/metrics"), |page| page.contains(r#"client_id="a\"\n\\b""#));
}

#[test]
fn the_request_log_names_clients_and_hides_contents() {
    let node = Cluster::standalone(&["ottla.services="]).started();
    node.tool("topic create orders");
    node.tool("produce orders before");
    assert!(!node.log(1).contains("Completed request"));
    node.tool("kafka-configs --alter --broker-logger 1 --add-config kafka.request.logger=DEBUG");
    Client::connect(&node, 1, "shop").produce("orders", 0, &batch(100, None));
    node.try_tool("kafka-configs --alter --broker 1 --add-config ssl.key.password=hunter2");
    node.tool("produce orders hunter2");
    node.tool("consume orders");
    node.await_log(1, r#"api="Fetch""#);
    let log = node.log(1);
    let line = log.lines().find(|line| line.contains(r#"api="Produce""#)).unwrap();
    for field in [
        r#"client_id="shop""#,
        "User:ANONYMOUS",
        "address=127.0.0.1",
        r#"library="lib 1.5""#,
        r#"names="orders""#,
        "local_ms=",
    ] {
        assert!(line.contains(field), "{field}: {line}");
    }
    assert!(
        log.lines().any(|line| line.contains(r#"api="Fetch""#) && line.contains(r#"names="orders""#)),
        "{log}"
    );
    assert!(!log.contains("hunter2") && !log.contains("xxxx"), "{log}");
    assert!(log.lines().all(|line| !line.contains("DEBUG") || line.contains("Completed request")), "{log}");
}
