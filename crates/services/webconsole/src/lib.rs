//! The web console: pages that are embedded in the binary, and the JSON API that they call.
//!
//! The API is `/api/OPERATION` with parameters as JSON. It is private to the pages and may change with any version.
//!
//! Invariant: each request runs in the [`operations::Session`] of its login, so Kafka's ACLs are the console's only
//! roles.
//!
//! Start with `api`, which maps each operation to its code, and `logins`, which finds a request's user. `params` and
//! `paging` serve the operations; `streamed_responses`, `writes` and `upload` handle records, and `internal_topics`
//! guards changes. `chart_history` samples the charts, and `assets` serves the pages.

mod api;
mod assets;
mod chart_history;
mod internal_topics;
mod logins;
mod paging;
mod params;
mod streamed_responses;
mod upload;
mod writes;

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, header};
use axum::response::Response;
use base::config::Properties;
use operations::{Error, Result, Target, take_flag};

use crate::logins::Logins;

const TOKEN_HEADER: &str = "login.token.header";

/// The security headers of every response. With them, pages load nothing from another origin, and no string can become
/// markup or script.
const HEADERS: [(HeaderName, &str); 3] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
         frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "same-origin"),
];

/// The configuration of a console.
#[derive(Clone)]
pub struct Options {
    target: Target,
    login: bool,
    /// The header in which a reverse proxy passes the user's OAuth token.
    token_header: Option<HeaderName>,
    read_only: bool,
    export: bool,
}

impl Options {
    /// Takes the console's settings out of `properties`.
    ///
    /// # Errors
    /// An invalid value.
    pub fn take(properties: &mut Properties) -> Result<Self> {
        let target = Target::take(properties)?;
        let login = target.take_login(properties)?;
        let token_header =
            properties.remove(TOKEN_HEADER).map(|name| match HeaderName::try_from(name.trim()) {
                Ok(name) if login => Ok(name),
                Ok(_) => Err(Error::invalid(format!("{TOKEN_HEADER} needs logins, and so a SASL listener"))),
                Err(_) => {
                    Err(Error::invalid(format!("{TOKEN_HEADER} must be the name of a header, not '{name}'")))
                }
            });
        Ok(Self {
            login,
            token_header: token_header.transpose()?,
            read_only: take_flag(properties, "read.only")?.unwrap_or(false),
            export: take_flag(properties, "export.enable")?.unwrap_or(true),
            target,
        })
    }
}

struct Console {
    options: Options,
    logins: Arc<Logins>,
}

/// Creates the routes, and spawns background tasks on the current runtime.
pub fn router(options: Options) -> Router {
    let logins = Logins::start(&options);
    Router::new().fallback(handle).with_state(Arc::new(Console { options, logins }))
}

async fn handle(State(console): State<Arc<Console>>, request: Request) -> Response {
    let mut response = match request.uri().path().strip_prefix("/api/").map(str::to_owned) {
        Some(operation) => api::handle(&console, &operation, request).await,
        None => assets::serve(&request),
    };
    response.headers_mut().extend(HEADERS.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}
