//! Registry listings, shared by all CLIs.

use chainfire_client::{
    Error, Registry,
    registry::{Catalog, Health, Instance},
};
use photon_runtime::output::Row;
use serde::Serialize;

/// A service with its total and available instance counts.
#[derive(Debug, Serialize)]
pub struct ServiceRow {
    service: String,
    instances: usize,
    available: usize,
}

/// An instance and its availability.
#[derive(Debug, Serialize)]
pub struct InstanceRow {
    #[serde(flatten)]
    instance: Instance,
    state: &'static str,
}

impl Row for ServiceRow {
    const COLUMNS: &'static [&'static str] = &["SERVICE", "INSTANCES", "AVAILABLE"];

    fn cells(&self) -> Vec<String> {
        vec![self.service.clone(), self.instances.to_string(), self.available.to_string()]
    }
}

impl Row for InstanceRow {
    const COLUMNS: &'static [&'static str] =
        &["INSTANCE", "NODE", "ADDRESS", "STATE", "ZONE", "WEIGHT", "TAGS"];

    fn cells(&self) -> Vec<String> {
        let or_dash = |text: String| if text.is_empty() { "-".to_owned() } else { text };
        let Instance { id, node, address, zone, weight, tags, .. } = self.instance.clone();
        vec![
            id,
            node,
            address,
            self.state.to_owned(),
            or_dash(zone),
            weight.to_string(),
            or_dash(tags.join(",")),
        ]
    }
}

/// Lists all services.
pub async fn services(registry: &Registry) -> Result<Vec<ServiceRow>, Error> {
    let catalog = registry.everything().await?;
    let service_row = |service: &str| {
        let instances = catalog.instances().filter(|instance| instance.service == service);
        let available = catalog.available().filter(|instance| instance.service == service);
        ServiceRow { service: service.to_owned(), instances: instances.count(), available: available.count() }
    };
    Ok(catalog.services().into_iter().map(service_row).collect())
}

/// Lists the instances of one service.
///
/// # Errors
/// [`Error::NotFound`] if the service has no instances, or any error from reading the registry.
pub async fn instances(registry: &Registry, service: &str) -> Result<Vec<InstanceRow>, Error> {
    let (catalog, _) = registry.of_service(service).await?;
    let rows: Vec<_> = catalog.instances().map(|instance| row(&catalog, instance)).collect();
    match rows.is_empty() {
        true => Err(Error::NotFound { message: format!("no instance of {service} is registered") }),
        false => Ok(rows),
    }
}

fn row(catalog: &Catalog, instance: &Instance) -> InstanceRow {
    let state = match (catalog.verdict(&instance.node), instance.health) {
        (Some(_), _) => "node is down",
        (None, Health::Failing) => "wants no calls",
        (None, Health::Passing) => "available",
    };
    InstanceRow { instance: instance.clone(), state }
}
