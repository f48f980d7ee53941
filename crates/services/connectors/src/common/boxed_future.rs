//! The boxed future that keeps this crate quick to compile.

/// A future whose type hides what it awaits.
///
/// To prove a future `Send`, rustc visits every type that the future holds across an `await`, down to the internals of
/// the HTTP, database and Kafka clients. `#[async_trait]` gives each method where-clauses on lifetimes, under which
/// rustc does not use its global cache, so each method repeats the whole proof. In a function without where-clauses or
/// type parameters, the proof is made once and shared.
///
/// So a function that uses such a client, and that an `#[async_trait]` method awaits, returns this type instead of
/// being an `async fn`. The crate's own traits return it instead of using the macro. Each call allocates, so box a
/// function that runs per batch, and not one that runs per record.
pub(crate) type BoxFuture<'a, T> = futures_core::future::BoxFuture<'a, T>;
