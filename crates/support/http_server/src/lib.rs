//! The HTTP server and the HTTP client of all services.
//!
//! This crate is separate from `service_runtime`, so that `streams` does not depend on the rest of that crate, such as
//! the object stores.
//!
//! Read `listener_security` first: an [`Access`] holds a service's listeners and their rules. `server` then serves
//! them, and passes each request through `cors_and_host_check`, `authentication` and `authorization`. `request_body`
//! bounds the memory of bodies, and `revocation` ends streams whose login no longer holds.

mod authentication;
mod authorization;
mod cors_and_host_check;
mod identity;
mod kafka_users;
mod listener;
mod listener_security;
mod request_body;
mod revocation;
mod server;
mod trailing_slash;

pub use authentication::{Credentials, Pending, Users};
pub use authorization::{Caller, Denied, Permissions};
pub use identity::Identity;
pub use kafka_users::KafkaUsers;
pub use listener_security::Access;
pub use net::http::{
    client, client_for, client_with, describe, encode_segment, proxied_client_for, read_body, system_roots,
};
#[doc(hidden)]
pub use net::loopback::Acceptor;
pub use net::transport::{LoginBudget, Transport};
pub use request_body::{
    BodyError, RequestBody, Reservation, Upload, budget_json_body, buffer_body, check_json_values,
};
pub use reqwest::{Client, Method, RequestBuilder, Response, StatusCode, Url, header};
pub use revocation::abort_when;
pub use security::Settings;
pub use security::acl::{Operation, ResourceType};
#[doc(hidden)]
pub use server::sessions_max;
pub use server::{ChangedNothing, bind, error, serve};
pub use trailing_slash::ignore_trailing_slash;
