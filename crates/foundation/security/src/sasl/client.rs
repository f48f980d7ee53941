//! The client side of a SASL exchange.

use std::sync::Arc;

#[cfg(feature = "kerberos")]
use base::time::Now;

use super::oauth::TokenSource;
use super::{JAAS_CONFIG, Mechanism, scram};
use crate::jaas::{Module, quote};
#[cfg(feature = "kerberos")]
use crate::kerberos::{Context, Initiator, Ticket};
use crate::{Environment, Result, Settings, misconfigured, rejected, secrets_match};

/// What a client logs in with.
#[non_exhaustive]
pub enum ClientCredentials {
    /// The whole PLAIN message.
    Plain(String),
    /// A SCRAM password or delegation token.
    Scram(Arc<scram::Password>),
    /// A source of OAuth tokens.
    OAuthBearer(TokenSource),
    /// A keytab or ticket cache.
    #[cfg(feature = "kerberos")]
    Gssapi(Initiator),
}

impl ClientCredentials {
    /// Reads the settings of a client, in Java's or librdkafka's names.
    pub fn load(settings: &Settings, environment: &dyn Environment) -> Result<Self> {
        // `sasl.mechanisms` is librdkafka's name for the setting. GSSAPI is Kafka's default.
        let mechanism = Mechanism::parse(
            settings.get("sasl.mechanism").or(settings.get("sasl.mechanisms")).unwrap_or("GSSAPI"),
        )?;

        // librdkafka's settings stand in for the options of a JAAS entry, unless `sasl.jaas.config` is set.
        let aliases = [
            ("username", "sasl.username"),
            ("password", "sasl.password"),
            ("keyTab", "sasl.kerberos.keytab"),
            ("principal", "sasl.kerberos.principal"),
        ];
        let options = aliases
            .into_iter()
            .filter_map(|(option, name)| Some((option.to_owned(), settings.get(name)?.to_owned())));
        let from_aliases = Module { class: mechanism.login_module().to_owned(), options: options.collect() };
        let module = if from_aliases.options.is_empty() || settings.get(JAAS_CONFIG).is_some() {
            mechanism.module(settings, &["KafkaClient"], environment)?
        } else {
            Some(from_aliases)
        };

        let missing = || {
            misconfigured(format!(
                "sasl.mechanism={} needs {JAAS_CONFIG} with {}",
                mechanism.name(),
                mechanism.login_module()
            ))
        };
        Self::new(mechanism, settings, module.ok_or_else(missing), environment)
    }

    /// Reads the credentials with which a node logs in to `listener` of other nodes.
    pub fn of_node(
        node: &Settings,
        listener: &str,
        mechanism: Mechanism,
        environment: &dyn Environment,
    ) -> Result<Self> {
        let (settings, module) = mechanism.on_listener(node, listener, environment)?;
        Self::new(mechanism, &settings, module, environment)
    }

    /// Returns the credentials of [`Self::of_node`] as the settings of a client.
    pub fn settings_of_node(
        node: &Settings,
        listener: &str,
        mechanism: Mechanism,
        environment: &dyn Environment,
    ) -> Result<Settings> {
        let (mut settings, module) = mechanism.on_listener(node, listener, environment)?;
        settings.set("sasl.mechanism", mechanism.name());
        if let Ok(module) = module {
            let options = module.options.iter().filter(|(name, _)| !name.starts_with("user_"));
            let options: String = options.map(|(name, value)| format!(" {name}={}", quote(value))).collect();
            settings.set(JAAS_CONFIG, &format!("{} required{options};", module.class));
        }
        Ok(settings)
    }

    /// Builds the credentials of `mechanism`. `module` is the JAAS entry, or the error to report for its absence. Only
    /// OAUTHBEARER works without an entry.
    fn new(
        mechanism: Mechanism,
        settings: &Settings,
        module: Result<Module>,
        environment: &dyn Environment,
    ) -> Result<Self> {
        // These fail if a callback handler is a Java class whose behaviour is not built in.
        super::classes::CLIENT_HANDLER.check(settings)?;
        super::classes::LOGIN_HANDLER.check(settings)?;

        Ok(match (mechanism, module) {
            (Mechanism::OAuthBearer, module) => Self::OAuthBearer(TokenSource::new(settings, module.ok())?),
            #[cfg(not(feature = "kerberos"))]
            (Mechanism::Gssapi, _) => {
                let _ = environment;
                return Err(crate::Error::missing_feature("sasl.mechanism=GSSAPI", "kerberos"));
            }
            (_, Err(missing)) => return Err(missing),
            (Mechanism::Plain, Ok(module)) => {
                // PLAIN's message is an empty authorization id, the user and the password, separated by NUL.
                Self::Plain(format!("\0{}\0{}", module.required("username")?, module.required("password")?))
            }
            (Mechanism::Scram(hash), Ok(module)) => Self::Scram(scram::Password::new(
                hash,
                module.required("username")?,
                module.required("password")?,
                module.is_true("tokenauth"),
            )),
            #[cfg(feature = "kerberos")]
            (Mechanism::Gssapi, Ok(module)) => Self::Gssapi(Initiator::load(settings, &module, environment)?),
        })
    }

    /// Returns the mechanism that these credentials are for.
    pub fn mechanism(&self) -> Mechanism {
        match self {
            Self::Plain(_) => Mechanism::Plain,
            Self::Scram(password) => Mechanism::Scram(password.hash),
            Self::OAuthBearer(_) => Mechanism::OAuthBearer,
            #[cfg(feature = "kerberos")]
            Self::Gssapi(_) => Mechanism::Gssapi,
        }
    }
}

/// One login in progress. Each constructor also returns the first message.
pub struct ClientExchange(State);

/// What the client expects from the server next.
enum State {
    /// The SCRAM challenge. The text is the client's first message.
    ScramChallenge(Arc<scram::Password>, String),
    /// The server's SCRAM signature, which must be this text.
    ScramSignature(String),
    /// The verdict on an OAuth token: an empty message if it was accepted.
    TokenVerdict,
    /// The failure that follows a rejected token.
    BadToken,
    /// The server's offer of GSSAPI security layers.
    #[cfg(feature = "kerberos")]
    GssLayer(Context),
    /// Any successful response.
    Confirmation,
}

impl ClientExchange {
    /// Starts PLAIN.
    pub fn plain(message: &str) -> (Self, Vec<u8>) {
        (Self(State::Confirmation), message.into())
    }

    /// Starts SCRAM.
    pub fn scram(password: &Arc<scram::Password>) -> (Self, Vec<u8>) {
        let first = password.first();
        (Self(State::ScramChallenge(password.clone(), first.clone())), format!("n,,{first}").into_bytes())
    }

    /// Starts OAUTHBEARER.
    pub fn bearer(source: &TokenSource, token: &str) -> (Self, Vec<u8>) {
        (Self(State::TokenVerdict), source.message(token).into_bytes())
    }

    /// Starts GSSAPI.
    #[cfg(feature = "kerberos")]
    pub fn kerberos(ticket: &Ticket, now: Now) -> Result<(Self, Vec<u8>)> {
        Context::initiate(ticket, now).map(|(context, message)| (Self(State::GssLayer(context)), message))
    }

    /// Takes the server's response and returns the next message, or `None` when the login is complete.
    pub fn step(&mut self, response: &[u8]) -> Result<Option<Vec<u8>>> {
        let (message, next) = match &self.0 {
            State::ScramChallenge(password, first) => {
                let (proof, expected) = password.prove(first, &String::from_utf8_lossy(response))?;
                (proof.into_bytes(), State::ScramSignature(expected))
            }
            State::ScramSignature(expected) if !secrets_match(expected.as_bytes(), response) => {
                return Err(rejected("the server could not prove that it knows the SCRAM credential"));
            }
            State::TokenVerdict if !response.is_empty() => (vec![1], State::BadToken),
            State::BadToken => return Err(rejected("the server rejected the token")),
            #[cfg(feature = "kerberos")]
            State::GssLayer(context) => (
                context.check_no_layer(response).and_then(|()| context.offer_no_layer())?,
                State::Confirmation,
            ),
            State::ScramSignature(_) | State::TokenVerdict | State::Confirmation => return Ok(None),
        };
        self.0 = next;
        Ok(Some(message))
    }
}
