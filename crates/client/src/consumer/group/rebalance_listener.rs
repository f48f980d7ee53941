//! Callbacks for changes to a consumer's assignment.

use std::pin::Pin;

use crate::consumer::Consumer;
use crate::error::Result;
use crate::record::TopicPartition;

/// The boxed future that a [`RebalanceListener`] callback returns.
pub type ListenerFuture<'a> = Pin<Box<dyn Future<Output = Result<()>> + Send + 'a>>;

/// Callbacks for partition assignment and revocation, like Java's `ConsumerRebalanceListener`. They run
/// inside [`Consumer::poll`], [`Consumer::unsubscribe`] and [`Consumer::close`].
///
/// A callback may use the consumer, for example to commit revoked partitions or to seek in assigned ones. If a
/// callback fails, the enclosing call returns the error and the rebalance continues. If a callback takes longer than
/// `max.poll.interval.ms`, the consumer loses its membership. If the enclosing call's future is dropped during a
/// callback, the callback is invoked again.
///
/// ```no_run
/// use client::{Consumer, ListenerFuture, RebalanceListener, TopicPartition};
///
/// struct Log;
///
/// impl RebalanceListener for Log {
///     fn revoked<'a>(&'a mut self, consumer: &'a mut Consumer, partitions: &'a [TopicPartition]) -> ListenerFuture<'a> {
///         Box::pin(async move {
///             println!("giving up {partitions:?}");
///             consumer.commit().await
///         })
///     }
/// }
/// ```
#[expect(unused_variables, reason = "the parameter names document the trait for implementors")]
pub trait RebalanceListener: Send + Sync {
    /// Called before partitions are revoked. The consumer owns them until the future completes.
    fn revoked<'a>(
        &'a mut self,
        consumer: &'a mut Consumer,
        partitions: &'a [TopicPartition],
    ) -> ListenerFuture<'a> {
        Box::pin(async { Ok(()) })
    }

    /// Called with the newly assigned partitions. The slice is empty if a rebalance added none.
    fn assigned<'a>(
        &'a mut self,
        consumer: &'a mut Consumer,
        partitions: &'a [TopicPartition],
    ) -> ListenerFuture<'a> {
        Box::pin(async { Ok(()) })
    }

    /// Called when partitions were lost because the consumer is no longer a member. Their offsets cannot be
    /// committed. The default implementation calls [`RebalanceListener::revoked`].
    fn lost<'a>(
        &'a mut self,
        consumer: &'a mut Consumer,
        partitions: &'a [TopicPartition],
    ) -> ListenerFuture<'a> {
        self.revoked(consumer, partitions)
    }
}
