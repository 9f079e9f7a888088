//! `photon storage key`: access keys, which S3's clients sign their requests with.

use std::path::Path;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use lightningstor_proto::v1::{
    AccessKey, CreateAccessKeyRequest, DeleteAccessKeyRequest, ListAccessKeysRequest,
};
use photon_runtime::output::{Output, Row, line};
use serde::Serialize;

use super::known;
use crate::{connect::LightningStor, outcome::report};

/// Subcommands for access keys.
#[derive(Debug, Subcommand)]
pub(crate) enum KeyVerb {
    /// Create an access key and print the settings for ~/.aws/config. The secret is shown only once.
    Create(Create),
    /// List access keys, without their secrets.
    List,
    /// Delete an access key. Takes effect within seconds.
    Delete {
        /// Access key ID, starting with PK.
        id: String,
    },
}

/// Specification of an access key.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Comment shown in the key list.
    #[arg(long, default_value = "")]
    comment: String,
}

/// What a client needs.
#[derive(Debug, Serialize)]
pub(super) struct Created {
    pub(super) endpoint: String,
    pub(super) region: String,
    pub(super) access_key: String,
    pub(super) secret_key: String,
}

impl Row for Created {
    const COLUMNS: &'static [&'static str] = &["ENDPOINT", "REGION", "ACCESS KEY", "SECRET KEY"];

    fn cells(&self) -> Vec<String> {
        vec![self.endpoint.clone(), self.region.clone(), self.access_key.clone(), self.secret_key.clone()]
    }
}

impl Created {
    /// A section of `~/.aws/config`, with a line on how to use it.
    fn section(&self, ca: &Path) -> String {
        let Self { endpoint, region, access_key, secret_key } = self;
        let trust = if endpoint.starts_with("https:") {
            format!("\nca_bundle = {}", ca.display())
        } else {
            String::new()
        };
        // Where S3 has its usual port, EC2 is expected at its own.
        let ec2 = endpoint.strip_suffix(":9000").map(|host| {
            format!("\nservices = photon\n[services photon]\nec2 =\n  endpoint_url = {host}:8773")
        });
        let ec2 = ec2.filter(|_| !trust.is_empty()).unwrap_or_default();
        format!(
            "# Put this into ~/.aws/config, and use it by: aws --profile photon s3 ls\n\
             [profile photon]\nendpoint_url = {endpoint}\nregion = {region}\n\
             aws_access_key_id = {access_key}\naws_secret_access_key = {secret_key}{trust}{ec2}"
        )
    }
}

#[derive(Debug, Serialize)]
struct KeyRow {
    id: String,
    /// The project's id.
    project: String,
    project_name: String,
    comment: String,
    created_unix_ms: i64,
    arn: String,
    is_read_only: bool,
}

impl From<AccessKey> for KeyRow {
    fn from(key: AccessKey) -> Self {
        let AccessKey { id, project, comment, created_unix_ms, arn, project_name, is_read_only } = key;
        let project_name = known(&project, project_name);
        Self { id, project, project_name, comment, created_unix_ms, arn, is_read_only }
    }
}

impl Row for KeyRow {
    const COLUMNS: &'static [&'static str] = &["ACCESS KEY", "PROJECT", "MAY", "COMMENT"];

    fn cells(&self) -> Vec<String> {
        let may = if self.is_read_only { "read" } else { "read, write" };
        vec![self.id.clone(), self.project_name.clone(), may.to_owned(), self.comment.clone()]
    }
}

/// Carries out a verb on access keys.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(verb: KeyVerb, client: &LightningStor, output: Output) -> Result<()> {
    match verb {
        KeyVerb::Create(wanted) => create(client, wanted, output).await,
        KeyVerb::List => list(client, output).await,
        KeyVerb::Delete { id } => {
            let request = client.request(DeleteAccessKeyRequest { id: id.clone() });
            let deleted = client.access_keys().delete_access_key(request).await;
            deleted.with_context(|| format!("access key {id} was not deleted"))?;
            Ok(report(&format!("deleted {id}"))?)
        }
    }
}

/// Makes a key for a project, or for that of the caller if none is named.
///
/// # Errors
/// The call's status.
pub(super) async fn new_key(client: &LightningStor, wanted: CreateAccessKeyRequest) -> Result<Created> {
    let created = client.access_keys().create_access_key(client.request(wanted)).await;
    let created = created.context("no access key was created")?.into_inner();
    Ok(Created {
        endpoint: created.endpoint,
        region: created.region,
        access_key: created.key.unwrap_or_default().id,
        secret_key: created.secret_key,
    })
}

async fn create(client: &LightningStor, create: Create, output: Output) -> Result<()> {
    let (comment, project) = (create.comment, client.project.clone());
    let created = new_key(client, CreateAccessKeyRequest { project, comment, is_read_only: false }).await?;
    match output {
        Output::Table => Ok(line(&created.section(&client.ca))?),
        Output::Json => Ok(output.row(&created)?),
    }
}

async fn list(client: &LightningStor, output: Output) -> Result<()> {
    let (mut rows, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = ListAccessKeysRequest { page_token, ..ListAccessKeysRequest::default() };
        let page = client.access_keys().list_access_keys(client.request(request)).await;
        let page = page.context("the access keys cannot be listed")?.into_inner();
        rows.extend(
            page.keys
                .into_iter()
                .map(KeyRow::from)
                .filter(|row| client.lists(&row.project, &row.project_name)),
        );
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(output.rows(&rows)?);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_says_which_keys_may_only_read() {
        for (is_read_only, may) in [(true, "read"), (false, "read, write")] {
            let row = KeyRow::from(AccessKey { is_read_only, ..AccessKey::default() });
            assert_eq!(row.cells()[2], may);
            assert_eq!(serde_json::to_value(&row).unwrap()["is_read_only"], is_read_only);
        }
    }
}
