//! Why the variables and mounted files of a container do not configure a node, or its volumes cannot be formatted.

use std::io;
use std::path::PathBuf;

use base::config::ConfigError;

use super::bitnami::INITIAL_CONTROLLERS;
use super::topics::VARIABLE as CREATE_TOPICS;

/// A variable or a mounted file is invalid.
#[derive(Debug, thiserror::Error)]
pub enum EnvironmentError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("{variable}: cannot read {path}: {source}")]
    UnreadableFile { variable: String, path: String, source: io::Error },
    #[error("cannot read {path}: {source}")]
    UnreadableProperties { path: String, source: io::Error },
    #[error("{path}: {source}")]
    InvalidProperties { path: String, source: ConfigError },
    #[error("{path}: {source}")]
    InvalidJaas { path: String, source: security::Error },
    #[error("{0} is not valid UTF-8; save the file that sets it as UTF-8")]
    NotUnicode(String),
    #[error("{0} has no KafkaServer section")]
    NoJaasSection(String),
    #[error("{name}={id} and {other_name}={other_id} differ; remove one of them")]
    TwoClusterIds { name: &'static str, id: String, other_name: &'static str, other_id: String },
    #[error("{name} is not supported: Ottla runs no commands; set {variable}")]
    Command { name: String, variable: String },
    #[error("{CREATE_TOPICS}: '{0}' is not NAME:PARTITIONS:REPLICAS[:CLEANUP_POLICY]")]
    InvalidTopic(String),
    #[error("{INITIAL_CONTROLLERS}: '{0}' is not ID@HOST:PORT:DIRECTORY_ID")]
    InvalidController(String),
    #[error("KAFKA_TLS_TYPE is {0}; expected JKS or PEM")]
    InvalidTlsType(String),
    #[error("a listener uses TLS, but {0} is not mounted in /bitnami/kafka/config/certs")]
    MissingCertificate(String),
    #[error("KAFKA_CLIENT_USERS has {users} entries, but KAFKA_CLIENT_PASSWORDS has {passwords}")]
    PasswordCount { users: usize, passwords: usize },
    #[error(
        "this configuration is for a ZooKeeper cluster of several brokers ({evidence}). Ottla does not use ZooKeeper, \
         so each broker would become a separate cluster. To convert it, on every broker:
  1. remove zookeeper.connect (KAFKA_ZOOKEEPER_CONNECT)
  2. set process.roles=broker,controller (KAFKA_PROCESS_ROLES) and controller.listener.names=CONTROLLER
  3. add CONTROLLER://:9093, or another free port, to listeners, and CONTROLLER:PLAINTEXT to listener.security.protocol.map
  4. set controller.quorum.voters=1@HOST1:9093,2@HOST2:9093,3@HOST3:9093 (KAFKA_CONTROLLER_QUORUM_VOTERS) with the brokers' ids
  5. use empty log directories and one cluster id: set CLUSTER_ID, or with a file run `ottla storage format`
If this is the only broker, do step 1 only, and use replication factors of 1."
    )]
    ZooKeeperCluster { evidence: String },
}

/// The log directories are not this cluster's, and cannot be formatted for it.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    #[error(
        "{variable} is {wanted}, but {path} belongs to the cluster {stored}. Set {variable}={stored} or use an empty \
         volume. No data was changed."
    )]
    OtherCluster { variable: &'static str, wanted: String, stored: String, path: PathBuf },
    #[error("the log directory {path} cannot be used: {file} is a file")]
    NotDirectory { path: PathBuf, file: PathBuf },
    #[error(
        "the log directory {path} is not writable: {source}. Give user {user} write access to {existing}, or set \
         KAFKA_LOG_DIRS."
    )]
    NotWritable { path: PathBuf, existing: PathBuf, user: u32, source: io::Error },
    #[error(
        "{path} contains {name} but no meta.properties, so it is not formatted. Use an empty directory, or restore \
         meta.properties. No data was changed."
    )]
    NotEmpty { path: PathBuf, name: String },
    #[error("{INITIAL_CONTROLLERS} and controller.quorum.voters cannot both be set")]
    TwoVoterLists,
    #[error(
        "controller.quorum.bootstrap.servers names other controllers, so the first voters are unknown. For a new cluster, \
         set KAFKA_CONTROLLER_QUORUM_VOTERS or {INITIAL_CONTROLLERS}. To join a running one, set \
         KAFKA_CONTROLLER_QUORUM_AUTO_JOIN_ENABLE=true."
    )]
    UnknownVoters,
    #[error(transparent)]
    Write(#[from] metadata::Error),
}
