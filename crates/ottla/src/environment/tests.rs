use super::*;

struct Mounted<'a>(&'a [(&'a str, &'a str)]);

impl Files for Mounted<'_> {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        let file = self.0.iter().find(|(name, _)| *name == path);
        file.map(|(_, text)| text.as_bytes().to_vec()).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn exists(&self, path: &str) -> bool {
        self.0.iter().any(|(name, _)| Path::new(name).starts_with(path))
    }
}

fn pairs(text: &str) -> impl Iterator<Item = (String, String)> {
    let pairs = text.split([' ', '\n']).filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned()))
}

fn resolve(variables: &str, files: &[(&str, &str)]) -> Result<Deployment, EnvironmentError> {
    Deployment::resolve(Variables::new(pairs(variables)), Properties::new(), &Mounted(files))
}

/// Checks that the result is a valid configuration with the expected values.
#[track_caller]
fn check(variables: &str, files: &[(&str, &str)], expected: &str) -> Deployment {
    let deployment = resolve(variables, files).unwrap();
    for (key, value) in pairs(expected) {
        assert_eq!(deployment.properties.get(&key), Some(&value), "{key}");
    }
    NodeConfig::parse(NodeConfig::complete(deployment.properties.clone()).0).unwrap();
    deployment
}

#[track_caller]
fn check_error(variables: &str, expected: &str) {
    let error = resolve(variables, &[]).err().expect("an error").to_string();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn unrelated_variables_change_nothing() {
    let deployment = check(
        "KAFKA_PORT=tcp://10.0.0.1:9092 KAFKA_PORT_9092_TCP_ADDR=10.0.0.1 KAFKA_SERVICE_HOST=10.0.0.1
         KAFKA_UI_SERVICE_PORT_HTTP=80 KAFKA_HOME=/opt/kafka KAFKA_HEAP_OPTS=-Xmx1G KAFKA_LISTENERS=",
        &[],
        "",
    );
    assert!(deployment.properties.is_empty() && deployment.format.is_none());
    assert_eq!(deployment.warnings, [""; 0]);
}

#[test]
fn a_misspelt_variable_is_named_with_the_nearest_key() {
    let warnings = check("KAFKA_NUM_PARTITONS=3", &[], "").warnings;
    assert!(
        matches!(&warnings[..], [it] if it.starts_with("KAFKA_NUM_PARTITONS") && it.contains("num.partitions"))
    );
}

#[test]
fn image_variables_and_java_agents_are_not_ignored_silently() {
    let warnings = check("KAFKA_CLIENT_PASSWORD=a KAFKA_OPTS=-javaagent:exporter.jar", &[], "").warnings;
    assert_eq!(warnings[0], "KAFKA_CLIENT_PASSWORD is ignored; did you mean KAFKA_CLIENT_PASSWORDS?");
    assert!(warnings[1].starts_with("-javaagent in KAFKA_OPTS has no effect"), "{warnings:?}");
}

#[test]
fn the_inter_broker_login_has_a_scram_credential_only_if_brokers_use_scram() {
    let passwords = |mechanism: &str| {
        let variables = format!(
            "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:9092 KAFKA_CFG_INTER_BROKER_LISTENER_NAME=SASL_PLAINTEXT
             KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL={mechanism} KAFKA_CLIENT_USERS=a KAFKA_CLIENT_PASSWORDS=secret"
        );
        let users = check(&variables, &[], "").format.unwrap().scram_users;
        users.into_iter().map(|user| user.password).collect::<Vec<_>>()
    };
    assert_eq!(passwords("PLAIN"), ["secret", "secret"]);
    assert_eq!(passwords("SCRAM-SHA-512"), ["secret", "secret", "bitnami"]);
}

#[test]
fn later_sources_win() {
    let file =
        [(APACHE_CONFIG_FILE, "\u{feff}num.partitions=2\r\nlog.retention.hours=2\r\nbroker.rack=a\r\n")];
    check(
        "\u{feff}KAFKA_NUM_PARTITIONS=3\r KAFKA_LOG_RETENTION_HOURS=3 KAFKA_CFG_LOG_RETENTION_HOURS=4 KAFKA_OTTLA_SERVICES=sql",
        &file,
        "broker.rack=a num.partitions=3 log.retention.hours=4 ottla.services=sql",
    );
}

#[test]
fn listener_names_keep_their_separators() {
    check(
        "KAFKA_LISTENERS=PLAINTEXT://:9092,SASL_SSL://:9093,A-B://:9094
         KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,A-B:SSL
         KAFKA_LISTENER_NAME_SASL_SSL_SCRAM_SHA_256_SASL_JAAS_CONFIG=a KAFKA_LISTENER_NAME_SASL_SSL_SSL_CLIENT_AUTH=none
         KAFKA_LISTENER_NAME_SASL__SSL_PLAIN_SASL_JAAS_CONFIG=b KAFKA_LISTENER_NAME_A___B_SSL_CLIENT_AUTH=required",
        &[],
        "listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config=a listener.name.sasl_ssl.ssl.client.auth=none
         listener.name.sasl_ssl.plain.sasl.jaas.config=b listener.name.a-b.ssl.client.auth=required
         controller.quorum.bootstrap.servers=127.0.0.1:9095",
    );
}

#[test]
fn data_goes_to_the_mounted_volume() {
    let image = |mounts| [("/bitnami/kafka", ""), ("/var/lib/kafka/data", ""), ("/proc/self/mounts", mounts)];
    let (apache, bitnami) = ("KAFKA_NUM_PARTITIONS=1", "ALLOW_PLAINTEXT_LISTENER=yes");
    check(apache, &[], "log.dirs=./ottla-data");
    check(apache, &image(""), "log.dirs=/var/lib/kafka/data");
    check(bitnami, &image(""), "log.dirs=/bitnami/kafka/data");
    check(
        bitnami,
        &image("a /var/lib/kafka/data ext4\nb /bitnami/kafka/config ext4"),
        "log.dirs=/var/lib/kafka/data",
    );
    check(apache, &image("a /var/lib/kafka/data ext4\nb /bitnami ext4"), "log.dirs=/bitnami/kafka/data");
}

#[test]
fn listeners_without_a_host_are_advertised_so_that_clients_can_connect() {
    check("OTTLA_CONTAINER=true", &[], "advertised.listeners=PLAINTEXT://localhost:9092");
    check(
        "HOSTNAME=kafka KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9092,SSL://:9094",
        &[],
        "advertised.listeners=PLAINTEXT://:9092,SSL://kafka:9094",
    );
}

#[test]
fn only_a_single_node_gets_single_replicas() {
    let node = "KAFKA_NODE_ID=1 KAFKA_PROCESS_ROLES=broker,controller KAFKA_LISTENERS=PLAINTEXT://:1,CONTROLLER://:2";
    check(node, &[], "offsets.topic.replication.factor=1 controller.quorum.bootstrap.servers=127.0.0.1:2");
    let cluster = check(&format!("{node} KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:2,2@b:2,3@c:2"), &[], "");
    assert!(!cluster.properties.contains_key("offsets.topic.replication.factor"));
}

#[test]
fn zookeeper_configurations_run_only_for_one_broker() {
    let base = "KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181 KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:9093";
    check(
        &format!(
            "{base} KAFKA_BROKER_ID=1001 KAFKA_AUTHORIZER_CLASS_NAME=kafka.security.authorizer.AclAuthorizer"
        ),
        &[],
        "listeners=PLAINTEXT://0.0.0.0:9093,CONTROLLER://127.0.0.1:9094
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    );
    check_error(&format!("{base} KAFKA_BROKER_ID=2"), "broker.id is 2");
    check_error(&format!("{base} KAFKA_DEFAULT_REPLICATION_FACTOR=3"), "default.replication.factor is 3");
    check_error("KAFKA_ZOOKEEPER_CONNECT=a:2181,b:2181,c:2181", "controller.quorum.voters=");
}

#[test]
fn secrets_are_read_from_files() {
    check(
        "KAFKA_ADVERTISED_LISTENERS=SSL://kafka:9092 KAFKA_SECURITY_INTER_BROKER_PROTOCOL=SSL
         KAFKA_SSL_KEYSTORE_FILENAME=k.jks KAFKA_SSL_KEYSTORE_CREDENTIALS=password",
        &[("/etc/kafka/secrets/password", "\u{feff}secret\r\n")],
        "ssl.keystore.location=/etc/kafka/secrets/k.jks ssl.keystore.password=secret",
    );
    check(
        "KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,SSL://:9094 KAFKA_CERTIFICATE_PASSWORD_FILE=/run/password",
        &[
            ("/run/password", "secret\n"),
            ("/bitnami/kafka/config/certs/kafka.keystore.jks", ""),
            ("/opt/bitnami/kafka/config/certs/kafka.truststore.jks", ""),
        ],
        "ssl.keystore.location=/bitnami/kafka/config/certs/kafka.keystore.jks ssl.truststore.password=secret
         ssl.truststore.location=/opt/bitnami/kafka/config/certs/kafka.truststore.jks ssl.client.auth=required",
    );
}

#[test]
fn bitnami_users_become_jaas_entries_and_scram_credentials() {
    let listeners = "KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,SASL_PLAINTEXT://:9094";
    let options = |deployment: &Deployment| {
        let entry = &deployment.properties["listener.name.sasl_plaintext.plain.sasl.jaas.config"];
        security::jaas::parse_module(entry).unwrap().options
    };
    let users =
        check(&format!(r#"{listeners} KAFKA_CLIENT_USERS=a,b KAFKA_CLIENT_PASSWORDS=x"\y,z"#), &[], "");
    assert_eq!(options(&users), pairs(r#"user_a=x"\y user_b=z"#).collect());
    assert_eq!(users.format.unwrap().scram_users.len(), 4);
    let jaas =
        "KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required user_c=\"d\"; };";
    let mounted = check(listeners, &[("/bitnami/kafka/config/kafka_jaas.conf", jaas)], "");
    assert_eq!(options(&mounted), pairs("user_c=d").collect());
    assert!(mounted.format.unwrap().scram_users.is_empty(), "no default account");
}

#[test]
fn errors_name_the_variable() {
    check_error("CLUSTER_ID=a KAFKA_CLUSTER_ID=b", "CLUSTER_ID=a and KAFKA_CLUSTER_ID=b");
    check_error("KAFKA_NODE_ID_COMMAND=hostname", "set KAFKA_NODE_ID");
    check_error("KAFKA_CREATE_TOPICS=a:many:1", "KAFKA_CREATE_TOPICS: 'a:many:1'");
    check_error(
        "KAFKA_CFG_NODE_ID=0 KAFKA_INITIAL_CONTROLLERS=0@a:9093",
        "KAFKA_INITIAL_CONTROLLERS: '0@a:9093'",
    );
    check_error("KAFKA_CLIENT_PASSWORDS_FILE=/missing", "KAFKA_CLIENT_PASSWORDS_FILE: cannot read /missing");
    check_error(
        "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:9092 KAFKA_CLIENT_USERS=a,b",
        "KAFKA_CLIENT_PASSWORDS has 1",
    );
}
