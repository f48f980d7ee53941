//! The certificates and host names of the HTTPS ports.

use testkit::eventually;

use super::{PASSWORD, Site, address};
use crate::manual::run_isolated;

fn serial(site: &Site, port: &str) -> String {
    site.sh(&format!("(timeout 60 openssl s_client -connect {port} || true) | openssl x509 -noout -serial"))
}

/// The registry names the file by another path, so it checks renewals itself. The others follow the node.
#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn https_ports_refuse_the_renewals_that_kafka_ports_refuse() {
    testkit::long_test!(Security);
    let Some(()) = testkit::require_program("openssl") else { return };
    let [metrics, registry, console] = [(); 3].map(|()| address());
    let site = Site::start(&format!(
        "ottla.http.address=https://{metrics}\nottla.services=registry,console\n\
         ottla.registry.listeners=https://{registry}\nottla.console.listeners=https://{console}\n\
         ottla.registry.ssl.keystore.location=./keys/node-1.pem\nottla.registry.ssl.truststore.location=keys/ca.pem"
    ));
    site.await_log(1, "Console");
    let served = |port: &str| serial(&site, port);
    let first = served(&registry);
    site.sh("cp keys/node-1.pem first.pem");
    for (renewal, refusal) in [
        (
            "openssl req -new -key first.pem -subj /CN=ottla-node | openssl x509 -req -CA keys/ca.pem -CAkey keys/ca.key -days -1 | cat - <(openssl pkey -in first.pem) >new.pem; mv new.pem keys/node-1.pem",
            "the certificate CN=ottla-node has expired",
        ),
        (
            "rm keys/node-1.pem; ottla security init --dir keys --node elsewhere",
            "the new certificate lacks the name localhost",
        ),
        ("ottla security init --dir other; mv other/node-1.pem keys", "other nodes would reject"),
    ] {
        site.sh(renewal);
        let refusals = || {
            assert_eq!([served(&metrics), served(&registry)], [first.as_str(); 2], "{renewal}");
            let log = site.read("log");
            ["keeping the previous TLS", "keeping the previous certificates"]
                .map(|text| log.lines().any(|line| line.contains(text) && line.contains(refusal)))
        };
        eventually("the node and the registry refuse it", refusals, |both| *both == [true; 2]);
    }
    // The console's process starts only now.
    assert_eq!(served(&console), first);
    site.sh("rm keys/node-1.pem; ottla security init --dir keys");
    for port in [&metrics, &registry, &console] {
        eventually("the new certificate is served", || served(port), |serial| *serial != first);
    }
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn services_follow_a_dynamic_key_store_and_ignore_a_refused_one() {
    let Some(()) = testkit::require_program("curl") else { return };
    let Some(()) = testkit::require_program("openssl") else { return };
    let registry = address();
    let site = Site::start(&format!("ottla.services=registry\nottla.registry.listeners=https://{registry}"));
    site.await_log(1, "Schema registry");
    site.sh("cp keys/node-1.pem first.pem; echo broken >keys/node-1.pem");
    site.await_log(1, "keeping the previous TLS");
    // The registry's process and its Kafka clients start only now.
    site.sh(&format!("curl -sSf -m 60 --cacert keys/ca.pem -u admin:{PASSWORD} https://{registry}/subjects"));
    let first = serial(&site, &registry);
    site.sh("rm keys/node-1.pem; ottla security init --dir keys; mv keys/node-1.pem keys/next.pem; cp first.pem keys/node-1.pem");
    site.sh("ottla kafka-configs @admin --alter --broker 1 --add-config listener.name.client.ssl.keystore.location=keys/next.pem");
    let both = || [serial(&site, &site.client), serial(&site, &registry)];
    eventually("both ports change", both, |[kafka, https]| kafka == https && *https != first);
}

#[test]
fn a_p521_authority_stops_the_start() {
    let Some(()) = testkit::require_program("openssl") else { return };
    let site = Site::prepare("");
    site.sh("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-521 -nodes -keyout ca.key -out keys/ca.pem -subj /CN=ca
        openssl req -new -key keys/node-1.pem -subj /CN=ottla-node | openssl x509 -req -CA keys/ca.pem -CAkey ca.key | cat - <(openssl pkey -in keys/node-1.pem) >new.pem
        mv new.pem keys/node-1.pem");
    site.fails("timeout 60 ottla server server.properties", "(not P-521)");
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn three_hosts_with_all_services_pass_a_renewal_and_a_change_of_ca() {
    testkit::long_test!(Security);
    let Some(()) = testkit::require_program("curl").and(testkit::require_program("openssl")) else { return };
    let output = run_isolated(tempfile::tempdir().unwrap().path(), include_str!("three_hosts.sh"));
    assert!(output.as_deref().is_none_or(|output| output.ends_with("finished\n")), "{output:?}");
}

/// The registry checks renewals itself, as above.
#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn a_trust_store_is_renewed_beside_a_refused_key_store() {
    testkit::long_test!(Security);
    let Some(()) = testkit::require_program("openssl") else { return };
    let registry = address();
    let site = Site::start(&format!(
        "listener.name.client.ssl.client.auth=requested\nottla.services=registry\n\
         ottla.registry.listeners=https://{registry}\nottla.registry.ssl.client.authentication=REQUESTED\n\
         ottla.registry.ssl.keystore.location=./keys/node-1.pem\nottla.registry.ssl.truststore.location=./keys/ca.pem"
    ));
    site.await_log(1, "Schema registry");
    let first = serial(&site, &registry);
    site.sh("cp keys/ca.pem first.pem; echo broken >keys/node-1.pem");
    site.await_log(1, "keeping the previous TLS");
    site.sh("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ca.key -out ca.pem -subj /CN=second-ca");
    for (authorities, is_trusted) in [("first.pem ca.pem", true), ("first.pem", false)] {
        site.sh(&format!("cat {authorities} >new.pem; mv new.pem keys/ca.pem"));
        for port in [&site.client, &registry] {
            // A server lists the CAs that it trusts when it asks for the client's certificate.
            let handshake = || site.sh(&format!("timeout 60 openssl s_client -connect {port} || true"));
            let lists =
                |text: &String| text.contains("Acceptable") && text.contains("second-ca") == is_trusted;
            eventually(&format!("{port} trusts {authorities}"), handshake, lists);
            assert_eq!(serial(&site, port), first);
        }
    }
}
