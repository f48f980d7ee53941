//! One call of an async operator: its future, its timeout and its result.

use std::any::Any;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::time::Duration;

use client::RecordHeader;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use crate::error::BoxError;
use crate::error_handler::Stage;
use crate::processor_node::{Context, Flow};

/// A key or value whose type the DSL guarantees.
pub(crate) type Data = Box<dyn Any + Send>;

type Outcome = Result<Data, BoxError>;

#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error("the call did not return within {} ms (async.call.timeout.ms)", .0.as_millis())]
    TimedOut(Duration),
    #[error("the future panicked")]
    Panicked,
}

/// Runs the calls of a task.
#[derive(Clone)]
pub(crate) struct Executor {
    /// Without a runtime, as under the test driver, each call gets its own.
    pub(crate) runtime: Option<Handle>,
    /// Notified when a call ends.
    pub(crate) completed: Arc<Notify>,
    pub(crate) timeout: Duration,
}

impl Default for Executor {
    fn default() -> Self {
        Self { runtime: None, completed: Arc::default(), timeout: Duration::from_secs(300) }
    }
}

/// A record whose value is being computed.
pub(crate) struct Call {
    key: Option<Data>,
    pub(super) timestamp: i64,
    headers: Vec<RecordHeader>,
    progress: Progress,
}

enum Progress {
    Queued(Pin<Box<dyn Future<Output = Outcome> + Send>>),
    InFlight(InFlight),
    /// `None` for a tombstone, which needs no call.
    Done(Option<Outcome>),
}

struct InFlight {
    result: Receiver<Outcome>,
    future: Option<AbortHandle>,
}

/// Cancels the future when its task is closed.
impl Drop for InFlight {
    fn drop(&mut self) {
        self.future.iter().for_each(AbortHandle::abort);
    }
}

impl Call {
    pub(crate) fn new(
        key: Option<Data>,
        future: Option<impl Future<Output = Outcome> + Send + 'static>,
        flow: &Flow<'_>,
    ) -> Self {
        let progress = future.map_or(Progress::Done(None), |future| Progress::Queued(Box::pin(future)));
        Self { key, timestamp: flow.timestamp, headers: flow.headers.to_vec(), progress }
    }

    /// Starts the call, unless it has started.
    pub(super) fn start(&mut self, executor: &Executor) {
        self.progress = match std::mem::replace(&mut self.progress, Progress::Done(None)) {
            Progress::Queued(future) => {
                let (sender, result) = channel();
                let run = run(future, executor.timeout, sender, executor.completed.clone());
                let future = match &executor.runtime {
                    Some(runtime) => Some(runtime.spawn(run).abort_handle()),
                    None => {
                        // The call runs to its end on another thread, because this thread may already be inside a
                        // runtime.
                        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                        let _ =
                            std::thread::spawn(move || runtime.map(|runtime| runtime.block_on(run))).join();
                        None
                    }
                };
                Progress::InFlight(InFlight { result, future })
            }
            started => started,
        };
    }

    pub(super) fn is_done(&mut self) -> bool {
        if let Progress::InFlight(call) = &self.progress {
            self.progress = Progress::Done(Some(match call.result.try_recv() {
                Ok(outcome) => outcome,
                Err(TryRecvError::Empty) => return false,
                Err(TryRecvError::Disconnected) => Err(CallError::Panicked.into()),
            }));
        }
        matches!(self.progress, Progress::Done(_))
    }

    /// Waits for the result, and forwards it to the children of the context's node.
    pub(super) fn forward(mut self, context: &mut Context<'_>) -> Result<(), BoxError> {
        self.start(&context.state.executor);
        let outcome = match self.progress {
            Progress::Queued(_) => unreachable!("the call was started"),
            Progress::InFlight(call) => {
                Some(call.result.recv().unwrap_or_else(|_| Err(CallError::Panicked.into())))
            }
            Progress::Done(outcome) => outcome,
        };
        match outcome.transpose() {
            Ok(value) => context.forward(&Flow {
                key: self.key.as_deref().map(|key| key as &dyn Any),
                value: value.as_deref().map(|value| value as &dyn Any),
                old: None,
                is_latest: true,
                timestamp: self.timestamp,
                headers: &self.headers,
            }),
            Err(error) => context.decide(Stage::Processing, error, &self.headers),
        }
    }
}

async fn run(
    future: impl Future<Output = Outcome>,
    timeout: Duration,
    result: Sender<Outcome>,
    completed: Arc<Notify>,
) {
    let outcome = tokio::time::timeout(timeout, future).await;
    let _ = result.send(outcome.unwrap_or_else(|_| Err(CallError::TimedOut(timeout).into())));
    completed.notify_one();
}
