//! Maps workload keys to the volumes, instances, key pairs and groups of one PlasmaVMC process. A key is the
//! resource's name.

use std::{collections::BTreeSet, time::Duration};

use anyhow::Result;
use photon_runtime::client::BearerToken;
use plasmavmc_proto::v1::{
    CreateGroupRequest, CreateInstanceRequest, CreateVolumeRequest, DeleteGroupRequest,
    DeleteInstanceRequest, DeleteKeyPairRequest, DeleteVolumeRequest, GetInstanceRequest, GetVolumeRequest,
    GroupRule, ImportKeyPairRequest, Instance, ListGroupsRequest, ListInstancesRequest, ListKeyPairsRequest,
    ListMachinesRequest, ListVolumesRequest, Operation, State, UpdateVolumeRequest,
    create_instance_request::Source, groups_client::GroupsClient, instances_client::InstancesClient,
    key_pairs_client::KeyPairsClient, machines_client::MachinesClient, volumes_client::VolumesClient,
};
use serde_json::Value;
use tonic::{Code, Status, service::interceptor::InterceptedService, transport::Channel};

use super::{
    super::resources::{Api, RecordFacts, Resource, hash_text, label},
    records,
};
use crate::{faults::verdict::Verdict, wait::wait_for};

/// The number of boot volumes.
pub(super) const DISKS: u64 = 8;
/// The minimum volume size.
pub(super) const DISK_BYTES: u64 = 512;
const MEMORY_MIB: u32 = 16;
/// A public key whose private key was discarded.
const PUBLIC_KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOn/ACFTNs4yUz5fju00shcGYc5Du7fwDEdojMhbA6H9";
/// A node retries a failed deletion after 30 s.
const DELETE_TIMEOUT: Duration = Duration::from_secs(60);

type Authorized = InterceptedService<Channel, BearerToken>;

/// The resource type that a key refers to.
enum Kind {
    Volume,
    Instance,
    KeyPair,
    Group,
}

impl Kind {
    fn from_key(key: &str) -> Self {
        match key.split('/').next() {
            Some("instances") => Self::Instance,
            Some("key-pairs") => Self::KeyPair,
            Some("groups") => Self::Group,
            _ => Self::Volume,
        }
    }
}

pub(super) fn boot_volume_name(number: u64) -> String {
    format!("disk-{number}")
}

/// The instance name for `key`, which must be a valid host name.
fn host_name(key: &str) -> String {
    key.replace('/', "-")
}

/// Returns the instance that an operation applies to.
fn instance(operation: Operation) -> Result<Instance, Status> {
    operation.instance.ok_or_else(|| Status::internal("the operation has no instance"))
}

/// A client for one process's control API.
#[derive(Clone, Debug)]
pub(in super::super) struct Server {
    channel: Channel,
    token: BearerToken,
}

impl Server {
    pub(super) fn new((channel, token): (Channel, BearerToken)) -> Self {
        Self { channel, token }
    }

    pub(super) fn volumes(&self) -> VolumesClient<Authorized> {
        VolumesClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    fn instances(&self) -> InstancesClient<Authorized> {
        InstancesClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    fn key_pairs(&self) -> KeyPairsClient<Authorized> {
        KeyPairsClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    fn groups(&self) -> GroupsClient<Authorized> {
        GroupsClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    /// Whether the process knows of a node to schedule instances on.
    pub(super) async fn has_node(&self) -> bool {
        let mut client = MachinesClient::with_interceptor(self.channel.clone(), self.token.clone());
        let response = client.list_machines(ListMachinesRequest {}).await;
        response.is_ok_and(|response| !response.into_inner().machines.is_empty())
    }

    /// Lists all volumes. A long run creates more than one page.
    async fn all_volumes(&self) -> Result<Vec<Resource>, Status> {
        let mut volumes = Vec::new();
        let mut page_token = String::new();
        loop {
            let request = ListVolumesRequest { page_token, ..ListVolumesRequest::default() };
            let page = self.volumes().list_volumes(request).await?.into_inner();
            volumes.extend(page.volumes.into_iter().map(Resource::from));
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(volumes);
            }
        }
    }

    async fn all_instances(&self) -> Result<Vec<Instance>, Status> {
        let response = self.instances().list_instances(ListInstancesRequest::default()).await?;
        Ok(response.into_inner().instances)
    }

    async fn all_key_pairs(&self) -> Result<Vec<Resource>, Status> {
        let response = self.key_pairs().list_key_pairs(ListKeyPairsRequest::default()).await?;
        Ok(response.into_inner().key_pairs.into_iter().map(Resource::from).collect())
    }

    async fn all_groups(&self) -> Result<Vec<Resource>, Status> {
        let response = self.groups().list_groups(ListGroupsRequest::default()).await?;
        Ok(response.into_inner().groups.into_iter().map(Resource::from).collect())
    }

    async fn create_instance(&self, key: &str, value: &str) -> Result<Resource, Status> {
        let request = CreateInstanceRequest {
            name: host_name(key),
            description: label(key, value),
            memory_mib: MEMORY_MIB,
            source: Some(Source::Volume(boot_volume_name(hash_text(key) % DISKS))),
            has_no_interface: true,
            stays_off: true,
            ..CreateInstanceRequest::default()
        };
        let operation = self.instances().create_instance(request).await?.into_inner();
        instance(operation).map(Resource::from)
    }
}

impl Api for Server {
    const KINDS: &'static [&'static str] =
        &["instances", "instances", "instances", "volumes", "key-pairs", "groups"];

    fn read(path: &str, record: &Value) -> RecordFacts {
        records::read(path, record)
    }

    async fn get(&self, key: &str) -> Result<Option<Resource>, Status> {
        let response = match Kind::from_key(key) {
            Kind::Volume => {
                let request = GetVolumeRequest { volume: key.to_owned(), ..GetVolumeRequest::default() };
                let response = self.volumes().get_volume(request).await;
                response.map(|response| Some(Resource::from(response.into_inner())))
            }
            Kind::Instance => {
                let request =
                    GetInstanceRequest { instance: host_name(key), ..GetInstanceRequest::default() };
                let response = self.instances().get_instance(request).await;
                response.map(|response| {
                    let current = response.into_inner();
                    (current.state() != State::Deleting).then(|| Resource::from(current))
                })
            }
            Kind::KeyPair => {
                Ok(self.all_key_pairs().await?.into_iter().find(|resource| resource.has_key(key)))
            }
            Kind::Group => Ok(self.all_groups().await?.into_iter().find(|resource| resource.has_key(key))),
        };
        match response {
            Err(status) if status.code() == Code::NotFound => Ok(None),
            response => response,
        }
    }

    async fn create(&self, key: &str, value: &str) -> Result<Resource, Status> {
        let name = key.to_owned();
        match Kind::from_key(key) {
            Kind::Volume => {
                let description = label(key, value);
                let size_bytes = DISK_BYTES;
                let request =
                    CreateVolumeRequest { name, description, size_bytes, ..CreateVolumeRequest::default() };
                Ok(self.volumes().create_volume(request).await?.into_inner().into())
            }
            Kind::Instance => self.create_instance(key, value).await,
            Kind::KeyPair => {
                let public_key = PUBLIC_KEY.to_owned();
                let request = ImportKeyPairRequest { name, public_key, ..ImportKeyPairRequest::default() };
                Ok(self.key_pairs().import_key_pair(request).await?.into_inner().into())
            }
            Kind::Group => {
                let rule = GroupRule::Apart.into();
                let request = CreateGroupRequest { name, rule, ..CreateGroupRequest::default() };
                Ok(self.groups().create_group(request).await?.into_inner().into())
            }
        }
    }

    async fn update(&self, key: &str, version: u64, value: &str) -> Result<Resource, Status> {
        let request = UpdateVolumeRequest {
            volume: key.to_owned(),
            description: Some(label(key, value)),
            expected_version: version,
            ..UpdateVolumeRequest::default()
        };
        Ok(self.volumes().update_volume(request).await?.into_inner().into())
    }

    /// The API reports no version for key pairs and groups. Each has only one, because keys are never reused.
    async fn delete(&self, key: &str, version: u64) -> Result<u64, Status> {
        let name = key.to_owned();
        let expected_version = version;
        match Kind::from_key(key) {
            Kind::Volume => {
                let request =
                    DeleteVolumeRequest { volume: name, expected_version, ..DeleteVolumeRequest::default() };
                Ok(self.volumes().delete_volume(request).await?.into_inner().version)
            }
            Kind::Instance => {
                let request = DeleteInstanceRequest {
                    instance: host_name(key),
                    expected_version,
                    ..DeleteInstanceRequest::default()
                };
                let operation = self.instances().delete_instance(request).await?.into_inner();
                Ok(instance(operation)?.version)
            }
            Kind::KeyPair => {
                let request = DeleteKeyPairRequest { key_pair: name, ..DeleteKeyPairRequest::default() };
                self.key_pairs().delete_key_pair(request).await.map(|_deleted| 0)
            }
            Kind::Group => {
                let request = DeleteGroupRequest { group: name, ..DeleteGroupRequest::default() };
                self.groups().delete_group(request).await.map(|_deleted| 0)
            }
        }
    }

    async fn list(&self) -> Result<BTreeSet<Resource>, Status> {
        let mut resources: BTreeSet<Resource> = self.all_volumes().await?.into_iter().collect();
        resources.extend(self.all_instances().await?.into_iter().map(Resource::from));
        resources.extend(self.all_key_pairs().await?);
        resources.extend(self.all_groups().await?);
        Ok(resources)
    }

    /// Waits until all pending instance deletions have completed.
    async fn finish(&self, verdict: &mut Verdict) -> Result<()> {
        let deletions_finished = async || {
            let instances = self.all_instances().await.ok()?;
            instances.iter().all(|instance| instance.state() != State::Deleting).then_some(instances.len())
        };
        let result = wait_for("the node to delete instances", DELETE_TIMEOUT, deletions_finished).await;
        let count = result.as_ref().copied().unwrap_or_default();
        let summary = format!("{count} remain, and all deletions completed");
        verdict.add("instances", &summary, result.err().map(|error| error.to_string()).into_iter().collect());
        Ok(())
    }
}
