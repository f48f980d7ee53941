//! Bounds a channel by bytes as well as by items: a large item waits until few others are queued.

use tokio::sync::mpsc::Sender;
use tokio::sync::mpsc::error::TrySendError;

/// An item is queued only behind as many others as would fit into this many bytes if they had its size.
const QUEUED_BYTES: usize = 4 << 20;

/// The free slots that an item waits for. One slot may be reserved for a final error.
fn slots<T>(sender: &Sender<T>, size: usize) -> usize {
    (sender.max_capacity() - 1).saturating_sub(QUEUED_BYTES / size.max(1)).max(1)
}

pub(crate) fn try_send<T>(sender: &Sender<T>, item: T, size: usize) -> Result<(), TrySendError<T>> {
    match sender.try_reserve_many(slots(sender, size)) {
        Ok(mut permits) => permits.next().expect("there is at least one").send(item),
        Err(TrySendError::Full(())) => return Err(TrySendError::Full(item)),
        Err(TrySendError::Closed(())) => return Err(TrySendError::Closed(item)),
    }
    Ok(())
}

/// Returns `false` if the receiver is gone.
pub(crate) async fn send<T>(sender: &Sender<T>, item: T, size: usize) -> bool {
    let permits = sender.reserve_many(slots(sender, size)).await;
    permits.map(|mut permits| permits.next().expect("there is at least one").send(item)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_holds_many_small_items_or_few_large_ones() {
        for (size, count) in [(100, 256), (1 << 20, 6), (64 << 20, 2)] {
            let (sender, _receiver) = tokio::sync::mpsc::channel(256);
            assert_eq!((0..1000).take_while(|_| try_send(&sender, (), size).is_ok()).count(), count);
        }
    }
}
