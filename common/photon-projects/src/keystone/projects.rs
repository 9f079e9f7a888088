//! Projects, as far as somebody works in them.

use axum::{
    extract::{Path, RawQuery, State},
    http::{HeaderMap, StatusCode},
    response::Response,
};
use serde_json::{Value, json};

use super::{Keystone, Login, Refusal, document::answer, tokens::domain};
use crate::{DEFAULT_PROJECT, Project};

impl Keystone {
    /// The project of an id or a name, if somebody may work there.
    pub(super) async fn project(&self, login: &Login, named: &str) -> Result<Option<Project>, Refusal> {
        let found = self.0.projects.find(named).await;
        let found =
            found.map_err(|error| Refusal::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
        let is_there = |project: &Project| login.principal.project().is_none_or(|own| own == project.id);
        Ok(found.filter(is_there))
    }
}

fn shown(project: &Project) -> Value {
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

/// `GET /v3/projects`: the one of the login, or the one that is named, if it is there.
pub(super) async fn list(
    State(keystone): State<Keystone>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let login = keystone.login(&headers)?;
    let query = query.unwrap_or_default();
    // Names of projects need no percent-encoding.
    let named = query.split('&').find_map(|pair| pair.strip_prefix("name="));
    let named = named.or(login.project.as_deref()).unwrap_or(DEFAULT_PROJECT);
    let projects: Vec<_> = keystone.project(&login, named).await?.iter().map(shown).collect();
    Ok(answer(StatusCode::OK, &json!({ "projects": projects, "links": { "next": null, "previous": null } })))
}

/// `GET /v3/projects/{project}`: by its id, and by its name as well, which clients try first.
pub(super) async fn show(
    State(keystone): State<Keystone>,
    Path(named): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let login = keystone.login(&headers)?;
    let missing = || Refusal::new(StatusCode::NOT_FOUND, format!("there is no project {named:?}"));
    let project = keystone.project(&login, &named).await?.ok_or_else(missing)?;
    Ok(answer(StatusCode::OK, &json!({ "project": shown(&project) })))
}
