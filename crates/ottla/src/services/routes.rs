//! A service that only responds to requests, and so has no stored work to resume.

use axum::Router;
use http_server::Access;
use service_runtime::supervisor::{Service, Step};

use crate::error::ServiceError;

struct Routes<F> {
    open: F,
    access: Access,
}

/// Returns a service that serves a router. `open` creates the router each time the service starts.
pub(super) fn service<F, R>(access: Access, open: F) -> Box<dyn Service>
where
    F: Fn() -> R + Send + 'static,
    R: Future<Output = Result<Router, ServiceError>> + 'static,
{
    Box::new(Routes { open, access })
}

impl<F, R> Service for Routes<F>
where
    F: Fn() -> R + Send + 'static,
    R: Future<Output = Result<Router, ServiceError>> + 'static,
{
    fn access(&self) -> &Access {
        &self.access
    }

    fn has_work(&self) -> Step<'_, bool> {
        Box::pin(async { false })
    }

    fn start(&self, listener: tokio::net::TcpListener) -> Step<'_, Result<Step<'static, ()>, String>> {
        Box::pin(async {
            let router = (self.open)().await.map_err(|error| error.to_string())?;
            let server = tokio::spawn(http_server::serve(listener, router, self.access.clone()));
            Ok(Box::pin(async move { server.abort() }) as Step<'static, ()>)
        })
    }
}
