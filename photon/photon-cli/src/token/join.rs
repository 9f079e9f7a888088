//! Join tokens, which admit new nodes to the cloud.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use photon_client::operations::tokens::{self, JOIN_MINUTES_DEFAULT, JOIN_MINUTES_MAX, JOIN_USES_MAX};
use photon_cluster::{
    JoinToken,
    cloud::{
        CreateJoinTokenRequest, Empty, JoinTokenDetails, RevokeJoinTokenRequest,
        join_tokens_client::JoinTokensClient, tokens_client::TokensClient,
    },
};
use serde::Serialize;

use super::not_found;
use crate::{
    convention::json,
    failure::Misuse,
    output::{Output, Row, line, remark},
    route::Route,
};

/// Options of a join token.
#[derive(Debug, Args)]
pub(crate) struct JoinTokenOptions {
    /// Allow the node to become a FlareDB and ChainFire voter: immediately if there are fewer than three,
    /// otherwise later. It then receives the cloud's CA key.
    #[arg(long, requires = "join")]
    voter: bool,
    /// Number of nodes that may join with the token.
    #[arg(long, requires = "join", value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=i64::from(JOIN_USES_MAX)))]
    uses: u32,
    /// The released form of --expires-in.
    #[arg(long, hide = true, conflicts_with = "expires_in", requires = "join", value_name = "N", default_value_t = JOIN_MINUTES_DEFAULT, value_parser = clap::value_parser!(u32).range(1..=i64::from(JOIN_MINUTES_MAX)))]
    minutes: u32,
}

#[derive(Debug, Serialize)]
struct CreatedJoinToken {
    token: String,
    uses: u32,
    #[serde(flatten, serialize_with = "json::lifetime_s")]
    minutes: u32,
    voter: bool,
}

/// Creates a join token and prints the command to run on the new node. Fails in a single-node cloud that
/// advertises no address.
pub(super) async fn create(
    options: &JoinTokenOptions,
    lifetime: Option<Duration>,
    route: &Route,
    output: Output,
) -> Result<()> {
    let JoinTokenOptions { voter, uses, minutes } = *options;
    let minutes = lifetime.map_or(Ok(minutes), whole_minutes)?;
    let request = CreateJoinTokenRequest { voter, uses, minutes };
    let token = create_token(request, route).await?;
    match output {
        Output::Table => line(&format!("photon up --join {}", token.expose()))?,
        Output::Json => {
            let created_token = CreatedJoinToken { token: token.expose(), uses, minutes, voter };
            line(&serde_json::to_string_pretty(&created_token)?)?;
        }
    }
    let nodes = if uses == 1 { "one node".to_owned() } else { format!("{uses} nodes") };
    remark(&format!("Run this on the new node. It admits {nodes} within {minutes} minutes."));
    if !voter && token.addresses().len() < 3 {
        remark(
            "warning: the cloud tolerates no failure before it has three voters, and this adds none; use --voter",
        );
    }
    Ok(())
}

pub(crate) async fn create_token(request: CreateJoinTokenRequest, route: &Route) -> Result<JoinToken> {
    Ok(match route {
        Route::Api(api) => {
            let response =
                TokensClient::new(api.channel.clone()).create_join_token(api.request(request)).await?;
            response.into_inner().token.parse()?
        }
        Route::Direct(access) => {
            tokens::create_join_token(&access.open_or_create().await?, &access.context.ca, request, None)
                .await?
        }
    })
}

fn whole_minutes(lifetime: Duration) -> Result<u32, Misuse> {
    let seconds = lifetime.as_secs();
    let minutes = u32::try_from(seconds / 60).unwrap_or(u32::MAX);
    if !seconds.is_multiple_of(60) || !(1..=JOIN_MINUTES_MAX).contains(&minutes) {
        return Err(Misuse(format!(
            "--expires-in: a join token takes whole minutes, from 1m to {JOIN_MINUTES_MAX}m"
        )));
    }
    Ok(minutes)
}

#[derive(Debug, Serialize)]
struct JoinRow {
    id: String,
    uses: u32,
    #[serde(flatten, serialize_with = "json::lifetime_s")]
    minutes: u64,
    voter: bool,
}

impl Row for JoinRow {
    const COLUMNS: &'static [&'static str] = &["ID", "USES LEFT", "MINUTES LEFT", "VOTER"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.uses.to_string(),
            self.minutes.to_string(),
            if self.voter { "yes" } else { "no" }.to_owned(),
        ]
    }
}

pub(super) async fn print(route: &Route, output: Output) -> Result<()> {
    let to_row = |JoinTokenDetails { id, uses, minutes, voter }| JoinRow { id, uses, minutes, voter };
    let rows: Vec<_> = list(route).await?.into_iter().map(to_row).collect();
    Ok(output.rows(&rows)?)
}

pub(super) async fn list(route: &Route) -> Result<Vec<JoinTokenDetails>> {
    match route {
        Route::Api(voter) => {
            let mut client = JoinTokensClient::new(voter.channel.clone());
            Ok(client.list_join_tokens(voter.request(Empty {})).await?.into_inner().tokens)
        }
        Route::Direct(access) => match access.open().await? {
            Some(editor) => Ok(tokens::join_tokens(&editor).await?),
            None => Ok(Vec::new()),
        },
    }
}

pub(super) async fn revoke(route: &Route, id: &str) -> Result<()> {
    match route {
        Route::Api(voter) => {
            let request = voter.request(RevokeJoinTokenRequest { id: id.to_owned() });
            JoinTokensClient::new(voter.channel.clone()).revoke_join_token(request).await?;
        }
        Route::Direct(access) => {
            access.open().await?.ok_or_else(|| not_found(id))?.revoke_join_token(id).await?
        }
    }
    Ok(())
}
