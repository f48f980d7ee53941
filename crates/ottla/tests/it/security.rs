//! Secured nodes as real processes, set up by `ottla security init`.

mod authorization;
mod http;
mod https;
mod logins;
mod quotas;
mod signing_keys;
#[cfg(feature = "services")]
mod validation;

use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::process::{Command, Stdio};

use protocol::api::ApiKey;
use protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use protocol::messages::sasl_authenticate_response::SaslAuthenticateResponse;
use protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use protocol::messages::sasl_handshake_response::SaslHandshakeResponse;
use testkit::{Cluster, Process, free_port};

use crate::wire::Connection;

const PASSWORD: &str = "hunter2";
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// A directory with a node that has the PLAIN users admin, alice and guest; the file `USER` has each one's client settings.
struct Site {
    /// What a test runs beside the node.
    processes: Vec<Process>,
    cluster: Cluster,
    /// SASL_SSL.
    client: String,
    /// SASL_PLAINTEXT, as is the controller's listener.
    raw: String,
    controller: String,
    metrics: String,
}

impl Site {
    fn prepare(more: &str) -> Self {
        let mut cluster = Cluster::secured();
        let client = cluster.address(1);
        let metrics = cluster.http_address(1);
        let controller = cluster.controller_address(1);
        let [internal, raw] = ["internal", "raw"].map(|name| cluster.named_address(name));
        let users = ["client", "raw", "controller"].map(|name| format!("listener.name.{name}.plain.sasl.jaas.config={PLAIN} username=admin password={PASSWORD} user_admin={PASSWORD} user_alice={PASSWORD} user_guest={PASSWORD};\n")).concat();
        let listeners =
            format!("CLIENT://{client},INTERNAL://{internal},RAW://{raw},CONTROLLER://{controller}");
        let own = format!(
            "listeners={listeners}\nadvertised.listeners={listeners}\n\
             listener.security.protocol.map=CLIENT:SASL_SSL,INTERNAL:SSL,RAW:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n\
             sasl.mechanism.controller.protocol=PLAIN\n{users}{more}\n"
        );
        let site =
            Self { cluster: cluster.with(&own), processes: Vec::new(), client, raw, controller, metrics };
        for user in ["admin", "alice", "guest"] {
            site.add_client(user, "PLAIN", &format!("username={user} password={PASSWORD}"));
        }
        site
    }

    fn start(more: &str) -> Self {
        let mut site = Self::prepare(more);
        site.cluster.start(&[1]);
        site
    }

    fn add_client(&self, file: &str, mechanism: &str, options: &str) {
        self.write(
            file,
            &format!(
                "{}bootstrap.servers={}\nsasl.mechanism={mechanism}\nsasl.jaas.config={PLAIN} {options};\n",
                self.read("keys/admin.properties"),
                self.client
            ),
        );
    }

    fn run_beside(&mut self, line: &str) {
        let process = Process::spawn(&mut shell(self.folder.path(), &format!("exec env {line}")));
        self.processes.push(process);
    }

    /// In the line, `@USER` stands for that user's client file. An error has both streams.
    fn try_sh(&self, line: &str) -> Result<String, String> {
        let output = shell(self.folder.path(), &line.replace(" @", " --command-config ")).output().unwrap();
        let [out, errors] =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        if output.status.success() { Ok(out) } else { Err(out + &errors) }
    }

    #[track_caller]
    fn sh(&self, line: &str) -> String {
        self.try_sh(line).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    #[track_caller]
    fn fails(&self, line: &str, expected: &str) {
        let error = self.try_sh(line).expect_err(line);
        assert!(error.contains(expected) && !error.contains(PASSWORD), "{line}: {error}");
    }
}

impl Deref for Site {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Site {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

fn address() -> String {
    format!("127.0.0.1:{}", free_port())
}

fn shell(directory: &Path, script: &str) -> Command {
    let mut command = Command::new("bash");
    command
        .args(["-eo", "pipefail", "-c", script])
        .current_dir(directory)
        .env("PATH", testkit::search_path())
        .env("no_proxy", "*")
        .stdin(Stdio::null());
    command
}

fn authenticate(connection: &mut Connection, user: &str) -> SaslAuthenticateResponse {
    let _: SaslHandshakeResponse = connection
        .ask(ApiKey::SASL_HANDSHAKE, 1, &SaslHandshakeRequest { mechanism: "PLAIN".into() })
        .unwrap();
    connection
        .ask(
            ApiKey::SASL_AUTHENTICATE,
            1,
            &SaslAuthenticateRequest { auth_bytes: format!("\0{user}\0{PASSWORD}").into() },
        )
        .unwrap()
}

fn log_in(address: &str, user: &str) -> Connection {
    let mut connection = Connection::dial(address);
    assert!(authenticate(&mut connection, user).error_code.is_none());
    connection
}
