//! `photon storage object presign`: a download URL, signed with a scoped key that expires with it.

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use lightningstor_client::{Account, ObjectRef, Trusted};
use lightningstor_proto::v1::CreateScopedAccessKeyRequest;
use photon_runtime::{
    operator::Misuse,
    output::{Output, line},
};

use super::names;
use crate::{
    connect::LightningStor,
    service::duration::parse_duration,
    storage::{key::CreatedKey, open},
};

#[derive(Debug, Args)]
pub(crate) struct Presign {
    /// The object.
    #[arg(value_name = "BUCKET/KEY")]
    object: String,
    /// Lifetime of the URL, at most 7d.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_seconds)]
    expires_in: u32,
}

fn parse_seconds(text: &str) -> Result<u32, &'static str> {
    u32::try_from(parse_duration(text)?.as_secs())
        .ok()
        .filter(|seconds| (1..=7 * 86_400).contains(seconds))
        .ok_or("expected 1s to 7d")
}

pub(super) async fn run(presign: Presign, client: &LightningStor, output: Output) -> Result<()> {
    let (bucket, key) = names::parse(&presign.object)?;
    ensure!(!key.is_empty(), Misuse("expected BUCKET/KEY".to_owned()));
    let request = client.request(CreateScopedAccessKeyRequest {
        project: client.project.clone(),
        comment: "presigned URL".to_owned(),
        is_read_only: true,
        bucket: bucket.to_owned(),
        prefix: key.trim_end_matches('*').to_owned(),
        lifetime_s: presign.expires_in.into(),
    });
    let response = client.access_keys().create_scoped_access_key(request).await;
    let CreatedKey { endpoint, region, access_key, secret_key } =
        CreatedKey::new(client, response.context("could not create a key for the URL")?.into_inner());
    let s3 =
        open(Account { endpoint, region, access_key, secret_key, session_token: None }, &Trusted::System)?;
    let url = s3.presign(ObjectRef::new(bucket, key), presign.expires_in)?;
    let text = match output {
        Output::Table => url,
        Output::Json => serde_json::json!({ "url": url }).to_string(),
    };
    Ok(line(&text)?)
}
