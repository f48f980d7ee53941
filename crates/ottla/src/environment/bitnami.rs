//! The variables and mounted files with which the Bitnami image configures TLS and SASL.

use base::config::{Properties, SecurityProtocol};
use security::jaas::{self, quote};
use security::sasl::scram::Hash;

use super::storage::ScramUser;
use super::variables::Variables;
use super::{EnvironmentError, Files, list, listeners, set_default};

pub(super) const PREFIX: &str = "KAFKA_CFG_";
pub(super) const INITIAL_CONTROLLERS: &str = "KAFKA_INITIAL_CONTROLLERS";
const DEFAULT_PASSWORD: &str = "bitnami";
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

/// Bitnami's variables that are not configs. Each can also be given as a file, with the suffix `_FILE`.
pub(super) const VARIABLES: [&str; 14] = [
    "KAFKA_CERTIFICATE_PASSWORD",
    "KAFKA_CLIENT_LISTENER_NAME",
    "KAFKA_CLIENT_PASSWORDS",
    "KAFKA_CLIENT_USERS",
    "KAFKA_CONTROLLER_PASSWORD",
    "KAFKA_CONTROLLER_USER",
    "KAFKA_ENABLE_KRAFT",
    "KAFKA_INTER_BROKER_PASSWORD",
    "KAFKA_INTER_BROKER_USER",
    "KAFKA_KRAFT_CLUSTER_ID",
    "KAFKA_MOUNTED_CONF_DIR",
    "KAFKA_TLS_CLIENT_AUTH",
    "KAFKA_TLS_TRUSTSTORE_FILE",
    "KAFKA_TLS_TYPE",
];

/// Whether a variable is one of Bitnami's that is not a config.
pub(super) fn is_variable(name: &str) -> bool {
    name == INITIAL_CONTROLLERS
        || VARIABLES.contains(&name)
        || name.strip_suffix("_FILE").is_some_and(|name| VARIABLES.contains(&name))
        || name.starts_with("KAFKA_TLS_") && name.ends_with("_CLIENT_AUTH")
}

/// Whether the environment was written for Bitnami's image.
pub(super) fn is_used(variables: &Variables) -> bool {
    // A stray KAFKA_CFG_ variable in a file for another image is not enough.
    let has = |name: &str| variables.get(name).is_some();
    let is_apache = has("KAFKA_PROCESS_ROLES") || has("KAFKA_ADVERTISED_LISTENERS");
    has("KAFKA_CFG_LISTENERS")
        || has("KAFKA_CFG_ADVERTISED_LISTENERS")
        || has("KAFKA_CFG_ZOOKEEPER_CONNECT")
        || has("KAFKA_CLIENT_USERS")
        || has("KAFKA_INTER_BROKER_PASSWORD")
        || has("KAFKA_TLS_TYPE")
        || has("KAFKA_CERTIFICATE_PASSWORD")
        || has("ALLOW_PLAINTEXT_LISTENER")
        || !is_apache && variables.names().any(|name| name.starts_with(PREFIX))
}

/// Replaces each variable by the contents of the file that its `_FILE` variant names.
pub(super) fn read_file_variables(
    variables: &mut Variables,
    files: &dyn Files,
) -> Result<(), EnvironmentError> {
    for name in VARIABLES {
        let file_variable = format!("{name}_FILE");
        if let Some(path) = variables.get(&file_variable) {
            let value = files.text(&file_variable, path)?;
            variables.set(name, value);
        }
    }
    Ok(())
}

/// Returns the path of a file in one of the two directories in which users mount configuration.
pub(super) fn mounted_file(variables: &Variables, name: &str, files: &dyn Files) -> Option<String> {
    let mounted = variables.get("KAFKA_MOUNTED_CONF_DIR").unwrap_or("/bitnami/kafka/config");
    let paths = [mounted, "/opt/bitnami/kafka/config"].map(|directory| format!("{directory}/{name}"));
    paths.into_iter().find(|path| files.exists(path))
}

/// Points the `ssl.*` configs at the mounted certificates.
pub(super) fn add_tls(
    variables: &Variables,
    given: &mut Properties,
    files: &dyn Files,
) -> Result<(), EnvironmentError> {
    let tls_listeners = listeners::with_protocol(given, SecurityProtocol::has_tls);
    if tls_listeners.is_empty() {
        return Ok(());
    }

    let kind = variables.get("KAFKA_TLS_TYPE").unwrap_or("JKS").to_lowercase();
    if kind != "jks" && kind != "pem" {
        return Err(EnvironmentError::InvalidTlsType(kind));
    }
    let find = |name: &str| {
        mounted_file(variables, &format!("certs/{name}"), files)
            .ok_or_else(|| EnvironmentError::MissingCertificate(name.to_owned()))
    };

    // The mounted stores are used only if the user has configured none. `ends_with` also finds the configs of a single
    // listener.
    if !given.keys().any(|key| key.ends_with("ssl.keystore.location") || key.ends_with("ssl.keystore.key")) {
        let keystore = find(&format!("kafka.keystore.{kind}"))?;
        if kind == "pem" {
            let key = files.text("KAFKA_TLS_TYPE=PEM", &find("kafka.keystore.key")?)?;
            set_default(given, "ssl.keystore.type", "PEM");
            set_default(given, "ssl.keystore.key", &key);
            set_default(
                given,
                "ssl.keystore.certificate.chain",
                &files.text("KAFKA_TLS_TYPE=PEM", &keystore)?,
            );
        } else {
            set_default(given, "ssl.keystore.location", &keystore);
        }
    }

    if !given
        .keys()
        .any(|key| key.ends_with("truststore.location") || key.ends_with("truststore.certificates"))
    {
        let truststore = match variables.get("KAFKA_TLS_TRUSTSTORE_FILE") {
            Some(path) => path.to_owned(),
            None => find(&format!("kafka.truststore.{kind}"))?,
        };
        set_default(given, "ssl.truststore.location", &truststore);
    }

    if let Some(password) = variables.get("KAFKA_CERTIFICATE_PASSWORD") {
        set_default(given, "ssl.key.password", password);

        // PEM stores have no password of their own. Only the private key can have one.
        if kind == "jks" {
            set_default(given, "ssl.keystore.password", password);
            set_default(given, "ssl.truststore.password", password);
        }
    }

    // A TLS listener without SASL makes client certificates required by default.
    let without_sasl = listeners::with_protocol(given, |protocol| protocol == SecurityProtocol::Ssl);
    let default = (!without_sasl.is_empty()).then_some("required");
    if let Some(mode) = variables.get("KAFKA_TLS_CLIENT_AUTH").or(default) {
        set_default(given, "ssl.client.auth", mode);
    }
    for name in tls_listeners {
        if let Some(mode) = variables.get(&format!("KAFKA_TLS_{name}_CLIENT_AUTH")) {
            set_default(given, &format!("listener.name.{}.ssl.client.auth", name.to_lowercase()), mode);
        }
    }
    Ok(())
}

/// Writes a JAAS entry for each mechanism of each SASL listener that has none, and returns the SCRAM users to create.
pub(super) fn add_sasl(
    variables: &Variables,
    given: &mut Properties,
    files: &dyn Files,
    warnings: &mut Vec<String>,
) -> Result<Vec<ScramUser>, EnvironmentError> {
    let sasl_listeners = listeners::with_protocol(given, SecurityProtocol::has_sasl);
    let has_own_jaas_file =
        variables.get("KAFKA_OPTS").is_some_and(|options| options.contains(jaas::FILE_PROPERTY));
    if sasl_listeners.is_empty() {
        return Ok(Vec::new());
    }

    set_default(given, "sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
    let jaas_file = mounted_file(variables, "kafka_jaas.conf", files);
    let has_clients = variables.get("KAFKA_CLIENT_USERS").is_some();
    let mut scram_users = Vec::new();
    for listener in sasl_listeners {
        let prefix = format!("listener.name.{}", listener.to_lowercase());

        // The role says who connects to the listener: clients, other brokers, or the nodes to a controller.
        let role = Role::of(&listener, given);
        for mechanism in mechanisms(given, &prefix, role) {
            let key = format!("{prefix}.{}.sasl.jaas.config", mechanism.to_lowercase());

            // Only a SCRAM mechanism has a hash, so below `hash.is_none()` means PLAIN. Other mechanisms are left to
            // the user.
            let hash = Hash::from_name(&mechanism);
            if hash.is_none() && mechanism != "PLAIN" {
                continue;
            }

            let module = if hash.is_some() { SCRAM_MODULE } else { PLAIN_MODULE };

            // A JAAS file that `KAFKA_OPTS` names takes precedence over the mounted one.
            if let Some(path) = jaas_file.as_ref().filter(|_| !has_own_jaas_file) {
                set_default(given, &key, &mounted_entry(path, &listener, module, files)?);
            }
            // Users with their own JAAS entries get no default accounts, unless they ask for accounts with
            // `KAFKA_CLIENT_USERS`.
            if (given.contains_key(&key) || has_own_jaas_file) && !has_clients {
                continue;
            }

            // `own` is the login with which nodes connect to the listener, and `clients` has the logins of
            // applications.
            let (own, clients) = (role.login(variables), role.clients(variables)?);
            // A SCRAM credential is valid on every listener, so the nodes' own login gets a credential only for the
            // mechanism that they use.
            let is_needed = hash.is_none()
                || role.mechanism(given).is_some_and(|used| used.eq_ignore_ascii_case(&mechanism));
            let users: Vec<_> = clients.into_iter().chain(own.clone().filter(|_| is_needed)).collect();
            if hash.is_none() && (given.contains_key(&key) || has_own_jaas_file) {
                warnings.push(format!(
                    "KAFKA_CLIENT_USERS does not apply to PLAIN on {listener}, which has a JAAS entry"
                ));
                continue;
            }

            // PLAIN lists its users in the JAAS entry. SCRAM's users are stored in the metadata instead.
            if !has_own_jaas_file {
                set_default(
                    given,
                    &key,
                    &entry(module, own.as_ref(), if hash.is_some() { &[] } else { &users }),
                );
            }

            for (name, password) in users {
                let variable = match role {
                    Role::Controller => "KAFKA_CONTROLLER_PASSWORD",
                    _ if own == Some((name.clone(), password.clone())) => "KAFKA_INTER_BROKER_PASSWORD",
                    _ => "KAFKA_CLIENT_PASSWORDS",
                };
                let warning =
                    format!("the user {name} has Bitnami's public default password; set {variable}");
                if password == DEFAULT_PASSWORD && !warnings.contains(&warning) {
                    warnings.push(warning);
                }
                scram_users.extend(hash.map(|hash| ScramUser { name, password, hash }));
            }
        }
    }
    Ok(scram_users)
}

/// A user name and a password.
type Login = (String, String);

/// The kind of peer that connects to a listener.
#[derive(Clone, Copy, PartialEq)]
enum Role {
    Client,
    InterBroker,
    Controller,
}

impl Role {
    fn of(listener: &str, given: &Properties) -> Self {
        if listeners::controller_names(given).iter().any(|name| name == listener) {
            Self::Controller
        } else if listeners::inter_broker_name(given) == listener {
            Self::InterBroker
        } else {
            Self::Client
        }
    }

    /// The mechanism with which nodes connect to the listener.
    fn mechanism(self, given: &Properties) -> Option<&String> {
        match self {
            Self::Client => None,
            Self::InterBroker => given.get("sasl.mechanism.inter.broker.protocol"),
            Self::Controller => given.get("sasl.mechanism.controller.protocol"),
        }
    }

    /// The login with which nodes connect to the listener.
    fn login(self, variables: &Variables) -> Option<Login> {
        let (prefix, default) = match self {
            Self::Client => return None,
            Self::InterBroker => ("KAFKA_INTER_BROKER", "user"),
            Self::Controller => ("KAFKA_CONTROLLER", "controller_user"),
        };
        let user = variables.get(&format!("{prefix}_USER")).unwrap_or(default);
        let password = variables.get(&format!("{prefix}_PASSWORD")).unwrap_or(DEFAULT_PASSWORD);
        Some((user.to_owned(), password.to_owned()))
    }

    /// Returns the client logins that the listener accepts.
    fn clients(self, variables: &Variables) -> Result<Vec<Login>, EnvironmentError> {
        if self == Self::Controller {
            return Ok(Vec::new());
        }
        let words = |name: &str, default: &'static str| -> Vec<String> {
            let words = variables.get(name).unwrap_or(default).split([',', ';', ' ', '\r', '\n']);
            words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
        };
        let users = words("KAFKA_CLIENT_USERS", "user");
        let passwords = words("KAFKA_CLIENT_PASSWORDS", DEFAULT_PASSWORD);
        if users.len() != passwords.len() {
            return Err(EnvironmentError::PasswordCount { users: users.len(), passwords: passwords.len() });
        }
        Ok(users.into_iter().zip(passwords).collect())
    }
}

/// Returns a listener's mechanisms, after choosing the one that nodes use if the user has not.
fn mechanisms(given: &mut Properties, prefix: &str, role: Role) -> Vec<String> {
    let own = format!("{prefix}.sasl.enabled.mechanisms");
    let enabled = |given: &Properties| -> Vec<String> {
        let key = if given.contains_key(&own) { &own } else { "sasl.enabled.mechanisms" };
        list(given, key).into_iter().map(str::to_uppercase).collect()
    };
    let first = enabled(given).into_iter().next().unwrap_or_default();
    match role {
        Role::Client => {}
        Role::InterBroker => set_default(given, "sasl.mechanism.inter.broker.protocol", &first),
        Role::Controller => {
            let mechanism =
                given.entry("sasl.mechanism.controller.protocol".to_owned()).or_insert(first).clone();
            set_default(given, &own, &mechanism);
        }
    }
    enabled(given)
}

/// Renders a JAAS entry with the login that this node uses, and the PLAIN users that it accepts.
fn entry(module: &str, own: Option<&Login>, users: &[Login]) -> String {
    let own = own.into_iter().flat_map(|(name, password)| {
        [("username".to_owned(), name.clone()), ("password".to_owned(), password.clone())]
    });
    render(module, own.chain(users.iter().map(|(name, password)| (format!("user_{name}"), password.clone()))))
}

/// Returns a listener's entry for a login module in a mounted `kafka_jaas.conf`. A module that is not there accepts no PLAIN user.
fn mounted_entry(
    path: &str,
    listener: &str,
    module: &str,
    files: &dyn Files,
) -> Result<String, EnvironmentError> {
    let mut sections = jaas::parse_file(&files.text("JAAS file", path)?)
        .map_err(|source| EnvironmentError::InvalidJaas { path: path.to_owned(), source })?;
    let own = sections.remove(&format!("{}.KafkaServer", listener.to_lowercase()));
    let modules = own.or_else(|| sections.remove("KafkaServer"));
    let modules = modules.ok_or_else(|| EnvironmentError::NoJaasSection(path.to_owned()))?;
    Ok(render(
        module,
        modules.into_iter().filter(|entry| entry.class == module).flat_map(|entry| entry.options),
    ))
}

fn render(module: &str, options: impl Iterator<Item = (String, String)>) -> String {
    let options: Vec<_> =
        options.map(|(name, value)| format!(" {}={}", quote(&name), quote(&value))).collect();
    format!("{module} required{};", options.concat())
}
