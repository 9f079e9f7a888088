//! Keeps the DNS records owned by load balancers and floating IPs in sync with their addresses.

mod hosts;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use flashdns_proto::v1::{
    CheckOwnedNameRequest, OwnedName, SetOwnedNamesRequest, host_names_client::HostNamesClient,
    owned_names_client::OwnedNamesClient,
};
use photon_runtime::{ConfigError, Context, next_tick};
use tokio::time::Instant;
use tonic::{Status, transport::Channel};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval while this process has no names to publish.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Names are republished at this interval, which repairs manually edited records.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);

/// Addresses by DNS name.
pub type Names = BTreeMap<String, BTreeSet<IpAddr>>;

/// Host names by project ID.
pub type Hosts = BTreeMap<String, BTreeSet<String>>;

/// A client of FlashDNS's API for owned names. The default value is not connected to any FlashDNS.
#[derive(Debug, Clone, Default)]
pub struct Publisher {
    client: Option<OwnedNamesClient<Channel>>,
    hosts: Option<HostNamesClient<Channel>>,
    owner: &'static str,
}

impl Publisher {
    /// Creates a publisher for the service `owner`. `url` is the service's `dns_api` setting.
    ///
    /// # Errors
    /// If `url` is not a URL.
    pub fn new(owner: &'static str, url: Option<&str>, context: &Context) -> Result<Self, ConfigError> {
        let channel = url.map(|url| crate::channel("dns_api", url, context)).transpose()?;
        let hosts = channel.clone().map(HostNamesClient::new);
        Ok(Self { client: channel.map(OwnedNamesClient::new), hosts, owner })
    }

    /// Checks that the service may own `name`, and returns its canonical form. An empty name means no name.
    ///
    /// # Errors
    /// If the name is not in any zone or has other records, or if the caller is not an operator.
    pub async fn check(&self, name: &str, is_operator: bool) -> Result<String, Status> {
        if name.is_empty() {
            return Ok(String::new());
        }
        if !is_operator {
            return Err(Status::permission_denied(
                "only operators may give a DNS name; add a record to a zone of your project instead",
            ));
        }
        let mut client = self
            .client
            .clone()
            .ok_or_else(|| Status::failed_precondition("DNS names need the setting dns_api"))?;
        let request = CheckOwnedNameRequest { owner: self.owner.to_owned(), name: name.to_owned() };
        let result = client.check_owned_name(request).await;
        let response =
            result.map_err(|status| Status::new(status.code(), format!("FlashDNS: {}", status.message())))?;
        Ok(response.into_inner().name)
    }

    /// Publishes names until shutdown. `desired` returns all names, or `None` while another process is
    /// responsible for them.
    pub fn spawn<F: Future<Output = Option<Names>> + Send>(
        &self,
        context: &Context,
        desired: impl Fn() -> F + Send + 'static,
    ) {
        let Some(mut client) = self.client.clone() else { return };
        let owner = self.owner;
        let shutdown = context.tasks.shutdown();
        let reconcile = async move {
            let mut published: Option<(Names, Instant)> = None;
            loop {
                let has_names = published.as_ref().is_some_and(|(names, _)| !names.is_empty());
                next_tick(if has_names { POLL_INTERVAL } else { IDLE_POLL_INTERVAL }).await;
                let Some(names) = desired().await else { continue };
                if published.as_ref().is_some_and(|(previous, published_at)| {
                    *previous == names && published_at.elapsed() < RESYNC_INTERVAL
                }) {
                    continue;
                }
                let to_owned_name = |(name, addresses): (&String, &BTreeSet<IpAddr>)| OwnedName {
                    name: name.clone(),
                    addresses: addresses.iter().map(ToString::to_string).collect(),
                };
                let request = SetOwnedNamesRequest {
                    owner: owner.to_owned(),
                    names: names.iter().map(to_owned_name).collect(),
                };
                match client.set_owned_names(request).await {
                    Ok(response) => {
                        for problem in response.into_inner().problems {
                            tracing::warn!(problem, "a DNS name was not published");
                        }
                        published = Some((names, Instant::now()));
                    }
                    Err(status) => tracing::debug!(error = status.message(), "FlashDNS is unavailable"),
                }
            }
        };
        context.tasks.spawn("DNS names", async move {
            shutdown.run_until_cancelled(reconcile).await;
        });
    }
}
