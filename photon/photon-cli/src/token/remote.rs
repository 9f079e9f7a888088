//! Manages tokens through a voter. FlareDB does not accept the sessions of operators who are users, and only a
//! voter knows whether all nodes understand expiry.

use std::{collections::HashMap, time::Duration};

use anyhow::Result;
use photon_cluster::cloud::{
    CreateExpiringTokenRequest, CreateTokenRequest, Empty, ListTokensRequest, RevokeTokenRequest,
    TokenDetails, projects_client::ProjectsClient, token_lifetimes_client::TokenLifetimesClient,
    tokens_client::TokensClient,
};
use photon_projects::{DEFAULT_PROJECT, EditError};

use super::{Role, TokenRow};
use crate::{
    service::collect_pages,
    user::{Voter, known_time},
};

/// Returns the secret, and the ID of the token's project.
pub(super) async fn create(
    voter: &Voter,
    name: String,
    role: Role,
    project: Option<String>,
    lifetime: Option<Duration>,
) -> Result<(String, Option<String>)> {
    let mut project_id = None;
    if role != Role::Admin {
        let project = project.as_deref().unwrap_or(DEFAULT_PROJECT);
        let found =
            project_names(voter).await?.into_iter().find(|(id, name)| id == project || name == project);
        project_id =
            Some(found.ok_or_else(|| EditError::Missing { what: "project", name: project.to_owned() })?.0);
    }
    let project = project_id.clone().unwrap_or_default();
    let role = role.name().to_owned();
    let channel = voter.channel.clone();
    let secret = match lifetime {
        Some(lifetime) => {
            let lifetime_s = u32::try_from(lifetime.as_secs()).unwrap_or(u32::MAX);
            let message = CreateExpiringTokenRequest { name, role, project, lifetime_s };
            TokenLifetimesClient::new(channel).create_expiring_token(voter.request(message)).await?
        }
        None => {
            TokensClient::new(channel)
                .create_token(voter.request(CreateTokenRequest { name, role, project }))
                .await?
        }
    };
    Ok((secret.into_inner().token, project_id))
}

pub(super) async fn revoke(voter: &Voter, name: String) -> Result<()> {
    TokensClient::new(voter.channel.clone()).revoke_token(voter.request(RevokeTokenRequest { name })).await?;
    Ok(())
}

pub(super) async fn list(voter: &Voter) -> Result<Vec<TokenRow>> {
    let names = project_names(voter).await?;
    let mut client = TokenLifetimesClient::new(voter.channel.clone());
    let tokens = collect_pages(async |page_token| {
        let page =
            client.list_token_details(voter.request(ListTokensRequest { page_token })).await?.into_inner();
        Ok((page.tokens, page.next_page_token))
    });
    let to_row = |token: TokenDetails| TokenRow {
        name: token.name,
        role: token.role,
        project_name: names.get(&token.project_id).cloned(),
        project: Some(token.project_id).filter(|id| !id.is_empty()),
        created_unix_ms: token.created_unix_ms,
        expires_unix_ms: known_time(token.expires_unix_ms),
        last_used_unix_ms: known_time(token.last_used_unix_ms),
    };
    Ok(tokens.await?.into_iter().map(to_row).collect())
}

async fn project_names(voter: &Voter) -> Result<HashMap<String, String>> {
    let response = ProjectsClient::new(voter.channel.clone()).list_projects(voter.request(Empty {})).await?;
    Ok(response.into_inner().projects.into_iter().map(|project| (project.id, project.name)).collect())
}
