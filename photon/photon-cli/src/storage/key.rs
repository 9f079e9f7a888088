//! `photon storage key`: manages the access keys with which S3 clients sign requests.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use lightningstor_proto::v1::{
    AccessKey, CreateAccessKeyRequest, CreateAccessKeyResponse, CreateAppendOnlyKeyRequest,
    CreateScopedAccessKeyRequest, DeleteAccessKeyRequest, ImportAccessKeyRequest, KeyScope,
    ListAccessKeysRequest, key_imports_client::KeyImportsClient, protection_client::ProtectionClient,
};
use photon_runtime::{
    operator::Misuse,
    output::{Output, Row, line},
};
use serde::Serialize;

use super::{profile, project_label, read_secret};
use crate::{
    connect::LightningStor, convention::json, outcome::report, selection::lookup::Project,
    service::duration::parse_duration, timestamp::format_time, user::credentials::Owner,
};

/// Subcommands for access keys.
#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Create an access key and print the settings for ~/.aws/config. The secret is shown only once.
    Create(Create),
    /// Adopt a key of another S3 service, such as MinIO, so that its clients keep their credentials.
    Import(Import),
    /// List access keys, without their secrets.
    List,
    /// Delete an access key. Takes effect within seconds.
    Delete {
        /// Access key ID.
        id: String,
    },
}

/// Specification of an access key.
#[derive(Debug, Args)]
pub(crate) struct Create {
    #[command(flatten)]
    options: KeyOptions,
    /// Name of the printed profile. Default: photon, or photon-2 and so on if that is taken.
    #[arg(long, value_name = "NAME", value_parser = profile::parse)]
    profile: Option<String>,
}

/// An existing access key.
#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Access key ID, such as minioadmin.
    id: String,
    /// File with the secret key. /dev/stdin reads it from a pipe.
    #[arg(long, value_name = "FILE")]
    secret_key_file: PathBuf,
    #[command(flatten)]
    options: KeyOptions,
}

/// The comment and restrictions of a key.
#[derive(Debug, Args)]
struct KeyOptions {
    /// Comment shown in the key list.
    #[arg(long, default_value = "")]
    comment: String,
    /// Allow only reading and listing. Like --bucket and --expires-in, this makes a scoped key, which cannot
    /// use EC2.
    #[arg(long)]
    read_only: bool,
    /// Never let the key destroy a version, for backup clients. The bucket must have versioning on.
    #[arg(long, requires = "bucket", conflicts_with = "read_only")]
    append_only: bool,
    /// Allow only the objects of this bucket. Several names, or patterns such as 'logs-*', select buckets of
    /// the key's project. Repeat the option, or separate them with commas.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    bucket: Vec<String>,
    /// Allow only object keys with this prefix, e.g. uploads/.
    #[arg(long, requires = "bucket", value_parser = NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    /// Lifetime of the key, e.g. 12h or 30d.
    #[arg(long, value_name = "DURATION", value_parser = parse_lifetime)]
    expires_in: Option<Duration>,
}

fn parse_lifetime(text: &str) -> Result<Duration, &'static str> {
    Some(parse_duration(text)?).filter(|lifetime| !lifetime.is_zero()).ok_or("expected at least 1s")
}

/// A new access key, with the endpoint and region that an S3 client needs.
#[derive(Debug, Serialize)]
pub(super) struct CreatedKey {
    pub(super) endpoint: String,
    pub(super) region: String,
    pub(super) access_key: String,
    pub(super) secret_key: String,
}

impl Row for CreatedKey {
    const COLUMNS: &'static [&'static str] = &["ENDPOINT", "REGION", "ACCESS KEY", "SECRET KEY"];

    fn cells(&self) -> Vec<String> {
        vec![self.endpoint.clone(), self.region.clone(), self.access_key.clone(), self.secret_key.clone()]
    }
}

impl CreatedKey {
    /// A section of `~/.aws/config`, with a line on how to use it.
    fn section(&self, name: &str, ca: &Path) -> String {
        let Self { endpoint, region, access_key, secret_key } = self;
        let ca_setting = if endpoint.starts_with("https:") {
            format!("\nca_bundle = {}", ca.display())
        } else {
            String::new()
        };
        // If S3 uses its default port, assume that EC2 does too.
        let ec2 = endpoint.strip_suffix(":9000").map(|host| {
            format!("\nservices = {name}\n[services {name}]\nec2 =\n  endpoint_url = {host}:8773")
        });
        let ec2 = ec2.filter(|_| !ca_setting.is_empty()).unwrap_or_default();
        format!(
            "\n# Add this to ~/.aws/config, then run: aws --profile {name} s3 ls\n\
             [profile {name}]\nendpoint_url = {endpoint}\nregion = {region}\n\
             aws_access_key_id = {access_key}\naws_secret_access_key = {secret_key}{ca_setting}\n\
             s3 =\n  signature_version = s3v4{ec2}"
        )
    }
}

#[derive(Debug, Serialize)]
struct KeyRow {
    id: String,
    /// The project's id.
    #[serde(flatten, serialize_with = "json::project_id")]
    project: String,
    project_name: String,
    comment: String,
    created_unix_ms: i64,
    arn: String,
    is_read_only: bool,
    is_append_only: bool,
    is_scoped: bool,
    bucket: String,
    prefix: String,
    expires_unix_ms: Option<u64>,
    file: String,
    name: String,
    instance: String,
    #[serde(skip)]
    origin: String,
    #[serde(flatten)]
    owner: Owner,
}

impl From<AccessKey> for KeyRow {
    fn from(key: AccessKey) -> Self {
        let origin = photon_client::storage::key_origin(&key);
        let AccessKey {
            id,
            project,
            comment,
            created_unix_ms,
            arn,
            project_name,
            is_read_only,
            scope,
            owner,
            file,
            name,
            instance,
        } = key;
        let is_scoped = scope.is_some();
        let KeyScope { bucket, prefix, expires_unix_ms, is_append_only } = scope.unwrap_or_default();
        let expires_unix_ms = Some(expires_unix_ms).filter(|expiry| *expiry > 0);
        let project_name = project_label(&project, project_name);
        Self {
            id,
            project,
            project_name,
            comment,
            created_unix_ms,
            arn,
            is_read_only,
            is_append_only,
            is_scoped,
            bucket,
            prefix,
            expires_unix_ms,
            file,
            name,
            instance,
            origin,
            owner: owner.map(|owner| Owner::new(owner.user, owner.state)).unwrap_or_default(),
        }
    }
}

impl Row for KeyRow {
    const COLUMNS: &'static [&'static str] =
        &["ACCESS KEY", "PROJECT", "ACCESS", "SCOPE", "EXPIRES", "OWNER", "COMMENT", "NAME"];

    fn cells(&self) -> Vec<String> {
        let access = match (self.is_read_only, self.is_append_only) {
            (true, _) => "read",
            (false, true) => "read, append",
            (false, false) => "read, write",
        };
        let scope = match (self.is_scoped, self.bucket.as_str()) {
            (false, _) => "project".to_owned(),
            (true, "") => "all buckets".to_owned(),
            (true, buckets) => {
                let scopes: Vec<_> =
                    buckets.split(',').map(|bucket| format!("{bucket}/{}*", self.prefix)).collect();
                scopes.join(", ")
            }
        };
        let expires = match self.expires_unix_ms {
            None => "never".to_owned(),
            Some(expiry) if expiry <= photon_records::unix_ms() => "expired".to_owned(),
            Some(expiry) => format_time(expiry),
        };
        vec![
            self.id.clone(),
            self.project_name.clone(),
            access.to_owned(),
            scope,
            expires,
            self.owner.cell(),
            self.comment.clone(),
            self.origin.clone(),
        ]
    }
}

/// Runs a `photon storage key` subcommand.
pub(super) async fn run(command: KeyCommand, client: &LightningStor, output: Output) -> Result<()> {
    match command {
        KeyCommand::Create(args) => create(client, args, output).await,
        KeyCommand::Import(args) => import(client, args).await,
        KeyCommand::List => Ok(output.rows(&list(client).await?)?),
        KeyCommand::Delete { id } => {
            let request = client.request(DeleteAccessKeyRequest { id: id.clone() });
            let response = client.access_keys().delete_access_key(request).await;
            response.with_context(|| format!("access key {id} was not deleted"))?;
            Ok(report(&format!("deleted {id}"))?)
        }
    }
}

/// Creates an access key for the request's project or, if that is empty, for the caller's project.
pub(super) async fn new_key(client: &LightningStor, request: CreateAccessKeyRequest) -> Result<CreatedKey> {
    let response = client.access_keys().create_access_key(client.request(request)).await;
    Ok(CreatedKey::new(client, response.context("no access key was created")?.into_inner()))
}

impl CreatedKey {
    pub(super) fn new(client: &LightningStor, response: CreateAccessKeyResponse) -> Self {
        let CreateAccessKeyResponse { key, secret_key, endpoint, region } = response;
        let endpoint = client.reachable_s3_endpoint(endpoint);
        Self { endpoint, region, access_key: key.unwrap_or_default().id, secret_key }
    }
}

async fn create(client: &LightningStor, create: Create, output: Output) -> Result<()> {
    let Create { options, profile } = create;
    let KeyOptions { mut comment, read_only: is_read_only, append_only, bucket, prefix, expires_in } =
        options;
    let name = match output {
        Output::Table => Some(profile_name(client, profile).await?),
        Output::Json => None,
    };
    if let Some(name) = name.as_ref().filter(|_| comment.is_empty()) {
        comment = format!("profile {name}");
    }
    let project = client.project.clone();
    let key = if append_only {
        let request = client.request(CreateAppendOnlyKeyRequest {
            project,
            comment,
            bucket: bucket.join(","),
            prefix: prefix.unwrap_or_default(),
            lifetime_s: expires_in.unwrap_or_default().as_secs(),
        });
        let response = ProtectionClient::new(client.channel()).create_append_only_key(request).await;
        CreatedKey::new(client, response.context("could not create an append-only key")?.into_inner())
    } else if is_read_only || !bucket.is_empty() || expires_in.is_some() {
        let request = client.request(CreateScopedAccessKeyRequest {
            project,
            comment,
            is_read_only,
            bucket: bucket.join(","),
            prefix: prefix.unwrap_or_default(),
            lifetime_s: expires_in.unwrap_or_default().as_secs(),
        });
        let response = client.access_keys().create_scoped_access_key(request).await;
        CreatedKey::new(client, response.context("could not create a scoped access key")?.into_inner())
    } else {
        new_key(client, CreateAccessKeyRequest { project, comment, is_read_only }).await?
    };
    match name {
        Some(name) => Ok(line(&key.section(&name, &client.ca))?),
        None => Ok(output.row(&key)?),
    }
}

async fn import(client: &LightningStor, Import { id, secret_key_file, options }: Import) -> Result<()> {
    let request = client.request(ImportAccessKeyRequest {
        project: client.project.clone(),
        id: id.clone(),
        secret_key: read_secret("--secret-key-file", &secret_key_file)?,
        comment: options.comment,
        is_read_only: options.read_only,
        is_append_only: options.append_only,
        bucket: options.bucket.join(","),
        prefix: options.prefix.unwrap_or_default(),
        lifetime_s: options.expires_in.unwrap_or_default().as_secs(),
    });
    let response = KeyImportsClient::new(client.channel()).import_access_key(request).await;
    let endpoint =
        response.with_context(|| format!("access key {id} was not imported"))?.into_inner().endpoint;
    Ok(report(&format!("imported {id}; it works at {}", client.reachable_s3_endpoint(endpoint)))?)
}

/// Chooses the profile name. Output to a terminal or pipe could end up in any file, so in that case the
/// default also avoids the profiles of existing keys.
async fn profile_name(client: &LightningStor, requested_name: Option<String>) -> Result<String> {
    match (requested_name, profile::redirected_sections()) {
        (Some(name), Some(sections)) if profile::is_taken(&name, &sections) => {
            Err(Misuse(format!("the output file already has a profile {name}; choose another --profile"))
                .into())
        }
        (Some(name), _) => Ok(name),
        (None, Some(sections)) => Ok(profile::unused_name(&sections)),
        (None, None) => {
            let mut sections = profile::configured_sections();
            let keys = list(client).await.context("no access key was created")?;
            sections.extend(keys.into_iter().map(|key| key.comment));
            Ok(profile::unused_name(&sections))
        }
    }
}

async fn list(client: &LightningStor) -> Result<Vec<KeyRow>> {
    let mut rows = Vec::new();
    let mut page_token = String::new();
    loop {
        let request = ListAccessKeysRequest { page_token, ..ListAccessKeysRequest::default() };
        let page = client.access_keys().list_access_keys(client.request(request)).await;
        let page = page.context("the access keys cannot be listed")?.into_inner();
        let page_rows = page.keys.into_iter().map(KeyRow::from);
        rows.extend(page_rows.filter(|row| client.matches_project(&row.project, &row.project_name)));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(rows);
        }
    }
}

pub(crate) async fn access_key_ids(client: &LightningStor) -> Result<Vec<String>> {
    Ok(list(client).await?.into_iter().map(|key| key.id).collect())
}

pub(crate) async fn project_of_key(client: &LightningStor, id: &str) -> Result<Option<Project>> {
    let key = list(client).await?.into_iter().find(|key| key.id == id);
    Ok(key.map(|key| Project { id: key.project, name: key.project_name }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_shows_read_only_access() {
        for (is_read_only, access) in [(true, "read"), (false, "read, write")] {
            let row = KeyRow::from(AccessKey { is_read_only, ..AccessKey::default() });
            assert_eq!(row.cells()[2], access);
            assert_eq!(serde_json::to_value(&row).unwrap()["is_read_only"], is_read_only);
        }
    }
}
