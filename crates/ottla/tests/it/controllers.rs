//! Dynamic controller quorums through an operator's commands: voters are added and removed in a running
//! cluster, and tools connect to controllers directly.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use protocol::api::ApiKey;
use protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use protocol::messages::create_topics_response::CreateTopicsResponse;
use protocol::messages::delete_topics_request::DeleteTopicsRequest;
use protocol::messages::delete_topics_response::DeleteTopicsResponse;
use protocol::messages::metadata_request::MetadataRequest;
use protocol::messages::metadata_response::MetadataResponse;
use testkit::eventually;

use crate::cluster_page::{said, shell};
use crate::node::{Node, free_port, refusal};
use crate::wire::Connection;

const CLUSTER_ID: &str = "AAAAAAAAAAAAAAAAAAAAAg";

/// Writes a node's properties, formats the node with `flags` unless it is formatted, and returns the command
/// that starts it.
fn formatted(dir: &Path, file: &str, properties: &str, flags: &str) -> Command {
    let all = format!("{properties}\ncontroller.listener.names=CONTROLLER\nottla.http.address=127.0.0.1:0\n");
    std::fs::write(dir.join(file), all).unwrap();
    said(dir, &format!("ottla storage format -g -t {CLUSTER_ID} -c {file} {flags}"));
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.args(["server", file]).current_dir(dir).stdout(Stdio::null()).stderr(Stdio::piped());
    command
}

/// The broker and controller ports of nodes 1, 2 and 3.
struct Hosts<'a> {
    dir: &'a Path,
    ports: [(u16, u16); 3],
}

impl Hosts<'_> {
    fn start(&self, id: usize, quorum: &str, format: &str) -> Node {
        let (broker, controller) = self.ports[id - 1];
        let properties = format!(
            "process.roles=broker,controller\nnode.id={id}\nlog.dirs={id}\n{quorum}\n\
             listeners=PLAINTEXT://127.0.0.1:{broker},CONTROLLER://127.0.0.1:{controller}"
        );
        Node::run(formatted(self.dir, &format!("{id}.properties"), &properties, format), broker)
    }

    /// Waits until exactly `ids` are voters, all without lag, and returns their directory ids.
    fn voters(&self, asked: &Node, ids: &[&str]) -> Vec<String> {
        let line = format!(
            "ottla kafka-metadata-quorum --bootstrap-server {} describe --replication",
            asked.address
        );
        let voters = || {
            let table = String::from_utf8(shell(self.dir, &line).stdout).unwrap();
            let rows = table.lines().map(|row| row.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
            let mut voters: Vec<_> = rows
                .filter(|row| row.last().is_some_and(|role| role == "Leader" || role == "Follower"))
                .collect();
            voters.sort();
            voters
        };
        let what = format!("{ids:?} are the voters and have no lag");
        let voters = eventually(&what, Duration::from_secs(60), voters, |rows| {
            rows.iter().map(|row| &row[0]).eq(ids) && rows.iter().all(|row| row[3] == "0")
        });
        voters.iter().map(|row| row[1].clone()).collect()
    }
}

#[test]
fn a_static_quorum_becomes_dynamic_grows_and_loses_its_first_voter() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    let mut hosts = Hosts { dir, ports: [(); 3].map(|()| (free_port(), free_port())) };
    let tool = |name: &str, node: &Node, rest: &str| {
        said(dir, &format!("ottla {name} --bootstrap-server {} {rest}", node.address))
    };
    let [a, b, _] = hosts.ports.map(|(_, controller)| format!("127.0.0.1:{controller}"));
    let servers = format!("controller.quorum.bootstrap.servers={a},{b}");
    let joins = format!("{servers}\ncontroller.quorum.auto.join.enable=true");

    let first = hosts.start(1, &format!("controller.quorum.voters=1@{a}"), "");
    tool("kafka-features", &first, "upgrade --feature kraft.version=1");
    tool("kafka-topics", &first, "--create --topic before");
    let second = hosts.start(2, &servers, "--no-initial-controllers");
    hosts.voters(&first, &["1"]);
    tool("kafka-metadata-quorum", &first, "--command-config 2.properties add-controller");
    let third = hosts.start(3, &joins, "--no-initial-controllers");
    hosts.voters(&second, &["1", "2", "3"]);

    // A voter that restarts on another port updates its endpoint itself.
    assert!(third.stop());
    hosts.ports[2].1 = free_port();
    let third = hosts.start(3, &joins, "--no-initial-controllers");
    let moved = format!(":{}", hosts.ports[2].1);
    let status = || tool("kafka-metadata-quorum", &second, "describe --status");
    eventually("node 3's new endpoint is known", Duration::from_secs(60), status, |it| it.contains(&moved));

    let directory = &hosts.voters(&second, &["1", "2", "3"])[0];
    let remove = format!("remove-controller --controller-id 1 --controller-directory-id {directory}");
    tool("kafka-metadata-quorum", &second, &remove);
    assert!(first.stop());
    hosts.voters(&third, &["2", "3"]);
    assert_eq!(tool("kafka-cluster unregister", &third, "--id 1"), "Broker 1 is no longer registered.");
    assert_eq!(tool("kafka-topics", &third, "--list"), "before");
    tool("kafka-topics", &third, "--create --topic after --replication-factor 2");
}

/// Returns the command for a formatted single-role node. The only voter is node 1 at `controller`.
fn command(dir: &Path, controller: &str, own: &str) -> Command {
    let quorum = format!("controller.quorum.voters=1@{controller}");
    formatted(dir, "server.properties", &format!("{own}\n{quorum}\nlog.dirs=data"), "")
}

#[test]
fn a_controller_is_asked_and_configured_without_any_broker() {
    let (folder, port) = (tempfile::tempdir().unwrap(), free_port());
    let (dir, address) = (folder.path(), format!("127.0.0.1:{port}"));
    let own = format!("process.roles=controller\nnode.id=1\nlisteners=CONTROLLER://{address}");
    let _node = Node::run(command(dir, &address, &own), port);
    let tool =
        |name: &str, rest: &str| said(dir, &format!("ottla {name} --bootstrap-controller {address} {rest}"));
    assert_eq!(tool("kafka-cluster cluster-id", ""), format!("Cluster ID: {CLUSTER_ID}"));
    assert!(tool("kafka-metadata-quorum", "describe --status").contains("LeaderId:               1"));
    assert!(tool("kafka-features", "describe").contains("metadata.version"));
    let listed = tool("kafka-cluster list-endpoints", "");
    assert!(listed.ends_with(&format!("1          127.0.0.1 {port:<10} null       controller")), "{listed}");
    tool("kafka-configs", "--alter --broker 1 --add-config max.connections=77");
    assert!(tool("kafka-configs", "--describe --broker 1").contains("max.connections=77"));
}

#[test]
fn a_broker_knows_what_was_done_through_it() {
    let (folders, [first, port]) =
        ([(); 2].map(|()| tempfile::tempdir().unwrap()), [(); 2].map(|()| free_port()));
    let controller = format!("127.0.0.1:{first}");
    let own = format!("process.roles=controller\nnode.id=1\nlisteners=CONTROLLER://{controller}");
    let _controller = Node::run(command(folders[0].path(), &controller, &own), first);
    let own = format!("process.roles=broker\nnode.id=2\nlisteners=PLAINTEXT://127.0.0.1:{port}");
    let broker = Node::run(command(folders[1].path(), &controller, &own), port);
    let mut connection = Connection::dial(&broker.address);
    let listed = |connection: &mut Connection| {
        let all = MetadataRequest { topics: None, ..Default::default() };
        let answer: MetadataResponse = connection.ask(ApiKey::METADATA, 12, &all).unwrap();
        answer.topics.into_iter().filter_map(|topic| topic.name).collect::<Vec<_>>()
    };
    for name in (0..10).map(|round| format!("topic{round}")) {
        let topic = CreatableTopic {
            name: name.clone(),
            num_partitions: 3,
            replication_factor: 1,
            ..Default::default()
        };
        let create = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
        let _: CreateTopicsResponse = connection.ask(ApiKey::CREATE_TOPICS, 7, &create).unwrap();
        assert_eq!(listed(&mut connection), [name.as_str()]);
        let delete =
            DeleteTopicsRequest { topic_names: vec![name], timeout_ms: 30_000, ..Default::default() };
        let _: DeleteTopicsResponse = connection.ask(ApiKey::DELETE_TOPICS, 5, &delete).unwrap();
        assert_eq!(listed(&mut connection), [""; 0]);
    }
}

#[test]
fn a_broker_that_finds_no_controller_gives_up() {
    let folder = tempfile::tempdir().unwrap();
    let own = format!(
        "process.roles=broker\nnode.id=2\nlisteners=PLAINTEXT://127.0.0.1:{}\ninitial.broker.registration.timeout.ms=200",
        free_port()
    );
    let why = refusal(command(folder.path(), &format!("127.0.0.1:{}", free_port()), &own));
    assert!(why.contains("no active controller was found in 200 ms"), "{why}");
}
