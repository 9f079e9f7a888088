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
use photon_runtime::{Condition, ConfigError, Context, advice::from_service, next_tick};
use tokio::time::Instant;
use tonic::{Status, transport::Channel};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval while this process has no names to publish.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Names are republished at this interval, which repairs records that were changed by force.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);

/// Addresses by DNS name.
pub type Names = BTreeMap<String, BTreeSet<IpAddr>>;

/// FlashDNS accepts this many names of a service.
const NAMES_MAX: usize = 3_000;

/// The DNS names of a service's resources.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResourceNames(BTreeMap<String, Entry>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Entry {
    kind: &'static str,
    resource: String,
    project: Option<String>,
    addresses: BTreeSet<IpAddr>,
}

impl ResourceNames {
    /// Gives `name` to a resource, such as the `load balancer` `web`. With a `project`, the name is published only
    /// in a zone of that project. Resources that share a name share its addresses, but an operator's have priority.
    pub fn add(
        &mut self,
        name: &str,
        kind: &'static str,
        resource: &str,
        project: Option<&str>,
        addresses: impl IntoIterator<Item = IpAddr>,
    ) {
        let new_entry = || Entry {
            kind,
            resource: resource.to_owned(),
            project: project.map(str::to_owned),
            addresses: BTreeSet::new(),
        };
        let entry = self.0.entry(name.to_owned()).or_insert_with(new_entry);
        if project.is_none() && entry.project.is_some() {
            *entry = new_entry();
        }
        if entry.project.as_deref() == project {
            entry.addresses.extend(addresses);
        }
    }

    fn to_request(&self, owner: &str) -> SetOwnedNamesRequest {
        let to_owned_name = |(name, entry): (&String, &Entry)| OwnedName {
            name: name.clone(),
            addresses: entry.addresses.iter().map(ToString::to_string).collect(),
            resource_kind: entry.kind.to_owned(),
            resource: entry.resource.clone(),
            project_id: entry.project.clone().unwrap_or_default(),
        };
        let mut names: Vec<OwnedName> = self.0.iter().map(to_owned_name).collect();
        names.sort_by_key(|name| !name.project_id.is_empty());
        names.truncate(NAMES_MAX);
        SetOwnedNamesRequest { owner: owner.to_owned(), names }
    }
}

impl From<Names> for ResourceNames {
    fn from(names: Names) -> Self {
        Self(
            names
                .into_iter()
                .map(|(name, addresses)| (name, Entry { addresses, ..Entry::default() }))
                .collect(),
        )
    }
}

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
        self.check_for(name, None).await
    }

    /// Like [`Self::check`]. With a `project`, the name must be in a zone of that project.
    ///
    /// # Errors
    /// If the name is not in such a zone, or has other records.
    pub async fn check_for(&self, name: &str, project: Option<&str>) -> Result<String, Status> {
        if name.is_empty() {
            return Ok(String::new());
        }
        let mut client = self
            .client
            .clone()
            .ok_or_else(|| Status::failed_precondition("DNS names need the setting dns_api"))?;
        let request = CheckOwnedNameRequest {
            owner: self.owner.to_owned(),
            name: name.to_owned(),
            project_id: project.unwrap_or_default().to_owned(),
        };
        let result = client.check_owned_name(request).await;
        let response = result.map_err(|status| from_service("FlashDNS", &status))?;
        Ok(response.into_inner().name)
    }

    /// Publishes names until shutdown. `desired` returns all names, or `None` while another process is
    /// responsible for them.
    pub fn spawn<F: Future<Output = Option<Names>> + Send>(
        &self,
        context: &Context,
        desired: impl Fn() -> F + Send + 'static,
    ) {
        self.publish(context, move || {
            let names = desired();
            async move { names.await.map(ResourceNames::from) }
        });
    }

    /// Like [`Self::spawn`], for names whose resources are known. A name that FlashDNS refuses becomes a warning.
    pub fn publish<F: Future<Output = Option<ResourceNames>> + Send>(
        &self,
        context: &Context,
        desired: impl Fn() -> F + Send + 'static,
    ) {
        let Some(mut client) = self.client.clone() else { return };
        let owner = self.owner;
        let shutdown = context.tasks.shutdown();
        let notice = context.health.notice("DNS names");
        let reconcile = async move {
            let mut published: Option<(ResourceNames, Instant)> = None;
            loop {
                let has_names = published.as_ref().is_some_and(|(names, _)| !names.0.is_empty());
                next_tick(if has_names { POLL_INTERVAL } else { IDLE_POLL_INTERVAL }).await;
                let Some(names) = desired().await else {
                    if published.take().is_some() {
                        notice.ok();
                    }
                    continue;
                };
                if published.as_ref().is_some_and(|(previous, published_at)| {
                    *previous == names && published_at.elapsed() < RESYNC_INTERVAL
                }) {
                    continue;
                }
                match client.set_owned_names(names.to_request(owner)).await {
                    Ok(response) => {
                        report(&response.into_inner().problems, &notice);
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

fn report(problems: &[String], notice: &Condition) {
    let Some(first) = problems.first() else { return notice.ok() };
    tracing::warn!(problem = first, count = problems.len(), "DNS names were not published");
    notice.warn(
        format!("{} of the DNS names cannot be published: {first}", problems.len()),
        "create the zone, or change the resource's DNS name",
    );
}
