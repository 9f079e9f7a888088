//! Imports the access keys of another S3 service.
//!
//! Key IDs are unique in the cloud, and the clients of a deleted key may still send its ID. A project that took
//! the ID over could receive their data. An import therefore reserves its ID permanently, and only operators
//! may import an ID that this service could have generated.

use lightningstor_proto::v1::{
    CreateAccessKeyRequest, ImportAccessKeyRequest, ImportAccessKeyResponse, key_imports_server::KeyImports,
};
use metadata_store::{Compare, MetadataStore as _, Version, Write};
use photon_runtime::{Action, advice::invalid_field};
use tonic::{Request, Response, Status};

use super::{Api, commit_status, is_generated_key_id, key_creation, key_scope, store_status};
use crate::{
    accounting::resource_counts::{Kind, ProjectUsage},
    commits::CommitError,
    metadata::{
        keys,
        records::{AccessKeyRecord, ImportedKeyRecord, KeyScope},
    },
};

/// The lengths that MinIO and AWS allow together.
const ID_BYTES: std::ops::RangeInclusive<usize> = 3..=128;
const SECRET_BYTES: std::ops::RangeInclusive<usize> = 8..=128;

fn validate(request: &ImportAccessKeyRequest, is_operator: bool) -> Result<(), Status> {
    let ImportAccessKeyRequest { id, secret_key, is_read_only, is_append_only, .. } = request;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-@+".contains(&byte);
    if !ID_BYTES.contains(&id.len()) || !id.bytes().all(is_allowed) {
        return Err(invalid_field("id", "expected 3 to 128 letters, digits and ._-@+"));
    }
    if is_generated_key_id(id) && !is_operator {
        return Err(invalid_field(
            "id",
            "only an operator may import an ID in the format of this service's own keys",
        ));
    }
    let is_invisible = |character: char| character.is_control() || character == '\u{feff}';
    if !SECRET_BYTES.contains(&secret_key.len()) || secret_key.contains(is_invisible) {
        return Err(invalid_field(
            "secret_key",
            "expected 8 to 128 bytes, without line breaks, other control characters or a byte order mark",
        ));
    }
    if *is_read_only && *is_append_only {
        return Err(invalid_field("is_append_only", "cannot be combined with is_read_only"));
    }
    Ok(())
}

/// The same error for every cause, so that it reveals nothing about another project's key.
fn unavailable_id(id: &str) -> Status {
    Status::already_exists(format!("id: {id:?} is in use, or reserved for another project"))
}

impl Api {
    /// Stores the key together with the reservation of its ID.
    async fn commit_import(
        &self,
        id: &str,
        record: &AccessKeyRecord,
        is_operator: bool,
    ) -> Result<(), Status> {
        let key = keys::imported_key(id);
        let entry =
            self.objects.store.get(&key, Version::ABSENT).await.map_err(|error| store_status(&error))?;
        let previous = entry.as_ref().map(|entry| entry.decode::<ImportedKeyRecord>()).transpose();
        let previous = previous.map_err(|error| store_status(&error))?;
        let reservation = ImportedKeyRecord { project: record.project.clone() };
        let is_reserved = previous.as_ref() == Some(&reservation);
        if previous.is_some() && !is_reserved && !is_operator {
            return Err(unavailable_id(id));
        }
        let mut change = key_creation(id, record)?;
        let version = entry.map_or(Version::ABSENT, |entry| entry.version);
        let value = metadata_store::encode(&reservation).map_err(|error| store_status(&error))?;
        change.compares.push(Compare { key: key.clone(), version });
        change.writes.push(Write::Put { key, value });
        let count = |usage: &mut ProjectUsage| {
            usage.increment(Kind::AccessKey)?;
            if is_reserved { Ok(()) } else { usage.reserve_id() }
        };
        match self.objects.quota_usage.commit(&record.project, &change, count).await {
            Ok(version) => {
                self.objects.catalog.wait_for_change(&change, version).await;
                Ok(())
            }
            Err(CommitError::Conflict(_)) => Err(unavailable_id(id)),
            Err(error) => Err(commit_status(&error)),
        }
    }
}

#[tonic::async_trait]
impl KeyImports for Api {
    async fn import_access_key(
        &self,
        request: Request<ImportAccessKeyRequest>,
    ) -> Result<Response<ImportAccessKeyResponse>, Status> {
        let creator = self.admit_creator(&request, Action::Write)?;
        let caller = &creator.caller;
        let request = request.into_inner();
        validate(&request, caller.is_operator())?;
        // The key is always scoped, so that a weak secret from elsewhere gives no access to EC2.
        let scope = key_scope(&request.bucket, &request.prefix, request.lifetime_s)?;
        let scope = KeyScope { is_append_only: request.is_append_only, ..scope };
        self.check_scope(caller, &scope).await?;
        self.objects.applications_gate.require("importing an access key").await?;
        let ImportAccessKeyRequest { project, id, secret_key, comment, is_read_only, .. } = request;
        let request = CreateAccessKeyRequest { project, comment, is_read_only };
        let record = self.new_key_record(&creator, request, Some(scope), &id, &secret_key).await?;
        self.commit_import(&id, &record, caller.is_operator()).await?;
        let key = Some(self.key_to_proto(&id, record));
        Ok(Response::new(ImportAccessKeyResponse { key, endpoint: self.endpoint.clone() }))
    }
}
