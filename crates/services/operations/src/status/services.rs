//! Asks Connect and SQL for their findings.

use futures_util::future::join_all;
use reports::findings::{Code, Finding, Kind, Part, Report, Subject};
use service_runtime::supervisor::ON_STANDBY;

use super::{Services, in_time};
use crate::{Error, ErrorKind, Result, Service, Session, connectors, queries};

const SERVICES: [Service; 2] = [Service::Connect, Service::Sql];

/// Merges the reports of all servers. A service is unchecked only if none of its servers responds, because each server
/// knows the work of all.
pub(super) async fn pipelines(session: &Session, services: Services) -> Report {
    let mut merged = Report::default();
    let responses = match services {
        Services::Named => ask_named(session).await,
        Services::Discovered => ask_discovered(session).await,
    };

    let mut checked = Vec::new();
    let mut failures = Vec::new();
    for (service, response) in responses {
        match response {
            Ok(report) => {
                checked.push(service);
                merged.merge(report);
            }
            Err(error) => failures.push((service, error)),
        }
    }

    for (service, error) in failures {
        // On a standby, the source cluster does the service's work.
        if !checked.contains(&service) && !error.message.contains(ON_STANDBY) {
            checked.push(service);
            merged.findings.push(unchecked(service, &error));
        }
    }
    merged
}

async fn ask_named(session: &Session) -> Vec<(Service, Result<Report>)> {
    let named = SERVICES.into_iter().filter(|service| session.target().url(*service).is_some());
    let unless_unused = async |service| match session.is_unused(service).await {
        true => Ok(Report::default()),
        false => report_of(session, service).await,
    };
    let ask = |service| async move { (service, in_time(unless_unused(service)).await) };
    join_all(Vec::from_iter(named.map(ask))).await
}

async fn ask_discovered(session: &Session) -> Vec<(Service, Result<Report>)> {
    let candidates = match in_time(session.candidates(&SERVICES)).await {
        Ok(candidates) => candidates,
        Err(error) => return SERVICES.map(|service| (service, Err(error.clone()))).into(),
    };
    let mut requests = Vec::new();
    for candidate in candidates {
        let service = candidate.service;
        let ask = async move {
            match session.open(candidate).await? {
                Some(session) => report_of(&session, service).await,
                None => Ok(Report::default()),
            }
        };
        requests.push(async move { (service, in_time(ask).await) });
    }
    join_all(requests).await
}

fn unchecked(service: Service, error: &Error) -> Finding {
    let subject = Subject::new(Kind::Service, service.name());
    let work = if service == Service::Connect { "connectors" } else { "queries and views" };
    let cause = format!("its {work} were not checked: {error}");
    if error.kind == ErrorKind::Denied {
        return Finding::new(subject, Code::NotChecked, cause)
            .with_remedy("Use a login with Describe on the cluster.");
    }
    Finding::new(subject, Code::ServiceUnchecked, cause).with_remedy(format!(
        "Run the command on a node that has the service, or pass --{}-url. If it hangs, its node restarts it.",
        service.name()
    ))
}

/// Returns the parts and findings of Connect or SQL. Apache Kafka's workers, ksqlDB and earlier releases report only states.
///
/// # Errors
/// The service does not respond, or refuses the request.
pub async fn report_of(session: &Session, service: Service) -> Result<Report> {
    match session.get(service, reports::findings::ROUTE).await {
        Ok(mut report) => {
            for finding in report["findings"].as_array_mut().into_iter().flatten() {
                connectors::hide_secrets(&mut finding["cause"]);
            }
            serde_json::from_value(report)
                .map_err(|error| Error::invalid(format!("its response is invalid: {error}")))
        }
        Err(error) if error.kind == ErrorKind::NotFound && service == Service::Connect => {
            of_connector_states(session).await
        }
        Err(error) if error.kind == ErrorKind::NotFound => of_query_states(session).await,
        Err(error) => Err(error),
    }
}

async fn of_connector_states(session: &Session) -> Result<Report> {
    let mut report = Report::default();
    for connector in connectors::list(session).await? {
        let subject = Subject::new(Kind::Connector, &connector.name);
        let code = match connector.state.as_str() {
            Some("FAILED") => Some(Code::ConnectorFailed),
            Some("PAUSED") => connector.error.as_ref().map(|_| Code::ConnectorDenied),
            _ => connector.error.as_ref().map(|_| Code::ConnectorStalled),
        };
        let mut cause = connector
            .error
            .as_deref()
            .and_then(|trace| trace.lines().next())
            .unwrap_or("it has failed")
            .into();
        connectors::hide_secrets(&mut cause);
        report
            .findings
            .extend(code.map(|code| Finding::new(subject.clone(), code, cause.as_str().unwrap_or_default())));
        let mut part = Part::new(subject);
        part.is_paused = code.is_none() && (connector.state == "PAUSED" || connector.state == "STOPPED");
        report.parts.push(part);
    }
    Ok(report)
}

async fn of_query_states(session: &Session) -> Result<Report> {
    let mut report = Report::default();
    for query in queries::of_ksql(session).await? {
        let mut part = Part::new(Subject::new(Kind::Query, query["name"].as_str().unwrap_or_default()));
        if query["is_failing"] == true {
            let cause =
                query["error"].as_str().and_then(|error| error.lines().next()).unwrap_or("it has failed");
            report.findings.push(Finding::new(part.subject.clone(), Code::QueryFailed, cause));
        } else {
            part.is_paused = query["state"] == "PAUSED";
        }
        report.parts.push(part);
    }
    Ok(report)
}
