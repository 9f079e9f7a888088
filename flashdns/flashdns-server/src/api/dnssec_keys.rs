//! The `DnssecKeys` service.

use flashdns_core::{Name, RrSet, dnssec::key_tag, rtype};
use flashdns_proto::v1::{self, dnssec_keys_server::DnssecKeys};
use metadata_store::Version;
use photon_runtime::advice::invalid_field;
use tonic::{Request, Response, Status};

use super::{Api, Reply, dnssec, status, zone_name};
use crate::{
    clock,
    dnssec::{
        key_files::{self, KeyPair, KeySet},
        open_private, seal,
    },
    editor::ZoneName,
    metadata::settings::{Dnssec, KeyState, Role, Settings},
    plan::{self, Author, Precondition, SetChange},
    text,
};

const FILES_MAX: usize = 32;
const FILE_BYTES_MAX: usize = 64 << 10;
/// Every node signs a member's zone, and a larger key costs several times as much.
const MEMBER_RSA_BITS_MAX: usize = 2048;
/// Exported keys count as active since this long ago, in case the other server's clock is behind.
const BACKDATE_S: u64 = 86_400;

fn read_files(zone: &Name, files: &[v1::DnssecKeyFile]) -> Result<KeySet, Status> {
    if !(1..=FILES_MAX).contains(&files.len()) {
        return Err(status::invalid("files", files.len(), "1 to 32"));
    }
    let mut named = Vec::new();
    for (index, file) in files.iter().enumerate() {
        let name =
            if file.name.is_empty() { format!("file {}", index + 1) } else { status::quoted(&file.name) };
        if file.text.len() > FILE_BYTES_MAX {
            return Err(status::invalid(&name, format!("{} bytes", file.text.len()), "at most 64 KiB"));
        }
        named.push((name, file.text.as_str()));
    }
    key_files::read(zone, &named).map_err(|error| invalid_field("files", error))
}

/// Refuses to replace other keys. Returns whether the zone has these already.
fn has_keys(settings: &Settings, keys: &KeySet) -> Result<bool, Status> {
    let Some(dnssec) = &settings.dnssec else { return Ok(false) };
    let has = |pair: &KeyPair| dnssec.keys.iter().any(|key| key.dnskey == pair.dnskey);
    if has(&keys.ksk) && has(&keys.zsk) {
        return Ok(true);
    }
    Err(Status::failed_precondition(
        "the zone is signed with other keys; if its parent has no DS for them, delete them with: photon dns \
         dnssec disable --now",
    ))
}

fn import_notes(keys: &KeySet) -> Vec<String> {
    let mut notes =
        vec!["check that the parent zone has this DS before you delegate the zone here".to_owned()];
    if !keys.others.is_empty() {
        let tags: Vec<String> = keys.others.iter().map(|dnskey| key_tag(dnskey).to_string()).collect();
        notes.push(format!(
            "the keys without a private key ({}) were added as DNSKEY records; delete those records once the \
             old provider's signatures have left all caches",
            tags.join(", ")
        ));
    } else if keys.ksk == keys.zsk {
        notes.push(
            "one key signs the whole zone; if the old provider also has a ZSK, import again with that key's \
             DNSKEY record"
                .to_owned(),
        );
    }
    notes
}

impl Api {
    /// Adds records to the zone's stored DNSKEY set.
    async fn add_dnskeys(
        &self,
        zone: &ZoneName,
        added: &[Box<[u8]>],
        ttl: u32,
        author: &Author,
    ) -> Result<(), Status> {
        let stored = self.editor.zone(zone).await?;
        let current = self.editor.record_set(stored.zone.root, &zone.wire, "DNSKEY").await?;
        let mut data = current.and_then(|set| text::rrset(&set).ok()).map(|set| set.data).unwrap_or_default();
        data.extend_from_slice(added);
        data.sort_unstable();
        data.dedup();
        let set = RrSet { owner: dnssec::apex(zone)?, rtype: rtype::DNSKEY, ttl, data };
        text::check_servable(&set.owner, &set).map_err(|error| status::bad_text("files", &error))?;
        let set = text::to_stored(&set);
        let change =
            SetChange { owner: zone.wire.clone(), set, precondition: Precondition::None, keeps_ttl: true };
        let author = author.clone();
        let request = plan::Request {
            changes: vec![change],
            soa: None,
            expected: Version::ABSENT,
            author,
            repeat: None,
        };
        self.editor.change(zone, &request).await?;
        Ok(())
    }
}

#[tonic::async_trait]
impl DnssecKeys for Api {
    async fn import_dnssec_keys(&self, request: Request<v1::ImportDnssecKeysRequest>) -> Reply<v1::Dnssec> {
        let (api, author) = self.writer(&request, "DNSSEC keys imported")?;
        let v1::ImportDnssecKeysRequest { zone, files, policy } = request.into_inner();
        let name = zone_name(&zone)?;
        let (_, settings) = api.read_settings(&zone).await?;
        let apex = dnssec::apex(&name)?;
        let parsed = tokio::task::spawn_blocking(move || read_files(&apex, &files)).await;
        let keys = parsed.map_err(|_panic| Status::internal("the key file parser crashed"))??;
        let requested = policy.unwrap_or_default();
        if api.editor.member_project().is_some() {
            dnssec::check_member_policy(requested)?;
            if let Some(bits) = keys.zsk.private.rsa_bits().filter(|bits| *bits > MEMBER_RSA_BITS_MAX) {
                return Err(Status::permission_denied(format!(
                    "only operators may import an RSA key of {bits} bits that signs the whole zone"
                )));
            }
        }
        let dnskey_ttl_s = dnssec::merged_policy(&settings, requested)?.dnskey_ttl_s;
        has_keys(&settings, &keys)?;
        let import = |pair: &KeyPair, role| seal(&api.secrets, role, &pair.dnskey, &pair.private.to_pkcs8());
        let ksk = import(&keys.ksk, Role::Ksk)?;
        let zsk = import(&keys.zsk, Role::Zsk)?;
        api.applications_gate.require("importing DNSSEC keys").await?;
        if !keys.others.is_empty() {
            api.add_dnskeys(&name, &keys.others, dnskey_ttl_s, &author).await?;
        }
        let max_ttl_s = api.longest_ttl_s(&name).await;
        let sign = |settings: &mut Settings| {
            let policy = dnssec::merged_policy(settings, requested)?;
            let now_s = clock::unix_s();
            if !has_keys(settings, &keys)? {
                let mut dnssec = Dnssec::new(policy, ksk.clone(), zsk.clone(), now_s);
                // The parent is expected to have the DS already.
                dnssec.confirm_ds(now_s);
                dnssec.caches.longest_ttl_s = max_ttl_s;
                dnssec.delay_ds(now_s);
                settings.dnssec = Some(dnssec);
            }
            settings.dnssec.iter_mut().for_each(|dnssec| dnssec.set_policy(policy, now_s));
            Ok(())
        };
        let mut response = api.start_signing(&zone, author, sign).await?;
        response.get_mut().notes.extend(import_notes(&keys));
        Ok(response)
    }

    async fn reveal_dnssec_keys(
        &self,
        request: Request<v1::RevealDnssecKeysRequest>,
    ) -> Reply<v1::RevealDnssecKeysResponse> {
        // The holder of the keys can forge any record, which is as much as a writer may do.
        let (api, _) = self.writer(&request, "")?;
        let v1::RevealDnssecKeysRequest { zone, format } = request.into_inner();
        let is_pem = match format.to_ascii_lowercase().as_str() {
            "" | "bind" => false,
            "pem" => true,
            _ => return Err(status::invalid("format", status::quoted(&format), "bind or pem")),
        };
        let apex = dnssec::apex(&zone_name(&zone)?)?;
        let (_, mut settings) = api.read_settings(&zone).await?;
        if let Some(owner) = &settings.owner {
            photon_runtime::audit::current().set_project(&owner.project);
        }
        let dnssec = &*dnssec::require_signed(&mut settings)?;
        let since_s = clock::unix_s().saturating_sub(BACKDATE_S);
        let mut files = Vec::new();
        for (index, key) in dnssec.keys.iter().enumerate() {
            if dnssec.keys[..index].iter().any(|earlier| earlier.dnskey == key.dnskey) {
                continue;
            }
            let pair = KeyPair { dnskey: key.dnskey.clone(), private: open_private(&api.secrets, key)? };
            let mut signing = dnssec.signing_keys(Role::Ksk).chain(dnssec.signing_keys(Role::Zsk));
            let is_signing = signing.any(|signing| signing.dnskey == key.dnskey);
            let stem = pair.file_stem(&apex);
            files.push(v1::DnssecKeyFile { name: format!("{stem}.key"), text: pair.public_file(&apex) });
            files.push(match is_pem {
                true => v1::DnssecKeyFile { name: format!("{stem}.pem"), text: pair.pem_file() },
                false => v1::DnssecKeyFile {
                    name: format!("{stem}.private"),
                    text: pair.bind_file(since_s, is_signing),
                },
            });
        }
        Ok(Response::new(v1::RevealDnssecKeysResponse { files, notes: export_notes(dnssec) }))
    }
}

fn export_notes(dnssec: &Dnssec) -> Vec<String> {
    let is_changing = |state| matches!(state, KeyState::Published { .. } | KeyState::Retired { .. });
    let note = if dnssec.keys.len() > 2 || dnssec.keys.iter().any(|key| is_changing(key.state)) {
        "a rollover is in progress; export the keys again when it has ended"
    } else if dnssec.keys.iter().any(|key| dnssec.next_transition_s(key).is_some()) {
        "these keys are replaced on a schedule; for a move, stop that with: photon dns dnssec enable ZONE \
         --zsk-lifetime-s 0 --ksk-lifetime-s 0"
    } else {
        return Vec::new();
    };
    vec![note.to_owned()]
}
