//! Adds and removes the TXT records of FiberLB's ACME DNS-01 challenges (RFC 8555 §8.4).

use flashdns_proto::v1;
use photon_records::Holder;
use tonic::Status;

use super::{Api, Location, status};
use crate::{editor::OwnedChange, owners::Purpose, plan::Author};

pub(super) async fn locate_challenge(api: &Api, owner: &str, domain: &str) -> Result<Location, Status> {
    if owner != "fiberlb" {
        return Err(status::invalid("owner", owner, "fiberlb"));
    }
    api.locate(&format!("_acme-challenge.{domain}")).await
}

pub(super) async fn set_challenge(
    api: &Api,
    request: v1::SetAcmeChallengeRequest,
    author: Author,
) -> Result<v1::SetAcmeChallengeResponse, Status> {
    let v1::SetAcmeChallengeRequest { owner, domain, value, remove } = request;
    if value.len() > 255 || !value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
        return Err(status::invalid("value", status::quoted(&value), "at most 255 base64url characters"));
    }
    let location = locate_challenge(api, &owner, &domain).await?;
    if !value.is_empty() {
        let record = format!("\"{value}\"");
        let holder = Holder::new(&owner, "certificate order", "", "");
        let mut owner = api.new_owner(&location, holder, Purpose::Challenge);
        owner.challenged_unix_ms = author.at_unix_ms;
        owner.sets.push(location.set("TXT", std::slice::from_ref(&record))?);
        let change = if remove {
            OwnedChange::RemoveChallenge(Some(&record))
        } else {
            OwnedChange::AddChallenge(&owner)
        };
        let version = api.editor.change_owned(&location.zone, &location.name, &change, &author).await?;
        api.wait_served(&location.zone, version).await;
    }
    let zone = api.editor.zone(&location.zone).await?;
    let (settings, _) = api.editor.settings(&zone).await?;
    Ok(v1::SetAcmeChallengeResponse { has_secondaries: !settings.secondaries.is_empty() })
}
