//! Address announcements for FiberLB and PrismNET: gratuitous ARP on the LAN, and records in FlashDNS.

pub mod default_route;
mod deprecated;
pub mod dns;
pub mod frames;
pub mod link;

use std::time::Duration;

use photon_runtime::{ConfigError, Context, errors::chain};
use tonic::transport::Channel;

/// Timeout for a call to another service.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a lazy channel to another service's control API, authenticated with this process's certificate.
///
/// # Errors
/// If `url`, the value of the setting `key`, is not a URL.
pub fn channel(key: &str, url: &str, context: &Context) -> Result<Channel, ConfigError> {
    let tls = context.tls.as_ref().map(|tls| tls.client()).unwrap_or_default();
    let endpoint = tls.endpoint(url).map_err(|error| {
        ConfigError::invalid(key, format!("{url:?} ({})", chain(&error)), "the URL of a control API")
    })?;
    Ok(endpoint.timeout(CALL_TIMEOUT).connect_lazy())
}
