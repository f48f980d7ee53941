//! The sender of an HTTP request, and what the cluster's ACLs allow it.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use base::sync::Mutex;
use security::acl::{CLUSTER, Operation, ResourceType};

/// The ACLs of one principal.
pub trait Permissions: Send + Sync {
    /// Decides without recording a denial.
    fn allows(&self, operation: Operation, kind: ResourceType, name: &str) -> bool;

    /// Records that a request was denied.
    fn record_denial(&self, operation: Operation, kind: ResourceType, name: &str);

    /// Records a request that may have changed something.
    fn record_change(&self, _request: &str, _status: u16) {}
}

/// The sender of a request with its permissions, as an extractor for handlers. The default caller may do everything,
/// as on a listener without ACLs.
#[derive(Clone, Default)]
pub struct Caller(Option<Arc<Restricted>>);

struct Restricted {
    permissions: Box<dyn Permissions>,
    /// The checks that the request has passed. A streamed response ends when any of them would now fail.
    passed: Mutex<BTreeSet<(Operation, ResourceType, String)>>,
}

/// A missing permission. The response for it has status 403.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denied(String);

struct NotLoggedIn;

impl Permissions for NotLoggedIn {
    fn allows(&self, _: Operation, _: ResourceType, _: &str) -> bool {
        false
    }

    fn record_denial(&self, _: Operation, _: ResourceType, _: &str) {}
}

impl Caller {
    /// A caller with these permissions.
    pub fn new(permissions: impl Permissions + 'static) -> Self {
        Self(Some(Arc::new(Restricted { permissions: Box::new(permissions), passed: Mutex::default() })))
    }

    pub(super) fn not_logged_in() -> Self {
        Self::new(NotLoggedIn)
    }

    /// Whether `current` passes all checks that this caller has passed.
    pub(super) fn is_covered_by(&self, current: &Self) -> bool {
        self.0.iter().all(|own| {
            let passed = own.passed.lock();
            passed.iter().all(|(operation, kind, name)| current.allows(*operation, *kind, name))
        })
    }

    /// Adds a request, or one of the changes that it makes, to the audit log.
    pub fn record_change(&self, request: &str, status: StatusCode) {
        if let Some(own) = &self.0 {
            own.permissions.record_change(request, status.as_u16());
        }
    }

    /// Returns whether ACLs are checked for this caller.
    pub fn is_restricted(&self) -> bool {
        self.0.is_some()
    }

    /// Decides without recording a denial, for filtering a list.
    pub fn allows(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        self.0.as_ref().is_none_or(|own| own.permissions.allows(operation, kind, name))
    }

    /// Returns whether this caller may know that a topic exists.
    pub fn sees_topic(&self, name: &str) -> bool {
        self.allows(Operation::Describe, ResourceType::Topic, name)
    }

    /// Like [`Self::allows`], for the cluster.
    pub fn allows_on_cluster(&self, operation: Operation) -> bool {
        self.allows(operation, ResourceType::Cluster, CLUSTER)
    }

    /// Checks that the caller may perform an operation, and records a denial.
    ///
    /// # Errors
    /// If the ACLs do not allow the operation.
    pub fn check(&self, operation: Operation, kind: ResourceType, name: &str) -> Result<(), Denied> {
        let Some(own) = &self.0 else { return Ok(()) };
        if own.permissions.allows(operation, kind, name) {
            own.passed.lock().insert((operation, kind, name.to_owned()));
            return Ok(());
        }
        own.permissions.record_denial(operation, kind, name);
        Err(Denied(format!("Not authorized: this needs {operation} on {kind} {name}.")))
    }

    /// Like [`Self::check`], for a topic.
    ///
    /// # Errors
    /// If the ACLs do not allow the operation.
    pub fn topic(&self, operation: Operation, name: &str) -> Result<(), Denied> {
        self.check(operation, ResourceType::Topic, name)
    }

    /// Like [`Self::check`], for the cluster.
    ///
    /// # Errors
    /// If the ACLs do not allow the operation.
    pub fn cluster(&self, operation: Operation) -> Result<(), Denied> {
        self.check(operation, ResourceType::Cluster, CLUSTER)
    }
}

impl Denied {
    /// A denial that does not name the resource, because the caller may not know it.
    pub fn with_message(message: impl Into<String>) -> Self {
        Self(message.into())
    }
}

impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Caller").field("is_restricted", &self.is_restricted()).finish()
    }
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(parts.extensions.get().cloned().unwrap_or_default())
    }
}

impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl IntoResponse for Denied {
    fn into_response(self) -> Response {
        super::error(StatusCode::FORBIDDEN, &self.0)
    }
}
