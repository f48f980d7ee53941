//! An asynchronous `map_values`. Several records are in flight at once, and results are forwarded in input
//! order.
//!
//! ```text
//! record ──► future, on the runtime ──┐
//! record ──► future ──────────────────┼─► forwarded in input order
//! record ──► future ──────────────────┘
//! ```
//! Invariant: no record is in flight when offsets are committed.

use std::collections::VecDeque;
use std::future::Future;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, channel};

use client::RecordHeader;

use super::stream::KStream;
use crate::error::BoxError;
use crate::error_handler::{Stage, because};
use crate::processor_node::{Context, Flow, Node, erase};
use crate::task::Current;
use crate::topology::Make;

impl<K: Clone + Send + 'static, V: Clone + 'static> KStream<K, V> {
    /// Maps each value with an async function, such as a call to another service. Up to `most` records per
    /// partition are in flight at once, and results keep the input order. Errors go to the application's
    /// error handler.
    ///
    /// ```
    /// use streams::{StreamsBuilder, TestDriver};
    ///
    /// async fn country(address: String) -> Result<String, streams::BoxError> {
    ///     Ok(if address.starts_with("192.") { "at home".to_owned() } else { "elsewhere".to_owned() })
    /// }
    ///
    /// let builder = StreamsBuilder::new();
    /// builder.stream::<String, String>("logins").map_values_async(100, country).to("countries");
    /// let mut driver = TestDriver::new(&builder.build()?)?;
    /// driver.pipe("logins", "ann", "192.168.0.7")?;
    /// assert_eq!(driver.read_pairs::<String, String>("countries")?, [("ann".to_owned(), "at home".to_owned())]);
    /// # Ok::<(), streams::Error>(())
    /// ```
    pub fn map_values_async<R, F>(
        &self,
        most: usize,
        map: impl Fn(V) -> F + Send + Sync + 'static,
    ) -> KStream<K, R>
    where
        R: Send + 'static,
        F: Future<Output = Result<R, BoxError>> + Send + 'static,
    {
        let map = Arc::new(map);
        let make: Make = Arc::new(move |_| {
            let (map, types) = (map.clone(), PhantomData);
            Ok(Box::new(Waiting::<K, V, R, _> { map, most: most.max(1), under_way: VecDeque::new(), types }))
        });
        let place = self.place.step("KSTREAM-MAPVALUES-", make);
        KStream::new(place, self.repartition_required, self.keys.clone(), None)
    }
}

struct Waiting<K, V, R, M> {
    map: Arc<M>,
    most: usize,
    under_way: VecDeque<UnderWay<K, R>>,
    types: PhantomData<fn(V)>,
}

/// An in-flight record.
struct UnderWay<K, R> {
    key: Option<K>,
    timestamp: i64,
    headers: Vec<RecordHeader>,
    record: Current,
    /// `None` for a tombstone.
    value: Option<Receiver<Result<R, BoxError>>>,
    future: Option<tokio::task::AbortHandle>,
}

/// Aborts the future when its task is closed.
impl<K, R> Drop for UnderWay<K, R> {
    fn drop(&mut self) {
        if let Some(future) = &self.future {
            future.abort();
        }
    }
}

impl<K, V, R, F, M> Waiting<K, V, R, M>
where
    K: 'static,
    R: Send + 'static,
    F: Future<Output = Result<R, BoxError>> + Send + 'static,
    M: Fn(V) -> F,
{
    /// Forwards the oldest record once its future completes, blocking if `wait` is set. Returns `false` if no
    /// record was ready.
    fn pass_on_one(&mut self, context: &mut Context<'_>, wait: bool) -> Result<bool, BoxError> {
        let Some(oldest) = self.under_way.front() else { return Ok(false) };
        let ended = || Err(because("the future panicked"));
        let value = match &oldest.value {
            None => None,
            Some(value) if wait => Some(value.recv().unwrap_or_else(|_| ended())),
            Some(value) => match value.try_recv() {
                Ok(value) => Some(value),
                Err(TryRecvError::Empty) => return Ok(false),
                Err(TryRecvError::Disconnected) => Some(ended()),
            },
        };
        let Some(mut done) = self.under_way.pop_front() else { return Ok(false) };
        // Attribute downstream errors and metadata to this record, not to the latest input.
        std::mem::swap(&mut context.state.record, &mut done.record);
        let flow = Flow {
            key: erase(done.key.as_ref()),
            value: None,
            old: None,
            is_latest: true,
            timestamp: done.timestamp,
            headers: &done.headers,
        };
        let passed_on = match value.transpose() {
            Ok(value) => context.forward(&flow.with_value(value.as_ref())),
            Err(error) => context.decide(Stage::Processing, error, &done.headers),
        };
        std::mem::swap(&mut context.state.record, &mut done.record);
        passed_on.map(|()| true)
    }

    fn begin(
        &self,
        context: &Context<'_>,
        value: V,
    ) -> (Receiver<Result<R, BoxError>>, Option<tokio::task::AbortHandle>) {
        let (tell, told) = channel();
        let future = (self.map)(value);
        let Some((runtime, news)) = context.state.elsewhere.clone() else {
            // Under the test driver the future runs to completion synchronously.
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let run =
                std::thread::spawn(move || drop(runtime.map(|runtime| tell.send(runtime.block_on(future)))));
            let _ = run.join();
            return (told, None);
        };
        let task = runtime.spawn(async move {
            let _ = tell.send(future.await);
            news.notify_one();
        });
        (told, Some(task.abort_handle()))
    }
}

impl<K, V, R, F, M> Node for Waiting<K, V, R, M>
where
    K: Clone + Send + 'static,
    V: Clone + 'static,
    R: Send + 'static,
    F: Future<Output = Result<R, BoxError>> + Send + 'static,
    M: Fn(V) -> F + Send + Sync,
{
    fn process(&mut self, context: &mut Context<'_>, flow: &Flow<'_>) -> Result<(), BoxError> {
        while self.pass_on_one(context, self.under_way.len() >= self.most)? {}
        let (value, future) = match flow.value::<V>() {
            Some(value) => {
                let (value, future) = self.begin(context, value.clone());
                (Some(value), future)
            }
            None => (None, None),
        };
        self.under_way.push_back(UnderWay {
            key: flow.key::<K>().cloned(),
            timestamp: flow.timestamp,
            headers: flow.headers.to_vec(),
            record: context.state.record.clone(),
            value,
            future,
        });
        if context.state.elsewhere.is_none() { self.settle(context, true) } else { Ok(()) }
    }

    fn settle(&mut self, context: &mut Context<'_>, all: bool) -> Result<(), BoxError> {
        while self.pass_on_one(context, all)? {}
        Ok(())
    }
}
