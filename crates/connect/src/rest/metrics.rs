//! `/metrics`: every task's counters and progress.

use axum::extract::State;
use service::metrics::Page;

use super::Service;

pub(super) async fn page(State(service): State<Service>) -> Page {
    let mut page = Page::default();
    for (id, task) in &service.herder.observe() {
        let number = id.task.to_string();
        let labels = [("connector", id.connector.as_str()), ("task", &number)];
        for (name, help, value) in task.metrics.values() {
            page.counter(&format!("connect_task_{name}"), help, &labels, value);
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
