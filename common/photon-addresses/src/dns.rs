//! Keeps the DNS records owned by load balancers and floating IPs in sync with their addresses.

mod hosts;
mod served;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use flashdns_proto::v1::{
    ChangeOwnedNamesRequest, CheckOwnedNameRequest, OwnedName, SetOwnedNamesRequest,
    host_names_client::HostNamesClient, owned_names_client::OwnedNamesClient,
};
use photon_runtime::{Condition, ConfigError, Context, advice::from_service, next_tick};
use tokio::{sync::Notify, time::Instant};
use tonic::{Code, Status, transport::Channel};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval while this process has no names to publish.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A change sends only its own names. All names are sent at this interval, which repairs records that were changed
/// by force.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);

/// Addresses by DNS name.
pub type Names = BTreeMap<String, BTreeSet<IpAddr>>;

/// FlashDNS accepts this many names of a service.
const NAMES_MAX: usize = 3_000;

/// The DNS names of a service's resources. A clone is cheap to make, and to compare with its original.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResourceNames(Arc<BTreeMap<String, Entry>>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Entry {
    kind: &'static str,
    resource: String,
    project: Option<String>,
    addresses: BTreeSet<IpAddr>,
    alias: String,
    replaces_records: bool,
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
            ..Entry::default()
        };
        let entry = Arc::make_mut(&mut self.0).entry(name.to_owned()).or_insert_with(new_entry);
        if project.is_none() && entry.project.is_some() {
            *entry = new_entry();
        }
        if entry.project.as_deref() == project {
            entry.addresses.extend(addresses);
        }
    }

    /// Publishes a name as a CNAME record for `target`, where its zone allows that. `project` is as in
    /// [`Self::add`].
    pub fn set_alias(&mut self, name: &str, project: Option<&str>, target: &str) {
        if let Some(entry) = self.entry_of(name, project) {
            target.clone_into(&mut entry.alias);
        }
    }

    /// Lets a name replace address records that no service manages. `project` is as in [`Self::add`].
    pub fn allow_replacement(&mut self, name: &str, project: Option<&str>) {
        if let Some(entry) = self.entry_of(name, project) {
            entry.replaces_records = true;
        }
    }

    fn entry_of(&mut self, name: &str, project: Option<&str>) -> Option<&mut Entry> {
        Arc::make_mut(&mut self.0).get_mut(name).filter(|entry| entry.project.as_deref() == project)
    }

    fn to_request(&self, owner: &str) -> SetOwnedNamesRequest {
        let mut names: Vec<OwnedName> = self.0.iter().map(to_owned_name).collect();
        names.sort_by_key(|name| !name.project_id.is_empty());
        names.truncate(NAMES_MAX);
        SetOwnedNamesRequest { owner: owner.to_owned(), names }
    }

    fn changes_since(&self, previous: &Self, owner: &str) -> ChangeOwnedNamesRequest {
        let changed = self.0.iter().filter(|(name, entry)| previous.0.get(*name) != Some(entry));
        let removed = previous.0.keys().filter(|name| !self.0.contains_key(*name));
        ChangeOwnedNamesRequest {
            owner: owner.to_owned(),
            names: changed.map(to_owned_name).collect(),
            removed_names: removed.cloned().collect(),
        }
    }
}

fn to_owned_name((name, entry): (&String, &Entry)) -> OwnedName {
    OwnedName {
        name: name.clone(),
        addresses: entry.addresses.iter().map(ToString::to_string).collect(),
        resource_kind: entry.kind.to_owned(),
        resource: entry.resource.clone(),
        project_id: entry.project.clone().unwrap_or_default(),
        alias: entry.alias.clone(),
        replaces_records: entry.replaces_records,
    }
}

impl From<Names> for ResourceNames {
    fn from(names: Names) -> Self {
        let entry = |(name, addresses)| (name, Entry { addresses, ..Entry::default() });
        Self(Arc::new(names.into_iter().map(entry).collect()))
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
    changes: Arc<Notify>,
}

impl Publisher {
    /// Creates a publisher for the service `owner`. `url` is the service's `dns_api` setting.
    ///
    /// # Errors
    /// If `url` is not a URL.
    pub fn new(owner: &'static str, url: Option<&str>, context: &Context) -> Result<Self, ConfigError> {
        let channel = url.map(|url| crate::channel("dns_api", url, context)).transpose()?;
        let hosts = channel.clone().map(HostNamesClient::new);
        Ok(Self { client: channel.map(OwnedNamesClient::new), hosts, owner, changes: Arc::default() })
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
        self.check_name(name, project, false).await
    }

    /// Like [`Self::check_for`]. With `replaces_records`, the name may have records that no service manages.
    ///
    /// # Errors
    /// As for [`Self::check_for`].
    pub async fn check_name(
        &self,
        name: &str,
        project: Option<&str>,
        replaces_records: bool,
    ) -> Result<String, Status> {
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
            replaces_records,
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

    /// Makes the publishing task ask for the desired names now, instead of at its next poll.
    pub fn wake(&self) {
        self.changes.notify_one();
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
        let changes = Arc::clone(&self.changes);
        let reconcile = async move {
            let mut published: Option<Published> = None;
            loop {
                let has_names = published.as_ref().is_some_and(|published| !published.names.0.is_empty());
                tokio::select! {
                    () = next_tick(if has_names { POLL_INTERVAL } else { IDLE_POLL_INTERVAL }) => {}
                    () = changes.notified() => {}
                }
                let Some(names) = desired().await else {
                    if published.take().is_some() {
                        notice.ok();
                    }
                    continue;
                };
                match send(&mut client, owner, names, published.take(), &notice).await {
                    Ok(sent) => published = Some(sent),
                    Err(status) => tracing::debug!(error = status.message(), "FlashDNS is unavailable"),
                }
            }
        };
        context.tasks.spawn("DNS names", async move {
            shutdown.run_until_cancelled(reconcile).await;
        });
    }
}

/// The names that FlashDNS has accepted.
struct Published {
    names: ResourceNames,
    /// When all of them were last sent.
    synced_at: Instant,
    has_problems: bool,
}

/// Sends the names that have changed, or all of them if that is due.
async fn send(
    client: &mut OwnedNamesClient<Channel>,
    owner: &str,
    names: ResourceNames,
    previous: Option<Published>,
    notice: &Condition,
) -> Result<Published, Status> {
    if let Some(previous) = previous.filter(|previous| previous.synced_at.elapsed() < RESYNC_INTERVAL) {
        if previous.names == names {
            return Ok(Published { names, ..previous });
        }
        // Only the complete list shows whether a problem has ended.
        if !previous.has_problems && names.0.len().max(previous.names.0.len()) <= NAMES_MAX {
            match client.change_owned_names(names.changes_since(&previous.names, owner)).await {
                Ok(response) if response.get_ref().problems.is_empty() => {
                    return Ok(Published { names, ..previous });
                }
                // Release 0.4 accepts only the complete list.
                Err(status) if status.code() != Code::Unimplemented => return Err(status),
                _ => {}
            }
        }
    }
    let problems = client.set_owned_names(names.to_request(owner)).await?.into_inner().problems;
    report(&problems, notice);
    Ok(Published { names, synced_at: Instant::now(), has_problems: !problems.is_empty() })
}

fn report(problems: &[String], notice: &Condition) {
    let Some(first) = problems.first() else { return notice.ok() };
    tracing::warn!(problem = first, count = problems.len(), "DNS names were not published");
    notice.warn(
        format!("{} of the DNS names cannot be published: {first}", problems.len()),
        "create the zone, or change the resource's DNS name",
    );
}
