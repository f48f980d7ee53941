//! Secured nodes as real processes, set up by `ottla security init`.

mod authorization;
mod http;
mod https;
mod logins;
mod quotas;
mod signing_keys;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use protocol::api::ApiKey;
use protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use protocol::messages::sasl_authenticate_response::SaslAuthenticateResponse;
use protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use protocol::messages::sasl_handshake_response::SaslHandshakeResponse;
use testkit::{eventually, free_port};

use crate::wire::Connection;

const TIMEOUT: Duration = Duration::from_secs(60);
const PASSWORD: &str = "hunter2";
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// A directory with a node that has the PLAIN users admin, alice and guest; the file `USER` has each one's client settings.
struct Site {
    directory: tempfile::TempDir,
    processes: Vec<Child>,
    /// SASL_SSL.
    client: String,
    /// SASL_PLAINTEXT, as is the controller's listener.
    raw: String,
    controller: String,
    metrics: String,
}

impl Site {
    fn prepare(more: &str) -> Self {
        let [client, internal, raw, controller, metrics] = [(); 5].map(|()| address());
        let users = ["client", "raw", "controller"].map(|name| format!("listener.name.{name}.plain.sasl.jaas.config={PLAIN} username=admin password={PASSWORD} user_admin={PASSWORD} user_alice={PASSWORD} user_guest={PASSWORD};\n")).concat();
        let listeners =
            format!("CLIENT://{client},INTERNAL://{internal},RAW://{raw},CONTROLLER://{controller}");
        let own = format!(
            "listeners={listeners}\nadvertised.listeners={listeners}\ncontroller.quorum.voters=1@{controller}\n\
             listener.security.protocol.map=CLIENT:SASL_SSL,INTERNAL:SSL,RAW:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n\
             sasl.mechanism.controller.protocol=PLAIN\nottla.http.address={metrics}\ngroup.initial.rebalance.delay.ms=0\n\
             offsets.topic.num.partitions=3\ntransaction.state.log.num.partitions=3\n{users}{more}\n"
        );
        let site = Self {
            directory: tempfile::tempdir().unwrap(),
            processes: Vec::new(),
            client,
            raw,
            controller,
            metrics,
        };
        site.sh("ottla security init --dir keys");
        site.write("server.properties", &(site.read("keys/node-1.properties") + &own));
        for user in ["admin", "alice", "guest"] {
            site.add_client(user, "PLAIN", &format!("username={user} password={PASSWORD}"));
        }
        site
    }

    fn start(more: &str) -> Self {
        let mut site = Self::prepare(more);
        site.spawn("ottla server server.properties");
        site.wait_for_log("serving");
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

    fn spawn(&mut self, line: &str) {
        self.processes
            .push(shell(self.directory.path(), &format!("exec env {line} >>log 2>&1")).spawn().unwrap());
    }

    /// In the line, `@USER` stands for that user's client file. An error has both streams.
    fn try_sh(&self, line: &str) -> Result<String, String> {
        let output =
            shell(self.directory.path(), &line.replace(" @", " --command-config ")).output().unwrap();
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

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).unwrap();
    }

    fn wait_for_log(&self, text: &str) {
        eventually(
            &format!("the node logs '{text}'"),
            TIMEOUT,
            || self.read("log"),
            |log| log.contains(text),
        );
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill().and_then(|()| process.wait());
        }
        if std::thread::panicking() {
            self.read("log").lines().rev().take(8).for_each(|line| eprintln!("{line}"));
        }
    }
}

fn address() -> String {
    format!("127.0.0.1:{}", free_port())
}

fn shell(directory: &Path, script: &str) -> Command {
    let path = format!(
        "{}:{}",
        Path::new(env!("CARGO_BIN_EXE_ottla")).parent().unwrap().display(),
        std::env::var("PATH").unwrap()
    );
    let mut command = Command::new("bash");
    command
        .args(["-eo", "pipefail", "-c", script])
        .current_dir(directory)
        .env("PATH", path)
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
