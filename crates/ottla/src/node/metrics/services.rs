//! The processes of the node's services.

use super::page::Page;
use crate::services::monitor::{Monitor, Reason};

pub(super) fn add(page: &mut Page, monitor: &Monitor) {
    let services = monitor.services();
    if services.is_empty() {
        return;
    }

    page.gauge("ottla_services_memory_limit_bytes", "The memory that all services together may use", &[])
        .add([], monitor.memory_limit() as f64);
    let family = page.gauge("ottla_service_running", "Whether the process of a service runs", &["service"]);
    services
        .iter()
        .for_each(|service| family.add([service.name.into()], f64::from(u8::from(service.is_running))));
    let family =
        page.gauge("ottla_service_memory_bytes", "The memory that counts against the limit", &["service"]);
    services.iter().for_each(|service| family.add([service.name.into()], service.memory as f64));

    let family =
        page.counter("ottla_service_restarts", "Failures of a service's process", &["service", "reason"]);
    for service in &services {
        for reason in Reason::ALL {
            family
                .add([service.name.into(), reason.label().into()], service.restarts[reason as usize] as f64);
        }
    }
}
