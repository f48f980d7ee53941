//! Logins and ACLs of the HTTP services, with curl.

use serde_json::{Value, json};
use testkit::eventually;

use super::{PASSWORD, Site, address};

/// Returns the status and the body. `user` is empty, a name, or `name:password`.
fn call(site: &Site, user: &str, method: &str, url: &str, body: &str) -> (u16, String) {
    call_each(site, user, method, &[url.to_owned()], body).remove(0)
}

/// Like [`call`], with one connection for all URLs, because a TLS handshake costs far more than a request.
fn call_each(site: &Site, user: &str, method: &str, urls: &[String], body: &str) -> Vec<(u16, String)> {
    const END: char = '\x1e';
    site.write("body", body);
    let login = match user {
        "" => String::new(),
        _ if user.contains(':') => format!("-u {user}"),
        _ => format!("-u {user}:{PASSWORD}"),
    };
    let line = format!(
        "curl -sS -m 60 --retry 30 --retry-delay 1 --retry-connrefused --cacert keys/ca.pem {login} -X {method} -H Content-Type:application/json --data-binary '@body' -w %{{http_code}}{END} --fail-early '{}'",
        urls.join("' '")
    );
    let output = site.sh(&line);
    let responses = output.split_terminator(END).map(|response| response.split_at(response.len() - 3));
    let responses: Vec<_> =
        responses.map(|(body, status)| (status.parse().unwrap(), body.to_owned())).collect();
    assert_eq!(responses.len(), urls.len(), "{output}");
    responses
}

fn ksql(site: &Site, user: &str, url: &str, statement: &str) -> (u16, String) {
    let path = if ["SELECT", "PRINT", "WITH"].iter().any(|word| statement.starts_with(word)) {
        "query"
    } else {
        "ksql"
    };
    call(site, user, "POST", &format!("{url}/{path}"), &json!({"ksql": statement}).to_string())
}

/// A node with the registry, Connect and SQL on HTTPS. Each has a resource `target` and data that contains `classified`.
fn platform() -> (Site, [String; 3]) {
    platform_with("")
}

fn platform_with(more: &str) -> (Site, [String; 3]) {
    let urls = [(); 3].map(|()| format!("https://{}", address()));
    let [registry, connect, sql] = &urls;
    let site = Site::start(&format!(
        "ottla.services=all\nottla.registry.listeners={registry}\nottla.connect.listeners={connect}\nottla.sql.listeners={sql}\n{more}"
    ));
    let created = ksql(&site, "admin", sql, "CREATE STREAM target (`classified` STRING) WITH (kafka_topic='target', value_format='avro', partitions=3);
        CREATE STREAM `classified` AS SELECT * FROM target; INSERT INTO target VALUES ('classified');
        CREATE SINK CONNECTOR `target` WITH ('connector.class'='FileStreamSink', 'topics'='classified', 'file'='classified',
          'value.converter'='io.confluent.connect.avro.AvroConverter');");
    assert_eq!(created.0, 200, "{}", created.1);
    let output = || site.read("classified");
    eventually("a record passes all services", output, |text| text.contains("classified"));
    (site, urls)
}

/// CVE-2026-115644.
#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn no_route_discloses_or_changes_anything_without_a_login_or_rights() {
    testkit::long_test!(Security);
    let Some(()) = testkit::require_program("curl") else { return };
    let (site, [registry, connect, sql]) = platform();
    let state = || {
        let pages = [
            format!("{registry}/schemas"),
            format!("{registry}/config"),
            format!("{registry}/mode"),
            format!("{connect}/connectors?expand=info&expand=status"),
            format!("{sql}/status"),
        ];
        (
            pages.map(|url| call(&site, "admin", "GET", &url, "")),
            site.sh("ottla kafka-get-offsets @admin --topic 'target|_schemas'"),
        )
    };
    let before = state();
    let body = json!({"ksql": "DROP STREAM target;", "sql": "SELECT * FROM target;", "target": "target", "schema": "\"int\"", "compatibility": "NONE", "mode": "READONLY", "name": "new", "config": {}, "level": "ERROR"}).to_string();
    // With the number of routes, and those that succeed for a user without rights.
    let routers = [
        (
            include_str!("../../../../support/registry/src/rest.rs"),
            &registry,
            20,
            "/ /contexts /schemas /schemas/types /subjects /config /mode",
        ),
        (include_str!("../../../../connect/src/rest.rs"), &connect, 25, "/ /health"),
        (
            include_str!("../../../../sql/src/server/rest.rs"),
            &sql,
            15,
            "/ /info /healthcheck /findings /views /v1/metadata /v1/metadata/id /chc/ready /chc/live",
        ),
        (
            include_str!("../../../src/node/http.rs"),
            &format!("http://{}", site.metrics),
            3,
            "/healthz /readyz",
        ),
    ];
    for (source, base, at_least, harmless) in routers {
        let source = source
            .replace("(reports::findings::ROUTE", &format!("({:?}", reports::findings::ROUTE))
            .replace("(STATUS_PATH", "(\"/v1/peer/status\"")
            .replace("(PAGE_PATH", "(\"/v1/peer/page\"");
        let path_of = |call| str::trim_start(call).strip_prefix('"')?.split('"').next();
        let routes: Option<Vec<_>> = source.split(".route(").skip(1).map(path_of).collect();
        let routes = routes.expect("each route is a literal, or a constant that is replaced above");
        assert!(routes.len() >= at_least);
        let url_of = |route: &&str| {
            let path: Vec<_> = route
                .split('/')
                .map(|part| match part {
                    "{id}" | "{version}" => "1",
                    "{task}" => "0",
                    "{subject}" => "target-value",
                    _ if part.starts_with('{') => "target",
                    _ => part,
                })
                .collect();
            format!("{base}{}", path.join("/"))
        };
        let urls: Vec<_> = routes.iter().map(url_of).collect();
        let responses = ["GET", "POST", "PUT", "PATCH", "DELETE"].into_iter().flat_map(|method| {
            let [anonymous, guest] = ["", "guest"].map(|user| call_each(&site, user, method, &urls, &body));
            routes.iter().map(move |route| (method, route)).zip(anonymous.into_iter().zip(guest))
        });
        for ((method, route), (anonymous, guest)) in responses {
            let context = format!("{method} {route}: {anonymous:?} {guest:?}");
            assert!(
                matches!(anonymous.0, 401 | 403)
                    || (method == "GET" && ["/healthz", "/readyz"].contains(route)),
                "{context}"
            );
            let is_invalid = guest.0 == 400
                && ["/query", "/ws/query", "/close-query", "/is_valid_property/{name}"].contains(route);
            // Standard SQL does not reveal that a table exists.
            let is_hidden =
                *route == "/standard-query" && guest.0 == 400 && guest.1.contains("does not exist");
            assert!(
                matches!(guest.0, 403 | 405)
                    || is_invalid
                    || is_hidden
                    || (method == "GET" && harmless.split(' ').any(|one| one == *route)),
                "{context}"
            );
            assert!(!context.contains("classified"), "{context}");
        }
    }
    assert_eq!(state(), before);
    assert_eq!(call(&site, "admin:wrong", "GET", &registry, "").0, 401);
    assert!(call(&site, "admin", "GET", &registry.replace("https", "http"), "").1.contains("use https"));
}

/// Calls the console with the cookie of `user`. Returns the status and the body.
fn console_call(site: &Site, console: &str, user: &str, operation: &str, params: &Value) -> (u16, String) {
    site.write("body", &params.to_string());
    // The body of an import is its file.
    let query = match operation {
        "records.import" => format!("?params={}", http_server::encode_segment(&params.to_string())),
        _ => String::new(),
    };
    let mut text = site.sh(&format!(
        "curl -sS -m 60 --cacert keys/ca.pem -b {user}.jar -c {user}.jar -H X-Ottla-Console:1 --data-binary '@body' -w %{{http_code}} '{console}/api/{operation}{query}'"
    ));
    (text.split_off(text.len() - 3).parse().unwrap(), text)
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn the_console_and_the_proxy_disclose_and_change_nothing_without_a_login_or_rights() {
    testkit::long_test!(Security);
    let Some(()) = testkit::require_program("curl") else { return };
    let [console, proxy] = [(); 2].map(|()| format!("https://{}", address()));
    let (site, [registry, connect, sql]) =
        platform_with(&format!("ottla.console.listeners={console}\nottla.proxy.listeners={proxy}"));
    site.sh("ottla group reset target --topic classified --to earliest --yes @admin
        echo password | ottla user set target @admin
        ottla acl create target read --topic classified @admin");
    let state = || {
        let pages = [
            format!("{registry}/schemas"),
            format!("{connect}/connectors?expand=info"),
            format!("{sql}/status"),
        ];
        let listed = site.sh("ottla kafka-get-offsets @admin --topic 'target|_schemas'; ottla topic config target @admin
            ottla acl list @admin; ottla user list @admin; ottla group describe target -o json @admin | grep -w offset;
            ottla kafka-configs @admin --describe --entity-type users");
        (pages.map(|url| call(&site, "admin", "GET", &url, "")), listed)
    };
    let before = state();
    assert!(before.1.contains("User:target"), "{}", before.1);

    let log_in = |user, password| {
        console_call(&site, &console, user, "login", &json!({"user": user, "password": password})).0
    };
    assert_eq!(
        [log_in("admin", "wrong"), log_in("admin", PASSWORD), log_in("guest", PASSWORD)],
        [401, 200, 200]
    );
    let acl = json!({"principal": "User:guest", "host": "*", "permission": "allow", "operation": "all", "resource_type": "topic", "name": "*", "pattern": "literal"});
    let params = json!({
        "name": "target", "topic": "target", "target": "target", "from": "oldest", "position": "latest", "scope": "target", "value_format": "text", "count": 9, "value": "1", "file": "a.txt",
        "configs": {"retention.ms": "1"}, "plan": [{"topic": "target", "partition": 0, "new_offset": 1}], "type": "AVRO", "schema": "\"int\"",
        "ends": [[0, 1]], "partition": "0", "offset": "0", "level": "NONE", "action": "delete", "password": "other", "acls": [acl], "user": "guest", "quota": "producer_byte_rate",
        "names": "target", "pattern": ".*", "script": "SELECT * FROM target;", "statement": "SELECT * FROM target;",
        "config": {"name": "target", "connector.class": "FileStreamSource", "file": "classified", "topic": "target"},
    });
    let source = include_str!("../../../../services/webconsole/src/api.rs").lines().map(str::trim);
    let operations: Vec<_> =
        source.filter_map(|line| Some(line.strip_prefix('"')?.split_once("\" => ")?.0)).collect();
    assert!(operations.len() >= 45, "{operations:?}");
    // These succeed for a user without rights, and list nothing.
    let harmless = "cluster.overview history lineage topics.list groups.list transactions.list schemas.list sql.catalog sql.split status tiers.list queries.list";
    let mut not_refused = Vec::new();
    for operation in operations {
        let mut params = params.clone();
        match operation {
            "queries.control" => params["action"] = "terminate".into(),
            _ if operation.starts_with("brokers.") => params["name"] = "1".into(),
            _ => {}
        }
        let [anonymous, guest] =
            ["anonymous", "guest"].map(|user| console_call(&site, &console, user, operation, &params));
        let context = format!("{operation}: {anonymous:?} {guest:?}");
        assert_eq!(anonymous.0, 401, "{context}");
        if !matches!(guest.0, 403 | 404) && !harmless.split(' ').any(|one| one == operation) {
            not_refused.push(context.clone());
        }
        assert!(!context.contains("classified"), "{context}");
    }
    assert!(console_call(&site, &console, "admin", "records.get", &params).1.contains("classified"));

    let clusters = call(&site, "guest", "GET", &format!("{proxy}/v3/clusters"), "").1;
    let clusters: Value = serde_json::from_str(&clusters).unwrap();
    let create = |user| {
        let config = r#"{"name": "target", "auto.offset.reset": "earliest"}"#;
        call(&site, user, "POST", &format!("{proxy}/consumers/target"), config).0
    };
    assert_eq!(["admin:wrong", "admin", "guest"].map(create), [401, 200, 200]);
    let instance = "/consumers/target/instances/target";
    let partitions = json!([{"topic": "target", "partition": 0, "offset": 9}, {"topic": "target", "partition": 1, "offset": 9}, {"topic": "target", "partition": 2, "offset": 9}]);
    let source = include_str!("../../../../services/restproxy/src/lib.rs");
    let (of_instance, others) = source.rsplit_once("Router::new()").unwrap();
    let routes =
        |source: &'static str| source.split(".route(").skip(1).map(|rest| rest.split('"').nth(1).unwrap());
    let routes: Vec<_> = routes(others)
        .map(str::to_owned)
        .chain(routes(of_instance).map(|route| format!("{instance}{}", route.trim_end_matches('/'))))
        .collect();
    assert!(routes.len() >= 20);
    for method in ["POST", "GET", "DELETE"] {
        for route in &routes {
            let body = match route.rsplit('/').next().unwrap() {
                "records:batch" => json!({"entries": [{"id": "1"}]}),
                "records" => json!({}),
                "offsets" | "positions" => json!({"offsets": partitions}),
                "assignments" => json!({"partitions": partitions}),
                _ => json!({"records": [{"value": "MQ=="}]}),
            };
            site.write("body", &body.to_string());
            let path = route.replace("{cluster}", clusters["data"][0]["cluster_id"].as_str().unwrap());
            let path =
                path.replace("{topic}", "target").replace("{group}", "target").replace("{partition}", "0");
            let [anonymous, guest] = [String::new(), format!("-u guest:{PASSWORD}")].map(|login| {
                site.sh(&format!("curl -sS -m 60 --cacert keys/ca.pem {login} -X {method} -H Content-Type:application/vnd.kafka.v2+json --data-binary '@body' -w ' %{{http_code}}' {proxy}{path}"))
            });
            let context = format!("{method} {route}: {anonymous} {guest}");
            assert!(anonymous.ends_with(" 401") || anonymous.ends_with(" 405"), "{context}");
            assert!(!context.contains("classified") && !guest.contains("\"value\""), "{context}");
            if route.contains("{topic}") && !guest.contains("\"error_code\":403") && !guest.ends_with(" 405")
            {
                not_refused.push(context);
            }
        }
    }
    assert!(not_refused.is_empty(), "{not_refused:#?}");
    // The guest has deleted its own instance, not the administrator's of the same name.
    assert_eq!(
        ["guest", "admin"].map(|user| call(
            &site,
            user,
            "GET",
            &format!("{proxy}{instance}/subscription"),
            ""
        )
        .0),
        [404, 200]
    );
    assert_eq!(state(), before);
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn a_console_login_ends_with_its_password() {
    let Some(()) = testkit::require_program("curl") else { return };
    let console = format!("http://{}", address());
    let site = Site::start(&format!("ottla.services=console\nottla.console.listeners={console}"));
    site.sh("echo password | ottla user set bob @admin; ottla acl create bob read --topic t @admin; ottla topic create t @admin");
    let params = json!({"user": "bob", "password": "password", "topic": "t", "from": "oldest"});
    let bob = |operation| console_call(&site, &console, "bob", operation, &params);
    eventually("bob logs in", || bob("login"), |(status, _)| *status == 200);
    assert_eq!(bob("records.scan").0, 200);
    site.sh("ottla user delete bob --yes @admin");
    eventually("a new connection is refused", || bob("records.scan"), |(status, _)| *status == 401);
    assert_eq!([bob("topics.list").0, bob("login").0], [401, 401]);
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn the_console_applies_logins_and_acls_in_a_browser() {
    testkit::long_test!(Security);
    let Some(()) = testkit::require_program("curl") else { return };
    let console = format!("http://{}", address());
    let (site, _) = platform_with(&format!(
        "ottla.console.listeners={console}\nottla.console.login.token.header=X-Token\n\
         listener.name.client.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512,OAUTHBEARER\nsasl.oauthbearer.allow.unsigned=true"
    ));
    let Some(output) = testkit::compat("console/run", &["login", &console, &site.raw]) else { return };
    assert_eq!(output.matches(": ok").count(), 4, "{output}");
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn a_secured_node_without_sasl_runs_all_services_but_the_console_and_the_proxy() {
    for protocol in ["SSL", "PLAINTEXT"] {
        let site = Site::start(&format!(
            "ottla.services=all\nlistener.security.protocol.map=CLIENT:{protocol},INTERNAL:SSL,RAW:SSL,CONTROLLER:SASL_PLAINTEXT"
        ));
        for text in ["Console is not started", "REST proxy is not started", "SQL   "] {
            site.await_log(1, text);
        }
        assert!(!site.read("log").contains("Console   "));
    }
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn topic_acls_decide_about_statements_and_subjects() {
    testkit::long_test!(Security);
    let Some(()) = testkit::require_program("curl") else { return };
    let (site, [registry, _, sql]) = platform();
    site.sh("ottla kafka-acls @admin --add --allow-principal User:alice --topic own --resource-pattern-type prefixed");
    let alice = |statement| ksql(&site, "alice", &sql, statement);
    assert_eq!(alice("CREATE STREAM own (v STRING) WITH (kafka_topic='own', value_format='avro', partitions=3); INSERT INTO own VALUES ('mine');").0, 200);
    assert!(alice("SELECT * FROM own;").1.contains("mine"));
    for statement in [
        "SELECT * FROM target;",
        "SELECT * FROM (SELECT * FROM target) t EMIT CHANGES LIMIT 1;",
        "WITH t AS (SELECT * FROM target) SELECT * FROM t;",
        "PRINT 'target' FROM BEGINNING LIMIT 1;",
        "SELECT * FROM own o JOIN target t WITHIN 1 HOUR ON o.v = t.x EMIT CHANGES;",
        "INSERT INTO target VALUES ('x');",
        "INSERT INTO own SELECT * FROM target;",
        "DESCRIBE target;",
        "CREATE STREAM a WITH (kafka_topic='target', value_format='avro');",
        "CREATE STREAM a WITH (kafka_topic='own2', value_format='avro', value_schema_id=1, partitions=1);",
        "CREATE STREAM a WITH (kafka_topic='own2') AS SELECT * FROM target;",
        "CREATE STREAM elsewhere AS SELECT * FROM own;",
        "EXPLAIN SELECT * FROM target;",
        "DROP STREAM target DELETE TOPIC;",
        "TERMINATE ALL;",
        "SHOW QUERIES;",
        "SHOW PROPERTIES;",
        "DESCRIBE CONNECTOR `target`;",
        "DROP CONNECTOR `target`;",
    ] {
        let (status, body) = alice(statement);
        assert!(status == 403 && !body.contains("classified"), "{statement}: {body}");
    }
    let listed = alice("SHOW STREAMS; SHOW ALL TOPICS EXTENDED;").1;
    assert!(listed.contains("\"own\"") && !listed.contains("target"), "{listed}");
    for setting in ["consumer.ssl.truststore.location", "ksql.streams.sasl.jaas.config", "security.protocol"]
    {
        assert_eq!(ksql(&site, "alice", &sql, &format!("SET '{setting}'='SSL';")).0, 400);
    }
    let get = |path| call(&site, "alice", "GET", &format!("{registry}{path}"), "");
    assert_eq!(get("/subjects"), (200, r#"["own-value"]"#.to_owned()));
    assert_eq!(
        call(&site, "alice", "PUT", &format!("{registry}/config/own-alias"), r#"{"alias":"target-value"}"#).0,
        200
    );
    let paths = [
        "/schemas/ids/1",
        "/subjects/own-alias/versions/1",
        "/contexts/:.:/subjects/target-value/versions/1",
        "/subjects/:.:target-value/versions/1",
    ];
    assert_eq!(paths.map(|path| get(path).0), [403; 4]);
    site.sh("ottla kafka-acls @admin --add --allow-principal User:alice --operation Read --topic target");
    assert_eq!(paths.map(|path| get(path).0), [200; 4]);
    assert!(alice("SELECT * FROM target;").1.contains("classified"));
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn postgresql_clients_need_tls_a_login_and_rights() {
    let Some(()) = testkit::require_program("psql") else { return };
    let postgres = address();
    let (site, _) = platform_with(&format!("ottla.sql.ksql.postgres.listener={postgres}"));
    let psql = |login: &str, mode: &str, sql: &str| {
        site.write("query.sql", sql);
        site.sh(&format!(
            "psql -XAt -f query.sql 'postgresql://{login}@{postgres}/ottla?sslmode={mode}&sslrootcert=keys/ca.pem' 2>&1 || true"
        ))
    };
    let [admin, alice] = ["admin", "alice"].map(|user| format!("{user}:{PASSWORD}"));
    let select = "SELECT * FROM target;";
    assert_eq!(psql(&admin, "verify-ca", select).trim(), "classified");
    for (login, mode, sql, expected) in [
        (&*admin, "disable", select, "needs TLS"),
        ("admin:wrong", "verify-ca", select, "FATAL"),
        (&alice, "verify-ca", select, "ERROR"),
        (&alice, "verify-ca", "EXPLAIN SELECT * FROM target;", "ERROR"),
        (&alice, "verify-ca", "SELECT COUNT(*) + 70 FROM information_schema.columns;", "70"),
        (&alice, "verify-ca", "\\dt", "Did not find"),
    ] {
        let output = psql(login, mode, sql);
        assert!(output.contains(expected) && !output.contains("classified"), "{login} {sql}: {output}");
    }
    site.sh("ottla kafka-acls @admin --add --allow-principal User:alice --operation Read --topic target");
    eventually("alice reads", || psql(&alice, "verify-ca", select), |it| it.trim() == "classified");
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn a_separate_registry_takes_password_files_tokens_or_kafka_users() {
    let Some(()) = testkit::require_program("curl") else { return };
    let mut site = Site::start("");
    site.write(
        "jaas",
        "Registry { org.eclipse.jetty.jaas.spi.PropertyFileLoginModule required file=\"users\"; };",
    );
    site.write("users", "a: MD5:5f4dcc3b5aa765d61d8327deb882cf99,dev\r\nb: OBF:1v2j1uum1xtv1zej1zer1xtn1uvk1v1v, x, dev\r\nc: password,other\r\n");
    let client: Vec<_> = site.read("admin").lines().map(|line| format!("kafkastore.{line}\n")).collect();
    let methods = [
        (
            "file",
            "BASIC\nauthentication.realm=Registry\nauthentication.roles=dev\noauthbearer.allow.unsigned=true\nauthentication.skip.paths=/schemas/*",
        ),
        ("kafka", "KAFKA"),
    ];
    let [file, kafka] = methods.map(|(name, method)| {
        let url = format!("https://{}", address());
        site.write(
            name,
            &format!(
                "{}listeners={url}\nssl.keystore.location=keys/node-1.pem\nauthentication.method={method}",
                client.concat()
            ),
        );
        site.run_beside(&format!(
            "SCHEMA_REGISTRY_OPTS=-Djava.security.auth.login.config=jaas ottla registry {name}"
        ));
        url
    });
    assert_eq!(
        ["a:password", "b:password", "c:password", "a:wrong", "d:", "admin", ""]
            .map(|user| call(&site, user, "GET", &file, "").0),
        [200, 200, 403, 401, 401, 401, 401]
    );
    assert_eq!(call(&site, "", "GET", &format!("{file}/schemas/types"), "").0, 200);
    let with_token = |expiry| {
        format!(
            r#"curl -sSf --cacert keys/ca.pem {file} --oauth2-bearer eyJhbGciOiJub25lIn0.$(printf '{{"sub":"a","exp":{expiry}}}' | base64)."#
        )
    };
    site.sh(&with_token("9e9"));
    site.fails(&with_token("9"), "401");
    site.sh("ottla kafka-acls @admin --add --allow-principal User:alice --operation Write --topic t");
    let register = |user| {
        call(&site, user, "POST", &format!("{kafka}/subjects/t-value/versions"), r#"{"schema":"\"int\""}"#).0
    };
    assert_eq!(["alice", "guest", "alice:wrong", ""].map(register), [200, 403, 401, 401]);
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn connect_workers_forward_over_https_with_the_users_login() {
    let Some(()) = testkit::require_program("curl") else { return };
    let mut site = Site::start("");
    site.write("jaas", "KafkaConnect { org.apache.kafka.connect.rest.basic.auth.extension.PropertyFileLoginModule required file=\"users\"; };");
    site.write("users", "operator=a,b\n");
    let client: Vec<_> = site
        .read("admin")
        .lines()
        .map(|line| format!("{line}\nproducer.{line}\n"))
        .chain(site.read("guest").lines().map(|line| format!("consumer.{line}\n")))
        .collect();
    let storage = ["config", "offset", "status"]
        .map(|name| format!("{name}.storage.topic={name}\n{name}.storage.replication.factor=1\n"));
    let workers = ["one", "two"].map(|name| {
        let url = format!("https://{}", address());
        site.write(name, &format!("{}{}group.id=g\nkey.converter=StringConverter\nvalue.converter=StringConverter\nlisteners={url}\n\
             listeners.https.ssl.keystore.location=keys/node-1.pem\nlisteners.https.ssl.truststore.location=keys/ca.pem\n\
             rest.extension.classes=org.apache.kafka.connect.rest.basic.auth.extension.BasicAuthSecurityRestExtension", client.concat(), storage.concat()));
        site.run_beside(&format!("KAFKA_OPTS=-Djava.security.auth.login.config=jaas ottla connect-distributed {name}"));
        assert_eq!(call(&site, "", "GET", &url, "").0, 401);
        (name, url)
    });
    let config = json!({"connector.class": "FileStreamSource", "file": "users", "topic": "t"}).to_string();
    for (name, url) in workers {
        let put = || call(&site, "operator:a,b", "PUT", &format!("{url}/connectors/{name}/config"), &config);
        eventually(&format!("connector {name} is created"), put, |response| response.0 < 300);
    }
    assert_eq!(site.sh("ottla kafka-console-consumer @admin --topic t --from-beginning --max-messages 2 --timeout-ms 60000"), "operator=a,b\n".repeat(2));
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn a_reader_sees_no_other_queries_or_schemas_and_its_query_ends_with_its_acl() {
    testkit::long_test!(Security);
    let Some(()) = testkit::require_program("curl") else { return };
    let (mut site, [_, _, sql]) = platform();
    site.sh("ottla kafka-acls @admin --add --allow-principal User:alice --operation Read --topic target
        ottla kafka-acls @admin --add --allow-principal User:alice --topic own
        printf '\\0\\0\\0\\0\\1\\2\\2x\\n' | ottla kafka-console-producer @alice --topic own");
    let described = ksql(&site, "alice", &sql, "DESCRIBE target;").1;
    assert!(described.contains(r#""readQueries":[]"#), "{described}");
    for (user, is_decoded) in [("admin", true), ("alice", false)] {
        let printed = ksql(&site, user, &sql, "PRINT 'own' FROM BEGINNING LIMIT 1;").1;
        assert!(printed.contains("rowtime") && printed.contains("classified") == is_decoded, "{printed}");
    }
    site.write("query", &json!({"sql": "SELECT * FROM target EMIT CHANGES;"}).to_string());
    site.run_beside(&format!(
        "curl -sSN --cacert keys/ca.pem -u alice:{PASSWORD} -o rows {sql}/query-stream --data-binary @query"
    ));
    eventually("a row arrives", || site.read("rows"), |rows| rows.contains("[\"classified\"]\n"));
    site.sh("ottla kafka-acls @admin --remove --force --topic target");
    let status = || site.processes[0].status();
    eventually("the query is aborted", status, |status| status.is_some_and(|it| !it.success()));
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn a_query_runs_as_its_owner_and_its_statement_is_audited() {
    testkit::long_test!(Security);
    let Some(()) = testkit::require_program("curl") else { return };
    let (site, [_, connect, sql]) = platform();
    let owner = call(&site, "admin", "GET", &format!("{connect}/connectors/target/owner"), "").1;
    assert!(owner.contains("User:admin"), "CREATE CONNECTOR has an owner too: {owner}");
    let read = "--allow-principal User:alice --operation Read --topic target";
    site.sh(&format!(
        "ottla kafka-acls @admin --add --allow-principal User:alice --topic own
        ottla kafka-acls @admin --add {read}"
    ));
    let create =
        || ksql(&site, "alice", &sql, "CREATE STREAM own WITH (kafka_topic='own') AS SELECT * FROM target;");
    eventually("alice creates a query", create, |(status, _)| *status == 200);
    let expect = |state: &str, reason: Value| {
        let describe = || {
            let response: Value =
                serde_json::from_str(&ksql(&site, "admin", &sql, "EXPLAIN CSAS_OWN_2;").1).unwrap();
            ["state", "owner", "pauseReason"].map(|field| response[0]["queryDescription"][field].clone())
        };
        let expected = [json!(state), json!("User:alice"), reason];
        eventually("the query has its status", describe, |found| *found == expected);
    };
    expect("RUNNING", Value::Null);
    site.sh(&format!("ottla kafka-acls @admin --remove --force {read}"));
    expect("PAUSED", json!("Its owner User:alice lacks READ on topic target."));
    let is_statement = |line: &str| {
        let event: Value = serde_json::from_str(line).unwrap_or_default();
        event["principal"] == "User:alice"
            && event["api"] == r#"CREATE STREAM "OWN"; topics "own", "target"; queries "CSAS_OWN_2""#
    };
    let audit = || site.read("ottla-audit-1.jsonl");
    eventually("the statement is audited", audit, |log| log.lines().any(is_statement));
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn a_registry_names_the_acl_that_it_lacks_and_needs_no_create() {
    let Some(()) = testkit::require_program("curl") else { return };
    let mut site = Site::start("");
    site.sh("ottla kafka-topics @admin --create --topic _schemas --config cleanup.policy=compact
        ottla kafka-acls @admin --add --allow-principal User:alice --operation Read --operation Write --operation DescribeConfigs --topic _schemas");
    let url = format!("http://{}", address());
    site.write(
        "registry",
        &format!("kafkastore.{}\nlisteners={url}", site.read("alice").trim().replace('\n', "\nkafkastore.")),
    );
    site.fails("timeout 60 ottla registry registry", "transactional id ottla-journal-_schemas");
    site.sh("ottla kafka-acls @admin --add --allow-principal User:alice --operation Write --transactional-id ottla-journal-_schemas");
    site.run_beside("ottla registry registry");
    assert_eq!(call(&site, "", "GET", &format!("{url}/subjects"), ""), (200, "[]".to_owned()));
}
