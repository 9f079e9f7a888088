//! PrismNET's `Hosts` service as a program written for release 0.4.0 implements it. Never add a method here.

use std::sync::Arc;

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use prismnet_proto::v1::{self, hosts_server::Hosts};
use tonic::{Request, Response, Status, Streaming};

type Reply<T> = Result<Response<T>, Status>;

/// Records its calls, and answers each with an empty message.
#[derive(Clone, Default)]
pub(crate) struct ReleasedHosts {
    calls: Arc<Mutex<Vec<&'static str>>>,
}

impl ReleasedHosts {
    pub(crate) fn calls(&self) -> Vec<&'static str> {
        self.calls.lock().clone()
    }

    fn reply<T: Default>(&self, method: &'static str) -> Reply<T> {
        self.calls.lock().push(method);
        Ok(Response::new(T::default()))
    }
}

#[tonic::async_trait]
impl Hosts for ReleasedHosts {
    type OpenTunnelStream = BoxStream<'static, Result<v1::OpenTunnelResponse, Status>>;

    async fn open_tunnel(
        &self,
        _: Request<Streaming<v1::OpenTunnelRequest>>,
    ) -> Reply<Self::OpenTunnelStream> {
        Ok(self.reply("OpenTunnel")?.map(|message| stream::iter([Ok(message)]).boxed()))
    }

    async fn get_defaults(&self, _: Request<v1::GetDefaultsRequest>) -> Reply<v1::Defaults> {
        self.reply("GetDefaults")
    }

    async fn set_defaults(&self, _: Request<v1::Defaults>) -> Reply<v1::Defaults> {
        self.reply("SetDefaults")
    }

    async fn ensure_default_network(
        &self,
        _: Request<v1::EnsureDefaultNetworkRequest>,
    ) -> Reply<v1::EnsureDefaultNetworkResponse> {
        self.reply("EnsureDefaultNetwork")
    }

    async fn probe_overlay(&self, _: Request<v1::ProbeOverlayRequest>) -> Reply<v1::ProbeOverlayResponse> {
        self.reply("ProbeOverlay")
    }

    async fn resolve_members(
        &self,
        _: Request<v1::ResolveMembersRequest>,
    ) -> Reply<v1::ResolveMembersResponse> {
        self.reply("ResolveMembers")
    }

    async fn create_vip(&self, _: Request<v1::CreateVipRequest>) -> Reply<v1::Vip> {
        self.reply("CreateVip")
    }

    async fn delete_vip(&self, _: Request<v1::DeleteVipRequest>) -> Reply<v1::DeleteVipResponse> {
        self.reply("DeleteVip")
    }
}
