//! Keeps the DNS records that load balancers and floating IPs own in step with their addresses.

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
use photon_runtime::{ConfigError, Context};
use tokio::time::{Instant, sleep};
use tonic::{Status, transport::Channel};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Records that somebody has changed by hand are repaired after this time.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);

/// Addresses by their names.
pub type Names = BTreeMap<String, BTreeSet<IpAddr>>;

/// Host names by project ID.
pub type Hosts = BTreeMap<String, BTreeSet<String>>;

/// FlashDNS's API for owned names. The default has no FlashDNS to call.
#[derive(Debug, Clone, Default)]
pub struct Publisher {
    client: Option<OwnedNamesClient<Channel>>,
    hosts: Option<HostNamesClient<Channel>>,
    owner: &'static str,
}

impl Publisher {
    /// For the service `owner`, by its setting `dns_api`.
    ///
    /// # Errors
    /// When that is no URL.
    pub fn new(owner: &'static str, url: Option<&str>, context: &Context) -> Result<Self, ConfigError> {
        let channel = url.map(|url| crate::channel("dns_api", url, context)).transpose()?;
        let hosts = channel.clone().map(HostNamesClient::new);
        Ok(Self { client: channel.map(OwnedNamesClient::new), hosts, owner })
    }

    /// The canonical form of a name that may be owned. An empty name stands for none.
    ///
    /// # Errors
    /// When the name is in no zone, has other records, or is asked for by somebody who may not edit zones.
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
        let checked = client.check_owned_name(request).await;
        Ok(checked
            .map_err(|status| Status::new(status.code(), format!("FlashDNS: {}", status.message())))?
            .into_inner()
            .name)
    }

    /// Publishes names until the process ends. `desired` gives all of them, or `None` while another process is in charge.
    pub fn spawn<F: Future<Output = Option<Names>> + Send>(
        &self,
        context: &Context,
        desired: impl Fn() -> F + Send + 'static,
    ) {
        let (Some(mut client), owner, stop) = (self.client.clone(), self.owner, context.tasks.shutdown())
        else {
            return;
        };
        let reconcile = async move {
            let mut published: Option<(Names, Instant)> = None;
            loop {
                sleep(POLL_INTERVAL).await;
                let Some(names) = desired().await else { continue };
                if published
                    .as_ref()
                    .is_some_and(|(before, at)| *before == names && at.elapsed() < RESYNC_INTERVAL)
                {
                    continue;
                }
                let owned = |(name, addresses): (&String, &BTreeSet<IpAddr>)| OwnedName {
                    name: name.clone(),
                    addresses: addresses.iter().map(ToString::to_string).collect(),
                };
                let request = SetOwnedNamesRequest {
                    owner: owner.to_owned(),
                    names: names.iter().map(owned).collect(),
                };
                match client.set_owned_names(request).await {
                    Ok(answer) => {
                        for problem in answer.into_inner().problems {
                            tracing::warn!(problem, "a DNS name was not published");
                        }
                        published = Some((names, Instant::now()));
                    }
                    Err(status) => tracing::debug!(error = status.message(), "FlashDNS is unavailable"),
                }
            }
        };
        context.tasks.spawn("DNS names", async move {
            stop.run_until_cancelled(reconcile).await;
        });
    }
}
