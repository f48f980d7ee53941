//! The HTTP server and the HTTP client of all services.

mod access;
mod caller;
mod identity;
mod kafka_users;
mod listener;
mod login;
mod origins;
mod revocation;
mod server;

pub use access::Access;
pub use caller::{Caller, Denied, Permissions};
pub use identity::Identity;
pub use kafka_users::KafkaUsers;
pub use login::{Credentials, Pending, Users};
pub use net::http::{client, client_with, describe, encode_segment, read_body, system_roots};
pub use net::transport::{LoginBudget, Transport};
pub use reqwest::{Client, Method, RequestBuilder, Response, StatusCode, Url, header};
pub use security::Settings;
pub use security::acl::{Operation, ResourceType};
pub use server::{bind, serve};

pub(crate) use server::error;

/// Returns a client with the stores of Kafka's `ssl.*` settings.
///
/// # Errors
/// A store that cannot be read.
pub fn client_for(settings: &Settings) -> security::Result<Client> {
    security::tls::client_config(settings, net::system::SYSTEM).map(client_with)
}

/// Like [`client_for`], with all requests going through the HTTP proxy at this URL or `host:port`. An empty user means no login.
///
/// # Errors
/// A store that cannot be read, or an invalid address.
pub fn proxied_client_for(settings: &Settings, proxy: &str, login: (&str, &str)) -> Result<Client, String> {
    let tls =
        security::tls::client_config(settings, net::system::SYSTEM).map_err(|error| error.to_string())?;
    net::http::client_through(tls, proxy, login)
}
