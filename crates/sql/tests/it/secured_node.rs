//! A node with logins and ACLs, and a SQL server for it.
//!
//! The server runs in the test, with `authentication.method=KAFKA`. With `SQL_BESIDE_NODE` set it is the node's own service
//! instead, so that the tests can check any binary.

use std::io::Write;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use client::admin::ScramMechanism;
use client::{Admin, ClientOptions, Secured};
use http_server::{Access, Caller, Credentials, KafkaUsers, Pending, Permissions, Settings, Users};
use security::Principal;
use security::acl::{Acl, AclFilter, Operation, PatternType, PermissionType, ResourceType};
use security::sasl::Login;
use serde_json::{Value as Json, json};
use testkit::{Cluster, eventually_async, free_port};

const PASSWORD: &str = "secret";
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// `admin` is a super user. `alice` and `bob` may do everything on topics with their prefix, such as `alice.`, and `mon` may
/// describe the cluster. `guest` has no ACL. Only `alice` has a SCRAM password; the others are PLAIN users.
pub(crate) struct SecuredNode {
    pub(crate) cluster: Cluster,
    server: Option<sql::Server>,
    users: Arc<AuditedUsers>,
    sql_properties: Vec<(String, String)>,
    address: String,
    /// From the next restart on.
    pub(crate) serves_only_router: bool,
}

/// The cluster's users, with an audit log like a node's.
struct AuditedUsers {
    /// Replaced when the ACLs change, so that none are cached.
    cluster: Mutex<Arc<KafkaUsers>>,
    log: PathBuf,
}

struct Audited(Caller, String, PathBuf);

impl Users for AuditedUsers {
    fn requires_login(&self) -> bool {
        true
    }

    fn authenticate<'a>(&'a self, credentials: &'a Credentials) -> Pending<'a, Login> {
        let cluster = self.cluster.lock().unwrap().clone();
        Box::pin(async move { cluster.authenticate(credentials).await })
    }

    fn authorize<'a>(&'a self, principal: &'a Principal, address: IpAddr) -> Pending<'a, Caller> {
        let cluster = self.cluster.lock().unwrap().clone();
        Box::pin(async move {
            let caller = cluster.authorize(principal, address).await?;
            Ok(Caller::new(Audited(caller, principal.to_string(), self.log.clone())))
        })
    }
}

impl Permissions for Audited {
    fn allows(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        self.0.allows(operation, kind, name)
    }

    fn record_denial(&self, _: Operation, _: ResourceType, _: &str) {}

    fn record_change(&self, request: &str, status: u16) {
        let event = json!({"principal": self.1, "api": request, "status": status}).to_string() + "\n";
        std::fs::File::options()
            .create(true)
            .append(true)
            .open(&self.2)
            .unwrap()
            .write_all(event.as_bytes())
            .unwrap();
    }
}

fn is_beside_node() -> bool {
    std::env::var_os("SQL_BESIDE_NODE").is_some()
}

fn client_of(node: &Cluster) -> Secured {
    let mut client = Secured::from(ClientOptions::new(node.servers()));
    let login = format!("{PLAIN} username=admin password={PASSWORD};");
    for (name, value) in
        [("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", &login)]
    {
        client.set(name, value).unwrap();
    }
    client
}

fn users_of(node: &Cluster) -> Arc<KafkaUsers> {
    Arc::new(KafkaUsers::new(&client_of(node), &Settings::default()).unwrap())
}

impl SecuredNode {
    /// `more` has properties of the SQL server, one per line.
    pub(crate) async fn start(more: &str) -> Option<Self> {
        testkit::ottla_binary()?;
        let mut cluster = Cluster::combined(1);
        let address = cluster.named_address("sql");
        let log = cluster.path("audit");
        let sql_properties = format!(
            "ksql.streams.auto.offset.reset=earliest\nksql.streams.processing.guarantee=exactly_once_v2\n\
             ksql.streams.session.timeout.ms=6000\n{more}"
        );
        let users = ["admin", "bob", "mon", "guest"].map(|user| format!("user_{user}={PASSWORD}")).join(" ");
        let login = format!("plain.sasl.jaas.config={PLAIN} username=admin password={PASSWORD} {users};");
        let mut node_properties = format!(
            "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n\
             inter.broker.listener.name=PLAINTEXT\nsasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256\n\
             sasl.mechanism.inter.broker.protocol=PLAIN\nsasl.mechanism.controller.protocol=PLAIN\n\
             listener.name.plaintext.{login}\nlistener.name.controller.{login}\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:admin\n"
        );
        if is_beside_node() {
            cluster = cluster.with_services(&["registry", "sql"]);
            node_properties += &format!("ottla.audit.log.file={}\n", log.display());
            node_properties.extend(sql_properties.lines().map(|line| format!("ottla.sql.{line}\n")));
        }
        let cluster = cluster.with(&node_properties).started();
        let users = Arc::new(AuditedUsers { cluster: Mutex::new(users_of(&cluster)), log });
        let pairs = sql_properties.lines().filter_map(|line| line.split_once('='));
        let sql_properties = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let mut node =
            Self { cluster, server: None, users, sql_properties, address, serves_only_router: false };
        for user in ["alice", "bob"] {
            node.allow(user, Operation::All, &format!("{user}.")).await;
        }
        let cluster = (ResourceType::Cluster, security::acl::CLUSTER.to_owned(), PatternType::Literal);
        node.create_acl(acl("mon", Operation::Describe, cluster)).await;
        node.set_password("alice", true).await;
        if !is_beside_node() {
            node.restart().await;
        }
        Some(node)
    }

    /// Starts the SQL server again on its data.
    pub(crate) async fn restart(&mut self) {
        if is_beside_node() {
            self.cluster.kill(1);
            self.cluster.start(&[1]);
            return;
        }
        if let Some(server) = self.server.take() {
            server.close().await;
        }
        let client = self.client();
        let registry = client.security.attach(registry::Options::new(client.options.clone()));
        let mut options = sql::Options::new(client.options.clone());
        options.state_dir = self.cluster.path("ottla-data-sql");
        options.properties =
            client.security.properties().clone().into_iter().chain(self.sql_properties.clone()).collect();
        let server = sql::Server::open(options, registry::SchemaRegistry::open(registry).await.unwrap())
            .await
            .unwrap();
        let access = Access::load(&Settings::default(), Some(self.users.clone()), &client).unwrap();
        self.address = format!("127.0.0.1:{}", free_port());
        let listener = tokio::net::TcpListener::bind(&self.address).await.unwrap();
        if self.serves_only_router {
            tokio::spawn(http_server::serve(listener, server.router(), access));
        } else {
            server.listen(listener, access).await.unwrap();
        }
        self.server = Some(server);
    }

    /// Starts the SQL server again with the login `guest`, which may do anything but write the topics with this prefix.
    pub(crate) async fn restart_without_write(&mut self, prefix: &str) {
        let cluster = (ResourceType::Cluster, security::acl::CLUSTER.to_owned(), PatternType::Literal);
        self.create_acl(acl("guest", Operation::All, cluster)).await;
        for kind in [ResourceType::Topic, ResourceType::Group, ResourceType::TransactionalId] {
            self.create_acl(acl("guest", Operation::All, (kind, "*".to_owned(), PatternType::Literal))).await;
        }
        let topics = (ResourceType::Topic, prefix.to_owned(), PatternType::Prefixed);
        let denial = ("User:guest".to_owned(), "*".to_owned(), Operation::Write, PermissionType::Deny);
        self.create_acl(Acl::new(topics, denial)).await;
        let login = format!("{PLAIN} username=guest password={PASSWORD};");
        self.sql_properties.push(("sasl.jaas.config".to_owned(), login));
        self.restart().await;
    }

    pub(crate) fn client(&self) -> Secured {
        client_of(&self.cluster)
    }

    /// Waits until the broker has applied a change of ACLs.
    async fn expect_acls(&self, holds: impl Fn(&Vec<Acl>) -> bool) {
        let admin = self.admin().await;
        eventually_async(
            "the ACLs have changed",
            async || admin.describe_acls(AclFilter::any()).await.unwrap(),
            holds,
        )
        .await;
        *self.users.cluster.lock().unwrap() = users_of(&self.cluster);
    }

    async fn create_acl(&self, acl: Acl) {
        self.admin().await.create_acls(std::slice::from_ref(&acl)).await.unwrap();
        self.expect_acls(|all| all.contains(&acl)).await;
    }

    pub(crate) async fn admin(&self) -> Admin {
        self.client().admin().await.unwrap()
    }

    /// Allows an operation on the topics with this prefix.
    pub(crate) async fn allow(&self, user: &str, operation: Operation, prefix: &str) {
        let topics = (ResourceType::Topic, prefix.to_owned(), PatternType::Prefixed);
        self.create_acl(acl(user, operation, topics)).await;
    }

    pub(crate) async fn revoke(&self, user: &str, prefix: &str) {
        let mut filter = AclFilter::any();
        (filter.principal, filter.name) = (Some(format!("User:{user}")), Some(prefix.to_owned()));
        assert!(self.admin().await.delete_acls(std::slice::from_ref(&filter)).await.unwrap() > 0);
        self.expect_acls(|all| all.iter().all(|acl| !filter.matches(acl))).await;
    }

    pub(crate) async fn set_password(&self, user: &str, exists: bool) {
        let (admin, mechanism) = (self.admin().await, ScramMechanism::Sha256);
        match exists {
            true => admin.set_scram_password(user, mechanism, PASSWORD, 4096).await.unwrap(),
            false => admin.delete_scram_password(user, mechanism).await.unwrap(),
        }
    }

    /// Appends an entry to the command topic, as another server would.
    pub(crate) async fn store(&self, entry: Json) {
        let topic = sql::Options::new(ClientOptions::new("")).command_topic();
        let record = client::Record::new(topic).key("stored").value(entry.to_string());
        self.client().producer().build().await.unwrap().send(record).await.unwrap().await.unwrap();
    }

    /// Returns when the response begins.
    pub(crate) async fn request(&self, user: &str, path: &str, body: String) -> http_server::Response {
        let send = async || {
            let request = http_server::client().post(format!("http://{}{path}", self.address));
            request.basic_auth(user, Some(PASSWORD)).body(body.clone()).send().await
        };
        let is_served = |response: &Result<http_server::Response, _>| {
            response.as_ref().is_ok_and(|response| response.status() != 503)
        };
        eventually_async("the SQL service responds", send, is_served).await.unwrap()
    }

    pub(crate) async fn get(&self, user: &str, path: &str) -> String {
        let request = http_server::client().get(format!("http://{}{path}", self.address));
        request.basic_auth(user, Some(PASSWORD)).send().await.unwrap().text().await.unwrap()
    }

    pub(crate) async fn post(&self, user: &str, path: &str, body: String) -> (u16, String) {
        let response = self.request(user, path, body).await;
        (response.status().as_u16(), response.text().await.unwrap())
    }

    pub(crate) async fn sql(&self, user: &str, sql: &str) -> (u16, String) {
        let path = if sql.starts_with("SELECT") || sql.starts_with("PRINT") { "/query" } else { "/ksql" };
        self.post(user, path, json!({"ksql": sql}).to_string()).await
    }

    /// Returns the last response of a request that must succeed.
    pub(crate) async fn execute(&self, user: &str, sql: &str) -> Json {
        let (status, response) = self.sql(user, sql).await;
        assert_eq!(status, 200, "{user}: {sql}: {response}");
        serde_json::from_str::<Vec<Json>>(&response).unwrap().pop().unwrap_or_default()
    }

    pub(crate) async fn expect_refusal(&self, user: &str, sql: &str, status: u16, message: &str) {
        let response = self.sql(user, sql).await;
        let body: Json = serde_json::from_str(&response.1).unwrap();
        let is_refused =
            response.0 == status && body["message"].as_str().is_some_and(|text| text.contains(message));
        assert!(is_refused, "{user}: {sql}: {response:?}");
    }

    pub(crate) async fn rows(&self, sql: &str) -> Vec<Json> {
        let lines: Json = serde_json::from_str(&self.sql("admin", sql).await.1).unwrap();
        lines
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|line| line["row"].get("columns").cloned())
            .collect()
    }

    pub(crate) async fn expect_rows(&self, sql: &str, rows: &[Json]) {
        eventually_async(
            &format!("{sql} returns {rows:?}"),
            async || self.rows(sql).await,
            |found| found == rows,
        )
        .await;
    }

    /// Waits until the description of a query satisfies a condition, and returns it.
    pub(crate) async fn explain_until(&self, id: &str, holds: impl Fn(&Json) -> bool) -> Json {
        let explain = async || {
            let response = self.sql("admin", &format!("EXPLAIN `{id}`;")).await.1;
            serde_json::from_str::<Json>(&response).unwrap()[0]["queryDescription"].clone()
        };
        eventually_async(&format!("{id} has the expected status"), explain, holds).await
    }

    pub(crate) async fn expect_paused(&self, id: &str, reason: &str) {
        let has_reason =
            |query: &Json| query["pauseReason"].as_str().is_some_and(|text| text.contains(reason));
        self.explain_until(id, |query| query["state"] == "PAUSED" && has_reason(query)).await;
    }
}

fn acl(user: &str, operation: Operation, resource: (ResourceType, String, PatternType)) -> Acl {
    Acl::new(resource, (format!("User:{user}"), "*".to_owned(), operation, PermissionType::Allow))
}

/// The statement that declares a stream with the columns K and V on a new topic.
pub(crate) fn stream(name: &str, topic: &str) -> String {
    format!(
        "CREATE STREAM {name} (k STRING KEY, v STRING) WITH (kafka_topic='{topic}', value_format='JSON', partitions=2);"
    )
}
