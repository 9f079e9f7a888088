//! The `Sharing` service: host names in use, and project budgets.

use fiberlb_proto::v1::{
    Budgets, GetBudgetsRequest, HostNameUse, ListHostNamesRequest, ListHostNamesResponse, SetBudgetsRequest,
    sharing_server::Sharing,
};
use photon_records::PageError;
use photon_runtime::Action;
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{Api, Caller};
use crate::editor::{EditError, SetBudgets};

const PAGE_SIZE: usize = 1_000;

/// The name and resource at which a page starts.
fn parse_token(token: &str) -> Option<(&str, Uuid)> {
    if token.is_empty() {
        return Some(("", Uuid::nil()));
    }
    let (name, id) = token.rsplit_once('/')?;
    Some((name, id.parse().ok()?))
}

#[tonic::async_trait]
impl Sharing for Api {
    async fn list_host_names(
        &self,
        request: Request<ListHostNamesRequest>,
    ) -> Result<Response<ListHostNamesResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListHostNamesRequest { project, page_token } = request.into_inner();
        let scope = self.projects.scope(&caller, &project).await?;
        let start =
            parse_token(&page_token).ok_or_else(|| EditError::from(PageError::Token(page_token.clone())))?;
        let names = self.editor.host_names(None).await.map_err(EditError::from)?;
        let mut response = ListHostNamesResponse::default();
        for (name, name_use) in names.uses() {
            let project = &name_use.project;
            if (name, name_use.id) < start || scope.as_ref().is_some_and(|scope| scope != project) {
                continue;
            }
            if response.uses.len() == PAGE_SIZE {
                response.next_page_token = format!("{name}/{}", name_use.id);
                break;
            }
            response.uses.push(HostNameUse {
                name: name.to_owned(),
                project_id: project.clone(),
                project_name: self.projects.name(project),
                resource_kind: name_use.kind.display_name().to_owned(),
                resource_id: name_use.id.to_string(),
                conflict: names
                    .conflict(project, name)
                    .map(|conflict| conflict.to_string())
                    .unwrap_or_default(),
            });
        }
        Ok(Response::new(response))
    }

    async fn get_budgets(&self, request: Request<GetBudgetsRequest>) -> Result<Response<Budgets>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let project = self.projects.resolve(&caller, &request.get_ref().project).await?;
        Ok(Response::new(self.editor.budgets(&project).await?))
    }

    async fn set_budgets(&self, request: Request<SetBudgetsRequest>) -> Result<Response<Budgets>, Status> {
        let caller = Caller::admit(&request, Action::Admin)?;
        let project = self.projects.resolve(&caller, &request.get_ref().project).await?;
        self.editor.edit(&project, &caller.author(), &SetBudgets(request.get_ref())).await?;
        Ok(Response::new(self.editor.budgets(&project).await?))
    }
}
