//! Audit events: logins, denials and administrative changes.
//!
//! Invariant: the copy of a Kafka request in a `change` event hides SCRAM salts and salted passwords,
//! delegation token HMACs, and the values of sensitive or unknown configs. `redact` finds them by field name,
//! and all other fields are recorded. Of a request larger than `REQUEST_MAX`, only the size is recorded. The
//! `ottla` test `failures_are_logged_with_their_fix_and_no_log_or_response_has_a_secret` checks a password
//! config.

use std::sync::Arc;

use base::config::{BROKER, CLIENT_METRICS, GROUP, TOPIC};
use base::error_code::ErrorCode;
use bytes::Bytes;
use protocol::json::bytes_to_json;
use protocol::request::{RequestHeader, decode_response_header};
use protocol::schema::{MessageKind, Schema};
use security::acl::{Acl, Operation, PatternType, PermissionType, ResourceType};
use serde_json::{Value, json};
use wire::output::Output;
use wire::reader::Reader;

use super::{AccessControl, Caller};
use crate::broker::Broker;
use crate::handler_context::Call;

/// The size in bytes above which the audit event has only a request's size, and not its content.
const REQUEST_MAX: usize = 1 << 20;

impl AccessControl {
    /// Returns whether successful logins and administrative changes are recorded.
    pub fn is_auditing(&self) -> bool {
        self.host.get().is_some_and(|host| host.is_auditing())
    }

    /// Records an event with the fields of the object `details`.
    pub fn audit(&self, caller: &Caller, event: &str, details: Value) {
        let (Some(host), Value::Object(details)) = (self.host.get(), details) else { return };
        let common = [
            ("event", event),
            ("principal", &caller.subject.principal),
            ("host", &caller.subject.host),
            ("listener", &caller.listener),
        ];
        host.audit(
            common.into_iter().map(|(name, text)| (name.to_owned(), text.into())).chain(details).collect(),
        );
    }

    /// Records that a mirror has created or deleted an ACL. The `change` event of the mirror's request does not show
    /// which ACL.
    pub fn audit_mirrored_acl(&self, event: &str, mirror: &str, acl: &Acl, error: Option<&str>) {
        if let Some(host) = self.host.get().filter(|host| host.is_auditing()) {
            host.audit(json!({"event": event, "mirror": mirror, "acl": acl.to_string(), "error": error}));
        }
    }

    /// Records a login, or the reason why it failed.
    pub fn audit_login(&self, caller: &Caller, mechanism: &str, result: Result<(), &str>) {
        match result {
            Ok(()) if self.is_auditing() => self.audit(caller, "login", json!({"mechanism": mechanism})),
            Ok(()) => {}
            Err(reason) => {
                self.audit(caller, "login_failed", json!({"mechanism": mechanism, "reason": reason}))
            }
        }
    }
}

/// An administrative request in flight. It is recorded on drop, so it is audited even if the client
/// disconnects before the response.
pub(crate) struct AuditedRequest {
    broker: Arc<Broker>,
    caller: Arc<Caller>,
    header: RequestHeader,
    request: Value,
    errors: Option<Vec<&'static str>>,
}

impl AuditedRequest {
    pub(crate) fn of(call: &Call<'_>) -> Box<Self> {
        let (header, size) = (call.context.header.clone(), call.body.remaining());
        let mut request = if size > REQUEST_MAX {
            json!({"bytes": size})
        } else {
            to_json(&header, MessageKind::Request, call.body.clone())
        };
        visit(&mut request, &mut redact);

        Box::new(Self {
            broker: call.broker.clone(),
            caller: call.caller().clone(),
            header,
            request,
            errors: None,
        })
    }

    /// Adds the error codes of the response to the event, which is recorded when `self` is dropped here.
    pub(crate) fn finish(mut self, response: &Output) {
        let mut body =
            Reader::new(response.clone().to_bytes().map_or_else(|_| Bytes::new(), |frame| frame.slice(4..)));
        if decode_response_header(self.header.api_key, self.header.api_version, &mut body).is_err() {
            return;
        }

        let errors = self.errors.insert(Vec::new());
        visit(&mut to_json(&self.header, MessageKind::Response, body), &mut |object| {
            errors.extend(
                object["errorCode"]
                    .as_i64()
                    .filter(|code| *code != 0)
                    .and_then(|code| ErrorCode(code as i16).name()),
            );
        });
    }
}

impl Drop for AuditedRequest {
    fn drop(&mut self) {
        let details =
            json!({"api": self.header.api_key.name(), "request": self.request.take(), "errors": self.errors});
        self.broker.access().audit(&self.caller, "change", details);
    }
}

fn to_json(header: &RequestHeader, kind: MessageKind, mut body: Reader) -> Value {
    Schema::of_api(header.api_key, kind)
        .and_then(|schema| bytes_to_json(schema, header.api_version, &mut body).ok())
        .unwrap_or_default()
}

/// Calls `action` for every JSON object in `value`.
fn visit(value: &mut Value, action: &mut impl FnMut(&mut Value)) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| visit(item, action)),
        Value::Object(fields) => {
            fields.values_mut().for_each(|field| visit(field, action));
            action(value);
        }
        _ => {}
    }
}

/// Hides secrets and replaces numeric ACL codes with their names.
fn redact(object: &mut Value) {
    let is_public = |name: &str| {
        [&BROKER, &TOPIC, &GROUP, &CLIENT_METRICS]
            .iter()
            .find_map(|table| table.get(name))
            .is_some_and(|config| !config.sensitive())
    };
    let is_secret_config = object.get("name").and_then(Value::as_str).is_some_and(|name| !is_public(name));
    let is_acl = object.get("permissionType").is_some();

    for (name, value) in object.as_object_mut().into_iter().flatten() {
        let code = value.as_i64().unwrap_or(0) as i8;
        *value = Value::from(match name.as_str() {
            "salt" | "saltedPassword" | "hmac" => "[hidden]",
            "value" if is_secret_config => "[hidden]",
            "resourceType" | "resourceTypeFilter" if is_acl => ResourceType::from_code(code).name(),
            "resourcePatternType" | "patternTypeFilter" => PatternType::from_code(code).name(),
            "operation" => Operation::from_code(code).name(),
            "permissionType" => PermissionType::from_code(code).name(),
            _ => continue,
        });
    }
}
