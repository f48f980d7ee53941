//! `/ws/query`: a query or PRINT over a WebSocket. The request is JSON in the query string.

use axum::Extension;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade, close_code};
use axum::extract::{Query, State};
use http_body_util::BodyExt;
use http_server::Identity;
use serde::Deserialize;
use serde_json::json;

use super::super::Server;
use super::super::session::Session;
use super::queries::{WARNING_INTERVAL, begin, row, single_query};
use super::responses::{Answer, Failure, read};
use super::statements::Request;
use crate::error::Error;
use crate::ksql::runtime::entities::fields;
use crate::syntax::statement::Statement;

#[derive(Deserialize)]
pub(super) struct Parameters {
    request: String,
}

/// Upgrades the request to a WebSocket, and sends the results over it. The socket is closed when they end, when the
/// query fails, or when the caller loses its authorization.
pub(super) async fn query(
    State(server): State<Server>,
    session: Session,
    identity: Option<Extension<Identity>>,
    Query(parameters): Query<Parameters>,
    upgrade: WebSocketUpgrade,
) -> Answer {
    let request: Request = read(&parameters.request.into())?;
    let sql = request.ksql.clone();
    let session = request.session(session);

    Ok(upgrade.max_message_size(64 << 10).on_upgrade(async move |mut socket| {
        let revoked = async {
            match identity {
                Some(Extension(identity)) => identity.revoked(&session.caller).await,
                None => std::future::pending().await,
            }
        };
        let outcome = tokio::select! {
            outcome = run(&server, &sql, &session, &mut socket) => outcome,
            () = revoked => Err(Failure::generic(403, "The caller is no longer authorized.")),
        };

        // Errors in sending are ignored, because the client may have left.
        let frame = match outcome {
            Ok(()) => CloseFrame { code: close_code::NORMAL, reason: "done".into() },
            Err(failure) => {
                let _ = socket.send(json!({"error": failure.body()["message"]}).to_string().into()).await;
                CloseFrame { code: close_code::ERROR, reason: "the query failed".into() }
            }
        };
        let _ = socket.send(Message::Close(Some(frame))).await;
    }))
}

/// Returns `None` if the client closes the socket first.
async fn unless_closed<T>(socket: &mut WebSocket, future: impl Future<Output = T>) -> Option<T> {
    let closed = async {
        while socket.recv().await.is_some_and(|message| !matches!(message, Err(_) | Ok(Message::Close(_)))) {}
    };
    tokio::select! {
        output = future => Some(output),
        () = closed => None,
    }
}

async fn send(socket: &mut WebSocket, text: String) -> Result<(), Failure> {
    socket.send(text.into()).await.map_err(|error| Failure::generic(500, error.to_string()))
}

async fn run(server: &Server, sql: &str, session: &Session, socket: &mut WebSocket) -> Result<(), Failure> {
    let statement = single_query(server, sql, session)?;
    if let Statement::Print { .. } = statement {
        let mut lines = super::print_topic::print(server, &statement, sql, session).await?.into_body();
        while let Some(Some(Ok(frame))) = unless_closed(socket, lines.frame()).await {
            let line = frame.into_data().unwrap_or_default();
            send(socket, json!(String::from_utf8_lossy(&line).trim_end()).to_string()).await?;
        }
        return Ok(());
    }

    let mut results = begin(server, &statement, sql, session).await?;
    send(socket, json!(fields(&results.schema)).to_string()).await?;
    let mut warn_at = tokio::time::Instant::now() + WARNING_INTERVAL;
    while let Some(Some(found)) = unless_closed(socket, results.rows.recv()).await {
        let found = found.map_err(|error: Error| Failure::statement(&error, "", Vec::new()))?;
        let tombstone = if found.is_gone { ",\"tombstone\":true" } else { "" };
        send(socket, format!("{{\"row\":{{\"columns\":{}{tombstone}}}}}", row(&results.schema, &found)))
            .await?;
        if warn_at <= tokio::time::Instant::now() {
            warn_at = tokio::time::Instant::now() + WARNING_INTERVAL;
            // The warning is only logged, and not sent.
            results.warning();
        }
    }
    results.warning();
    Ok(())
}
