//! A response that waits for new topics, or for a failover; see [`crate::delayed_metadata_response`].

use std::collections::BTreeSet;
use std::sync::Arc;

use base::sync::Mutex;
use base::time::MonoTime;

use crate::handler_context::Call;
use crate::response_queue::Expire;

/// The longest that a response waits for the topics that its request creates.
const CREATION_WAIT_MS: i64 = 3000;

struct DelayedResponse<F>(Mutex<Option<F>>);

impl<F: FnOnce(()) + Send> Expire for DelayedResponse<F> {
    fn expire(&self) {
        let respond = self.0.lock().take();
        if let Some(respond) = respond {
            respond(());
        }
    }
}

/// Calls `respond` at `until`, or earlier if `expire` is called on the returned handle.
pub(super) fn delay(
    call: &mut Call<'_>,
    until: MonoTime,
    respond: impl FnOnce(()) + Send + 'static,
) -> Arc<dyn Expire> {
    let delayed: Arc<dyn Expire> = Arc::new(DelayedResponse(Mutex::new(Some(respond))));
    call.tickets.expire_at(call.ticket, until, delayed.clone());
    delayed
}

/// Responds when the topics exist, or after a timeout.
pub(super) fn delay_until_created(
    call: &mut Call<'_>,
    topics: BTreeSet<String>,
    respond: impl FnOnce(()) + Send + 'static,
) {
    let until = call.now.mono.plus_ms(CREATION_WAIT_MS);
    let delayed = delay(call, until, respond);
    call.broker.auto_creation().hold(&delayed, topics);
    // The topics may have been created before the response was registered, in which case nothing else releases it.
    call.broker.auto_creation().release(&call.broker.image());
}
