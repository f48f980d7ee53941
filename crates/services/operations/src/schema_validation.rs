//! The records that a topic's schema validation has refused or counted. Each broker knows only those that were sent to it.

use std::cmp::Reverse;
use std::time::Duration;

use base::config::schema_validation::REPORT;
use base::ids::NodeId;
use client::Admin;
use client::admin::ResourceType;
use futures_util::future::join_all;
use protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use reports::validation::{BrokerReport, FaultCount, Incident};
use serde::Serialize;

use crate::{Error, ErrorKind, Result, Session};

/// How long to wait for each broker, so that one that hangs does not hide the reports of the others.
const BROKER_TIMEOUT: Duration = Duration::from_secs(4);

/// What the running brokers have seen since they started or the validation was turned on.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Report {
    /// The totals by action and reason.
    pub counts: Vec<FaultCount>,
    /// The latest causes of each broker, newest first.
    pub recent: Vec<Incident>,
    /// A sentence for each broker that cannot check records, or did not respond.
    pub problems: Vec<String>,
}

impl Report {
    fn add(&mut self, broker: NodeId, report: BrokerReport) {
        for count in report.counts {
            match self
                .counts
                .iter_mut()
                .find(|known| known.action == count.action && known.fault == count.fault)
            {
                Some(known) => known.records = known.records.saturating_add(count.records),
                None => self.counts.push(count),
            }
        }
        for incident in report.recent {
            match self.recent.iter_mut().find(|known| known.cause == incident.cause) {
                Some(known) => {
                    known.records = known.records.saturating_add(incident.records);
                    known.time_ms = known.time_ms.max(incident.time_ms);
                }
                None => self.recent.push(incident),
            }
        }
        self.recent.sort_by_key(|incident| Reverse(incident.time_ms));
        if let Some(problem) = report.problem {
            self.problems.push(format!("Broker {broker} cannot check records: {problem}"));
        }
    }
}

/// Collects the reports of all running brokers. The result is empty if the topic has no validation.
///
/// # Errors
/// The cluster does not respond, or the user may not describe the topic's configs.
pub async fn report(session: &Session, topic: &str) -> Result<Report> {
    let admin = session.admin().await?;
    let brokers = admin.describe_cluster().await?.brokers;
    let responses = join_all(brokers.iter().map(|broker| broker_report(admin, broker.id, topic))).await;
    let mut report = Report::default();
    for (broker, response) in brokers.iter().zip(responses) {
        match response {
            Ok(response) => report.add(broker.id, response),
            Err(error) if error.kind == ErrorKind::Denied => return Err(error),
            Err(error) => {
                report.problems.push(format!("The figures of broker {} are missing. {error}", broker.id))
            }
        }
    }
    Ok(report)
}

async fn broker_report(admin: &Admin, broker: NodeId, topic: &str) -> Result<BrokerReport> {
    let resource = DescribeConfigsResource {
        resource_type: ResourceType::Topic.number(),
        resource_name: topic.to_owned(),
        configuration_keys: Some(vec![REPORT.to_owned()]),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let response = tokio::time::timeout(BROKER_TIMEOUT, admin.cluster().call(broker, &request)).await;
    let response = response.map_err(|_| Error::new(ErrorKind::Unavailable, "It does not respond."))??;
    let Some(result) = response.results.into_iter().next() else { return Ok(BrokerReport::default()) };
    client::Error::check(result.error_code, result.error_message)?;
    match result.configs.into_iter().find(|config| config.name == REPORT).and_then(|config| config.value) {
        Some(text) => serde_json::from_str(&text)
            .map_err(|error| Error::invalid(format!("Its report is invalid: {error}"))),
        None => Ok(BrokerReport::default()),
    }
}
