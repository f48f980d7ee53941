//! The pure security logic, against Apache Kafka's authorizer and against files that OpenSSL and keytool write.
#![allow(missing_docs, unreachable_pub, clippy::disallowed_methods)]

mod acls;
mod kerberos;
mod sasl;
mod settings;
mod tls;

use std::path::PathBuf;

use security::{Environment, Settings};

/// Files below a directory, and `KAFKA_OPTS` that name its file `jaas`.
struct Directory(PathBuf);

impl Environment for Directory {
    fn read(&self, path: &str) -> std::io::Result<Vec<u8>> {
        std::fs::read(self.0.join(path))
    }

    fn variable(&self, name: &str) -> Option<String> {
        (name == "KAFKA_OPTS" && self.0.join("jaas").exists())
            .then(|| "-Xmx1g -Djava.security.auth.login.config=jaas -Dword=expanded".to_owned())
    }
}

const NOWHERE: &Directory = &Directory(PathBuf::new());

fn settings(text: &str) -> Settings {
    Settings::new(base::config::properties::parse(text).unwrap())
}

#[track_caller]
fn assert_fails<T>(result: Result<T, impl ToString>, expected: &str) {
    let message = result.err().unwrap_or_else(|| panic!("no error with {expected:?}")).to_string();
    assert!(message.contains(expected) && !message.contains("hunter2"), "{message}");
}
