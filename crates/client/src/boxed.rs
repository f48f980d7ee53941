//! Makes large async functions compile once, in this crate, instead of in each crate that uses them.
//!
//! An `async fn` is compiled again in every crate that awaits it, together with all that it awaits. A plain function
//! that returns a [`BoxFuture`] is compiled once. The calls that most programs make therefore have their body in such a
//! function, named `…_boxed` where a public `async fn` forwards to it. Nothing that runs per record is boxed.

use std::pin::Pin;

pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
