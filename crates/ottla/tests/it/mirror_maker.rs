//! `connect-mirror-maker` between two nodes.

use std::process::Command;

use testkit::{Cluster, Process, ottla_path};

use crate::console::run_with;

#[test]
fn topics_are_mirrored_in_both_directions() {
    let settings = ["group.initial.rebalance.delay.ms=0"];
    let [a, b] = [(); 2].map(|()| Cluster::standalone(&settings).started());
    for (node, value) in [(&a, "from a"), (&b, "from b")] {
        let arguments = ["--bootstrap-server", node.servers(), "--topic", "events"];
        assert_eq!(run_with("kafka-console-producer", &arguments, value).code, 0);
    }
    let file = a.path("mm2.properties");
    let factors =
        ["offset", "status", "config"].map(|store| format!("{store}.storage.replication.factor=1\n"));
    let flows = "clusters = A, B\nA->B.enabled = true\nB->A.enabled = true\nreplication.factor=1\nrefresh.topics.interval.seconds=1\n";
    let servers = format!("A.bootstrap.servers={}\nB.bootstrap.servers={}\n", a.servers(), b.servers());
    std::fs::write(&file, format!("{flows}{servers}{}", factors.concat())).unwrap();
    let _mirror = Process::spawn(Command::new(ottla_path()).arg("connect-mirror-maker").arg(&file));
    for (node, topic, value) in
        [(&b, "A.events", "from a\n"), (&a, "B.events", "from b\n"), (&b, "A.heartbeats", "\0\x01B\0\x01A\n")]
    {
        let line = format!("--bootstrap-server {} --topic {topic} --partition 0 --offset 0", node.servers());
        let part = if topic.ends_with("heartbeats") {
            " --formatter-property print.key=true --formatter-property print.value=false"
        } else {
            ""
        };
        let line = format!("{line} --max-messages 1 --timeout-ms 120000{part}");
        let ran = run_with("kafka-console-consumer", &line.split(' ').collect::<Vec<_>>(), "");
        assert_eq!(ran.output, value, "{}", ran.errors);
    }
}
