//! Searches the URLs of the outside servers that the cloud calls.
//!
//! Their secrets and paths cannot be read back, so each fix names the command that the operator must repeat.

use anyhow::Result;
use lightningstor_proto::v1::{ListBucketsRequest, ListWebhooksRequest, webhooks_client::WebhooksClient};
use photon_client::pages::collect_pages;
use photon_cluster::cloud::{
    Empty, backups_client::BackupsClient, notifications_client::NotificationsClient,
    single_sign_on_client::SingleSignOnClient,
};
use tonic::Code;

use super::{Outdated, Translation};
use crate::{connect::LightningStor, context::Context, user::Voter};

fn check(resource: String, url: &str, command: &str, translation: &Translation) -> Option<Outdated> {
    let new = translation.rewrite(url)?;
    Some(Outdated::new(resource, url, format!("repeat `{command}` with {new}")))
}

pub(super) async fn search_storage(
    context: &Context,
    timeout_s: u64,
    translation: &Translation,
) -> Result<Vec<Outdated>> {
    let client = LightningStor::from_context(context, timeout_s)?;
    let buckets = collect_pages(async |page_token| {
        let request = ListBucketsRequest { page_token, ..Default::default() };
        let page = client.buckets().list_buckets(client.request(request)).await?.into_inner();
        Ok((page.buckets, page.next_page_token))
    });
    let mut found = Vec::new();
    for bucket in buckets.await? {
        let Some(target) = bucket.replication.and_then(|replication| replication.target) else { continue };
        let resource = format!("the replication of bucket {}", bucket.name);
        found.extend(check(resource, &target.endpoint, "photon storage replication set", translation));
    }
    let webhooks = collect_pages(async |page_token| {
        let request = client.request(ListWebhooksRequest { page_token, ..Default::default() });
        let page = WebhooksClient::new(client.channel()).list_webhooks(request).await?.into_inner();
        Ok((page.webhooks, page.next_page_token))
    });
    for webhook in webhooks.await? {
        let resource = format!("webhook {}/{}", webhook.project_name, webhook.name);
        found.extend(check(resource, &webhook.origin, "photon storage webhook set", translation));
    }
    Ok(found)
}

pub(super) async fn search_control(
    context: &Context,
    timeout_s: u64,
    translation: &Translation,
) -> Result<Vec<Outdated>> {
    let voter = Voter::connect(context.clone(), timeout_s)?;
    let mut found = Vec::new();
    let backups =
        BackupsClient::new(voter.channel.clone()).get_backup_status(voter.request(Empty {})).await?;
    for target in backups.into_inner().targets {
        let resource = format!("backup target {}", target.name);
        found.extend(check(resource, &target.endpoint, "photon backup target add", translation));
    }
    let channels =
        NotificationsClient::new(voter.channel.clone()).list_channels(voter.request(Empty {})).await?;
    for channel in channels.into_inner().channels {
        let resource = format!("notification channel {}", channel.name);
        found.extend(check(resource, &channel.server, "photon notify add", translation));
    }
    let issuer =
        match SingleSignOnClient::new(voter.channel.clone()).get_provider(voter.request(Empty {})).await {
            Err(status) if status.code() == Code::NotFound => String::new(),
            result => result?.into_inner().issuer,
        };
    found.extend(check("single sign-on".to_owned(), &issuer, "photon oidc set", translation));
    Ok(found)
}
