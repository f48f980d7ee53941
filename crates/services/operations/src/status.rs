//! The one list of a cluster's problems and warnings, for `ottla status` and the console. Brokers and services report their own.
//! Partitions, groups and transactions are judged here, so that this also works with Apache Kafka.
//!
//! Invariant: what could not be checked is listed too.

mod brokers;
mod cluster_state;
mod groups;
#[cfg(feature = "services")]
mod services;
mod transactions;

use std::time::Duration;

use client::Admin;
use reports::findings::{Code, Finding, Kind, Part, Report, Subject};
use serde::Serialize;

pub use cluster_state::ClusterState;

use crate::{ErrorKind, Result, Session, cluster, mirrors, time};

/// How long a service, the groups or the transactions may take. All are asked at once.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Where the services are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Services {
    /// At the session's URLs. A service that has never been used on its node is not started.
    Named,
    /// At the session's URLs, or else wherever brokers have published them. A service that has never been used is not
    /// started.
    Discovered,
}

/// The result of [`check`].
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Status {
    /// Whether the brokers, the controllers and the mirrors have no problem; `None` if the principal may not know.
    pub is_cluster_healthy: Option<bool>,
    /// The findings, causes first, and the parts of pipelines that were checked.
    #[serde(flatten)]
    pub report: Report,
    /// What brokers report that is no finding, such as the lag of a mirror.
    pub notes: Vec<String>,
    /// The topics, brokers and quorum.
    #[serde(skip)]
    pub cluster: ClusterState,
}

/// Checks everything that the principal may see.
///
/// # Errors
/// An unreachable cluster.
pub async fn check(session: &Session, services: Services) -> Result<Status> {
    let admin = session.admin().await?;
    let mut status = Status::default();
    let (of_cluster, pipelines, groups, transactions) = tokio::join!(
        Box::pin(check_cluster(admin, &mut status)),
        Box::pin(pipelines(session, services)),
        Box::pin(in_time(groups::check(session))),
        Box::pin(in_time(cluster::open_transactions(session))),
    );
    of_cluster?;

    status.report.merge(pipelines);
    let report = &mut status.report;
    let not_checked = |what: &str, error| {
        Finding::new(Subject::cluster(), Code::NotChecked, format!("{what} were not checked: {error}"))
    };
    match transactions {
        Ok(open) => {
            let found = Vec::from_iter(
                open.iter()
                    .filter_map(|transaction| transactions::finding(transaction, report, time::now_ms())),
            );
            report.findings.extend(found);
        }
        Err(error) => report.findings.push(not_checked("transactions", error)),
    }
    match groups {
        Ok(groups) => report.findings.extend(groups.findings(&report.parts)),
        Err(error) => report.findings.push(not_checked("groups", error)),
    }

    // If a mirror has a problem, its topics are added, so that the findings can be ordered by cause.
    if report.findings.iter().any(|finding| finding.subject.kind == Kind::Mirror && finding.is_problem()) {
        let mirrors = tokio::time::timeout(Duration::from_secs(1), mirrors::list(admin)).await;

        // A timeout or an error leaves the mirrors' topics out.
        report.parts.extend(mirrors.into_iter().flatten().flatten().map(part_of_mirror));
    }

    // A topic is abandoned if its source has stopped writing it while other parts of a pipeline still read it.
    report.find_abandoned_topics();
    report.put_causes_first();
    Ok(status)
}

/// Checks only the brokers, the controllers and the mirrors. If the future is dropped, [`Status::judge_cluster`] judges what
/// was gathered.
///
/// # Errors
/// No broker responds.
pub async fn check_cluster(admin: &Admin, status: &mut Status) -> Result<()> {
    let gathered = brokers::gather(admin, status).await;
    status.judge_cluster();
    match gathered {
        Ok(()) => {}
        Err(error) if error.kind == ErrorKind::Denied => {
            let cause = format!("the brokers were not checked: {error}");
            let remedy = "Use a login with Describe and DescribeConfigs on the cluster.";
            status.report.findings =
                vec![Finding::new(Subject::cluster(), Code::NotChecked, cause).with_remedy(remedy)];
            status.is_cluster_healthy = None;
        }
        Err(error) if status.cluster.brokers.is_empty() => return Err(error),
        Err(error) => {
            status.report.findings.insert(0, Finding::new(Subject::cluster(), Code::NoResponse, error));
            status.is_cluster_healthy = Some(false);
        }
    }
    Ok(())
}

async fn in_time<T>(check: impl Future<Output = Result<T>>) -> Result<T> {
    let late = || {
        crate::Error::new(
            ErrorKind::Unavailable,
            format!("there was no response within {} s", TIMEOUT.as_secs()),
        )
    };
    tokio::time::timeout(TIMEOUT, check).await.unwrap_or_else(|_| Err(late()))
}

fn part_of_mirror(status: mirrors::Status) -> Part {
    let mut part = Part::new(Subject::new(Kind::Mirror, status.name));
    part.writes = status.mirror.topics.into_keys().collect();
    part
}

#[cfg(feature = "services")]
use services::pipelines;
#[cfg(feature = "services")]
pub use services::report_of;

#[cfg(not(feature = "services"))]
async fn pipelines(session: &Session, _: Services) -> Report {
    let mut report = Report::default();
    let Ok(admin) = session.admin().await else { return report };
    let Some(broker) =
        admin.describe_cluster().await.ok().and_then(|cluster| cluster.brokers.into_iter().next())
    else {
        return report;
    };
    let used = in_time(async {
        Ok(admin.describe_broker_configs(broker.id, &[reports::findings::USED_SERVICES_CONFIG]).await?)
    });
    for urls in used.await.into_iter().flatten().filter_map(|entry| entry.value) {
        for (name, url) in urls.split(',').filter_map(|entry| entry.split_once('=')) {
            if ["connect", "sql"].contains(&name) && !url.is_empty() {
                let cause = "this build of the command cannot ask services";
                let finding = Finding::new(Subject::new(Kind::Service, name), Code::ServiceUnchecked, cause);
                report.findings.push(finding.with_remedy("Use the full build."));
            }
        }
    }
    report
}
