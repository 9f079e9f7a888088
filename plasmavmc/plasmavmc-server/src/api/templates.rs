//! API handlers for templates: saved, already booted guests from which instances resume. Nodes build them.

use metadata_store::Version;
use photon_records::Listed;
use photon_runtime::Action;
use plasmavmc_proto::v1::{
    CreateTemplateRequest, DeleteTemplateRequest, DeleteTemplateResponse, GetTemplateRequest,
    ListTemplatesRequest, ListTemplatesResponse, Template, templates_server::Templates,
};
use tonic::{Request, Response, Status};

use super::{Api, Caller, ResourceRef, wire};
use crate::{
    editor::{CreateTemplate, DeleteTemplate, Stored},
    metadata::{keys::Kind, records::TemplateRecord},
};

#[tonic::async_trait]
impl Templates for Api {
    async fn create_template(
        &self,
        request: Request<CreateTemplateRequest>,
    ) -> Result<Response<Template>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let request = request.into_inner();
        let project = self.projects.resolve(&caller, &request.project).await?;
        let change = CreateTemplate { request: &request };
        let ((id, record), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::template(Stored { project, id, version, record })))
    }

    async fn get_template(&self, request: Request<GetTemplateRequest>) -> Result<Response<Template>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetTemplateRequest { project, template } = request.into_inner();
        Ok(Response::new(wire::template(self.get(&caller, &project, (Kind::Template, &template)).await?)))
    }

    async fn list_templates(
        &self,
        request: Request<ListTemplatesRequest>,
    ) -> Result<Response<ListTemplatesResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListTemplatesRequest { project, page_size, page_token } = request.into_inner();
        let page = (page_size, page_token.as_str());
        let Listed { items, next_page_token } =
            self.list(&caller, (Kind::Template, &project), page, |_: &TemplateRecord| true).await?;
        let templates = items.into_iter().map(wire::template).collect();
        Ok(Response::new(ListTemplatesResponse { templates, next_page_token }))
    }

    async fn delete_template(
        &self,
        request: Request<DeleteTemplateRequest>,
    ) -> Result<Response<DeleteTemplateResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteTemplateRequest { project, template, expected_version } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Template, &template).await?;
        let change = DeleteTemplate { id, expected: Version(expected_version) };
        let ((), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(DeleteTemplateResponse { version: version.0 }))
    }
}
