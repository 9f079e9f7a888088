//! The instances, volumes and nodes in PlasmaVMC's records, reduced to the fields that backups need.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use metadata_store::{Record, Version};
use plasmavmc_proto::v1::disk_archives_client::DiskArchivesClient;
use plasmavmc_records::{
    layout,
    records::{HostRecord, InstanceRecord, VolumeRecord},
};

use crate::{
    backup::stores::Stores,
    connect::{AuthChannel, Credentials},
};

pub(crate) type Client = DiskArchivesClient<AuthChannel>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Instance,
    Volume,
}

/// An instance or a volume.
#[derive(Debug, Clone, Default)]
pub(crate) struct Resource {
    pub(crate) name: String,
    /// `None` for a volume that has no data yet.
    pub(crate) node: Option<String>,
    /// The instance that a volume is attached to.
    pub(crate) instance: Option<String>,
    /// The nodes that have a volume's replicas in sync.
    pub(crate) copies: Vec<String>,
    pub(crate) is_going: bool,
    pub(crate) project: String,
    pub(crate) id: String,
}

/// The nodes that run instances.
pub(crate) struct Nodes {
    /// The URL of each node's API.
    pub(crate) urls: BTreeMap<String, String>,
    credentials: Credentials,
}

impl Kind {
    fn prefix(self) -> &'static str {
        match self {
            Self::Instance => layout::INSTANCES,
            Self::Volume => layout::VOLUMES,
        }
    }

    /// Returns the directory of an instance or a detached volume in a backup.
    pub(crate) fn dir(self, id: &str) -> String {
        match self {
            Self::Instance => format!("instances/{id}"),
            Self::Volume => format!("instances/volumes/{id}"),
        }
    }

    /// Names a resource in messages. Names are unique only within a project.
    pub(crate) fn subject(self, name: &str, id: &str) -> String {
        let noun = if self == Self::Instance { "instance" } else { "volume" };
        if name.is_empty() {
            format!("{noun} {id}")
        } else {
            format!("{noun} {} ({id})", name.escape_debug())
        }
    }

    /// Returns the resources that have a node and are not being deleted, sorted by ID.
    pub(crate) async fn list(self, stores: &Stores<'_>) -> Result<Vec<Resource>> {
        let scanned = stores.scan(self.prefix(), |record| self.decode(record).map(Some)).await?;
        let mut resources: Vec<_> = scanned.into_values().collect();
        resources.retain(|resource| resource.node.is_some() && !resource.is_going);
        resources.sort_by(|left, right| left.id.cmp(&right.id));
        Ok(resources)
    }

    /// Returns a resource's current node, or `None` if it has been deleted.
    pub(super) async fn locate(self, stores: &Stores<'_>, resource: &Resource) -> Result<Option<String>> {
        let key = format!("{}{}/{}", self.prefix(), resource.project, resource.id);
        let entry = stores.open(&key).await?.get(&key, Version::ABSENT).await?;
        let Some(entry) = entry else { return Ok(None) };
        let current = self.decode(&entry)?;
        Ok(current.node.filter(|_| !current.is_going))
    }

    fn decode(self, record: &Record) -> Result<Resource> {
        let path = record.key.strip_prefix(self.prefix()).and_then(|path| path.split_once('/'));
        let (project, id) = path.with_context(|| format!("invalid key {}", record.key))?;
        let resource = Resource { project: project.to_owned(), id: id.to_owned(), ..Resource::default() };
        Ok(match self {
            Self::Instance => {
                let InstanceRecord { name, machine, is_going, .. } = record.decode()?;
                Resource { name, node: Some(machine), is_going, ..resource }
            }
            Self::Volume => {
                let VolumeRecord { name, machine, instance, copies, .. } = record.decode()?;
                let instance = instance.map(|id| id.to_string());
                Resource { name, node: machine, instance, copies: copies.into_iter().collect(), ..resource }
            }
        })
    }
}

impl Nodes {
    pub(crate) async fn read(stores: &Stores<'_>) -> Result<Self> {
        let hosts = stores.read::<HostRecord>(layout::HOSTS).await?;
        let urls =
            hosts.into_iter().map(|(key, host)| (key[layout::HOSTS.len()..].to_owned(), host.api)).collect();
        Ok(Self { urls, credentials: Credentials::read(&stores.admin.context()?)? })
    }

    pub(crate) fn client(&self, node: &str) -> Result<Client> {
        let url =
            self.urls.get(node).with_context(|| format!("node {node} runs no instances in this cloud"))?;
        Ok(DiskArchivesClient::new(self.credentials.channel(url)?))
    }

    /// Returns the reason for a failed call to a node.
    pub(crate) fn explain(&self, node: &str, error: &anyhow::Error) -> String {
        match error.downcast_ref::<tonic::Status>() {
            Some(status) if status.code() == tonic::Code::Unimplemented => {
                format!("node {node} runs an older release; upgrade it")
            }
            Some(status) => format!("node {node}: {}", self.credentials.explain(status)),
            None => format!("{error:#}"),
        }
    }
}
