//! `/metrics`: the states of connectors, and every task's counters and progress.

use axum::extract::State;
use service_runtime::metrics::Page;

use super::Service;

/// Returns the metrics page. A finding or a state is a gauge with the constant value 1, whose labels carry the
/// information.
pub(super) async fn page(State(service): State<Service>) -> Page {
    let mut page = Page::default();
    for finding in service.herder.findings() {
        page.gauge(reports::findings::METRIC, reports::findings::METRIC_HELP, &finding.labels(), 1);
    }

    for (name, status) in
        service.herder.names().iter().filter_map(|name| Some((name, service.herder.status_of(name).ok()?)))
    {
        let state = |of: &serde_json::Value| of["state"].as_str().unwrap_or_default().to_owned();
        page.gauge(
            "connect_connector_status",
            "The state of a connector",
            &[("connector", name), ("status", &state(&status["connector"]))],
            1,
        );
        for task in status["tasks"].as_array().into_iter().flatten() {
            let labels =
                [("connector", name.as_str()), ("task", &task["id"].to_string()), ("status", &state(task))];
            page.gauge("connect_task_status", "The state of a task", &labels, 1);
        }
    }

    for (id, task) in &service.herder.observe() {
        let number = id.task.to_string();
        let labels = [("connector", id.connector.as_str()), ("task", &number)];
        for (name, help, value) in task.metrics.values() {
            page.counter(&format!("connect_task_{name}"), help, &labels, value);
        }

        let warnings = service.herder.live_warnings(id);
        for (name, help, lossy) in [
            ("connect_task_lossy_conversions", "Values or events that were changed or left out", true),
            ("connect_task_warnings", "Guesses and other warnings in the task's status", false),
        ] {
            let counts =
                warnings.iter().filter(|warning| warning.lossy == lossy).map(|warning| warning.count);
            page.counter(name, help, &labels, counts.sum::<u64>());
        }

        let Some(progress) = &task.progress else { continue };
        for (part, value) in
            [("done", progress.done)].into_iter().chain(progress.total.map(|total| ("total", total)))
        {
            let labels = [labels, [("what", &progress.what), ("part", part)]].concat();
            page.gauge(
                "connect_task_progress",
                "Progress of finite work, such as a snapshot",
                &labels,
                value as i64,
            );
        }
    }
    page
}
