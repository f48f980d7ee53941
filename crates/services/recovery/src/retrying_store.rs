//! Repeats the requests of a restore that fail or time out. A large store needs so many requests that some will fail.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use storage::remote::{Call, RemoteStore, StoreError, StoredObject, Upload};

const RETRIES: u32 = 5;
const FIRST_BACKOFF: Duration = Duration::from_millis(100);

pub(super) struct RetryingStore(pub(super) Arc<dyn RemoteStore>);

impl RetryingStore {
    fn retry<T: Send + 'static>(
        &self,
        key: &str,
        request: impl Fn(&dyn RemoteStore, &str) -> Call<T> + Send + 'static,
    ) -> Call<T> {
        let (store, key) = (self.0.clone(), key.to_owned());
        let mut call = request(&*store, &key);
        Box::pin(async move {
            for failures in 0..RETRIES {
                match call.await {
                    Err(StoreError::Failed(_)) => tokio::time::sleep(FIRST_BACKOFF * (1 << failures)).await,
                    result => return result,
                }
                call = request(&*store, &key);
            }
            call.await
        })
    }
}

impl RemoteStore for RetryingStore {
    fn put(&self, key: &str, bytes: Bytes) -> Call<()> {
        self.retry(key, move |store, key| store.put(key, bytes.clone()))
    }

    fn put_if_absent(&self, key: &str, bytes: Bytes) -> Call<bool> {
        self.retry(key, move |store, key| store.put_if_absent(key, bytes.clone()))
    }

    fn begin_upload(&self, key: &str) -> Call<Box<dyn Upload>> {
        self.retry(key, |store, key| store.begin_upload(key))
    }

    fn get(&self, key: &str, range: Option<Range<u64>>) -> Call<Bytes> {
        self.retry(key, move |store, key| store.get(key, range.clone()))
    }

    fn list(&self, prefix: &str) -> Call<Vec<StoredObject>> {
        self.retry(prefix, |store, prefix| store.list(prefix))
    }

    fn delete(&self, key: &str) -> Call<()> {
        self.retry(key, |store, key| store.delete(key))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

    use super::*;

    /// Every read times out twice, and then finds nothing.
    struct Slow(AtomicU32);

    impl RemoteStore for Slow {
        fn get(&self, key: &str, _: Option<Range<u64>>) -> Call<Bytes> {
            let error =
                if self.0.fetch_add(1, Relaxed) < 2 { StoreError::Failed } else { StoreError::NotFound };
            Box::pin(std::future::ready(Err(error(key.to_owned()))))
        }
        fn put(&self, _: &str, _: Bytes) -> Call<()> {
            unreachable!()
        }
        fn begin_upload(&self, _: &str) -> Call<Box<dyn Upload>> {
            unreachable!()
        }
        fn list(&self, _: &str) -> Call<Vec<StoredObject>> {
            unreachable!()
        }
        fn delete(&self, _: &str) -> Call<()> {
            unreachable!()
        }
    }

    #[tokio::test]
    async fn a_timeout_is_retried_and_a_missing_object_is_not() {
        let slow = Arc::new(Slow(AtomicU32::new(0)));
        assert_eq!(
            RetryingStore(slow.clone()).get("k", None).await,
            Err(StoreError::NotFound("k".to_owned()))
        );
        assert_eq!(slow.0.load(Relaxed), 3);
    }
}
