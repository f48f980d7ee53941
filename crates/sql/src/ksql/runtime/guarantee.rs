//! The processing guarantee of a new persistent query. The guarantee is stored with the statement, so that the query
//! keeps it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::error_code::ErrorCode;
use client::TransactionError;

use crate::error::Result;
use crate::ksql::engine::Persistent;
use crate::server::{Server, internal_topics, unreachable};

pub(crate) const PROPERTY: &str = "processing.guarantee";
pub(crate) const EXACTLY_ONCE: &str = "exactly_once_v2";
const AT_LEAST_ONCE: &str = "at_least_once";
/// How long to wait for a transaction coordinator. A cluster with too few brokers for its transaction log never gets
/// one.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(30);

impl Server {
    /// Returns the guarantee of a query whose properties name none, and a warning if the cluster does not allow
    /// exactly-once.
    pub(crate) async fn default_guarantee(
        &self,
        query: &Persistent,
        replaced: Option<&Persistent>,
    ) -> Result<(String, Option<String>)> {
        if let Some(replaced) = replaced {
            return Ok((replaced.properties.get(PROPERTY).unwrap_or(AT_LEAST_ONCE).to_owned(), None));
        }

        let application = internal_topics::application(&self.0.options.service_id, &query.id);
        let Some(refusal) = self.refusal_of_transactions(&application).await? else {
            return Ok((EXACTLY_ONCE.to_owned(), None));
        };
        let warning = format!(
            "The query runs with {PROPERTY}={AT_LEAST_ONCE}, so a crash can make it count records twice. The cluster \
             refuses transactions: {refusal}"
        );
        Ok((AT_LEAST_ONCE.to_owned(), Some(warning)))
    }

    /// Probes whether the cluster allows transactions for an application. Returns the reason if it refuses them, and
    /// `None` if it allows them. A success is remembered, so later calls do not probe.
    pub(crate) async fn refusal_of_transactions(&self, application: &str) -> Result<Option<String>> {
        if self.0.has_transactions.load(Ordering::Relaxed) {
            return Ok(None);
        }

        // ACLs may name a prefix of the query's own transactional ids.
        let id = format!("{application}-probe");
        let mut options = self.0.client.producer();
        options.transaction_timeout = Duration::from_secs(10);
        let error = match tokio::time::timeout(COORDINATOR_TIMEOUT, options.transactional(id)).await {
            Ok(Ok(_)) => {
                self.0.has_transactions.store(true, Ordering::Relaxed);
                return Ok(None);
            }
            Ok(Err(
                TransactionError::Retriable(error)
                | TransactionError::Abortable(error)
                | TransactionError::Fatal(error),
            )) => error,
            Err(_) => {
                // A timeout counts as a refusal only if the cluster answers other requests.
                self.0.admin.describe_cluster().await.map_err(unreachable)?;
                return Ok(Some("it has no transaction coordinator".to_owned()));
            }
        };

        let is_refusal = matches!(error, client::Error::Unsupported(_))
            || matches!(
                error.code(),
                Some(
                    ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
                        | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
                        | ErrorCode::COORDINATOR_NOT_AVAILABLE
                        | ErrorCode::UNSUPPORTED_VERSION
                )
            );
        if is_refusal { Ok(Some(error.to_string())) } else { Err(unreachable(error)) }
    }
}
