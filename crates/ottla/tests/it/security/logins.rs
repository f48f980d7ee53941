//! Logins, their failures and limits, reloads, and the secrets in all of that.

use std::io::{Read, Write};
use std::net::TcpStream;

use base::error_code::ErrorCode;
use protocol::api::ApiKey;
use protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use protocol::messages::sasl_handshake_response::SaslHandshakeResponse;
use serde_json::Value;
use testkit::eventually;

use super::{PASSWORD, PLAIN, Site, authenticate, log_in};
use crate::wire::Connection;

/// CVE-2019-12399, CVE-2026-116593, CVE-2026-33558.
#[test]
fn failures_are_logged_with_their_fix_and_no_log_or_response_has_a_secret() {
    let mut site = Site::prepare(
        "config.providers=env\ndelegation.token.secret.key=${env:WORD}\nlog.dirs=${env:DATA}\nssl.key.password=\"${env:WORD}\"",
    );
    let mut server = site.server_command(1);
    site.spawn_with(1, server.envs([("OTTLA_LOG", "trace"), ("DATA", "resolved"), ("WORD", PASSWORD)]));
    site.await_log(1, "serving");
    assert!(site.path("resolved/meta.properties").exists());
    site.sh("ottla security init --dir other");
    for (change, for_client, for_server) in [
        (
            format!("sasl.jaas.config={PLAIN} username=alice password={PASSWORD}x;"),
            "Invalid username or password",
            "wrong password for user \"alice\"",
        ),
        ("sasl.mechanism=SCRAM-SHA-512".into(), "invalid credentials", "add one with kafka-configs"),
        ("security.protocol=SASL_PLAINTEXT".into(), "expects TLS", "does not speak TLS"),
        ("security.protocol=SSL".into(), "may require SASL", "request before the login"),
        (format!("bootstrap.servers={}", site.raw), "security.protocol", "the client speaks TLS"),
        (
            "ssl.truststore.location=other/ca.pem".into(),
            "not signed by a trusted CA",
            "rejected our certificate",
        ),
    ] {
        site.write(
            "wrong",
            &format!(
                "{}default.api.timeout.ms=4000\nretry.backoff.ms=5000\nretry.backoff.max.ms=5000\n{change}",
                site.read("alice")
            ),
        );
        site.fails("OTTLA_LOG=trace ottla kafka-topics @wrong --list", for_client);
        site.await_log(1, for_server);
    }
    site.sh(&format!("ottla kafka-configs @admin --alter --broker 1 --add-config listener.name.client.ssl.key.password={PASSWORD}"));
    site.fails("ottla kafka-topics @guest --create --topic t", "Authorization failed");
    let audit = site.read("ottla-audit-1.jsonl");
    for text in
        [site.sh("ottla kafka-configs @admin --describe --all --broker 1"), site.read("log"), audit.clone()]
    {
        assert!(!text.contains(PASSWORD), "{text}");
    }
    let events: Vec<Value> = audit.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let of_guest = |kind| {
        events.iter().find(|event| event["event"] == kind && event["principal"] == "User:guest").expect(kind)
    };
    assert_eq!(
        [&of_guest("login")["mechanism"], &of_guest("denied")["resource"], &of_guest("change")["errors"][0]],
        ["PLAIN", "t", "TOPIC_AUTHORIZATION_FAILED"]
    );
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn settings_that_cannot_be_honored_stop_the_start() {
    for (setting, expected) in [
        ("authorizer.class.name=kafka.security.authorizer.AclAuthorizer", "StandardAuthorizer"),
        ("listener.name.client.principal.builder.class=a.B", "cannot run here"),
        ("client.quota.callback.class=a.B", "cannot run here"),
        ("super.users=admin", "write User:admin"),
        ("log.dirs=${env:DATA}", "config.providers"),
        ("sasl.enabled.mechanisms=PLAIN,OAUTHBEARER", "jwks.endpoint.url"),
        ("listener.name.raw.plain.sasl.jaas.config=a.B required user_a=hunter2", "expected ;"),
        ("ottla.services=connect\nottla.connect.rest.extension.classes=a.B", "cannot be ignored"),
        ("ottla.audit.log.file=absent/file", "ottla.audit.log.file"),
    ] {
        Site::prepare(setting).fails("timeout 30 ottla server server.properties", expected);
    }
}

#[test]
fn a_login_expires_unless_the_same_user_renews_it() {
    testkit::long_test!(Security);
    let site = Site::start("connections.max.reauth.ms=1500");
    let [mut renewed, mut expired, mut other] = [(); 3].map(|()| log_in(&site.raw, "alice"));
    assert_eq!(authenticate(&mut other, "admin").error_code, ErrorCode::SASL_AUTHENTICATION_FAILED);
    assert!(!other.is_served());
    site.sh("ottla kafka-producer-perf-test @admin --topic t --num-records 400 --record-size 50000 --throughput 100");
    assert_eq!(
        site.sh("ottla kafka-console-consumer @admin --topic t --from-beginning --max-messages 400 | wc -c")
            .trim(),
        "20000400"
    );
    assert_eq!(authenticate(&mut renewed, "alice").session_lifetime_ms, 1500);
    assert!(renewed.is_served() && !expired.is_served());
}

#[test]
fn an_old_client_logs_in_without_kafka_headers() {
    let site = Site::start("");
    for (password, is_right) in [(PASSWORD, true), ("wrong", false)] {
        let mut connection = Connection::dial(&site.raw);
        let _: SaslHandshakeResponse = connection
            .ask(ApiKey::SASL_HANDSHAKE, 0, &SaslHandshakeRequest { mechanism: "PLAIN".into() })
            .unwrap();
        assert_eq!(
            [
                connection.exchange(format!("\0alice\0{password}").as_bytes()).is_some(),
                connection.is_served()
            ],
            [is_right; 2]
        );
    }
}

#[test]
fn users_acls_and_tokens_survive_a_crash_and_can_be_revoked() {
    let mut site = Site::prepare("");
    site.sh("ottla storage format -t $(cat keys/cluster.id) -c server.properties -S 'SCRAM-SHA-512=[name=bob,password=\"b=b\"]'");
    site.cluster.start(&[1]);
    site.add_client("bob", "SCRAM-SHA-512", "username=bob password='b=b'");
    site.sh("ottla kafka-acls @admin --add --allow-principal User:bob --producer --topic b --resource-pattern-type prefixed");
    let created =
        site.sh("ottla kafka-delegation-tokens @bob --create --renewer-principal User:alice | tail -1");
    let [id, hmac, ..] = created.split_whitespace().collect::<Vec<_>>()[..] else { panic!("{created}") };
    site.add_client("token", "SCRAM-SHA-256", &format!("username='{id}' password='{hmac}' tokenauth=true"));
    site.kill(1);
    site.cluster.start(&[1]);
    site.sh("ottla kafka-topics @token --create --topic b1");
    site.fails("ottla kafka-topics @token --create --topic c", "Authorization failed");
    site.fails("ottla kafka-delegation-tokens @token --create", "not allowed");
    site.fails(&format!("ottla kafka-delegation-tokens @guest --renew --hmac {hmac}"), "Owner/Renewer");
    site.sh(&format!("ottla kafka-delegation-tokens @alice --renew --hmac {hmac}; ottla kafka-delegation-tokens @bob --expire --hmac {hmac}"));
    site.fails("ottla kafka-topics @token --list", "invalid credentials");
    assert_eq!(site.sh("ottla kafka-topics @bob --list").trim(), "b1");
    site.sh("ottla kafka-acls @admin --remove --force --topic b1 --resource-pattern-type match");
    assert_eq!(site.sh("ottla kafka-topics @bob --list").trim(), "");
    site.sh("ottla kafka-configs @admin --alter --user bob --delete-config SCRAM-SHA-512");
    site.fails("ottla kafka-topics @bob --list", "invalid credentials");
}

#[test]
fn a_replaced_certificate_is_used_unless_it_is_broken() {
    let Some(()) = testkit::require_program("curl") else { return };
    let Some(()) = testkit::require_program("openssl") else { return };
    let site = Site::start("");
    let served = || {
        site.sh(&format!("(openssl s_client -connect {} || true) | openssl x509 -noout -serial", site.client))
    };
    let first = served();
    site.sh("echo broken >keys/node-1.pem");
    site.await_log(1, "not JKS, PKCS12 or PEM");
    site.sh("rm keys/node-1.pem; ottla security init --dir keys --node elsewhere");
    site.await_log(1, "lacks the name localhost");
    site.sh("ottla security init --dir other; cp other/node-1.pem keys");
    site.await_log(1, "other nodes would reject");
    assert_eq!(served(), first);
    site.sh("rm keys/node-1.pem; ottla security init --dir keys");
    eventually("the new certificate is served", served, |certificate| *certificate != first);
    let expiry = site.sh("date +%s -d \"$(openssl x509 -in keys/node-1.pem -noout -enddate | cut -d= -f2)\"");
    let metrics = site.sh(&format!("curl -sf -u admin:{PASSWORD} {}/metrics", site.metrics));
    assert!(
        metrics.contains(&format!(
            "ottla_tls_certificate_expiry_timestamp_seconds{{listener=\"CLIENT\"}} {expiry}"
        )),
        "{metrics}"
    );
}

/// CVE-2024-31141, CVE-2025-27817, CVE-2026-112375.
#[test]
fn a_request_cannot_name_arbitrary_files_urls_or_providers() {
    let site = Site::start("");
    site.sh("cp keys/node-1.pem outside.pem; cp keys/node-1.pem keys/inside.pem");
    let alter = |user: &str, config: &str| {
        format!("ottla kafka-configs @{user} --alter --broker 1 --add-config 'listener.name.client.{config}'")
    };
    for (config, expected) in [
        ("ssl.keystore.location=outside.pem", "ottla.security.allowed.paths"),
        ("ssl.keystore.location=keys/../absent.pem", "ottla.security.allowed.paths"),
        ("sasl.oauthbearer.jwks.endpoint.url=file:outside.pem", "only in the node's file"),
        ("ssl.keystore.location=${env:HOME},config.providers=env", "only in the node's file"),
    ] {
        site.fails(&alter("admin", config), expected);
        site.fails(&alter("guest", config), "Cluster authorization failed");
    }
    site.sh(&alter("admin", "ssl.keystore.location=keys/inside.pem"));
    site.await_log(1, "reloaded the TLS and SASL settings");
}

/// CVE-2022-34917, CVE-2026-111108, CVE-2026-111115.
#[test]
fn ten_thousand_stalled_logins_cost_little_and_time_out() {
    testkit::long_test!(Security);
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile).maximum;
    if limit.is_some_and(|limit| limit < 16_000) {
        return testkit::unsupported("the limit of open files is below 16,000");
    }
    setrlimit(Resource::Nofile, Rlimit { current: limit, maximum: limit }).unwrap();
    let site = Site::start("");
    let mut admin = log_in(&site.raw, "admin");
    // The starts of a SASL frame of 512 KiB and of a TLS handshake message of 60 KiB.
    let starts = [
        (&site.raw, [&[0, 8, 0, 0][..], &[0; 16_000]].concat()),
        (&site.client, [&[22, 3, 1, 64, 0, 1, 0, 240, 0][..], &[0; 16_000]].concat()),
    ];
    let stall = |(address, start): &(&String, Vec<u8>)| {
        let mut stream = TcpStream::connect(address).unwrap();
        let _ = stream.write_all(start);
        stream
    };
    let mut stalled: Vec<_> = starts.iter().cycle().take(10_000).map(stall).collect();
    assert!(admin.is_served());
    site.sh("ottla kafka-topics @admin --create --topic t");
    for stream in &mut stalled {
        stream.set_read_timeout(Some(testkit::timeout())).unwrap();
        assert!(
            !stream
                .read_to_end(&mut Vec::new())
                .is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
        );
    }
    let peak: u32 = site
        .sh(&format!("awk '/VmHWM/ {{ print $2 }}' /proc/{}/status", site.process(1).id()))
        .trim()
        .parse()
        .unwrap();
    println!("peak memory: {peak} KiB");
    assert!(peak < 256 * 1024 && admin.is_served(), "{peak} KiB");
    assert_eq!(Connection::dial(&site.raw).exchange(&vec![0; 512 * 1024 + 1]), None);
    site.await_log(1, "exceeds sasl.server.max.receive.size");
}

#[test]
fn api_versions_during_a_login_gets_an_error_before_the_connection_closes() {
    use protocol::messages::api_versions_request::ApiVersionsRequest;
    use protocol::messages::api_versions_response::ApiVersionsResponse;
    let site = Site::start("");
    let mut connection = Connection::dial(&site.raw);
    let handshake = SaslHandshakeRequest { mechanism: "PLAIN".into() };
    let _: SaslHandshakeResponse = connection.ask(ApiKey::SASL_HANDSHAKE, 1, &handshake).unwrap();
    let response: ApiVersionsResponse =
        connection.ask(ApiKey::API_VERSIONS, 0, &ApiVersionsRequest::default()).unwrap();
    assert_eq!((response.error_code, response.api_keys.len()), (ErrorCode::ILLEGAL_SASL_STATE, 0));
    assert!(!connection.is_served());
}
