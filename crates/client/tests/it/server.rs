//! The TCP server for scripted brokers: decodes request frames and writes the script's responses.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use protocol::Message;
use protocol::api::ApiKey;
use protocol::messages::api_versions_response::{ApiVersion, ApiVersionsResponse};
use protocol::request::{RequestHeader, encode_response_header};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use wire::output::Output;
use wire::reader::Reader;

/// Simulated response latency, during which a client fills its window of in-flight requests.
const LATENCY: Duration = Duration::from_millis(1);

/// A scripted broker's request handler.
pub(crate) trait Script: Send + 'static {
    fn handle(&mut self, header: &RequestHeader, body: Reader) -> Reply;
}

pub(crate) enum Reply {
    Bytes(Bytes),
    /// A delayed response, as for a fetch that waits for records.
    Later(Bytes, Duration),
    Drop,
}

/// Listens on an ephemeral port, which is passed to `script`.
pub(crate) async fn listen<S: Script>(script: impl FnOnce(u16) -> S) -> (u16, Arc<Mutex<S>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let state = Arc::new(Mutex::new(script(port)));
    let shared = state.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            // Otherwise Nagle's algorithm and delayed ACKs hold a second response back for 40 ms.
            stream.set_nodelay(true).unwrap();
            tokio::spawn(serve(stream, shared.clone()));
        }
    });
    (port, state)
}

/// Serves requests until either side drops the connection. Delayed responses are lost with it.
async fn serve<S: Script>(stream: TcpStream, state: Arc<Mutex<S>>) {
    let (mut input, mut output) = stream.into_split();
    let (replies, mut delayed) = mpsc::unbounded_channel::<(Instant, Bytes)>();
    let write = tokio::spawn(async move {
        while let Some((arrives, bytes)) = delayed.recv().await {
            sleep_until(arrives).await;
            if output.write_all(&bytes).await.is_err() {
                return;
            }
        }
    });
    while let Ok(size) = input.read_i32().await {
        let mut frame = vec![0; size as usize];
        if input.read_exact(&mut frame).await.is_err() {
            break;
        }
        let mut body = Reader::new(Bytes::from(frame));
        let header = RequestHeader::decode(&mut body).unwrap();
        let response = state.lock().unwrap().handle(&header, body);
        match response {
            Reply::Bytes(bytes) => replies.send((Instant::now() + LATENCY, bytes)).unwrap_or(()),
            Reply::Later(bytes, wait) => replies.send((Instant::now() + wait, bytes)).unwrap_or(()),
            Reply::Drop => break,
        }
    }
    write.abort();
}

/// Returns an ApiVersions response with all versions of these APIs.
pub(crate) fn versions(served: &[ApiKey]) -> ApiVersionsResponse {
    let rows = served.iter().map(|key| {
        let api = key.api().unwrap();
        ApiVersion { api_key: key.0, min_version: api.min, max_version: api.max }
    });
    ApiVersionsResponse { api_keys: rows.collect(), ..Default::default() }
}

pub(crate) fn respond<M: Message>(header: &RequestHeader, message: &M) -> Reply {
    let mut out = Output::new();
    out.put_i32(0);
    encode_response_header(header.api_key, header.api_version, header.correlation_id, &mut out);
    message.encode(header.api_version, &mut out).unwrap();
    out.patch_i32(0, out.len() as i32 - 4);
    Reply::Bytes(out.to_bytes().unwrap())
}
