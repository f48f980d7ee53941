//! A node is easy to reach: by either loopback address, on another port, and beside other programs.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use testkit::{Cluster, eventually};

use crate::manual::run_isolated;

/// `start NAME FLAGS…` runs `ottla` with its output in NAME.log, and `has TEXT COMMAND…` checks a command's output.
const FUNCTIONS: &str = r#"
trap 'echo "failed: $BASH_COMMAND"; tail -n 20 *.log' ERR
start() { : >"$1.log"; ottla "${@:2}" >>"$1.log" 2>&1 & until grep -q '^Console\|ottla.services=all starts' "$1.log"; do kill -0 $!; sleep 0.05; done; }
has() { local output; output=$("${@:2}" 2>&1) && [[ $output == *"$1"* ]] || { echo "no '$1' from ${*:2}: $output"; return 1; }; }
listens() { (: <>"/dev/tcp/$1/$2") 2>/dev/null; }
schema() { echo '{"type":"record","name":"P","fields":[{"name":"'$1'","type":"string"},{"name":"'$2'","type":"string"}]}' >p.avsc; }
"#;

fn check(script: &str) {
    let directory = tempfile::tempdir().unwrap();
    if let Some(output) = run_isolated(directory.path(), &format!("{FUNCTIONS}\n{script}\necho finished")) {
        assert!(output.ends_with("finished\n"), "{output}");
    }
}

fn has_ipv6() -> bool {
    let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
    if !has_ipv6 {
        testkit::unsupported("no IPv6 here");
    }
    has_ipv6
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn every_default_port_is_on_both_loopback_addresses() {
    testkit::long_test!(Tools);
    if has_ipv6() {
        check(
            r#"start node
            has 'Created' ottla topic create t -b '[::1]:9092'
            for url in 8081/subjects 8082/topics 8083/ 8088/info 9021/ 9644/healthz; do curl -sSfg -o /dev/null "http://[::1]:$url"; done
            has 42 psql -h ::1 -p 8432 -c 'SELECT 6 * 7'"#,
        );
    }
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn a_node_starts_quietly_without_ipv6() {
    check(
        "ip -6 address flush dev lo; start node
        ottla topic create t; ottla produce t hello; has hello ottla consume t
        if grep WARN node.log; then false; fi",
    );
}

#[test]
fn an_acl_for_127_0_0_1_applies_to_clients_of_its_alias() {
    if !has_ipv6() {
        return;
    }
    let settings = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found=true",
    ];
    let node = Cluster::standalone(&settings).started();
    for (topic, host) in [("visible", "127.0.0.1"), ("hidden", "127.0.0.2")] {
        node.tool(&format!("kafka-topics --create --topic {topic}"));
        node.tool(&format!(
            "kafka-acls --add --allow-principal User:ANONYMOUS --allow-host {host} --topic {topic}"
        ));
    }
    let list =
        format!("kafka-topics --list --bootstrap-server {}", node.address(1).replace("127.0.0.1", "[::1]"));
    let (_, listed) =
        eventually("the ACLs apply", || testkit::ottla(&list), |(_, text)| !text.contains("hidden"));
    assert_eq!(listed, "visible\n");
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn commands_leave_other_programs_on_the_usual_ports_alone() {
    testkit::long_test!(Tools);
    check(
        r#"for port in 8081 8083 8088; do
            python3 -m http.server -b 127.0.0.1 $port >/dev/null 2>>requests &
            until listens 127.0.0.1 $port; do sleep 0.05; done
        done
        start node
        ottla topic create orders; ottla produce orders hello; has hello ottla consume orders
        ottla schema list; ottla connector list; has orders ottla sql --execute 'SHOW TOPICS;'
        has 'already running' ottla connect
        [ ! -s requests ]

        kill $!; wait $!
        start bare --override ottla.services=none
        if ottla schema list 2>refused; then false; fi; has ottla.services cat refused
        ottla produce orders again; has again ottla consume orders"#,
    );
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn a_standalone_registry_on_its_usual_port_is_found() {
    check(
        "start bare --override ottla.services=none
        ottla registry >registry.log 2>&1 &
        until curl -sf localhost:8081/subjects; do sleep 0.1; done
        schema payer payee; ottla schema register t-value p.avsc; has t-value ottla schema list",
    );
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn each_node_encodes_with_its_own_registry() {
    testkit::long_test!(Tools);
    check(
        r#"start first --listen 19092 --data-dir first
        start second
        [ -f first/meta.properties ]
        schema payer payee; ottla schema register t-value p.avsc -b localhost:19092
        schema payee payer; ottla schema register t-value p.avsc
        for port in 19092 9092; do
            ottla topic create t -b localhost:$port
            ottla produce t '{"payer":"ann","payee":"bob"}' -b localhost:$port
        done
        letters() { ottla kafka-console-consumer --bootstrap-server localhost:$1 --topic t --partition 0 --offset 0 --max-messages 1 | tr -cd a-z; }
        has annbob letters 19092
        has bobann letters 9092
        ottla produce t "no JSON" --registry-url ''"#,
    );
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn every_node_of_a_secured_cluster_names_its_services_and_one_login_opens_them() {
    testkit::long_test!(Tools);
    check(
        r#"start cluster cluster 2 --port 19092 --secure
        ottla profile set admin --command-config ottla-cluster/security/admin.properties; export OTTLA_PROFILE=admin
        schema payer payee; ottla schema register t-value p.avsc -b localhost:19092
        has t-value ottla schema list -b localhost:19093
        ottla topic create t; ottla produce t '{"payer":"ann","payee":"bob"}'
        has 000000000106616e6e06626f62 ottla consume t --value-format hex
        ottla sql --execute 'SHOW TOPICS;'
        if ottla produce t {} -X basic.auth.user.info=admin:wrong 2>refused; then false; fi
        has 'their registry cannot be used' cat refused"#,
    );
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn services_stay_on_loopback_until_opened_and_get_no_login_in_the_clear() {
    // Only this namespace has the address.
    check(
        "host=192.0.2.1; ip address add $host/32 dev lo
        start node --listen 0.0.0.0:9092
        ottla topic create t -b $host
        for port in 8081 8082 8083 8088 8432 9021; do if listens $host $port; then false; fi; done

        kill $!; wait $!
        start open --listen 0.0.0.0:9092 --services-host 0.0.0.0
        has 'without a login' cat open.log
        ottla schema list -b $host
        has 'would not be protected by TLS' ottla produce t hello -b $host -X basic.auth.user.info=ann:secret
        ottla schema list -X basic.auth.user.info=ann:secret",
    );
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn status_names_the_default_profile_and_sql_finds_the_local_node() {
    check(
        "start node; start other --listen 19092 --data-dir other --override ottla.services=none
        ottla topic create here
        ottla profile set far -b localhost:19092; ottla profile use far
        has 'Using the default profile far: localhost:19092' ottla status
        has here ottla sql --execute 'SHOW TOPICS;'",
    );
}

#[test]
fn a_closed_connection_is_logged_once_and_counted_each_time() {
    let node = Cluster::standalone(&[]).started();
    let produce_version_1 = b"\0\0\0\x0d\0\0\0\x01\0\0\0\x07\0\x03old";
    drop(TcpStream::connect(node.address(1)).unwrap());
    for request in [&produce_version_1[..], produce_version_1, produce_version_1, b"GET "] {
        let mut connection = TcpStream::connect(node.address(1)).unwrap();
        connection.write_all(request).unwrap();
        assert_eq!(connection.read(&mut [0]).unwrap(), 0);
    }
    let count = |reason| node.metric(1, &format!("ottla_connections_closed_total{{reason=\"{reason}\"}}"));
    assert_eq!(count("io_error"), Some(0.0));
    eventually(
        "all are counted",
        || ["refused", "invalid_size"].map(count),
        |counts| *counts == [Some(3.0), Some(1.0)],
    );
    node.await_log(1, "version 1; the supported versions are 3 to 13; client id 'old'");
    node.await_log(1, "larger than socket.request.max.bytes");
    assert_eq!(node.log(1).matches("WARN closed the connection from 127.0.0.1:").count(), 2);
}
