//! A client for PlasmaVMC's control API, which every PlasmaVMC process serves.

use std::time::Duration;

use anyhow::Result;
use plasmavmc_proto::v1::{
    backups_client::BackupsClient, catalog_client::CatalogClient, clones_client::ClonesClient,
    consoles_client::ConsolesClient, failover_client::FailoverClient, groups_client::GroupsClient,
    images_client::ImagesClient, imports_client::ImportsClient, instances_client::InstancesClient,
    interfaces_client::InterfacesClient, key_pairs_client::KeyPairsClient, machines_client::MachinesClient,
    operations_client::OperationsClient, projects_client::ProjectsClient, snapshots_client::SnapshotsClient,
    templates_client::TemplatesClient, transfers_client::TransfersClient, usage_client::UsageClient,
    volumes_client::VolumesClient,
};
use tonic::Request;

use super::{AuthChannel, RESPONSE_BYTES_MAX, failover, request, require_endpoint};
use crate::{
    context::{self, Context},
    interruptions::{Announcer, Service},
};

/// A guest command's output alone can reach the normal response limit.
const EXEC_RESPONSE_BYTES_MAX: usize = 3 * RESPONSE_BYTES_MAX;

/// PlasmaVMC's control API.
#[derive(Clone, Debug)]
pub struct PlasmaVmc {
    pub announcer: Announcer,
    channel: AuthChannel,
    timeout: Duration,
}

impl PlasmaVmc {
    /// Loads a context and creates a client for its PlasmaVMC endpoint.
    pub fn connect(context: Option<&str>, timeout_s: u64) -> Result<Self> {
        Self::from_context(&context::load(context)?, timeout_s)
    }

    /// Like [`Self::connect`], for a loaded context.
    pub fn from_context(context: &Context, timeout_s: u64) -> Result<Self> {
        let endpoint =
            require_endpoint(context.plasmavmc_endpoint.as_deref(), "PlasmaVMC", "--plasmavmc-endpoint")?;
        let channel = failover::open_channel(context, endpoint)?;
        let announcer = Announcer::with_channel(context, Service::PlasmaVmc, &channel);
        Ok(Self { announcer, channel, timeout: Duration::from_secs(timeout_s) })
    }

    pub fn instances(&self) -> InstancesClient<AuthChannel> {
        InstancesClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn usage(&self) -> UsageClient<AuthChannel> {
        UsageClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Returns the client for long-running instance operations.
    pub fn operations(&self) -> OperationsClient<AuthChannel> {
        OperationsClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Returns the client for consoles and for running commands in guests.
    pub fn consoles(&self) -> ConsolesClient<AuthChannel> {
        ConsolesClient::new(self.channel.clone()).max_decoding_message_size(EXEC_RESPONSE_BYTES_MAX)
    }

    /// Returns the client for backups and backup targets.
    pub fn backups(&self) -> BackupsClient<AuthChannel> {
        BackupsClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn catalog(&self) -> CatalogClient<AuthChannel> {
        CatalogClient::new(self.channel.clone())
    }

    pub fn clones(&self) -> ClonesClient<AuthChannel> {
        ClonesClient::new(self.channel.clone())
    }

    pub fn failover(&self) -> FailoverClient<AuthChannel> {
        FailoverClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn imports(&self) -> ImportsClient<AuthChannel> {
        ImportsClient::new(self.channel.clone())
    }

    /// Returns the client for long-running RPCs that read disks.
    pub fn transfers(&self) -> TransfersClient<AuthChannel> {
        TransfersClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn images(&self) -> ImagesClient<AuthChannel> {
        ImagesClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn volumes(&self) -> VolumesClient<AuthChannel> {
        VolumesClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn snapshots(&self) -> SnapshotsClient<AuthChannel> {
        SnapshotsClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn interfaces(&self) -> InterfacesClient<AuthChannel> {
        InterfacesClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn templates(&self) -> TemplatesClient<AuthChannel> {
        TemplatesClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn key_pairs(&self) -> KeyPairsClient<AuthChannel> {
        KeyPairsClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn groups(&self) -> GroupsClient<AuthChannel> {
        GroupsClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    pub fn nodes(&self) -> MachinesClient<AuthChannel> {
        MachinesClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Returns the client for project usage and quotas.
    pub fn projects(&self) -> ProjectsClient<AuthChannel> {
        ProjectsClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Wraps a message in a request with this command's timeout.
    pub fn request<T>(&self, message: T) -> Request<T> {
        request(message, self.timeout)
    }

    /// Like [`Self::request`], with extra time for RPCs that wait on something outside the service.
    pub fn request_with_extra_time<T>(&self, message: T, extra_time: Duration) -> Request<T> {
        request(message, self.timeout.saturating_add(extra_time))
    }
}
