//! gRPC handlers for listeners.

use fiberlb_proto::v1::{
    CreateListenerRequest, DeleteListenerRequest, DeleteListenerResponse, GetListenerRequest,
    ListListenersRequest, ListListenersResponse, Listener, UpdateListenerRequest,
    listeners_server::Listeners,
};
use metadata_store::Version;
use photon_runtime::Action;
use tonic::{Request, Response, Status};

use super::{Api, Caller, Listed, ResourceRef, require_spec, wire};
use crate::{
    editor::{CreateListener, DeleteListener, Stored, UpdateListener},
    metadata::{keys::Kind, records::ListenerRecord},
};

#[tonic::async_trait]
impl Listeners for Api {
    async fn create_listener(
        &self,
        request: Request<CreateListenerRequest>,
    ) -> Result<Response<Listener>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let CreateListenerRequest { project, load_balancer, spec, no_wait } = request.into_inner();
        let resource = self.find(&caller, &project, Kind::Balancer, &load_balancer).await?;
        let ResourceRef { project, id: balancer } = resource;
        let spec = require_spec(spec)?;
        let pool = self.resolve_pool(&project, spec.default_pool.as_deref()).await?;
        let change = CreateListener { balancer, spec: &spec, pool };
        let ((id, record), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        if !no_wait {
            self.verify_or_roll_back_listener(
                &caller,
                &ResourceRef { project: project.clone(), id },
                version,
            )
            .await?;
        }
        Ok(Response::new(wire::listener(Stored { project, id, version, record })))
    }

    async fn get_listener(&self, request: Request<GetListenerRequest>) -> Result<Response<Listener>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetListenerRequest { project, listener } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Listener, &listener).await?;
        let stored = self.editor.object(Kind::Listener, &project, id).await?;
        Ok(Response::new(wire::listener(stored)))
    }

    async fn list_listeners(
        &self,
        request: Request<ListListenersRequest>,
    ) -> Result<Response<ListListenersResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListListenersRequest { project, load_balancer, page_size, page_token } = request.into_inner();
        let (project, balancer) = self.resolve_list_scope(&caller, project, &load_balancer).await?;
        let filter = |record: &ListenerRecord| balancer.is_none_or(|balancer| record.balancer == balancer);
        let page = (page_size, page_token.as_str());
        let Listed { items, next_page_token } =
            self.list(&caller, (Kind::Listener, &project), page, filter).await?;
        let listeners = items.into_iter().map(wire::listener).collect();
        Ok(Response::new(ListListenersResponse { listeners, next_page_token }))
    }

    async fn update_listener(
        &self,
        request: Request<UpdateListenerRequest>,
    ) -> Result<Response<Listener>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let UpdateListenerRequest { project, listener, spec, expected_version } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Listener, &listener).await?;
        let spec = require_spec(spec)?;
        let pool = self.resolve_pool(&project, spec.default_pool.as_deref()).await?;
        let change = UpdateListener { id, spec: &spec, pool, expected: Version(expected_version) };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::listener(Stored { project, id, version, record })))
    }

    async fn delete_listener(
        &self,
        request: Request<DeleteListenerRequest>,
    ) -> Result<Response<DeleteListenerResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteListenerRequest { project, listener, expected_version } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Listener, &listener).await?;
        let change = DeleteListener { id, expected: Version(expected_version) };
        let ((), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(DeleteListenerResponse { version: version.0 }))
    }
}
