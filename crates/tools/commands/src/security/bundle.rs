//! A directory with a CA, node certificates and the client files of an admin user.
//!
//! Invariant: an existing file is never changed, and only its owner can read a file with a secret.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::config::properties;
use base::config::unsupported_security::STANDARD_AUTHORIZER;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use security::jaas::quote;
use security::sasl::Mechanism;
use terminal::failure::{Result, failed};

/// The client file for Java and Ottla.
pub(crate) const ADMIN_FILE: &str = "admin.properties";
const NODE_NAME: &str = "ottla-node";
const DAY: Duration = Duration::from_secs(86_400);
const CA_DAYS: u32 = 3650;
/// The longest validity that Apple's TLS libraries accept.
const NODE_DAYS: u32 = 824;

pub(crate) struct Bundle {
    dir: PathBuf,
}

impl Bundle {
    /// Creates the CA and the admin's files, unless they exist.
    pub(crate) fn create(dir: &Path, bootstrap_servers: &str) -> Result<Self> {
        let dir = std::fs::create_dir_all(dir)
            .and_then(|()| std::path::absolute(dir))
            .or_else(|error| failed(format!("cannot create {}: {error}", dir.display())))?;
        let bundle = Self { dir };
        bundle.file("ca.pem", || {
            let key =
                KeyPair::from_pem(&bundle.file("ca.key", || Ok(KeyPair::generate()?.serialize_pem()))?)?;
            Ok(ca_parameters()?.self_signed(&key)?.pem())
        })?;

        let (password, ca) = (bundle.admin_password()?, bundle.path("ca.pem"));
        let login = format!(
            "{} required username=\"admin\" password={};",
            Mechanism::Plain.login_module(),
            quote(&password)
        );
        let common = [
            ("bootstrap.servers", bootstrap_servers),
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanism", "PLAIN"),
        ];
        let java = [
            ("sasl.jaas.config", login.as_str()),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", &ca),
        ];
        bundle.file(ADMIN_FILE, || Ok(properties::write(common.into_iter().chain(java))))?;

        let librdkafka = [("sasl.username", "admin"), ("sasl.password", &password), ("ssl.ca.location", &ca)];
        bundle.file("admin.librdkafka.conf", || {
            Ok(common
                .into_iter()
                .chain(librdkafka)
                .map(|(name, value)| [name, "=", value, "\n"].concat())
                .collect())
        })?;
        Ok(bundle)
    }

    /// Creates a node's certificate and returns its settings for the listeners CLIENT, INTERNAL and CONTROLLER.
    pub(crate) fn node_settings(&self, id: u16, hosts: &[&str]) -> Result<String> {
        let key_store = format!("node-{id}.pem");
        self.file(&key_store, || self.issue(hosts))?;
        let users = format!(
            "{} required user_admin={};",
            Mechanism::Plain.login_module(),
            quote(&self.admin_password()?)
        );
        Ok(properties::write([
            ("listener.security.protocol.map", "CLIENT:SASL_SSL,INTERNAL:SSL,CONTROLLER:SSL"),
            ("inter.broker.listener.name", "INTERNAL"),
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", &self.path(&key_store)),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", &self.path("ca.pem")),
            ("listener.name.internal.ssl.client.auth", "required"),
            ("listener.name.controller.ssl.client.auth", "required"),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-512,SCRAM-SHA-256,PLAIN"),
            ("listener.name.client.plain.sasl.jaas.config", &users),
            (
                "delegation.token.secret.key",
                self.file("delegation-token.key", || Ok(security::random_text()))?.trim(),
            ),
            ("authorizer.class.name", STANDARD_AUTHORIZER),
            ("super.users", &format!("User:admin;User:CN={NODE_NAME}")),
        ]))
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }

    /// Returns the contents of a file, after creating it if it is missing.
    pub(crate) fn file(&self, name: &str, contents: impl FnOnce() -> Result<String>) -> Result<String> {
        let path = self.dir.join(name);
        if !path.exists() {
            create_file(&path, &contents()?, name != "ca.pem")?;
        }
        terminal::configuration::read_text(self.path(name))
            .or_else(|error| failed(format!("cannot read {}: {error}", path.display())))
    }

    fn admin_password(&self) -> Result<String> {
        Ok(self.file("admin.password", || Ok(security::random_text()))?.trim().to_owned())
    }

    /// Signs a new node certificate for these hosts. Returns the private key and the certificate as PEM.
    fn issue(&self, hosts: &[&str]) -> Result<String> {
        let ca_key = self
            .file("ca.key", || failed(format!("{} is needed to sign a certificate", self.path("ca.key"))))?;
        let (mut node, key) = (parameters(NODE_NAME, hosts, NODE_DAYS)?, KeyPair::generate()?);
        node.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        node.use_authority_key_identifier_extension = true;
        Ok(key.serialize_pem()
            + &node.signed_by(&key, &Issuer::new(ca_parameters()?, KeyPair::from_pem(&ca_key)?))?.pem())
    }
}

pub(crate) fn create_file(path: &Path, contents: &str, is_secret: bool) -> Result<()> {
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(if is_secret { 0o600 } else { 0o666 })
        .open(path);
    file.and_then(|mut file| file.write_all(contents.as_bytes()))
        .or_else(|error| failed(format!("{} cannot be written: {error}", path.display())))
}

fn ca_parameters() -> Result<CertificateParams> {
    let mut ca = parameters("Ottla CA", &[], CA_DAYS)?;
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(ca)
}

fn parameters(name: &str, hosts: &[&str], days: u32) -> Result<CertificateParams> {
    let mut parameters =
        CertificateParams::new(hosts.iter().copied().map(str::to_owned).collect::<Vec<_>>())?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    let now =
        rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis(terminal::time::now_ms().unsigned_abs());
    (parameters.not_before, parameters.not_after) = (now - DAY, now + DAY * days);
    Ok(parameters)
}
