//! The `/metrics` page of a node.
//!
//! Invariant: a series that describes the cluster and not this node is reported by one node only, so that sums are right.

mod clients;
mod exporter_names;
mod groups;
mod health;
mod mirrors;
mod node;
mod page;
mod relay;
mod services;
mod share_groups;
mod status_sampler;
mod tiered_storage;
mod topics;

use std::sync::Arc;

use base::config::Properties;
use client::{ClientOptions, Secured};

use super::http::Observed;
use crate::error::StartError;
use exporter_names::Naming;
pub use page::Format;
use page::Page;
use status_sampler::StatusSampler;

/// The options of the page, and what it keeps between scrapes.
pub struct Exporter {
    namings: Vec<Naming>,
    leaders: groups::Leaders,
    status: Arc<StatusSampler>,
}

impl Exporter {
    /// `namings` is `ottla.http.metrics.compatibility`; `client` has the settings with which this node reaches other brokers.
    ///
    /// # Errors
    /// An invalid setting.
    pub fn new(namings: Option<&str>, client: &Properties) -> Result<Self, StartError> {
        let mut options = Secured::from(ClientOptions::new(""));
        for (name, value) in client {
            options.set(name, value).map_err(|error| StartError::Metrics(error.into()))?;
        }
        options.client_id = "ottla-metrics".to_owned();
        Ok(Self {
            namings: Naming::parse_list(namings.unwrap_or_default())?,
            leaders: groups::Leaders::new(options),
            status: StatusSampler::new(client).map_err(|error| StartError::Metrics(error.into()))?,
        })
    }
}

/// Returns the text of the page.
pub async fn scrape(observed: Observed, format: Format) -> String {
    let coordinated = groups::Coordinated::collect(&observed).await;
    let of_status = observed.exporter.status.scrape(&observed.broker);
    let render = move || {
        let mut page = Page::default();
        node::add(&mut page, &observed);
        services::add(&mut page, &observed.services);
        topics::add(&mut page, &observed.broker);
        mirrors::add(&mut page, &observed.broker.mirrors().reports());
        health::add(&mut page, &observed.broker, observed.clock.now());
        health::add_findings(&mut page, &observed, of_status);
        relay::add(&mut page, &observed.broker);
        tiered_storage::add(&mut page, &observed.broker, observed.clock.now());
        coordinated.add(&mut page, &observed.broker, observed.clock.now());
        clients::add(&mut page, &observed.broker.telemetry().pushed(observed.clock.mono()));
        observed.exporter.namings.iter().for_each(|naming| naming.add(&mut page, &observed.broker));
        page.into_text(format)
    };
    // The task fails only when the runtime shuts down.
    tokio::task::spawn_blocking(render).await.unwrap_or_default()
}
