//! Replacement of PlasmaVMC's access key.

use lightningstor_proto::v1::{
    CreateAccessKeyResponse, DeleteAccessKeyResponse, SystemKeyRequest, system_keys_server::SystemKeys,
};
use metadata_store::{MetadataStore as _, StoreError, Version};
use photon_projects::SYSTEM_PROJECT;
use photon_runtime::Action;
use tonic::{Request, Response, Status};

use super::{
    Api, authorize_operator, commit_status, is_generated_key_id, key_creation, new_key_id, new_secret,
    store_status,
};
use crate::{
    background::system::{self, retired_keys},
    metadata::{keys, records::AccessKeyRecord},
};

impl Api {
    /// Whether a key is or was the system project's. `None` if it is unknown.
    async fn is_system_key(&self, id: &str) -> Result<Option<bool>, StoreError> {
        if !is_generated_key_id(id) {
            return Ok(Some(false));
        }
        if retired_keys::contains(&self.objects, id).await? {
            return Ok(Some(true));
        }
        let entry = self.objects.store.get(&keys::access_key(id), Version::ABSENT).await?;
        entry.map(|entry| Ok(entry.decode::<AccessKeyRecord>()?.project == SYSTEM_PROJECT)).transpose()
    }
}

fn foreign_key(id: &str) -> Status {
    Status::failed_precondition(format!(
        "access key {id:?} does not belong to this cloud's system project; replace it where it was issued"
    ))
}

#[tonic::async_trait]
impl SystemKeys for Api {
    async fn create_next_system_key(
        &self,
        request: Request<SystemKeyRequest>,
    ) -> Result<Response<CreateAccessKeyResponse>, Status> {
        authorize_operator(&request, Action::Admin)?;
        let old_id = request.into_inner().id;
        if self.is_system_key(&old_id).await.map_err(|error| store_status(&error))? != Some(true) {
            return Err(foreign_key(&old_id));
        }
        let id = new_key_id("PK");
        let secret_key = new_secret();
        let record = system::key_record(&self.objects.catalog, &id, &secret_key);
        let record = record.map_err(|error| Status::internal(error.to_string()))?;
        let change = key_creation(&id, &record)?;
        // The system project has no quota to charge.
        let result = self.objects.quota_usage.commit(SYSTEM_PROJECT, &change, |_usage| Ok(())).await;
        result.map_err(|error| commit_status(&error))?;
        Ok(Response::new(CreateAccessKeyResponse {
            key: Some(self.key_to_proto(&id, record)),
            secret_key,
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
        }))
    }

    async fn retire_system_key(
        &self,
        request: Request<SystemKeyRequest>,
    ) -> Result<Response<DeleteAccessKeyResponse>, Status> {
        authorize_operator(&request, Action::Admin)?;
        let id = request.into_inner().id;
        if self.is_system_key(&id).await.map_err(|error| store_status(&error))? == Some(false) {
            return Err(foreign_key(&id));
        }
        retired_keys::add(&self.objects, &id).await.map_err(|error| commit_status(&error))?;
        Ok(Response::new(DeleteAccessKeyResponse {}))
    }
}
