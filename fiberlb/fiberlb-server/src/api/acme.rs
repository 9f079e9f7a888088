//! gRPC handlers for the operator's choice of an ACME CA.

use fiberlb_proto::v1::{
    AcmeCa, DisableAcmeRequest, EnableAcmeRequest, GetAcmeCaRequest, acme_cas_server::AcmeCas,
};
use metadata_store::{Commit, MetadataStore as _, StoreError, Version, encode};
use photon_runtime::Action;
use tonic::{Request, Response, Status};

use super::Caller;
use crate::{
    AcmeConfig,
    editor::{EditError, Editor},
    metadata::{acme::AcmeCaRecord, keys},
};

/// The `AcmeCas` service.
#[derive(Debug)]
pub(crate) struct AcmeApi {
    pub(crate) editor: Editor,
    pub(crate) config: Option<AcmeConfig>,
}

impl AcmeApi {
    fn to_proto(&self, stored: Option<AcmeCaRecord>) -> AcmeCa {
        match (stored, self.config.clone()) {
            (Some(AcmeCaRecord { directory, contact, roots, .. }), _) => {
                let contact = contact.unwrap_or_default();
                AcmeCa { enabled: true, directory, contact, roots, from_config_file: false }
            }
            (None, Some(AcmeConfig { directory, contact, .. })) => {
                let contact = contact.unwrap_or_default();
                AcmeCa { enabled: true, directory, contact, roots: String::new(), from_config_file: true }
            }
            (None, None) => AcmeCa::default(),
        }
    }

    async fn enable(&self, request: &EnableAcmeRequest) -> Result<AcmeCaRecord, EditError> {
        let (version, current) = self.editor.acme_ca().await?.unwrap_or_default();
        let configured = self.config.as_ref().map(|config| config.directory.clone());
        let previous = (version != Version::ABSENT).then(|| current.directory.clone()).or(configured);
        let was_replacement = current.is_replacement;
        let mut record = current.updated(request)?;
        record.is_replacement =
            was_replacement || previous.is_some_and(|previous| previous != record.directory);
        self.editor.applications_gate.require("choosing an ACME CA through the API").await?;
        self.commit(Commit::put(keys::ACME_CA, encode(&record)?, version)).await?;
        Ok(record)
    }

    async fn commit(&self, commit: Commit) -> Result<Version, EditError> {
        self.editor.store().commit(commit).await.map_err(|error| match error {
            StoreError::Conflict(_) => Status::aborted("the CA was changed concurrently; try again").into(),
            other => other.into(),
        })
    }
}

#[tonic::async_trait]
impl AcmeCas for AcmeApi {
    async fn get_acme_ca(&self, request: Request<GetAcmeCaRequest>) -> Result<Response<AcmeCa>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let mut ca = self.to_proto(self.editor.acme_ca().await?.map(|(_, record)| record));
        if !caller.author().is_operator {
            ca.contact.clear();
        }
        Ok(Response::new(ca))
    }

    async fn enable_acme(&self, request: Request<EnableAcmeRequest>) -> Result<Response<AcmeCa>, Status> {
        Caller::admit_operator(&request, Action::Admin)?;
        let record = self.enable(request.get_ref()).await?;
        Ok(Response::new(self.to_proto(Some(record))))
    }

    async fn disable_acme(&self, request: Request<DisableAcmeRequest>) -> Result<Response<AcmeCa>, Status> {
        Caller::admit_operator(&request, Action::Admin)?;
        match self.editor.acme_ca().await? {
            Some((version, _)) => _ = self.commit(Commit::delete(keys::ACME_CA, version)).await?,
            None if self.config.is_some() => {
                let message = "ACME is enabled by [acme] in FiberLB's configuration file; remove it there";
                return Err(Status::failed_precondition(message));
            }
            None => {}
        }
        Ok(Response::new(self.to_proto(None)))
    }
}
