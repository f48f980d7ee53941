//! The shapes of a cluster, and its options. Of two settings with the same name, the later one counts.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;

use super::{CONTROLLER, Cluster, NodePorts};
use crate::Port;

/// Small internal topics, and groups that form at once.
const QUICK: &str = "offsets.topic.num.partitions=3 transaction.state.log.num.partitions=3 \
    group.initial.rebalance.delay.ms=0";

impl Cluster {
    /// Controllers and brokers in separate processes. `settings` are separated by spaces.
    pub fn new(controllers: i32, brokers: i32, settings: &str) -> Self {
        let controllers = CONTROLLER..CONTROLLER + controllers;
        let cluster = Self::of_nodes((1..=brokers).chain(controllers.clone()));
        let voters: Vec<_> = controllers.map(|id| format!("{id}@{}", cluster.address(id))).collect();
        for &id in cluster.nodes.keys() {
            let address = cluster.address(id);
            cluster.set_identity(id, &voters);
            if id >= CONTROLLER {
                cluster.set(id, &format!("process.roles=controller listeners=CONTROLLER://{address}"));
            } else {
                cluster.set(id, &format!("process.roles=broker listeners=PLAINTEXT://{address}"));
            }
            cluster.set(id, settings);
        }
        cluster
    }

    /// Nodes that are each a broker and a controller, with small internal topics.
    pub fn combined(count: i32) -> Self {
        let mut cluster = Self::of_nodes(1..=count);
        let voters: Vec<_> =
            (1..=count).map(|id| format!("{id}@{}", cluster.controller_address(id))).collect();
        let factor = count.min(3);
        let majority = factor / 2 + 1;
        for id in 1..=count {
            let broker = cluster.address(id);
            let controller = cluster.controller_address(id);
            let settings = format!(
                "process.roles=broker,controller listeners=PLAINTEXT://{broker},CONTROLLER://{controller} \
                 default.replication.factor={factor} offsets.topic.replication.factor={factor} \
                 transaction.state.log.replication.factor={factor} transaction.state.log.min.isr={majority} \
                 group.min.session.timeout.ms=2000 {QUICK}"
            );
            cluster.set_identity(id, &voters);
            cluster.set(id, &settings);
        }
        cluster
    }

    /// One node without a configuration file, as a new user starts it, with these overrides.
    pub fn standalone(settings: &[&str]) -> Self {
        let mut cluster = Self::of_nodes(1..=1);
        cluster.has_files = false;
        let listeners = format!("listeners=PLAINTEXT://{}", cluster.address(1));
        let http = format!("ottla.http.address={}", cluster.http_address(1));
        cluster.with(&listeners).with(&http).with(&settings.join("\n"))
    }

    /// One node with the TLS, SASL and ACL settings of `ottla security init`, whose files are in `keys`. Its
    /// listeners are `CLIENT`, `CONTROLLER`, and `INTERNAL` at the named address `internal`.
    pub fn secured() -> Self {
        let mut cluster = Self::of_nodes(1..=1);
        let output = cluster.command(&["security", "init", "--dir", "keys"]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        cluster.append(1, &cluster.read("keys/node-1.properties"));
        let client = cluster.address(1);
        let internal = cluster.named_address("internal");
        let controller = cluster.controller_address(1);
        let listeners = format!("CLIENT://{client},INTERNAL://{internal},CONTROLLER://{controller}");
        let settings = format!(
            "listeners={listeners} advertised.listeners={listeners} controller.quorum.voters=1@{controller} \
             ottla.http.address={} {QUICK}",
            cluster.http_address(1)
        );
        cluster.set(1, &settings);
        cluster
    }

    /// Runs services on the only node. Each listens without TLS at the [address](Cluster::named_address) of its name.
    pub fn with_services(mut self, names: &[&str]) -> Self {
        assert_eq!(self.nodes.len(), 1, "each service has one port");
        let mut properties = format!("ottla.services={}\n", names.join(","));
        for name in names {
            properties += &format!("ottla.{name}.listeners=http://{}\n", self.named_address(name));
        }
        self.with(&properties)
    }

    /// Adds properties, one per line, to all nodes. They apply from a node's next start.
    pub fn with(mut self, properties: &str) -> Self {
        if self.has_files {
            for id in self.nodes.keys() {
                self.append(*id, properties);
            }
        } else {
            self.arguments
                .extend(properties.lines().flat_map(|line| ["--override", line]).map(str::to_owned));
        }
        self
    }

    /// Appends settings, separated by spaces, to one node's file.
    pub fn set(&self, id: i32, settings: &str) {
        self.append(id, &settings.replace(' ', "\n"));
    }

    /// Returns the `host:port` of the controller listener of a node that is also a broker.
    pub fn controller_address(&mut self, id: i32) -> String {
        self.named_address(&format!("controller {id}"))
    }

    fn of_nodes(ids: impl Iterator<Item = i32>) -> Self {
        let reserve = |id| (id, NodePorts { kafka: Port::reserve(), http: Port::reserve() });
        let nodes: BTreeMap<_, _> = ids.map(reserve).collect();
        let brokers: Vec<_> = nodes.range(..CONTROLLER).map(|(_, ports)| ports.kafka.address()).collect();
        Self {
            ended: Vec::new(),
            running: BTreeMap::new(),
            nodes,
            named_ports: BTreeMap::new(),
            servers: brokers.join(","),
            has_files: true,
            folder: tempfile::tempdir().unwrap(),
            arguments: Vec::new(),
            prelude: "",
            format_flags: "",
        }
    }

    fn set_identity(&self, id: i32, voters: &[String]) {
        let properties = format!(
            "node.id={id}\nlog.dirs={}\nottla.http.address={}\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters={}",
            self.dir(id).display(),
            self.http_address(id),
            voters.join(",")
        );
        self.append(id, &properties);
    }

    fn append(&self, id: i32, properties: &str) {
        assert!(self.has_files, "a standalone node has no configuration file");
        let mut file = File::options().create(true).append(true).open(self.file(id)).unwrap();
        writeln!(file, "{properties}").unwrap();
    }
}
