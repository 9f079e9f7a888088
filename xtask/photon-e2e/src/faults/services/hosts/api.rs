//! One of PlasmaVMC's processes. It is asked for volumes, instances, key pairs and groups by the keys that the clients' notes have for them, which are
//! their names.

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
    super::resources::{Api, Said, Thing, number_of, text},
    records,
};
use crate::{faults::verdict::Verdict, wait::wait_for};

/// Volumes that instances boot from.
pub(super) const DISKS: u64 = 8;
/// The least that a volume may have.
pub(super) const DISK_BYTES: u64 = 512;
const MEMORY_MIB: u32 = 16;
/// Somebody's, who has thrown the other half away.
const PUBLIC_KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOn/ACFTNs4yUz5fju00shcGYc5Du7fwDEdojMhbA6H9";
/// A machine that could not do something tries it again half a minute later.
const DELETED_AT_MOST: Duration = Duration::from_secs(60);

type Authorized = InterceptedService<Channel, BearerToken>;

/// What a key is for.
enum Kind {
    Volume,
    Instance,
    KeyPair,
    Group,
}

impl Kind {
    fn of(key: &str) -> Self {
        match key.split('/').next() {
            Some("instances") => Self::Instance,
            Some("key-pairs") => Self::KeyPair,
            Some("groups") => Self::Group,
            _ => Self::Volume,
        }
    }
}

/// What a volume is called that instances boot from.
pub(super) fn disk(number: u64) -> String {
    format!("disk-{number}")
}

/// What the instance of a key is called, as a host may be.
fn host_name(key: &str) -> String {
    key.replace('/', "-")
}

/// The instance of an operation that has begun.
fn instance(begun: Operation) -> Result<Instance, Status> {
    begun.instance.ok_or_else(|| Status::internal("an operation is of no instance"))
}

/// The control API of a process.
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

    /// Whether the process knows a machine that instances can be put at.
    pub(super) async fn has_machine(&self) -> bool {
        let mut machines = MachinesClient::with_interceptor(self.channel.clone(), self.token.clone());
        let listed = machines.list_machines(ListMachinesRequest {}).await;
        listed.is_ok_and(|listed| !listed.into_inner().machines.is_empty())
    }

    /// All volumes. A long run leaves more than one page of them.
    async fn all_volumes(&self) -> Result<Vec<Thing>, Status> {
        let (mut volumes, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = ListVolumesRequest { page_token, ..ListVolumesRequest::default() };
            let page = self.volumes().list_volumes(request).await?.into_inner();
            volumes.extend(page.volumes.into_iter().map(Thing::from));
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(volumes);
            }
        }
    }

    async fn all_instances(&self) -> Result<Vec<Instance>, Status> {
        let listed = self.instances().list_instances(ListInstancesRequest::default()).await?;
        Ok(listed.into_inner().instances)
    }

    async fn all_key_pairs(&self) -> Result<Vec<Thing>, Status> {
        let listed = self.key_pairs().list_key_pairs(ListKeyPairsRequest::default()).await?;
        Ok(listed.into_inner().key_pairs.into_iter().map(Thing::from).collect())
    }

    async fn all_groups(&self) -> Result<Vec<Thing>, Status> {
        let listed = self.groups().list_groups(ListGroupsRequest::default()).await?;
        Ok(listed.into_inner().groups.into_iter().map(Thing::from).collect())
    }

    async fn create_instance(&self, key: &str, value: &str) -> Result<Thing, Status> {
        let request = CreateInstanceRequest {
            name: host_name(key),
            description: text(key, value),
            memory_mib: MEMORY_MIB,
            source: Some(Source::Volume(disk(number_of(key) % DISKS))),
            has_no_interface: true,
            stays_off: true,
            ..CreateInstanceRequest::default()
        };
        let begun = self.instances().create_instance(request).await?.into_inner();
        instance(begun).map(Thing::from)
    }
}

impl Api for Server {
    const KINDS: &'static [&'static str] =
        &["instances", "instances", "instances", "volumes", "key-pairs", "groups"];

    fn read(path: &str, record: &Value) -> Said {
        records::read(path, record)
    }

    async fn get(&self, key: &str) -> Result<Option<Thing>, Status> {
        let found = match Kind::of(key) {
            Kind::Volume => {
                let request = GetVolumeRequest { volume: key.to_owned(), ..GetVolumeRequest::default() };
                let found = self.volumes().get_volume(request).await;
                found.map(|found| Some(Thing::from(found.into_inner())))
            }
            Kind::Instance => {
                let request =
                    GetInstanceRequest { instance: host_name(key), ..GetInstanceRequest::default() };
                let found = self.instances().get_instance(request).await;
                let found = found.map(|found| Some(found.into_inner()));
                found.map(|found| found.filter(|found| found.state() != State::Deleting).map(Thing::from))
            }
            Kind::KeyPair => Ok(self.all_key_pairs().await?.into_iter().find(|found| found.is(key))),
            Kind::Group => Ok(self.all_groups().await?.into_iter().find(|found| found.is(key))),
        };
        match found {
            Err(status) if status.code() == Code::NotFound => Ok(None),
            found => found,
        }
    }

    async fn create(&self, key: &str, value: &str) -> Result<Thing, Status> {
        let name = key.to_owned();
        match Kind::of(key) {
            Kind::Volume => {
                let (description, size_bytes) = (text(key, value), DISK_BYTES);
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

    async fn update(&self, key: &str, version: u64, value: &str) -> Result<Thing, Status> {
        let request = UpdateVolumeRequest {
            volume: key.to_owned(),
            description: Some(text(key, value)),
            expected_version: version,
            ..UpdateVolumeRequest::default()
        };
        Ok(self.volumes().update_volume(request).await?.into_inner().into())
    }

    /// That of key pairs and groups is not told; nor do they have several, as no key is used twice.
    async fn delete(&self, key: &str, version: u64) -> Result<u64, Status> {
        let (named, expected_version) = (key.to_owned(), version);
        match Kind::of(key) {
            Kind::Volume => {
                let request =
                    DeleteVolumeRequest { volume: named, expected_version, ..DeleteVolumeRequest::default() };
                Ok(self.volumes().delete_volume(request).await?.into_inner().version)
            }
            Kind::Instance => {
                let request = DeleteInstanceRequest {
                    instance: host_name(key),
                    expected_version,
                    ..DeleteInstanceRequest::default()
                };
                let begun = self.instances().delete_instance(request).await?.into_inner();
                Ok(instance(begun)?.version)
            }
            Kind::KeyPair => {
                let request = DeleteKeyPairRequest { key_pair: named, ..DeleteKeyPairRequest::default() };
                self.key_pairs().delete_key_pair(request).await.map(|_deleted| 0)
            }
            Kind::Group => {
                let request = DeleteGroupRequest { group: named, ..DeleteGroupRequest::default() };
                self.groups().delete_group(request).await.map(|_deleted| 0)
            }
        }
    }

    async fn list(&self) -> Result<BTreeSet<Thing>, Status> {
        let mut things: BTreeSet<Thing> = self.all_volumes().await?.into_iter().collect();
        things.extend(self.all_instances().await?.into_iter().map(Thing::from));
        things.extend(self.all_key_pairs().await?);
        things.extend(self.all_groups().await?);
        Ok(things)
    }

    /// Waits until nothing is left of the instances that are being deleted.
    async fn finish(&self, verdict: &mut Verdict) -> Result<()> {
        let all_gone = async || {
            let instances = self.all_instances().await.ok()?;
            instances.iter().all(|found| found.state() != State::Deleting).then_some(instances.len())
        };
        let waited = wait_for("the machine to delete instances", DELETED_AT_MOST, all_gone).await;
        let count = waited.as_ref().copied().unwrap_or_default();
        let words = format!("{count} are left, and nothing of those that were deleted");
        verdict.add("instances", &words, waited.err().map(|error| error.to_string()).into_iter().collect());
        Ok(())
    }
}
