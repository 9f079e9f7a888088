//! Keystone's project endpoints, limited to the caller's projects.

use axum::{
    extract::{Path, RawQuery, State},
    http::{HeaderMap, StatusCode},
    response::Response,
};
use serde_json::{Value, json};

use super::{Keystone, KeystoneError, Login, discovery::json_response, tokens::domain};
use crate::{DEFAULT_PROJECT, Project};

impl Keystone {
    /// Looks up a project by id or name. Returns `None` if it does not exist or the caller has no access to
    /// it.
    pub(super) async fn visible_project(
        &self,
        login: &Login,
        id_or_name: &str,
    ) -> Result<Option<Project>, KeystoneError> {
        let result = self.0.projects.find(id_or_name).await;
        let project =
            result.map_err(|error| KeystoneError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
        let is_visible =
            |project: &Project| login.principal.project().is_none_or(|own_project| own_project == project.id);
        Ok(project.filter(is_visible))
    }
}

fn project_json(project: &Project) -> Value {
    json!({
        "id": project.id,
        "name": project.name,
        "domain_id": domain()["id"],
        "parent_id": domain()["id"],
        "enabled": true,
        "is_domain": false,
        "description": "",
        "tags": [],
    })
}

/// `GET /v3/projects`: lists at most one project, selected by the `name` filter or else by the login's scope.
pub(super) async fn list(
    State(keystone): State<Keystone>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Response, KeystoneError> {
    let login = keystone.login(&headers)?;
    let query = query.unwrap_or_default();
    // Project names never need percent-encoding.
    let id_or_name = query.split('&').find_map(|pair| pair.strip_prefix("name="));
    let id_or_name = id_or_name.or(login.project.as_deref()).unwrap_or(DEFAULT_PROJECT);
    let projects: Vec<_> =
        keystone.visible_project(&login, id_or_name).await?.iter().map(project_json).collect();
    Ok(json_response(
        StatusCode::OK,
        &json!({ "projects": projects, "links": { "next": null, "previous": null } }),
    ))
}

/// `GET /v3/projects/{project}`: accepts a name as well as an id, because clients try the name here first.
pub(super) async fn show(
    State(keystone): State<Keystone>,
    Path(id_or_name): Path<String>,
    headers: HeaderMap,
) -> Result<Response, KeystoneError> {
    let login = keystone.login(&headers)?;
    let missing = || KeystoneError::new(StatusCode::NOT_FOUND, format!("there is no project {id_or_name:?}"));
    let project = keystone.visible_project(&login, &id_or_name).await?.ok_or_else(missing)?;
    Ok(json_response(StatusCode::OK, &json!({ "project": project_json(&project) })))
}
