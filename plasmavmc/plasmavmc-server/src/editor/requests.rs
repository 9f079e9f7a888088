//! Idempotent instance creation. A client marks a retry by sending the same client token.

use std::collections::{BTreeMap, HashMap};

use data_encoding::HEXLOWER;
use metadata_store::Version;
use photon_records::{CommitError, read};
use plasmavmc_proto::v1::CreateInstanceRequest;
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::{Author, CreateInstance, Created, EditError, Editor, transaction::Transaction};
use crate::{
    metadata::{
        ServiceStore,
        keys::{self, Kind},
        records::{InstanceRecord, TokenRecord},
    },
    spec,
};

/// Returns the instance created by an earlier request with the same token, if it still exists.
pub(super) async fn find_by_client_token(
    store: &ServiceStore,
    project: &str,
    request: &CreateInstanceRequest,
) -> Result<Option<Created>, EditError> {
    let Some(key) = token_key(project, request)? else { return Ok(None) };
    let Some((_, token)) = read::<TokenRecord>(store, &key).await? else { return Ok(None) };
    let instance = token.instance;
    let entry = read::<InstanceRecord>(store, &keys::object(Kind::Instance, project, instance)).await?;
    // The token is deleted with its instance.
    let Some((_, record)) = entry else { return Ok(None) };
    if token.request != digest(request) {
        return Err(EditError::ClientTokenReused { token: request.client_token.clone() });
    }
    Ok(Some(Created { instance, record, is_new: false }))
}

impl Editor {
    /// Creates an instance, unless a request with the same token already has. The version is set only for a
    /// new instance.
    ///
    /// Another process may commit the same request just after the token lookup. This attempt then fails on a
    /// name, volume or capacity conflict with that instance, so the token is checked again after an error.
    pub(crate) async fn launch(
        &self,
        project: &str,
        author: &Author,
        change: &CreateInstance<'_>,
    ) -> Result<(Created, Version), EditError> {
        match self.edit(project, author, change).await {
            // After a store error, the token may have been written by this very attempt.
            Err(error) if !matches!(error, EditError::Commit(CommitError::Store(_))) => {
                let existing = find_by_client_token(self.store(), project, change.request).await?;
                existing.map(|existing| (existing, Version::ABSENT)).ok_or(error)
            }
            outcome => outcome,
        }
    }
}

impl Transaction<'_, '_> {
    /// Records the instance under the request's client token. Returns the key, or an empty string if there is
    /// no token.
    pub(super) fn record_client_token(
        &mut self,
        instance: Uuid,
        request: &CreateInstanceRequest,
    ) -> Result<String, EditError> {
        let Some(key) = token_key(self.project, request)? else { return Ok(String::new()) };
        self.records.create(key.clone(), &TokenRecord { instance, request: digest(request) })?;
        Ok(key)
    }
}

fn token_key(project: &str, request: &CreateInstanceRequest) -> Result<Option<String>, EditError> {
    let token = spec::validate_client_token(&request.client_token)?;
    Ok(token.map(|token| keys::token(project, &HEXLOWER.encode(&Sha256::digest(token)))))
}

/// Hashes a request, to check that a retry matches the original.
fn digest(request: &CreateInstanceRequest) -> String {
    // Tags are unordered, and a project may be given by ID or by name.
    let normalized = CreateInstanceRequest {
        project: String::new(),
        client_token: String::new(),
        tags: HashMap::new(),
        ..request.clone()
    };
    let mut hash = Sha256::new_with_prefix(normalized.encode_to_vec());
    for (name, value) in request.tags.iter().collect::<BTreeMap<_, _>>() {
        for text in [name, value] {
            // Tags cannot contain NUL, so it is a safe separator.
            hash.update([0_u8]);
            hash.update(text);
        }
    }
    HEXLOWER.encode(&hash.finalize())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_ignores_project_and_tag_order() {
        let request = |project: &str, tags: &[(&str, &str)]| CreateInstanceRequest {
            project: project.to_owned(),
            name: "web".to_owned(),
            tags: tags.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            ..CreateInstanceRequest::default()
        };
        let first = digest(&request("shop", &[("a", "1"), ("b", "2"), ("c", "3")]));
        assert_eq!(first, digest(&request("", &[("c", "3"), ("b", "2"), ("a", "1")])));
        assert_ne!(first, digest(&request("shop", &[("a", "1"), ("b", "2"), ("c", "4")])));
        assert_ne!(digest(&request("", &[("a", "")])), digest(&request("", &[("", "a")])));
    }
}
