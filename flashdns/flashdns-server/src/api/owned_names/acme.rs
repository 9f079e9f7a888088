//! Adds and removes the TXT records of FiberLB's ACME DNS-01 challenges (RFC 8555 §8.4).

use flashdns_proto::v1;
use metadata_store::{MetadataStore as _, Version};
use tonic::Status;

use super::{Api, Location, TTL_S, parse_change, status};
use crate::{
    editor::{ATTEMPTS_MAX, EditError, back_off},
    metadata::{decode, keys, records::RecordSetRecord},
    plan::{self, Author, Precondition, Refused, SetChange},
};

pub(super) async fn set_challenge(
    api: &Api,
    request: v1::SetAcmeChallengeRequest,
    author: Author,
) -> Result<v1::SetAcmeChallengeResponse, Status> {
    let v1::SetAcmeChallengeRequest { owner, domain, value, remove } = request;
    if owner != "fiberlb" {
        return Err(status::invalid("owner", owner, "fiberlb"));
    }
    if value.len() > 255 || !value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
        return Err(status::invalid("value", status::quoted(&value), "at most 255 base64url characters"));
    }
    let location = api.locate(&format!("_acme-challenge.{domain}")).await?;
    if !value.is_empty() {
        let version = write(api, &location, &format!("\"{value}\""), remove, author).await?;
        api.wait_served(&location.zone, version).await;
    }
    let zone = api.editor.zone(&location.zone).await?;
    let (settings, _) = api.editor.settings(&zone).await?;
    Ok(v1::SetAcmeChallengeResponse { has_secondaries: !settings.secondaries.is_empty() })
}

/// A read-modify-write of the set, because several challenges can share a name.
async fn write(
    api: &Api,
    location: &Location,
    record: &str,
    remove: bool,
    author: Author,
) -> Result<Version, Status> {
    for attempt in 1..=ATTEMPTS_MAX {
        let root = api.editor.zone(&location.zone).await?.zone.root;
        let key = keys::record_set(root, &location.name.wire, "TXT");
        let existing = api.editor.store().get(&key, Version::ABSENT).await.map_err(EditError::from)?;
        let set: Option<RecordSetRecord> =
            existing.as_ref().map(decode).transpose().map_err(EditError::from)?;
        let mut data = set.map(|set| set.data).unwrap_or_default();
        data.retain(|other| other != record);
        data.extend((!remove).then(|| record.to_owned()));
        let name = location.name.text.clone();
        let r#type = "TXT".to_owned();
        let set =
            v1::RecordSetChange { name, r#type, ttl_s: TTL_S, data, keep_ttl: true, ..Default::default() };
        let precondition =
            existing.map_or(Precondition::Absent, |existing| Precondition::Present(existing.version));
        let changes = vec![SetChange { precondition, ..parse_change(&location.zone, set)? }];
        let request = plan::Request {
            changes,
            soa: None,
            expected: Version::ABSENT,
            author: author.clone(),
            repeat: None,
        };
        match api.editor.change(&location.zone, &request).await {
            Err(EditError::Refused(
                Refused::Exists { .. } | Refused::Absent { .. } | Refused::SetVersion { .. },
            )) => back_off(attempt).await,
            result => return Ok(result?.version),
        }
    }
    Err(EditError::Contended { zone: location.zone.text.clone() }.into())
}
