//! The instances, volumes and nodes in PlasmaVMC's records, reduced to the fields that backups need.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use plasmavmc_proto::v1::disk_archives_client::DiskArchivesClient;
use serde::{Deserialize, de::DeserializeOwned};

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
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Resource {
    pub(crate) name: String,
    /// `None` for a volume that has no data yet.
    #[serde(rename = "machine")]
    pub(crate) node: Option<String>,
    /// The instance that a volume is attached to.
    pub(crate) instance: Option<String>,
    /// The nodes that have a volume's replicas in sync.
    pub(crate) copies: Vec<String>,
    pub(crate) is_going: bool,
    #[serde(skip)]
    pub(crate) project: String,
    #[serde(skip)]
    pub(crate) id: String,
}

#[derive(Deserialize)]
struct Host {
    api: String,
}

#[derive(Deserialize)]
struct Envelope<T> {
    record: T,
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
            Self::Instance => "/plasmavmc/instances/",
            Self::Volume => "/plasmavmc/volumes/",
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
        let mut resources = Vec::new();
        for (key, resource) in scan::<Resource>(stores, self.prefix()).await? {
            let (project, id) = key.split_once('/').with_context(|| format!("invalid key {key}"))?;
            if resource.node.is_some() && !resource.is_going {
                resources.push(Resource { project: project.to_owned(), id: id.to_owned(), ..resource });
            }
        }
        resources.sort_by(|left, right| left.id.cmp(&right.id));
        Ok(resources)
    }

    /// Returns a resource's current node, or `None` if it has been deleted.
    pub(super) async fn locate(self, stores: &Stores<'_>, resource: &Resource) -> Result<Option<String>> {
        let key = format!("{}{}/{}", self.prefix(), resource.project, resource.id);
        let entry = stores.open(&key).await?.get(&key, metadata_store::Version::ABSENT).await?;
        let Some(entry) = entry else { return Ok(None) };
        let Envelope::<Resource> { record } = serde_json::from_slice(&entry.value)?;
        Ok(record.node.filter(|_| !record.is_going))
    }
}

impl Nodes {
    pub(crate) async fn read(stores: &Stores<'_>) -> Result<Self> {
        let hosts = scan::<Host>(stores, "/plasmavmc/hosts/").await?;
        let urls = hosts.into_iter().map(|(node, host)| (node, host.api)).collect();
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

/// Returns the records under a prefix, each with the rest of its key.
async fn scan<T: DeserializeOwned>(stores: &Stores<'_>, prefix: &str) -> Result<Vec<(String, T)>> {
    let store = stores.open(prefix).await?;
    let mut records = Vec::new();
    let mut token = None;
    loop {
        let page = store.scan(prefix, 0, token.as_ref()).await?;
        for entry in page.records {
            let Envelope { record } = serde_json::from_slice(&entry.value)?;
            records.push((entry.key.trim_start_matches(prefix).to_owned(), record));
        }
        token = page.next;
        if token.is_none() {
            return Ok(records);
        }
    }
}
