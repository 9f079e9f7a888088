//! Finds the credentials and SSH keys of one user in all services.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use flashdns_proto::v1::{ListTsigKeysRequest, ListZonesRequest};
use lightningstor_proto::v1::ListAccessKeysRequest;
use photon_cluster::cloud::{Credential, UserCredentials};
use photon_projects::{EditError, Editor, ownership::OwnerState, users::User};
use plasmavmc_proto::v1::ListKeyPairsRequest;

use super::Access;
use crate::{
    connect::{FlashDns, LightningStor, PlasmaVmc},
    pages::collect_pages,
    storage,
};

const TOKEN: &str = "token";
const JOIN_TOKEN: &str = "join token";

/// Whether a credential gives access to the whole cloud, so that a handover must name it.
pub fn is_cloud_wide(credential: &Credential) -> bool {
    credential.project_id.is_empty() && [TOKEN, JOIN_TOKEN].contains(&credential.kind.as_str())
}

/// Lists the credentials that depend on a user, who may have been deleted. A service that fails is named in the
/// warnings, and does not hide the others' credentials.
pub async fn list(access: &Access, id_or_name: &str) -> Result<UserCredentials> {
    let missing = || EditError::Missing { what: "user", name: id_or_name.to_owned() };
    let editor = access.open().await?.ok_or_else(missing)?;
    let user = match editor.user(id_or_name).await {
        Err(EditError::Missing { .. }) => None,
        result => Some(result?),
    };
    let id_or_name = id_or_name.trim().to_ascii_lowercase();
    let mut search = Search { access, user, id_or_name, found: UserCredentials::default() };
    search.add_tokens(&editor).await?;
    let results = [
        search.add_access_keys().await.context("cannot list access keys"),
        search.add_tsig_keys().await.context("cannot list TSIG keys"),
        search.add_ssh_keys().await.context("cannot list SSH keys"),
    ];
    let Search { user, mut found, .. } = search;
    found.warnings.extend(results.into_iter().filter_map(|result| Some(format!("{:#}", result.err()?))));
    if user.is_none() && found == UserCredentials::default() {
        return Err(missing().into());
    }
    found.credentials.retain(|credential| credential.state != OwnerState::HandedOver.name());
    // A service's cache may not have seen the change yet.
    if user.is_none_or(|user| user.is_disabled) {
        for credential in &mut found.credentials {
            OwnerState::Suspended.name().clone_into(&mut credential.state);
        }
    }
    let projects = editor.projects().await?.into_iter();
    let names: BTreeMap<_, _> = projects.map(|project| (project.id, project.name)).collect();
    for credential in found.credentials.iter_mut().chain(&mut found.ssh_keys) {
        credential.project_name = names.get(&credential.project_id).cloned().unwrap_or_default();
    }
    Ok(found)
}

struct Search<'a> {
    access: &'a Access,
    /// `None` if the user was deleted.
    user: Option<User>,
    id_or_name: String,
    found: UserCredentials,
}

fn credential(kind: &str, name: &str, project_id: &str, detail: &str) -> Credential {
    Credential {
        kind: kind.to_owned(),
        name: name.to_owned(),
        project_id: project_id.to_owned(),
        detail: detail.to_owned(),
        ..Credential::default()
    }
}

impl Search<'_> {
    fn is_user(&self, id: &str, name: &str) -> bool {
        match &self.user {
            Some(user) => user.id == id,
            None => self.id_or_name == id || self.id_or_name == name,
        }
    }

    async fn add_tokens(&mut self, editor: &Editor) -> Result<()> {
        let mut owned = Vec::new();
        for stored in editor.stored_tokens().await? {
            let Some(owner) = stored.owner else { continue };
            let grant = stored.token.grant;
            let project_id = grant.project().unwrap_or_default();
            owned.push((owner, credential(TOKEN, &stored.token.name, project_id, grant.role())));
        }
        owned.sort_by(|(_, a), (_, b)| a.name.cmp(&b.name));
        for (id, owner) in editor.join_token_owners().await? {
            owned.push((owner, credential(JOIN_TOKEN, &id, "", "")));
        }
        owned.retain(|(owner, _)| self.is_user(&owner.user_id, &owner.user_name));
        for (owner, token) in owned {
            let state = editor.owner_state(&owner).await?.name().to_owned();
            self.found.credentials.push(Credential { id: owner.credential_id, state, ..token });
        }
        Ok(())
    }

    async fn add_access_keys(&mut self) -> Result<()> {
        if self.access.context.lightningstor_endpoint.is_none() {
            return Ok(());
        }
        let storage = LightningStor::from_context(&self.access.context, self.access.timeout_s)?;
        let keys = collect_pages(async |page_token| {
            let request = storage.request(ListAccessKeysRequest { page_token, ..Default::default() });
            let page = storage.access_keys().list_access_keys(request).await?.into_inner();
            Ok((page.keys, page.next_page_token))
        });
        for key in keys.await? {
            let detail = [storage::key_origin(&key), key.comment.clone()];
            let detail = Vec::from_iter(detail.into_iter().filter(|text| !text.is_empty())).join("; ");
            if let Some(owner) = key.owner.filter(|owner| self.is_user(&owner.user_id, &owner.user)) {
                let key = credential("access key", &key.id, &key.project, &detail);
                self.found.credentials.push(Credential {
                    id: owner.credential_id,
                    state: owner.state,
                    ..key
                });
            }
        }
        Ok(())
    }

    async fn add_tsig_keys(&mut self) -> Result<()> {
        if self.access.context.flashdns_endpoint.is_none() {
            return Ok(());
        }
        let dns = FlashDns::from_context(&self.access.context, self.access.timeout_s)?;
        let zones = collect_pages(async |page_token| {
            let request = dns.request(ListZonesRequest { page_token, ..Default::default() });
            let page = dns.zones().list_zones(request).await?.into_inner();
            Ok((page.zones, page.next_page_token))
        });
        for zone in zones.await? {
            let request = dns.request(ListTsigKeysRequest { zone: zone.name.clone() });
            for key in dns.settings().list_tsig_keys(request).await?.into_inner().keys {
                if let Some(owner) = key.owner.filter(|owner| self.is_user(&owner.user_id, &owner.user)) {
                    let key = credential("TSIG key", &key.name, &zone.project_id, &zone.name);
                    self.found.credentials.push(Credential {
                        id: owner.credential_id,
                        state: owner.state,
                        ..key
                    });
                }
            }
        }
        Ok(())
    }

    /// A key pair's record has only the name of its creator, so this needs the credentials first.
    async fn add_ssh_keys(&mut self) -> Result<()> {
        if self.access.context.plasmavmc_endpoint.is_none() {
            return Ok(());
        }
        let compute = PlasmaVmc::from_context(&self.access.context, self.access.timeout_s)?;
        let keys = collect_pages(async |page_token| {
            let request = compute.request(ListKeyPairsRequest { page_token, ..Default::default() });
            let page = compute.key_pairs().list_key_pairs(request).await?.into_inner();
            Ok((page.key_pairs, page.next_page_token))
        });
        let user_name = self.user.as_ref().map_or(&self.id_or_name, |user| &user.name);
        for key in keys.await? {
            let is_creator = |credential: &Credential| {
                credential.name == key.created_by
                    && (is_cloud_wide(credential) || credential.project_id == key.project_id)
            };
            if key.created_by == *user_name || self.found.credentials.iter().any(is_creator) {
                self.found.ssh_keys.push(credential("SSH key", &key.name, &key.project_id, &key.fingerprint));
            }
        }
        Ok(())
    }
}
