//! The `chainfire.v1.Gossip` service: lists members and manages this node's keys.
//!
//! On the process's own port, changing keys requires an administrator. The etcd client port has no
//! principals, so there the member list is public, like etcd's, and key operations are always denied.

use std::sync::Arc;

use chainfire_gossip::{KeyId, Member, Metadata, Status};
use chainfire_proto::v1::{
    AddKeyRequest, IdentifyRequest, IdentifyResponse, KeysResponse, ListKeysRequest, Member as ProtoMember,
    MembersRequest, MembersResponse, RemoveKeyRequest, State, UseKeyRequest, gossip_server,
};
use photon_runtime::{Action, Resource, authorize, errors::chain, principal};
use tonic::{Request, Response, Status as GrpcStatus};

use super::{
    Gossip,
    keys::{Change, KEY_BYTES, KeyFileError},
    node_id_for_name,
};

/// The service on one of the process's ports.
#[derive(Debug, Clone)]
pub(crate) struct Service {
    pub(crate) gossip: Arc<Gossip>,
}

#[tonic::async_trait]
impl gossip_server::Gossip for Service {
    async fn identify(&self, _: Request<IdentifyRequest>) -> Result<Response<IdentifyResponse>, GrpcStatus> {
        let name = self.gossip.name.clone();
        let id = node_id_for_name(&name).0;
        Ok(Response::new(IdentifyResponse { name, id }))
    }

    async fn members(&self, _: Request<MembersRequest>) -> Result<Response<MembersResponse>, GrpcStatus> {
        Ok(Response::new(MembersResponse { members: self.gossip.member_list() }))
    }

    async fn list_keys(
        &self,
        request: Request<ListKeysRequest>,
    ) -> Result<Response<KeysResponse>, GrpcStatus> {
        authorize(principal(&request)?, Action::Read, &Resource::Cluster)?;
        keys_response(self.gossip.keys.ids().await)
    }

    async fn add_key(&self, request: Request<AddKeyRequest>) -> Result<Response<KeysResponse>, GrpcStatus> {
        let AddKeyRequest { key } = authorize_admin(request)?;
        let key = <[u8; KEY_BYTES]>::try_from(&*key);
        let key = key.map_err(|_other| {
            GrpcStatus::invalid_argument(format!("the key must be {KEY_BYTES} bytes long"))
        })?;
        keys_response(self.gossip.keys.change(Change::Add(key)).await)
    }

    async fn use_key(&self, request: Request<UseKeyRequest>) -> Result<Response<KeysResponse>, GrpcStatus> {
        let id = self.key_named(&authorize_admin(request)?.id).await?;
        keys_response(self.gossip.keys.change(Change::Use(id)).await)
    }

    async fn remove_key(
        &self,
        request: Request<RemoveKeyRequest>,
    ) -> Result<Response<KeysResponse>, GrpcStatus> {
        let id = self.key_named(&authorize_admin(request)?.id).await?;
        keys_response(self.gossip.keys.change(Change::Remove(id)).await)
    }
}

impl Service {
    async fn key_named(&self, name: &str) -> Result<KeyId, GrpcStatus> {
        let ids = self.gossip.keys.ids().await.map_err(to_status)?;
        let key_id = ids.into_iter().find(|id| id.to_string() == name);
        key_id.ok_or_else(|| GrpcStatus::failed_precondition(format!("the ring has no key {name}")))
    }
}

/// Requires an administrator and returns the request's message.
fn authorize_admin<T>(request: Request<T>) -> Result<T, GrpcStatus> {
    authorize(principal(&request)?, Action::Admin, &Resource::Cluster)?;
    Ok(request.into_inner())
}

fn keys_response(ids: Result<Vec<KeyId>, KeyFileError>) -> Result<Response<KeysResponse>, GrpcStatus> {
    let ids = ids.map_err(to_status)?.iter().map(ToString::to_string).collect();
    Ok(Response::new(KeysResponse { ids }))
}

fn to_status(error: KeyFileError) -> GrpcStatus {
    match error {
        KeyFileError::Keyring(error) => GrpcStatus::failed_precondition(error.to_string()),
        KeyFileError::Ring(error) => GrpcStatus::unavailable(error.to_string()),
        error => {
            let error = chain(&error).to_string();
            tracing::error!(error, "the gossip keys cannot be changed");
            GrpcStatus::internal(error)
        }
    }
}

impl Gossip {
    /// Lists this node first, then the other members.
    fn member_list(&self) -> Vec<ProtoMember> {
        let members = self.members();
        let transitions = self.transitions();
        let others =
            members.iter().map(|member| member_to_proto(member, transitions.since_ms(member.identity.node)));
        std::iter::once(self.local_member()).chain(others).collect()
    }

    fn local_member(&self) -> ProtoMember {
        let identity = self.handle.identity();
        let own = ProtoMember {
            id: identity.node.0,
            address: identity.addr.to_string(),
            state: State::Alive.into(),
            generation: identity.generation,
            since_ms: self.started_ms,
            ..ProtoMember::default()
        };
        with_metadata(own, &self.metadata)
    }
}

fn member_to_proto(member: &Member, since_ms: u64) -> ProtoMember {
    let state = match member.status {
        Status::Alive => State::Alive,
        Status::Suspected => State::Suspected,
        Status::Failed => State::Failed,
        Status::Left => State::Left,
    };
    let base = ProtoMember {
        id: member.identity.node.0,
        address: member.identity.addr.to_string(),
        state: state.into(),
        generation: member.identity.generation,
        since_ms,
        ..ProtoMember::default()
    };
    match &member.metadata {
        Some(metadata) => with_metadata(base, metadata),
        None => base,
    }
}

fn with_metadata(base: ProtoMember, metadata: &Metadata) -> ProtoMember {
    ProtoMember {
        name: metadata.name().to_owned(),
        zone: metadata.zone().to_owned(),
        addresses: metadata.addresses().iter().map(ToString::to_string).collect(),
        services: metadata.services().to_vec(),
        ..base
    }
}
