//! The HTTP server and the HTTP client of all services.

mod access;
mod server;

pub use access::Access;
pub use net::http::{client, client_with, describe, encode_segment, read_body, system_roots};
pub use reqwest::{Client, Method, Response, StatusCode, Url, header};
pub use server::{bind, serve};

pub(crate) use server::error;
