//! The namespaces and budgets of projects.

use flaredb_proto::v1::{
    CloseProjectRequest, CreateProjectNamespaceRequest, DeclaredNamespace, DeleteProjectNamespaceRequest,
    GetProjectBudgetRequest, GetProjectNamespaceRequest, ListProjectNamespacesRequest, NamespaceChange,
    ProjectBudget, ProjectNamespace, ResizeProjectNamespaceRequest, SetProjectBudgetRequest,
    project_budgets_client::ProjectBudgetsClient, project_namespaces_client::ProjectNamespacesClient,
};

use crate::{Error, RdbClient, client::CallPolicy};

/// The API for projects, from [`RdbClient::projects`]. Each `project` is a name or an ID, or empty for the
/// caller's own project.
#[derive(Debug, Clone)]
pub struct Projects(pub(crate) RdbClient);

impl Projects {
    /// Creates a namespace. Fails with [`Error::NoSpace`] if it does not fit the project's budget.
    pub async fn create(&self, project: &str, name: &str, bytes_max: u64) -> Result<ProjectNamespace, Error> {
        let request =
            CreateProjectNamespaceRequest { project: project.to_owned(), name: name.to_owned(), bytes_max };
        let send = |channel, request| async move {
            ProjectNamespacesClient::new(channel).create_project_namespace(request).await
        };
        self.0.call(CallPolicy::ONCE, request, send).await
    }

    /// Lists a project's namespaces. An operator who names no project gets those of all.
    pub async fn list(&self, project: &str) -> Result<Vec<ProjectNamespace>, Error> {
        let request = ListProjectNamespacesRequest { project: project.to_owned() };
        let send = |channel, request| async move {
            ProjectNamespacesClient::new(channel).list_project_namespaces(request).await
        };
        self.0.call(CallPolicy::READ, request, send).await.map(|response| response.namespaces)
    }

    /// Lists a project's namespaces with the project files that created them.
    pub async fn list_declared(&self, project: &str) -> Result<Vec<DeclaredNamespace>, Error> {
        let request = ListProjectNamespacesRequest { project: project.to_owned() };
        let send = |channel, request| async move {
            ProjectNamespacesClient::new(channel).list_declared_namespaces(request).await
        };
        self.0.call(CallPolicy::READ, request, send).await.map(|response| response.namespaces)
    }

    /// Creates, resizes or deletes a namespace on behalf of a project file.
    pub async fn change_declared(&self, change: NamespaceChange) -> Result<(), Error> {
        let send = |channel, request| async move {
            ProjectNamespacesClient::new(channel).change_declared_namespace(request).await
        };
        self.0.call(CallPolicy::ONCE, change, send).await.map(drop)
    }

    /// Returns a namespace's full name, size and usage.
    pub async fn get(&self, project: &str, name: &str) -> Result<ProjectNamespace, Error> {
        let request = GetProjectNamespaceRequest { project: project.to_owned(), name: name.to_owned() };
        let send = |channel, request| async move {
            ProjectNamespacesClient::new(channel).get_project_namespace(request).await
        };
        self.0.call(CallPolicy::READ, request, send).await
    }

    /// Changes a namespace's size. Fails with [`Error::NotNow`] if its records would not fit.
    pub async fn resize(&self, project: &str, name: &str, bytes_max: u64) -> Result<ProjectNamespace, Error> {
        let request =
            ResizeProjectNamespaceRequest { project: project.to_owned(), name: name.to_owned(), bytes_max };
        let send = |channel, request| async move {
            ProjectNamespacesClient::new(channel).resize_project_namespace(request).await
        };
        self.0.call(CallPolicy::ONCE, request, send).await
    }

    /// Deletes a namespace and all its records.
    pub async fn delete(&self, project: &str, name: &str) -> Result<(), Error> {
        let request = DeleteProjectNamespaceRequest { project: project.to_owned(), name: name.to_owned() };
        let send = |channel, request| async move {
            ProjectNamespacesClient::new(channel).delete_project_namespace(request).await
        };
        self.0.call(CallPolicy::ONCE, request, send).await.map(drop)
    }

    /// Returns a project's budget and usage.
    pub async fn budget(&self, project: &str) -> Result<ProjectBudget, Error> {
        let request = GetProjectBudgetRequest { project: project.to_owned() };
        let send = |channel, request| async move {
            ProjectBudgetsClient::new(channel).get_project_budget(request).await
        };
        self.0.call(CallPolicy::READ, request, send).await
    }

    /// Grants, changes or withdraws a budget.
    pub async fn set_budget(&self, request: SetProjectBudgetRequest) -> Result<ProjectBudget, Error> {
        let send = |channel, request| async move {
            ProjectBudgetsClient::new(channel).set_project_budget(request).await
        };
        self.0.call(CallPolicy::ONCE, request, send).await
    }

    /// Removes the budget of a project that is being deleted. Fails with [`Error::NotNow`] if it has namespaces.
    pub async fn close(&self, project_id: &str, dry_run: bool) -> Result<(), Error> {
        let request = CloseProjectRequest { project_id: project_id.to_owned(), dry_run };
        let send =
            |channel, request| async move { ProjectBudgetsClient::new(channel).close_project(request).await };
        match self.0.call(CallPolicy::IDEMPOTENT, request, send).await {
            // No budget can be granted while a node lacks this call.
            Ok(_) | Err(Error::Protocol { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
