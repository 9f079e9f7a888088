//! The `Encryption` gRPC service.

use metadata_store::{Commit, MetadataStore as _, Scan, encode};
use photon_projects::tenancy::{Caller, Networking};
use photon_runtime::{Action, advice::invalid_field, feature_level::FeatureGate};
use prismnet_proto::v1::{
    EncryptionMode, EncryptionStatus, GetEncryptionRequest, NodeEncryption, SetEncryptionRequest,
    encryption_server::{Encryption, EncryptionServer},
};
use tonic::{Request, Response, Status};

use super::records::{Cluster, Mode, PREFIX, SETTING, Setting, host_names};
use crate::{editor::EditError, metadata::ServiceStore};

const REQUEST_BYTES_MAX: usize = 1_024;

#[derive(Debug)]
pub(crate) struct EncryptionApi {
    pub(super) store: ServiceStore,
    pub(super) gate: FeatureGate,
}

pub(crate) fn service(store: ServiceStore, gate: FeatureGate) -> EncryptionServer<EncryptionApi> {
    EncryptionServer::new(EncryptionApi { store, gate }).max_decoding_message_size(REQUEST_BYTES_MAX)
}

impl EncryptionApi {
    async fn cluster(&self) -> Result<Cluster, EditError> {
        let records =
            photon_records::scan_all(&self.store, &Scan::under(PREFIX), |record| Ok(record.clone())).await?;
        Ok(Cluster::decode(records.iter())?)
    }

    pub(super) async fn status(&self) -> Result<EncryptionStatus, EditError> {
        let cluster = self.cluster().await?;
        let mut names = host_names(&self.store).await?;
        names.extend(cluster.reports.keys().cloned());
        let nodes = names.into_iter().map(|name| {
            let report = cluster.report(&name);
            NodeEncryption {
                public_key: report.map(|report| report.public_key.clone()).unwrap_or_default(),
                implementation: report.map(|report| report.implementation.clone()).unwrap_or_default(),
                problem: cluster.problem(&name).unwrap_or_default(),
                name,
            }
        });
        let mode = match cluster.setting.mode {
            Mode::Off => EncryptionMode::Off,
            Mode::Testing => EncryptionMode::Testing,
            Mode::On => EncryptionMode::On,
        };
        Ok(EncryptionStatus {
            nodes: nodes.collect(),
            mode: mode.into(),
            port: cluster.setting.port.into(),
            failure: cluster.setting.failure.unwrap_or_default(),
        })
    }

    pub(super) async fn set(&self, request: SetEncryptionRequest) -> Result<(), Status> {
        let enabled = request.enabled.ok_or_else(|| invalid_field("enabled", "true or false is required"))?;
        let port = u16::try_from(request.port).map_err(|_range| {
            invalid_field("port", format!("{} is not accepted; accepted: 1 to 65535", request.port))
        })?;
        let Cluster { setting: current, setting_version, .. } = self.cluster().await?;
        let port = if port == 0 { current.port } else { port };
        let mode = match current.mode {
            _ if !enabled => Mode::Off,
            Mode::Off => {
                self.gate.require("encryption between nodes").await?;
                // Without a node, no agent would conclude the test.
                let hosts = host_names(&self.store).await.map_err(EditError::from)?;
                if hosts.is_empty() { Mode::On } else { Mode::Testing }
            }
            mode if port == current.port => mode,
            _ => {
                return Err(Status::failed_precondition(format!(
                    "encryption uses UDP port {}; switch it off before changing the port",
                    current.port
                )));
            }
        };
        if Setting::new(mode, port, current.generation) != current {
            let setting = Setting::new(mode, port, current.generation.saturating_add(1));
            let value = encode(&setting).map_err(EditError::from)?;
            self.store.commit(Commit::put(SETTING, value, setting_version)).await.map_err(EditError::from)?;
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl Encryption for EncryptionApi {
    async fn get_encryption(
        &self,
        request: Request<GetEncryptionRequest>,
    ) -> Result<Response<EncryptionStatus>, Status> {
        Caller::<Networking>::admit_operator(&request, Action::Read)?;
        Ok(Response::new(self.status().await?))
    }

    async fn set_encryption(
        &self,
        request: Request<SetEncryptionRequest>,
    ) -> Result<Response<EncryptionStatus>, Status> {
        Caller::<Networking>::admit_operator(&request, Action::Admin)?;
        self.set(request.into_inner()).await?;
        Ok(Response::new(self.status().await?))
    }
}
