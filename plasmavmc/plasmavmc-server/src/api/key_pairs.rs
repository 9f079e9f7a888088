//! API handlers for SSH key pairs. Only public keys are stored.

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, STANDARD_NO_PAD},
};
use photon_records::Listed;
use photon_runtime::Action;
use plasmavmc_proto::v1::{
    DeleteKeyPairRequest, DeleteKeyPairResponse, ImportKeyPairRequest, KeyPair, ListKeyPairsRequest,
    ListKeyPairsResponse, key_pairs_server::KeyPairs,
};
use sha2::{Digest as _, Sha256};
use tonic::{Request, Response, Status};

use super::{Api, Caller, ResourceRef, wire};
use crate::{
    editor::{CreateKeyPair, DeleteKeyPair, Stored},
    metadata::{keys::Kind, records::KeyPairRecord},
};

#[tonic::async_trait]
impl KeyPairs for Api {
    async fn import_key_pair(
        &self,
        request: Request<ImportKeyPairRequest>,
    ) -> Result<Response<KeyPair>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let request = request.into_inner();
        let project = self.projects.resolve(&caller, &request.project).await?;
        let change = CreateKeyPair { request: &request };
        let ((id, record), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(key_pair_to_proto(Stored { project, id, version, record })))
    }

    async fn list_key_pairs(
        &self,
        request: Request<ListKeyPairsRequest>,
    ) -> Result<Response<ListKeyPairsResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListKeyPairsRequest { project, page_size, page_token } = request.into_inner();
        let page = (page_size, page_token.as_str());
        let Listed { items, next_page_token } =
            self.list(&caller, (Kind::KeyPair, &project), page, |_: &KeyPairRecord| true).await?;
        let key_pairs = items.into_iter().map(key_pair_to_proto).collect();
        Ok(Response::new(ListKeyPairsResponse { key_pairs, next_page_token }))
    }

    async fn delete_key_pair(
        &self,
        request: Request<DeleteKeyPairRequest>,
    ) -> Result<Response<DeleteKeyPairResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteKeyPairRequest { project, key_pair } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::KeyPair, &key_pair).await?;
        self.editor.edit(&project, &caller.author(), &DeleteKeyPair { id }).await?;
        Ok(Response::new(DeleteKeyPairResponse {}))
    }
}

fn key_pair_to_proto(stored: Stored<KeyPairRecord>) -> KeyPair {
    let fingerprint = fingerprint(&stored.record.public_key).unwrap_or_default();
    wire::key_pair(stored, fingerprint)
}

/// Returns the fingerprint that `ssh-keygen -l` prints for an `authorized_keys` line.
fn fingerprint(public_key: &str) -> Option<String> {
    let key = STANDARD.decode(public_key.split_ascii_whitespace().nth(1)?).ok()?;
    Some(format!("SHA256:{}", STANDARD_NO_PAD.encode(Sha256::digest(key))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprint_matches_ssh_keygen() {
        let key =
            "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOn/ACFTNs4yUz5fju00shcGYc5Du7fwDEdojMhbA6H9 ada@example";
        assert_eq!(fingerprint(key).as_deref(), Some("SHA256:I24eJWXt3i+n7UqqBPyDTajGb+BzlNCOG7O0yUeR7QI"));
        assert_eq!(fingerprint("ssh-ed25519"), None);
    }
}
