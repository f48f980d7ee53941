//! Ends a streamed response, such as that of a push query, when its caller's login or permissions no longer hold.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, BodyDataStream, Bytes, HttpBody};
use axum::response::Response;
use futures_core::Stream;

use super::{Caller, Identity};

/// A response body that ends with an error once its caller is no longer authorized.
struct Watched {
    data: BodyDataStream,
    /// The future that completes at the revocation; `None` after it has completed.
    revoked: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

/// Aborts a streamed response when its caller's login or permissions are revoked. While logins cannot be checked, the
/// response continues.
pub(super) fn watch(response: Response, caller: Caller, identity: Identity) -> Response {
    abort_when(response, async move { identity.revoked(&caller).await })
}

/// Aborts a streamed response once `revoked` completes. A complete response is left as it is.
pub fn abort_when(response: Response, revoked: impl Future<Output = ()> + Send + 'static) -> Response {
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    response.map(|body| {
        Body::from_stream(Watched { data: body.into_data_stream(), revoked: Some(Box::pin(revoked)) })
    })
}

impl Stream for Watched {
    type Item = Result<Bytes, axum::Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.revoked.as_mut().is_some_and(|revoked| revoked.as_mut().poll(context).is_pending()) {
            return Pin::new(&mut self.data).poll_next(context);
        }

        // An error aborts the response, so that the client does not take it for complete.
        Poll::Ready(
            self.revoked
                .take()
                .map(|_| Err(axum::Error::new(io::Error::other("the caller is no longer authorized")))),
        )
    }
}
