//! `photon storage usage`: shows each bucket's usage and quota.

use anyhow::{Context as _, Result};
use indicatif::{HumanBytes, HumanCount};
use lightningstor_proto::v1::{Bucket, ListBucketsRequest, Quota};
use photon_runtime::output::{Output, Row};
use serde::Serialize;
use tonic::Status;

use super::project_label;
use crate::{connect::LightningStor, convention::json, selection::lookup::Project};

#[derive(Debug, Serialize)]
struct UsageRow {
    name: String,
    /// The project's id.
    #[serde(flatten, serialize_with = "json::project_id")]
    project: String,
    project_name: String,
    created_unix_ms: i64,
    objects: u64,
    bytes: u64,
    quota: Option<QuotaCell>,
    acls: String,
}

#[derive(Debug, Serialize)]
struct QuotaCell {
    bytes: Option<u64>,
    objects: Option<u64>,
}

impl QuotaCell {
    fn summary(&self) -> String {
        let size = self.bytes.map(|bytes| HumanBytes(bytes).to_string());
        let objects = self.objects.map(|objects| format!("{} objects", HumanCount(objects)));
        size.into_iter().chain(objects).collect::<Vec<_>>().join(", ")
    }
}

impl From<Bucket> for UsageRow {
    fn from(bucket: Bucket) -> Self {
        let Bucket { name, project, created_unix_ms, objects, bytes, quota, project_name, acls, .. } = bucket;
        let quota = quota.map(|Quota { bytes, objects }| QuotaCell { bytes, objects });
        let project_name = project_label(&project, project_name);
        Self { name, project, project_name, created_unix_ms, objects, bytes, quota, acls }
    }
}

impl Row for UsageRow {
    const COLUMNS: &'static [&'static str] = &["BUCKET", "PROJECT", "OBJECTS", "SIZE", "QUOTA"];

    fn cells(&self) -> Vec<String> {
        let size = HumanBytes(self.bytes).to_string();
        let quota = self.quota.as_ref().map_or_else(|| "-".to_owned(), QuotaCell::summary);
        vec![self.name.clone(), self.project_name.clone(), self.objects.to_string(), size, quota]
    }
}

/// Prints each bucket's usage and quota.
pub(super) async fn run(client: &LightningStor, system: bool, output: Output) -> Result<()> {
    let buckets = match system {
        true => system_buckets(client).await.context("the system buckets cannot be listed")?,
        false => buckets(client).await?,
    };
    let rows: Vec<_> = buckets.into_iter().map(UsageRow::from).collect();
    Ok(output.rows(&rows)?)
}

/// The system project's buckets, which fit on one page.
pub(super) async fn system_buckets(client: &LightningStor) -> Result<Vec<Bucket>, Status> {
    let request = client.request(ListBucketsRequest::default());
    Ok(client.system_storage().list_system_buckets(request).await?.into_inner().buckets)
}

/// The buckets of the selected projects.
pub(super) async fn buckets(client: &LightningStor) -> Result<Vec<Bucket>> {
    let mut rows = Vec::new();
    let mut page_token = String::new();
    loop {
        let request = ListBucketsRequest { page_token, ..ListBucketsRequest::default() };
        let page = client.buckets().list_buckets(client.request(request)).await;
        let page = page.context("the buckets cannot be listed")?.into_inner();
        rows.extend(
            page.buckets
                .into_iter()
                .filter(|bucket| client.matches_project(&bucket.project, &bucket.project_name)),
        );
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(rows);
        }
    }
}

pub(crate) async fn project_of_bucket(client: &LightningStor, name: &str) -> Result<Option<Project>> {
    let bucket = buckets(client).await?.into_iter().find(|bucket| bucket.name == name);
    Ok(bucket.map(|bucket| Project { id: bucket.project, name: bucket.project_name }))
}
