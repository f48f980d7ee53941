//! Finds the services for a command, and prints the warnings of that search.

use base::config::Properties;
use operations::{Error, Need, Result, Service, Session, Target};

use crate::output::warn;

/// Looks for the services, and prints the problems of that search as warnings. For a required service nothing is
/// printed, because the command reports the problem as its error.
pub(crate) async fn discover(session: &mut Session, services: &[Service], need: Need) -> Result<()> {
    session.discover(services, need).await?;
    if need != Need::Required {
        services.iter().filter_map(|service| session.target().problem(*service)).for_each(warn);
    }
    Ok(())
}

/// Adds the URLs that are found to the settings of a connection, for a command that has no runtime yet.
pub(crate) fn add_urls(properties: &mut Properties, services: &[Service], need: Need) -> Result<Target> {
    let mut session = Session::new(Target::take(&mut properties.clone())?);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Error::invalid(error.to_string()))?;
    runtime.block_on(discover(&mut session, services, need))?;
    runtime.shutdown_background();
    for service in services {
        if let Some(url) = session.target().url(*service) {
            properties.entry(service.setting().to_owned()).or_insert_with(|| url.to_owned());
        }
    }
    Ok(session.target().clone())
}

/// Returns the URL of a running service of the cluster on the default address.
pub fn local_service(service: Service) -> Option<String> {
    let target = add_urls(&mut Properties::new(), &[service], Need::Required).ok()?;
    target.url(service).map(str::to_owned)
}
