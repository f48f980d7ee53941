//! Submits a connector to a worker.

use std::io;

/// Returns the response's status and body.
pub(super) async fn put(address: &str, path: &str, body: &str) -> io::Result<(u16, String)> {
    let request = service::http::client()
        .put(format!("http://{address}{path}"))
        .header("content-type", "application/json");
    let response = request.body(body.to_owned()).send().await.map_err(io::Error::other)?;
    Ok((response.status().as_u16(), response.text().await.map_err(io::Error::other)?))
}
