//! PlasmaVMC's control API. Any of its processes will do.

use std::time::Duration;

use anyhow::Result;
use plasmavmc_proto::v1::{
    backups_client::BackupsClient, consoles_client::ConsolesClient, groups_client::GroupsClient,
    images_client::ImagesClient, instances_client::InstancesClient, key_pairs_client::KeyPairsClient,
    machines_client::MachinesClient, operations_client::OperationsClient, projects_client::ProjectsClient,
    snapshots_client::SnapshotsClient, templates_client::TemplatesClient, transfers_client::TransfersClient,
    volumes_client::VolumesClient,
};
use tonic::Request;

use super::{ANSWER_BYTES_MAX, Caller, failover, named, request};
use crate::context::{self, Context};

/// What a program has printed may be as long as that by itself.
const PRINTED_BYTES_MAX: usize = 3 * ANSWER_BYTES_MAX;

/// PlasmaVMC's control API.
#[derive(Clone, Debug)]
pub(crate) struct PlasmaVmc {
    caller: Caller,
    timeout: Duration,
}

impl PlasmaVmc {
    /// Gets ready to call the PlasmaVMC of a context.
    ///
    /// # Errors
    /// When there is no such context, it has no PlasmaVMC, or its files cannot be used.
    pub(crate) fn connect(context: Option<&str>, timeout_s: u64) -> Result<Self> {
        Self::of(&context::load(context)?, timeout_s)
    }

    /// The same for a context that was read already.
    ///
    /// # Errors
    /// When it has no PlasmaVMC, or its files cannot be used.
    pub(crate) fn of(context: &Context, timeout_s: u64) -> Result<Self> {
        let endpoint = named(context.plasmavmc_endpoint.as_deref(), "PlasmaVMC", "--plasmavmc-endpoint")?;
        let caller = failover::caller(context, endpoint)?;
        Ok(Self { caller, timeout: Duration::from_secs(timeout_s) })
    }

    /// Calls on instances.
    pub(crate) fn instances(&self) -> InstancesClient<Caller> {
        InstancesClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on what is being done to instances.
    pub(crate) fn operations(&self) -> OperationsClient<Caller> {
        OperationsClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on consoles, and on programs in guests.
    pub(crate) fn consoles(&self) -> ConsolesClient<Caller> {
        ConsolesClient::new(self.caller.clone()).max_decoding_message_size(PRINTED_BYTES_MAX)
    }

    /// Calls on backups and their targets.
    pub(crate) fn backups(&self) -> BackupsClient<Caller> {
        BackupsClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Long calls that read disks.
    pub(crate) fn transfers(&self) -> TransfersClient<Caller> {
        TransfersClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on images.
    pub(crate) fn images(&self) -> ImagesClient<Caller> {
        ImagesClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on volumes.
    pub(crate) fn volumes(&self) -> VolumesClient<Caller> {
        VolumesClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on snapshots.
    pub(crate) fn snapshots(&self) -> SnapshotsClient<Caller> {
        SnapshotsClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on templates.
    pub(crate) fn templates(&self) -> TemplatesClient<Caller> {
        TemplatesClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on public keys of SSH.
    pub(crate) fn key_pairs(&self) -> KeyPairsClient<Caller> {
        KeyPairsClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on groups of instances.
    pub(crate) fn groups(&self) -> GroupsClient<Caller> {
        GroupsClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on the machines that instances are at.
    pub(crate) fn machines(&self) -> MachinesClient<Caller> {
        MachinesClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Calls on what projects have and may have.
    pub(crate) fn projects(&self) -> ProjectsClient<Caller> {
        ProjectsClient::new(self.caller.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// A request with the deadline of this command.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        request(message, self.timeout)
    }

    /// A request that may take so much longer, because something else than the service takes its time.
    pub(crate) fn patient_request<T>(&self, message: T, longer: Duration) -> Request<T> {
        request(message, self.timeout.saturating_add(longer))
    }
}
