//! Schema validation with a registry that needs TLS and a login.

use testkit::eventually;

use super::{PASSWORD, Site, address};

/// Starts a node with the topics `id` and `body`, whose values are Avro strings.
fn start(registry: &str, more: &str) -> Site {
    let site = Site::start(&format!("ottla.services=registry\nottla.registry.listeners={registry}\n{more}"));
    for level in ["id", "body"] {
        site.sh(&format!(
            "ottla kafka-topics @admin --create --topic {level} \
               --config confluent.value.schema.validation=true --config ottla.schema.validation.level={level}
             curl -fsS --retry 30 --retry-delay 1 --retry-connrefused --cacert keys/ca.pem -u admin:{PASSWORD} \
               {registry}/subjects/{level}-value/versions -d '{{\"schema\": \"string\"}}'"
        ));
    }
    site
}

fn produce(topic: &str, id: u8, retries: u32) -> String {
    let settings = format!("--sync --request-timeout-ms 30000 --message-send-max-retries {retries}");
    format!(r"printf '\0\0\0\0\{id}\6tea\n' | ottla kafka-console-producer @admin {settings} --topic {topic}")
}

fn check_verdicts(site: &Site) {
    for topic in ["id", "body"] {
        site.sh(&produce(topic, 1, 100));
        site.fails(&produce(topic, 2, 100), "schema 2 is not a version");
    }
}

#[test]
fn the_node_asks_its_own_registry_without_any_setting() {
    testkit::long_test!(Security);
    let Some(()) = testkit::require_program("curl") else { return };
    check_verdicts(&start(&format!("https://{}", address()), ""));
}

#[test]
fn a_configured_login_needs_describe_on_the_topic() {
    testkit::long_test!(Security);
    let Some(()) = testkit::require_program("curl") else { return };
    let registry = format!("https://{}", address());
    let settings = format!(
        "confluent.schema.registry.url={registry}\nconfluent.basic.auth.user.info=alice:{PASSWORD}\n\
         confluent.schema.registry.ssl.truststore.type=PEM\nconfluent.ssl.truststore.location=keys/ca.pem"
    );
    let site = start(&registry, &settings);
    for topic in ["id", "body"] {
        let once = produce(topic, 1, 1);
        eventually(
            "the denial is reported",
            || site.try_sh(&once).unwrap_err(),
            |error| error.contains("403 Forbidden"),
        );
    }
    site.sh("ottla kafka-acls @admin --add --allow-principal User:alice --operation Describe --topic id --topic body");
    check_verdicts(&site);
    assert!(!site.read("log").contains("confluent."), "no setting is reported as unknown");
    assert!(!site.read("ottla-audit-1.jsonl").contains("/validate"));
}
