//! Requests for instances that come again: a client that has got no answer sends the same once more, and says by a token that it is the same.

use std::collections::{BTreeMap, HashMap};

use metadata_store::Version;
use photon_records::read;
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

/// What an earlier request with the same token has made, if it is still there.
pub(super) async fn made_before(
    store: &ServiceStore,
    project: &str,
    request: &CreateInstanceRequest,
) -> Result<Option<Created>, EditError> {
    let Some(key) = token_key(project, request)? else { return Ok(None) };
    let Some((_, token)) = read::<TokenRecord>(store, &key).await? else { return Ok(None) };
    let instance = token.instance;
    let found = read::<InstanceRecord>(store, &keys::object(Kind::Instance, project, instance)).await?;
    // The token goes with its instance.
    let Some((_, record)) = found else { return Ok(None) };
    if token.request != digest(request) {
        return Err(EditError::OtherRequest { token: request.client_token.clone() });
    }
    Ok(Some(Created { instance, record, is_new: false }))
}

impl Editor {
    /// Creates an instance, unless a request with the same token has. The version is that of a new instance.
    ///
    /// Another process may carry out the same request just after this one has looked for the token. Its instance then has the name, the volume or
    /// the room for which this one is refused.
    pub(crate) async fn launch(
        &self,
        project: &str,
        author: &Author,
        change: &CreateInstance<'_>,
    ) -> Result<(Created, Version), EditError> {
        match self.edit(project, author, change).await {
            // After a failure of the store, the token may be this request's own.
            Err(refusal) if !matches!(refusal, EditError::Store(_)) => {
                let made = made_before(self.store(), project, change.request).await?;
                made.map(|made| (made, Version::ABSENT)).ok_or(refusal)
            }
            outcome => outcome,
        }
    }
}

impl Transaction<'_, '_> {
    /// Notes which instance a request has made; returns under which key, which is empty without a token.
    pub(super) fn note_request(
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
    let token = spec::client_token(&request.client_token)?;
    Ok(token.map(|token| keys::token(project, &format!("{:x}", Sha256::digest(token)))))
}

/// By what a request is known again.
fn digest(request: &CreateInstanceRequest) -> String {
    // Tags come in any order, and a project has an id and a name.
    let plain = CreateInstanceRequest {
        project: String::new(),
        client_token: String::new(),
        tags: HashMap::new(),
        ..request.clone()
    };
    let mut hash = Sha256::new_with_prefix(plain.encode_to_vec());
    for (name, value) in request.tags.iter().collect::<BTreeMap<_, _>>() {
        for text in [name, value] {
            // No text of a tag has this byte.
            hash.update([0_u8]);
            hash.update(text);
        }
    }
    format!("{:x}", hash.finalize())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_known_by_what_it_asks_for() {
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
