//! SaslHandshake and SaslAuthenticate. A failed login gets its response after a delay, and then the
//! connection closes.

use std::sync::Arc;

use base::error_code::ErrorCode;
use net::session::Close;
use protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use protocol::messages::sasl_authenticate_response::SaslAuthenticateResponse;
use protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use protocol::messages::sasl_handshake_response::SaslHandshakeResponse;
use wire::output::Output;

use crate::access::sasl_login::SaslStep;
use crate::handler_context::{Call, frame};
use crate::response_queue::{Expire, Replies, Reply, Ticket};

/// Handles SaslHandshake: begins an exchange with the requested mechanism, if the connection's state allows that.
pub(crate) fn handshake(mut call: Call<'_>) -> Result<(), Close> {
    let request: SaslHandshakeRequest = call.decode()?;
    let Some(login) = call.connection_state.login.as_mut().filter(|login| login.expects_handshake(call.now))
    else {
        return call.send_response(&SaslHandshakeResponse {
            error_code: ErrorCode::ILLEGAL_SASL_STATE,
            mechanisms: Vec::new(),
        });
    };

    let server = login.server();
    let mechanisms: Vec<_> =
        server.mechanisms.iter().map(|(mechanism, _)| mechanism.name().to_owned()).collect();
    let Some(exchange) = server.start(&request.mechanism) else {
        // The name comes from the client, so it is shortened for the log.
        let name: String = request.mechanism.chars().take(40).collect();
        let cause = format!(
            "the mechanism {name:?} is not in sasl.enabled.mechanisms; use {}",
            mechanisms.join(" or ")
        );
        let response = frame(
            &call.context,
            &SaslHandshakeResponse { error_code: ErrorCode::UNSUPPORTED_SASL_MECHANISM, mechanisms },
        )?;
        reject(call, "SASL", &cause, Some(response));
        return Ok(());
    };

    // After version 0 of the handshake, the exchange is raw: its messages have no Kafka header.
    login.begin(exchange, call.context.header.api_version == 0, call.now);
    call.send_response(&SaslHandshakeResponse { error_code: ErrorCode::NONE, mechanisms })
}

/// Handles the next message of a SASL exchange. The message is a SaslAuthenticate request or, after version 0 of the
/// handshake, a raw token without a Kafka header.
pub(crate) fn authenticate(mut call: Call<'_>) -> Result<(), Close> {
    let failure = |error_code, message| SaslAuthenticateResponse {
        error_code,
        error_message: Some(message),
        ..Default::default()
    };

    let is_raw = call.connection_state.login.as_ref().is_some_and(|login| login.is_raw());
    let message = if is_raw {
        call.body.rest().to_vec().into()
    } else {
        call.decode::<SaslAuthenticateRequest>()?.auth_bytes
    };

    let in_progress = call.connection_state.login.as_mut().and_then(|login| {
        Some((
            login.exchange().map(|exchange| (exchange.mechanism().name(), exchange.failure_message()))?,
            login,
        ))
    });
    let Some(((mechanism, failure_message), login)) = in_progress else {
        return call.send_response(&failure(
            ErrorCode::ILLEGAL_SASL_STATE,
            "SaslAuthenticate request received after successful authentication".to_owned(),
        ));
    };

    let SaslStep { response, login, lifetime_ms } = match login.step(&message, call.broker, call.now) {
        Ok(step) => step,
        Err(cause) => {
            let response =
                frame(&call.context, &failure(ErrorCode::SASL_AUTHENTICATION_FAILED, failure_message))?;

            // A raw exchange has no way to send an error, so its connection just closes.
            reject(call, mechanism, &cause, (!is_raw).then_some(response));
            return Ok(());
        }
    };

    // The step has a login once the exchange is complete.
    if let Some(login) = &login {
        call.connection_state.log_in(call.broker, &call.context.connection, login, mechanism);
    }

    if !is_raw {
        return call.send_response(&SaslAuthenticateResponse {
            auth_bytes: response.into(),
            session_lifetime_ms: lifetime_ms,
            ..Default::default()
        });
    }

    // A raw exchange has no Kafka header: each message has only its length in front.
    let mut output = Output::new();
    output.put_i32(response.len() as i32);
    output.put_slice(&response);
    // GSSAPI ends without a message from the server.
    let is_silent = login.is_some() && mechanism == security::sasl::Mechanism::Gssapi.name();
    call.replies.fulfil_and_wake(call.ticket, if is_silent { Reply::Silent } else { Reply::Send(output) });
    Ok(())
}

/// Audits a failed login. After `connection.failed.authentication.delay.ms`, sends `response` and closes the
/// connection.
pub(super) fn reject(call: Call<'_>, mechanism: &str, cause: &str, response: Option<Output>) {
    call.broker.access().audit_login(call.caller(), mechanism, Err(cause));
    let rejection =
        Rejection { replies: call.replies.clone(), tickets: [call.ticket, call.tickets.issue()], response };
    let delay_ms = call.broker.config().connection_failed_authentication_delay_ms;
    call.tickets.expire_at(call.ticket, call.now.mono.plus_ms(delay_ms.into()), Arc::new(rejection));
}

/// A delayed authentication failure. One ticket is for the response, and the next for closing the connection.
struct Rejection {
    replies: Arc<Replies>,
    tickets: [Ticket; 2],
    response: Option<Output>,
}

impl Expire for Rejection {
    fn expire(&self) {
        self.replies
            .fulfil_and_wake(self.tickets[0], self.response.clone().map_or(Reply::Silent, Reply::Send));
        self.replies.fulfil_and_wake(self.tickets[1], Reply::Close("authentication failed".to_owned()));
    }
}
