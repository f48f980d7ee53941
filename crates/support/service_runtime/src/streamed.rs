//! A response body that a task writes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

/// The writing end of a body.
#[derive(Clone, Debug)]
pub struct BodyWriter(mpsc::Sender<io::Result<Bytes>>);

impl BodyWriter {
    /// Sends a chunk, and waits while the client is behind.
    pub async fn write(&self, chunk: impl Into<Bytes>) {
        // Without a receiver, the task is being aborted.
        let _ = self.0.send(Ok(chunk.into())).await;
    }

    /// Breaks the connection, so that the client cannot take the body for complete.
    pub async fn fail(&self, reason: String) {
        let _ = self.0.send(Err(io::Error::other(reason))).await;
    }
}

/// Spawns the task that writes a body. The task is aborted when the client disconnects, and a panic in it ends only
/// this response.
pub fn body<F: Future<Output = ()> + Send + 'static>(write: impl FnOnce(BodyWriter) -> F) -> Body {
    let (sender, chunks) = mpsc::channel(4);
    let (writer, work) = (BodyWriter(sender.clone()), write(BodyWriter(sender)));
    let task = tokio::spawn(async move {
        if crate::panics::catch(work).await.is_none() {
            writer.fail("the handler panicked".to_owned()).await;
        }
    });
    Body::from_stream(Chunks { chunks, task: task.abort_handle() })
}

struct Chunks {
    chunks: mpsc::Receiver<io::Result<Bytes>>,
    task: AbortHandle,
}

impl futures_core::Stream for Chunks {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.chunks.poll_recv(context)
    }
}

impl Drop for Chunks {
    fn drop(&mut self) {
        self.task.abort();
    }
}
