//! An asynchronous `map_values`. The task's pipeline runs the calls and forwards their results in order.

use std::future::Future;
use std::marker::PhantomData;
use std::sync::Arc;

use super::stream::KStream;
use crate::error::BoxError;
use crate::processor_node::{Context, Flow, Node};
use crate::task::{Call, Data};
use crate::topology::NodeFactory;

impl<K: Clone + Send + 'static, V: Clone + 'static> KStream<K, V> {
    /// Maps each value with an async function, such as a call to another service. Up to `max_in_flight` records per
    /// partition are in flight at once, and results keep the event-time order. Errors, and calls that exceed
    /// [`async_timeout`](crate::StreamsOptions::async_timeout), go to the application's error handler.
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
        max_in_flight: usize,
        map: impl Fn(V) -> F + Send + Sync + 'static,
    ) -> KStream<K, R>
    where
        R: Send + 'static,
        F: Future<Output = Result<R, BoxError>> + Send + 'static,
    {
        let map = Arc::new(map);
        let make: NodeFactory = Arc::new(move |_| {
            let (map, types) = (map.clone(), PhantomData);
            Ok(Box::new(AsyncMap::<K, V, _> { map, max_in_flight: max_in_flight.max(1), types }))
        });
        let place = self.place.step("KSTREAM-MAPVALUES-", make);
        KStream::new(place, self.repartition_required, self.keys.clone(), None)
    }
}

struct AsyncMap<K, V, M> {
    map: Arc<M>,
    max_in_flight: usize,
    types: PhantomData<fn(K, V)>,
}

impl<K, V, R, F, M> Node for AsyncMap<K, V, M>
where
    K: Clone + Send + 'static,
    V: Clone + 'static,
    R: Send + 'static,
    F: Future<Output = Result<R, BoxError>> + Send + 'static,
    M: Fn(V) -> F + Send + Sync,
{
    fn process(&mut self, context: &mut Context<'_>, flow: &Flow<'_>) -> Result<(), BoxError> {
        let key = flow.key::<K>().map(|key| Box::new(key.clone()) as Data);
        let future = flow.value::<V>().map(|value| (self.map)(value.clone()));
        let future = future.map(|future| async { Ok(Box::new(future.await?) as Data) });
        context.call(Call::new(key, future, flow))
    }

    fn concurrency(&self) -> Option<usize> {
        Some(self.max_in_flight)
    }
}
