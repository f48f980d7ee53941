//! The `kafka-*` tools against a running Ottla or Apache Kafka cluster. Their output must match that of
//! Apache Kafka's tools.
//!
//! `BOOTSTRAP_SERVERS=127.0.0.1:9092 cargo test -p ottla --test it tools::`

use std::time::SystemTime;

use crate::console::{Ran, run_with};
use crate::shared::SharedCluster;

struct Live {
    cluster: SharedCluster,
    topic: String,
}

/// The notice that Kafka's console consumer prints for groups with the classic protocol.
const NEWER_PROTOCOL: &str = "The consumer rebalance protocol (KIP-848) is production-ready! Set group.protocol=consumer to \
                              try it out. See https://kafka.apache.org/documentation/#consumer_rebalance_protocol\n";

impl Live {
    fn new(name: &str) -> Self {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
        Self { cluster: SharedCluster::join(), topic: format!("{name}-{}", since.as_nanos()) }
    }

    /// Runs a command line in which `TOPIC` stands for the test's own topic.
    fn run(&self, line: &str, input: &str) -> Ran {
        let line = line.replace("TOPIC", &self.topic);
        let mut words: Vec<&str> = line.split(' ').collect();
        let tool = words.remove(0);
        words.extend(["--bootstrap-server", &self.cluster.servers]);
        run_with(tool, &words, input)
    }

    fn check(&self, line: &str, input: &str, code: u8, output: &str, errors: &str) {
        let ran = self.run(line, input);
        let [output, errors] = [output, errors].map(|text| text.replace("TOPIC", &self.topic));
        assert_eq!((ran.output, ran.errors, ran.code), (output, errors, code), "{line}");
    }
}

#[test]
fn topics() {
    let live = Live::new("topics");
    let create = "kafka-topics --create --topic TOPIC --partitions 2 --replication-factor 1";
    live.check(&format!("{create} --config retention.ms=100000000"), "", 0, "Created topic TOPIC.\n", "");
    let error = "Error while executing topic command : ";
    live.check(create, "", 1, &format!("{error}Topic 'TOPIC' already exists.\n"), "");
    live.check(&format!("{create} --if-not-exists"), "", 0, "", "");
    live.check("kafka-topics --list --topic TOPIC", "", 0, "TOPIC\n", "");
    live.check("kafka-topics --list --topic no.such.topic", "", 0, "\n", "");
    live.check("kafka-topics --describe --topic no-such --if-exists", "", 0, "", "");
    let none = format!("{error}The partitions must be greater than 0\n");
    live.check("kafka-topics --create --topic x --partitions 0", "", 1, &none, "");
    let unknown = format!("{error}Unknown topic config name: cleanup.polciy\n");
    let hint = "Hint: did you mean cleanup.policy?\n";
    live.check("kafka-topics --create --topic x --config cleanup.polciy=compact", "", 1, &unknown, hint);

    let described = live.run("kafka-topics --describe --topic TOPIC", "").output;
    let lines: Vec<Vec<&str>> = described.lines().map(|line| line.split('\t').collect()).collect();
    assert_eq!(lines.len(), 3, "{described}");
    assert_eq!(lines[0][0], format!("Topic: {}", live.topic));
    assert_eq!(lines[0][1].len(), "TopicId: ".len() + 22);
    assert_eq!(lines[0][2..4], ["PartitionCount: 2", "ReplicationFactor: 1"]);
    assert!(
        lines[0][4].starts_with("Configs: ") && lines[0][4].contains("retention.ms=100000000"),
        "{described}"
    );
    assert_eq!(lines[1][1..3], [format!("Topic: {}", live.topic), "Partition: 0".to_owned()]);
    assert!(lines[2][6].starts_with("Elr: ") && lines[2][7].starts_with("LastKnownElr: "), "{described}");

    live.check("kafka-topics --delete --topic TOPIC", "", 0, "", "");
}

#[test]
fn records_go_in_and_come_out() {
    let live = Live::new("console");
    live.check("kafka-topics --create --topic TOPIC --partitions 1", "", 0, "Created topic TOPIC.\n", "");
    let keyed = "kafka-console-producer --topic TOPIC --reader-property parse.key=true --reader-property key.separator==";
    let input = "h1:v1,h2:v2\tk1=value one\nh1:x\tk2=value two\nNULL\tk3=NULL\n";
    live.check(
        &format!("{keyed} --reader-property parse.headers=true --reader-property null.marker=NULL"),
        input,
        0,
        "",
        "",
    );
    live.check(keyed, "no separator\n", 1, "", "No key separator found on line number 1: 'no separator'\n");
    live.check("kafka-console-producer --topic TOPIC --compression-codec --sync", "last", 0, "", "");
    let read = "kafka-console-consumer --topic TOPIC --formatter-property print.key=true \
                --formatter-property print.headers=true --formatter-property print.offset=true \
                --formatter-property print.partition=true";
    let all = "Partition:0\tOffset:0\th1:v1,h2:v2\tk1\tvalue one\nPartition:0\tOffset:1\th1:x\tk2\tvalue two\n\
               Partition:0\tOffset:2\tNO_HEADERS\tk3\tnull\nPartition:0\tOffset:3\tNO_HEADERS\tnull\tlast\n";
    let four = format!("{NEWER_PROTOCOL}Processed a total of 4 messages\n");
    live.check(&format!("{read} --from-beginning --max-messages 4 --timeout-ms 20000"), "", 0, all, &four);
    let last = "Partition:0\tOffset:3\tNO_HEADERS\tnull\tlast\n";
    let one = "Processed a total of 1 messages\n";
    let at = format!("{read} --partition 0 --offset 3 --max-messages 1 --timeout-ms 20000");
    live.check(&at, "", 0, last, one);
    let ran = live.run("kafka-console-consumer --topic TOPIC --timeout-ms 300", "");
    let none = "org.apache.kafka.common.errors.TimeoutException\nProcessed a total of 0 messages\n";
    assert!(ran.code == 0 && ran.output.is_empty() && ran.errors.ends_with(none), "{}", ran.errors);

    for tool in ["kafka-console-consumer", "kafka-console-consumer --partition 0", "kafka-console-producer"] {
        let ran = live.run(&format!("{tool} --topic a/b"), "lost\n");
        let why = "org.apache.kafka.common.errors.InvalidTopicException: Invalid topics: [a/b]";
        assert!(ran.code == 0 && ran.output.is_empty() && ran.errors.contains(why), "{tool}: {}", ran.errors);
    }

    live.check("kafka-get-offsets --topic TOPIC", "", 0, "TOPIC:0:4\n", "");
    live.check("kafka-get-offsets --topic-partitions TOPIC:0 --time earliest", "", 0, "TOPIC:0:0\n", "");
    live.check("kafka-get-offsets --topic TOPIC --time 4000000000000", "", 0, "", "");
    let nothing = "Error occurred: Could not match any topic-partitions with the specified filters\n";
    live.check("kafka-get-offsets --topic no-such", "", 1, "", nothing);
}

#[test]
fn groups_are_seen_and_moved() {
    let live = Live::new("groups");
    live.check("kafka-topics --create --topic TOPIC --partitions 1", "", 0, "Created topic TOPIC.\n", "");
    let lines: String = (0..10).map(|number| format!("{number}\n")).collect();
    live.check("kafka-console-producer --topic TOPIC", &lines, 0, "", "");
    let read = "kafka-console-consumer --topic TOPIC --group TOPIC --from-beginning --timeout-ms 20000";
    for (protocol, from) in [("classic", 0), ("consumer", 3)] {
        let line = format!("{read} --max-messages 3 --command-property group.protocol={protocol}");
        let ran = live.run(&line, "");
        let expect: String = (from..from + 3).map(|number| format!("{number}\n")).collect();
        assert_eq!((ran.output, ran.code), (expect, 0), "{protocol}: {}", ran.errors);
    }
    let groups = "kafka-consumer-groups --group TOPIC";
    // The last line of a table, cell by cell.
    let row = |line: &str| {
        let ran = live.run(&format!("{groups} {line}"), "");
        let last: Vec<_> =
            ran.output.lines().last().unwrap_or_default().split_whitespace().map(str::to_owned).collect();
        assert_eq!(ran.code, 0, "{line}: {}{}", ran.output, ran.errors);
        last.join(" ").replace(&live.topic, "T")
    };
    assert_eq!(row("--describe"), "T T 0 6 10 4 - - -");
    assert_eq!(row("--reset-offsets --topic TOPIC:0 --shift-by -2 --dry-run"), "T T 0 4");
    let back = "\"TOPIC\",0,0\n\n";
    let to_earliest = "--reset-offsets --all-topics --to-earliest --execute --export";
    live.check(&format!("{groups} {to_earliest}"), "", 0, back, "");
    live.check(
        &format!("{groups} --reset-offsets --topic TOPIC --to-current --dry-run --export"),
        "",
        0,
        back,
        "",
    );
    assert_eq!(row("--delete-offsets --topic TOPIC:0"), "T 0 Successful");
    let gone = "Deletion of requested consumer groups ('TOPIC') was successful.\n";
    let none = "\nError: Deletion of some consumer groups failed:\n* Group 'TOPIC' could not be deleted due to: \
                org.apache.kafka.common.errors.GroupIdNotFoundException: The group id does not exist.\n";
    // A classic group without offsets is removed automatically. This one uses the consumer protocol, so it
    // stays until it is deleted.
    live.check(&format!("{groups} --delete"), "", 0, gone, "");
    live.check(&format!("{groups} --delete"), "", 0, none, "");
}

#[test]
fn files_of_offsets_are_checked_before_anything_is_moved() {
    let live = Live::new("plans");
    live.check("kafka-topics --create --topic TOPIC --partitions 1", "", 0, "Created topic TOPIC.\n", "");
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("plan.csv");
    let shown = file.to_str().unwrap();
    let reset =
        format!("kafka-consumer-groups --group TOPIC --reset-offsets --dry-run --export --from-file {shown}");
    std::fs::write(&file, format!("\u{feff}Topic;Partition;Offset\r\n{};0;0\r\n", live.topic)).unwrap();
    live.check(&reset, "", 0, "\"TOPIC\",0,0\n\n", "");
    for (row, why) in
        [("no-such;0;0", "there is no topic no-such"), ("TOPIC;7;0", "the topic TOPIC has no partition 7")]
    {
        std::fs::write(&file, format!("Topic;Partition;Offset\n{row}").replace("TOPIC", &live.topic))
            .unwrap();
        let failed = "\nError: Executing consumer group command failed due to";
        live.check(&reset, "", 0, &format!("{failed} {shown}, line 2: {why}\n"), "");
    }
}

#[test]
fn performance_is_measured() {
    let live = Live::new("perf");
    live.check("kafka-topics --create --topic TOPIC --partitions 3", "", 0, "Created topic TOPIC.\n", "");
    let produce =
        "kafka-producer-perf-test --topic TOPIC --num-records 5000 --record-size 100 --throughput -1";
    let ran = live.run(produce, "");
    assert!(ran.code == 0 && ran.output.starts_with("5000 records sent, "), "{}{}", ran.output, ran.errors);
    assert!(ran.output.ends_with(" ms 99.9th.\n"));
    let ran = live.run("kafka-consumer-perf-test --topic TOPIC --num-records 5000 --hide-header", "");
    let columns: Vec<&str> = ran.output.trim_end().split(", ").collect();
    assert_eq!((ran.code, columns.len(), columns[4]), (0, 10, "5000"), "{}{}", ran.output, ran.errors);
}

#[test]
fn versions_are_listed() {
    let live = Live::new("versions");
    let ran = live.run("kafka-broker-api-versions", "");
    let lines: Vec<&str> = ran.output.lines().collect();
    assert!(lines[0].ends_with(" rack: null isFenced: false) -> ("), "{}", lines[0]);
    assert_eq!(lines[1], "\tProduce(0): 0 to 13 [usable: 13],");
    assert_eq!(lines.last(), Some(&")"));
}
