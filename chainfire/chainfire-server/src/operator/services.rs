//! `chainfire services`: lists registered services and the availability of their instances.

use anyhow::Result;
use chainfire_client::Registry;
use photon_registry::listing;

use super::Options;

/// Shows all services, or the instances of one.
pub(super) async fn run(name: Option<&str>, options: &Options) -> Result<()> {
    let registry = Registry::new(options.connect.client()?);
    match name {
        Some(name) => options.output.rows(&listing::instances(&registry, name).await?)?,
        None => options.output.rows(&listing::services(&registry).await?)?,
    }
    Ok(())
}
