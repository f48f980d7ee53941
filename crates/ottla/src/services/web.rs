//! The web console and the REST proxy as services.
//!
//! Invariant: both act as their users. Neither gets the node's own credentials or the private ports of the other
//! services.

use std::any::Any;
use std::future::ready;

use base::config::Properties;
use http_server::Access;
use operations::Service as Beside;
use service_runtime::supervisor::Service;

use super::{Context, Kind, Plan, Services, routes};
use crate::error::{ServiceError, SettingsError};

pub const CONSOLE: Kind = Kind {
    name: "console",
    title: "Console",
    port: 9021,
    client_prefix: "client.",
    access: super::confluent_access,
    acts_as_user: true,
    memory_weight: 1,
    writable: |_, _| Some(Vec::new()),
    build: console,
};
pub const PROXY: Kind = Kind { name: "proxy", title: "REST proxy", port: 8082, build: proxy, ..CONSOLE };

fn console(
    context: &Context,
    properties: Properties,
    access: Access,
) -> Result<Box<dyn Service>, ServiceError> {
    let options = options(&CONSOLE, context, properties, webconsole::Options::take)?;
    Ok(routes::service(access, move || ready(Ok(webconsole::router(options.clone())))))
}

fn proxy(
    context: &Context,
    properties: Properties,
    access: Access,
) -> Result<Box<dyn Service>, ServiceError> {
    let options = options(&PROXY, context, properties, restproxy::Options::take)?;
    Ok(routes::service(access, move || ready(Ok(restproxy::router(options.clone())))))
}

/// Builds the options of either service from the cluster's settings, the other services' URLs and its `own` settings.
fn options<T>(
    kind: &Kind,
    context: &Context,
    own: Properties,
    take: fn(&mut Properties) -> operations::Result<T>,
) -> Result<T, ServiceError> {
    let urls =
        [("registry", Beside::Registry), ("connect", Beside::Connect), ("sql", Beside::Sql)].into_iter();
    let urls =
        urls.filter_map(|(name, service)| Some((service.setting().to_owned(), context.public_url(name)?)));
    let mut properties: Properties = context.user_client.clone().into_iter().chain(urls).chain(own).collect();
    if let Some(servers) = properties.get_mut("bootstrap.servers") {
        *servers = super::without_protocols(servers);
    }

    let options = take(&mut properties).map_err(|error| ServiceError::Failed(error.message))?;

    // Ignoring an unknown setting that restricts access would leave the service open, so such a setting is an error.
    for name in properties.keys() {
        if ["auth", "extension", "security", "principal", "mask", "servlet"]
            .iter()
            .any(|part| name.contains(part))
        {
            return Err(SettingsError::Unsupported(name.clone()).into());
        }
        tracing::warn!("{}: the setting {name} has no effect", kind.title);
    }
    Ok(options)
}

/// Starts a console for a demo, and prints its address.
///
/// # Errors
/// Those of [`Services::start`].
pub fn beside_demo(servers: &str, connect_url: Option<&str>) -> Result<Box<dyn Any>, ServiceError> {
    let properties =
        connect_url.map(|url| (Beside::Connect.setting().to_owned(), url.to_owned())).into_iter().collect();
    let plan = Plan { services: vec![(&CONSOLE, properties)], ..Plan::default() };
    let services = Services::start(plan, Context::new(servers, "", false))?;
    services.print_addresses();
    Ok(Box::new(services))
}
