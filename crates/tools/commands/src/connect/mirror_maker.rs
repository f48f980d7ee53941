//! `connect-mirror-maker`: MirrorMaker 2's dedicated mode. Each enabled flow of an `mm2.properties` gets a distributed worker on its
//! target cluster, with the group, internal topics and connector names that Apache Kafka uses.

use std::path::Path;

use client::Security;
use connect::files::read_properties;
use connect::standalone::Surroundings;
use connect::{Properties, distributed};
use terminal::configuration::block_on;
use terminal::console::Console;
use terminal::failure::{Failure, Result, failed, usage};

use super::shutdown_signal;

const SOURCE: &str = "MirrorSourceConnector";
const CHECKPOINT: &str = "MirrorCheckpointConnector";
const HEARTBEAT: &str = "MirrorHeartbeatConnector";

/// The prefixes of the settings that go to the worker and not to a connector.
const WORKER: [&str; 10] = [
    "offset.storage.",
    "offset.flush.",
    "config.storage.",
    "status.storage.",
    "config.providers",
    "exactly.once.source.",
    "key.converter",
    "value.converter",
    "header.converter",
    "task.shutdown.",
];

/// The prefixes of settings that only the checkpoint connector reads.
const GROUPS: [&str; 4] = ["groups", "sync.group.offsets.", "emit.checkpoints.", "checkpoints.topic."];

/// The prefixes of settings that only the heartbeat connector reads.
const HEARTBEATS: [&str; 2] = ["emit.heartbeats.", "heartbeats.topic."];

/// The prefixes of settings that both the source connector and the checkpoint connector read.
const BOTH: [&str; 4] = ["topics", "replication.policy.", "source.", "target."];

/// The replication from one cluster to another.
#[derive(Debug)]
struct Flow {
    name: String,
    worker: Properties,
    connectors: Vec<(&'static str, Properties)>,
}

/// Starts a worker with its connectors for each flow, and runs them until a signal arrives. `--clusters` limits the
/// flows to those with these target clusters.
pub(super) fn run(arguments: &[String], surroundings: Surroundings, console: &mut Console) -> Result<()> {
    // `-daemon`, a flag of Kafka's start script, is accepted and ignored.
    let arguments: Vec<&str> =
        arguments.iter().map(String::as_str).filter(|word| *word != "-daemon").collect();
    let (file, targets) = match &arguments[..] {
        [file] => (file, &[][..]),
        [file, "--clusters", targets @ ..] | ["--clusters", targets @ .., file] if !targets.is_empty() => {
            (file, targets)
        }
        _ => return usage("MirrorMaker needs its configuration."),
    };
    let flows = flows(&read_properties(Path::new(file))?, targets)
        .map_err(|error| error.within(&format!("{file}: ")))?;

    block_on(async {
        let mut workers = Vec::new();
        for Flow { name, worker, connectors } in flows {
            let worker = distributed::start(&worker, surroundings.clone()).await?;

            // A flow that is not enabled has only the heartbeat connector.
            let what = if connectors.len() > 1 { "Mirroring" } else { "Writing heartbeats for" };
            for (connector, config) in connectors {
                let stored = worker.herder.put_config(connector, config).await;
                stored.map_err(|refusal| Failure::Error(format!("{name}, {connector}: {refusal}")))?;
            }
            console.error(format_args!("{what} {name}; its worker's REST API is on {}", worker.url()));
            workers.push(worker);
        }

        shutdown_signal().await;
        for worker in workers {
            worker.stop().await;
        }
        Ok(())
    })
}

/// Returns the enabled flows, and their opposite flows, which write heartbeats. With `targets`, only the flows into
/// those clusters are returned.
fn flows(file: &Properties, targets: &[&str]) -> Result<Vec<Flow>> {
    let listed = file.get("clusters").map_or("", String::as_str);
    let clusters: Vec<&str> = listed.split(',').map(str::trim).filter(|alias| !alias.is_empty()).collect();

    let in_flows = file.keys().filter_map(|name| name.split_once("->"));
    let is_listed = |(source, rest): &(&str, &str)| {
        clusters.contains(source) && clusters.iter().any(|target| rest.starts_with(&format!("{target}.")))
    };
    if let Some((source, rest)) = in_flows.into_iter().find(|flow| !is_listed(flow)) {
        return failed(format!("{source}->{rest} names a cluster that is not in clusters={listed}"));
    }

    let mut flows = Vec::new();
    for source in &clusters {
        for target in clusters
            .iter()
            .filter(|target| *target != source && (targets.is_empty() || targets.contains(target)))
        {
            flows.extend(flow(file, &clusters, source, target)?);
        }
    }
    match flows.is_empty() {
        true => failed(
            "No source->target replication flows. List the aliases in clusters, and set SOURCE->TARGET.enabled=true.",
        ),
        false => Ok(flows),
    }
}

/// Builds the worker and connector settings of one flow. Returns `None` if the flow has nothing to run.
fn flow(file: &Properties, clusters: &[&str], source: &str, target: &str) -> Result<Option<Flow>> {
    let name = format!("{source}->{target}");
    let is_general = |key: &str| {
        key != "clusters"
            && !key.contains("->")
            && !clusters.iter().any(|alias| key.starts_with(&format!("{alias}.")))
    };
    let settings_of = |flow: &str| {
        filtered(file, is_general)
            .into_iter()
            .chain(within(file, &format!("{flow}.")))
            .collect::<Properties>()
    };
    let is_true = |settings: &Properties, key: &str, default| {
        settings.get(key).map_or(default, |value| value.trim().eq_ignore_ascii_case("true"))
    };

    let mut settings = settings_of(&name);
    let is_enabled = is_true(&settings, "enabled", false);
    // A disabled flow still writes heartbeats if the opposite flow is enabled, because that flow copies them.
    let needs_heartbeats = is_true(&settings_of(&format!("{target}->{source}")), "enabled", false)
        && is_true(&settings, "emit.heartbeats.enabled", true);
    if !is_enabled && !needs_heartbeats {
        return Ok(None);
    }
    settings.remove("enabled");

    let is_client =
        |key: &str| key == "bootstrap.servers" || Security::is_setting(key) && !has_prefix(key, &WORKER);
    let cluster = |alias: &str| {
        let own = filtered(&settings, is_client)
            .into_iter()
            .chain(within(file, &format!("{alias}.")))
            .collect::<Properties>();
        match own.contains_key("bootstrap.servers") {
            true => Ok(own),
            false => failed(format!("{alias}.bootstrap.servers is missing")),
        }
    };
    let (from, to) = (cluster(source)?, cluster(target)?);

    // The worker runs on the target cluster, and is named after the source. Later settings replace earlier ones: the
    // defaults come first, then the flow's worker settings, and last those of the target cluster.
    let bytes = "org.apache.kafka.connect.converters.ByteArrayConverter";
    let mut worker = Properties::from(
        [("group.id", format!("{source}-mm2")), ("listeners", "http://127.0.0.1:0".to_owned())]
            .map(|(key, value)| (key.to_owned(), value)),
    );
    worker.extend(["key", "value", "header"].map(|part| (format!("{part}.converter"), bytes.to_owned())));
    let topics = [("offset", "offsets"), ("config", "configs"), ("status", "status")];
    worker.extend(
        topics.map(|(store, topic)| {
            (format!("{store}.storage.topic"), format!("mm2-{topic}.{source}.internal"))
        }),
    );
    worker.extend(filtered(&settings, |key| has_prefix(key, &WORKER)));
    for prefix in ["producer.", "consumer.", "admin."] {
        worker.extend(prefixed(prefix, filtered(&to, is_client)));
    }
    worker.extend(to.clone());

    let mut common = Properties::new();
    for (role, alias, cluster) in [("source", source, &from), ("target", target, &to)] {
        common.insert(format!("{role}.cluster.alias"), alias.to_owned());
        common.extend(prefixed(&format!("{role}.cluster."), filtered(cluster, is_client)));
    }
    common.extend(prefixed("source.", filtered(&from, |key| key.starts_with("consumer."))));
    let connector = |class: &'static str, takes: &dyn Fn(&str) -> bool| {
        let mut config = common.clone();
        config.extend(filtered(&settings, takes));
        config.extend([
            ("name".to_owned(), class.to_owned()),
            ("connector.class".to_owned(), format!("org.apache.kafka.connect.mirror.{class}")),
        ]);
        (class, config)
    };

    // The source connector also gets the settings that nothing reads, and reports them.
    let mut connectors = vec![connector(HEARTBEAT, &|key| has_prefix(key, &HEARTBEATS))];
    if is_enabled {
        let is_for_others =
            |key: &str| [&WORKER[..], &GROUPS, &HEARTBEATS].iter().any(|prefixes| has_prefix(key, prefixes));
        connectors.push(connector(SOURCE, &|key| !is_client(key) && !is_for_others(key)));
        connectors.push(connector(CHECKPOINT, &|key| has_prefix(key, &GROUPS) || has_prefix(key, &BOTH)));
    }
    Ok(Some(Flow { name, worker, connectors }))
}

fn has_prefix(key: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| key.starts_with(prefix))
}

fn filtered(all: &Properties, keeps: impl Fn(&str) -> bool) -> Properties {
    all.iter().filter(|(key, _)| keeps(key)).map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// Returns the settings whose names begin with `prefix`, with the prefix removed.
fn within(all: &Properties, prefix: &str) -> Properties {
    all.iter()
        .filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone())))
        .collect()
}

fn prefixed(prefix: &str, all: Properties) -> Properties {
    all.into_iter().map(|(key, value)| (format!("{prefix}{key}"), value)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "clusters=a,b a.bootstrap.servers=a:1 b.bootstrap.servers=b:1 security.protocol=SSL b.security.protocol=SASL_SSL \
                        topics=all a->b.topics=some a->b.enabled=true b->a.enabled=true groups=g offset.storage.replication.factor=1";

    fn parse(text: &str, targets: &[&str]) -> Result<Vec<Flow>> {
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        flows(&pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(), targets)
    }

    #[test]
    fn settings_of_a_flow_or_a_cluster_override_general_ones() {
        let flows = parse(FILE, &[]).unwrap();
        let (worker, [_, (_, source), (_, checkpoint)]) = (&flows[0].worker, &flows[0].connectors[..]) else {
            panic!("{flows:?}")
        };
        assert_eq!(
            [&source["topics"], &checkpoint["topics"], &flows[1].connectors[1].1["topics"]],
            ["some", "some", "all"]
        );
        assert_eq!(
            [&source["source.cluster.security.protocol"], &worker["producer.security.protocol"]],
            ["SSL", "SASL_SSL"]
        );
        assert_eq!(
            [&worker["bootstrap.servers"], &worker["offset.storage.topic"]],
            ["b:1", "mm2-offsets.a.internal"]
        );
        assert_eq!([&checkpoint["groups"], &worker["offset.storage.replication.factor"]], ["g", "1"]);
        assert_eq!(parse(FILE, &["a"]).unwrap().iter().map(|flow| &flow.name).collect::<Vec<_>>(), ["b->a"]);
    }

    #[test]
    fn the_opposite_of_a_flow_only_writes_heartbeats() {
        let counts = |more: &str| {
            parse(&FILE.replace("b->a.enabled=true", more), &[])
                .unwrap()
                .iter()
                .map(|flow| flow.connectors.len())
                .collect::<Vec<_>>()
        };
        assert_eq!([counts(""), counts("emit.heartbeats.enabled=false")], [vec![3, 1], vec![3]]);
    }

    #[test]
    fn incomplete_files_are_refused() {
        for (old, new, expected) in [
            ("=true", "=false", "No source->target replication flows."),
            ("b->a.", "b->c.", "b->c.enabled names a cluster that is not in clusters=a,b"),
            ("a.bootstrap.servers", "a.servers", "a.bootstrap.servers is missing"),
        ] {
            let error = parse(&FILE.replace(old, new), &[]).unwrap_err();
            assert!(matches!(&error, Failure::Error(text) if text.starts_with(expected)), "{error:?}");
        }
    }
}
