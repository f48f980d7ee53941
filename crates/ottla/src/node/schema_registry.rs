//! The broker's client of the schema registry, for schema validation. The client's thread starts at the first call.
//!
//! Invariants: each call completes once, within [`TIMEOUT`]. Only a response that is understood becomes a verdict.
//! No schema is compiled and no data is decoded in this process.

mod bodies;
mod endpoint;
mod ids;
mod record_names;
mod settings;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use broker::schema_check::registry::{
    BodyCheck, BodyVerdict, Callback, IdLookup, IdVerdict, SchemaRegistry, Unavailable,
};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::SetOnce;
use tokio::time::{Instant, timeout_at};

use endpoint::{Endpoint, Failure};
pub use settings::RegistrySettings;

/// The timeout of a call. It is longer than the registry works on a batch, and shorter than the broker holds a
/// request, so that the producer learns the cause.
const TIMEOUT: Duration = Duration::from_millis(4_700);
const MESSAGE_BYTES_MAX: usize = 400;

static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("schema-check")
        .on_thread_start(net::panics::unwind_on_this_thread)
        .enable_all()
        .build()
});

/// A handle to the client. Clones share it.
#[derive(Clone, Default)]
pub struct RegistryClient(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// Unset until the node's own registry has an address.
    endpoints: SetOnce<Result<Vec<Arc<Endpoint>>, Failure>>,
    /// The index of the endpoint to try first.
    preferred: AtomicUsize,
}

impl RegistryClient {
    /// Returns `None` if the node has no registry. Invalid settings fail only the topics that need one.
    pub fn new(settings: &RegistrySettings) -> Option<Self> {
        if !settings.has_urls() {
            return settings.expects_default.then(Self::default);
        }
        let endpoints = settings.endpoints();
        if let Err(failure) = &endpoints {
            tracing::warn!("schemas cannot be validated: {failure}");
        }
        Some(Self(Arc::new(Shared { endpoints: SetOnce::new_with(Some(endpoints)), ..Shared::default() })))
    }

    /// Uses the registry at this URL, unless the client already has one.
    pub fn set_default(&self, url: &str) {
        let _ = self.0.endpoints.set(Endpoint::new(url, None, None).map(|endpoint| vec![Arc::new(endpoint)]));
    }

    fn spawn<T, F>(&self, done: Callback<T>, ask: impl Fn(Arc<Endpoint>) -> F + Send + 'static)
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let runtime = match &*RUNTIME {
            Ok(runtime) => runtime,
            Err(error) => {
                return done(Err(Unavailable(format!("the registry's client cannot start: {error}"))));
            }
        };
        let shared = self.0.clone();
        runtime.spawn(async move {
            let result = net::panics::catch(shared.ask_in_turn(ask)).await;
            done(result.unwrap_or_else(|| Err(Unavailable("the registry's client panicked".to_owned()))));
        });
    }
}

impl SchemaRegistry for RegistryClient {
    fn look_up(&self, lookup: IdLookup, done: Callback<IdVerdict>) {
        self.spawn(done, move |endpoint| ids::look_up(endpoint, lookup.clone()));
    }

    fn check_bodies(&self, check: BodyCheck, done: Callback<BodyVerdict>) {
        self.spawn(done, move |endpoint| bodies::check(endpoint, check.clone()));
    }
}

impl Shared {
    /// Asks one endpoint after another until one gives a verdict, or the time is up.
    async fn ask_in_turn<T, F>(&self, ask: impl Fn(Arc<Endpoint>) -> F) -> Result<T, Unavailable>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let deadline = Instant::now() + TIMEOUT;
        let endpoints = match timeout_at(deadline, self.endpoints.wait()).await {
            Ok(Ok(endpoints)) => endpoints,
            Ok(Err(failure)) => return Err(Unavailable(failure.to_string())),
            Err(_) => return Err(Unavailable("the schema registry has not started".to_owned())),
        };

        // The search starts at the preferred endpoint. Each failure moves that preference on, also for later calls.
        let first = self.preferred.load(Ordering::Relaxed);
        let mut index = first;
        let mut causes = Vec::new();
        loop {
            let endpoint = &endpoints[index];
            let response = timeout_at(deadline, ask(endpoint.clone()));
            let failure = match response.await {
                Ok(Ok(verdict)) => return Ok(verdict),
                Ok(Err(failure)) => failure,
                Err(_) => Failure::TimedOut,
            };

            causes.push(format!("the schema registry at {} {failure}", endpoint.origin()));
            index = (index + 1) % endpoints.len();
            self.preferred.store(index, Ordering::Relaxed);
            if index == first || Instant::now() >= deadline {
                return Err(Unavailable(shortened(&causes.join("; ")).to_owned()));
            }
        }
    }
}

/// Cuts a message that has text from the registry to a bounded length.
fn shortened(message: &str) -> &str {
    &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)]
}
