//! Grants domains to projects.

use std::collections::HashMap;

use anyhow::{Context as _, Result};
use photon_cluster::cloud::{DomainGrant, GrantDomainRequest};
use photon_projects::{EditError, Editor};
use photon_runtime::{
    ClientTls,
    client::CredentialFiles,
    feature_level::{self, FeatureLevelError, PROJECT_ISOLATION},
};

use crate::context::Context;

/// Reserves a domain for a project.
pub async fn grant(editor: &Editor, context: &Context, request: &GrantDomainRequest) -> Result<()> {
    refuse_outdated_nodes(context).await?;
    Ok(editor.grant_domain(&request.domain, &request.project).await?)
}

/// Lists all grants.
pub async fn list(editor: &Editor) -> Result<Vec<DomainGrant>, EditError> {
    let projects = editor.projects().await?;
    let names: HashMap<_, _> = projects.into_iter().map(|project| (project.id, project.name)).collect();
    let grants = editor.domains().await?;
    let grants = grants.iter().map(|grant| DomainGrant {
        domain: grant.suffix.to_owned(),
        project_id: grant.project.to_owned(),
        project_name: names.get(grant.project).cloned().unwrap_or_default(),
    });
    Ok(grants.collect())
}

/// Fails if a node is too old to enforce grants. Unreachable nodes are ignored, so that they cannot stop the
/// operator from resolving a conflict.
async fn refuse_outdated_nodes(context: &Context) -> Result<()> {
    let files = CredentialFiles {
        ca: Some(context.ca.clone()),
        identity: context.cert.clone().zip(context.key.clone()),
        token: Some(context.token_file.clone()),
    };
    match feature_level::require(PROJECT_ISOLATION, &context.ca, &ClientTls::read(&files)?).await {
        Err(error @ FeatureLevelError::Outdated { .. }) => Err(error).context("the domain was not granted"),
        _ => Ok(()),
    }
}
