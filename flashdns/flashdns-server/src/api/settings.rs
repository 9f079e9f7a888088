//! The `ZoneSettings` service.

use std::net::{IpAddr, SocketAddr};

use flashdns_proto::v1::{self, zone_settings_server::ZoneSettings};
use metadata_store::Version;
use photon_projects::{Grant, ownership::Ownership};
use photon_runtime::advice::invalid_field;
use tonic::{Request, Response, Status};

use super::{Api, Reply, authorize_operator, dnssec, status, tsig_keys, zone_name};
use crate::{
    editor::Stored,
    metadata::{
        decode_value,
        settings::{Secondary, Settings, TsigKey},
    },
    plan::Author,
    primary::{lag::Lag, notify::Progress},
};

const TSIG_KEYS_MAX: usize = 256;
const SECONDARIES_MAX: usize = 32;
/// Maximum total size of the name patterns in a zone's TSIG keys. DNSSEC keys share the record, and must
/// always fit.
const PATTERN_BYTES_MAX: usize = 128 << 10;

/// Parses the address of a name server.
pub(super) fn parse_address(text: &str) -> Result<SocketAddr, Status> {
    let address = text.parse().or_else(|_| text.parse().map(|ip: IpAddr| SocketAddr::new(ip, 53))).ok();
    let address = address.filter(|address| {
        address.port() != 0 && !address.ip().is_unspecified() && !address.ip().is_multicast()
    });
    address.ok_or_else(|| status::invalid("address", status::quoted(text), "a unicast IP or IP:PORT"))
}

fn describe_secondary(secondary: Secondary, progress: Progress, lag: Lag) -> v1::Secondary {
    v1::Secondary {
        address: secondary.address.to_string(),
        key: secondary.key.unwrap_or_default(),
        notified_serial: progress.acknowledged,
        error: progress.error,
        served_serial: lag.serial.unwrap_or(0),
        lag_s: lag.seconds(),
        query_error: lag.error,
    }
}

impl Api {
    /// Validates a settings record from a backup, and returns an API whose imports restore its zone.
    pub(super) async fn for_restore(&self, record: &[u8]) -> Result<Api, Status> {
        let settings = decode_value::<Settings>("settings", record).ok();
        let settings = settings
            .filter(|settings| {
                settings.tsig_keys.len() <= TSIG_KEYS_MAX && settings.secondaries.len() <= SECONDARIES_MAX
            })
            .ok_or_else(|| invalid_field("settings", "expected a zone's settings record"))?;
        let tsig_keys = settings.tsig_keys.iter().map(|key| (key.id, &key.sealed_secret));
        let dnssec_keys = settings.dnssec.iter().flat_map(|dnssec| &dnssec.keys);
        for (id, sealed) in tsig_keys.chain(dnssec_keys.map(|key| (key.id, &key.sealed_secret))) {
            self.secrets.open(id, sealed)?;
        }
        if let Some(owner) = &settings.owner {
            if self.resolve(&owner.project).await? != owner.project {
                return Err(invalid_field("settings", "the owner is not a project ID"));
            }
            self.require_feature_level(Some(&owner.project)).await?;
        }
        Ok(Api { editor: self.editor.restoring(settings), ..self.clone() })
    }

    pub(super) async fn read_settings(&self, zone: &str) -> Result<(Stored, Settings), Status> {
        let stored = self.editor.zone(&zone_name(zone)?).await?;
        let (settings, _) = self.editor.settings(&stored).await?;
        Ok((stored, settings))
    }

    pub(super) async fn change_settings(
        &self,
        zone: &str,
        author: Author,
        change: impl Fn(&mut Settings) -> Result<(), Status>,
    ) -> Result<(Settings, Version), Status> {
        let zone = zone_name(zone)?;
        let (settings, version) = self.editor.change_settings(&zone, &author, change).await?;
        self.wait_served(&zone, version).await;
        Ok((settings, version))
    }
}

#[tonic::async_trait]
impl ZoneSettings for Api {
    async fn create_tsig_key(&self, request: Request<v1::CreateTsigKeyRequest>) -> Reply<v1::TsigKey> {
        let (api, author) = self.writer(&request, "")?;
        let creator = api.projects.creator(&request)?;
        let v1::CreateTsigKeyRequest { zone, key } = request.into_inner();
        let (key, secret) = tsig_keys::create(&api.secrets, &zone_name(&zone)?, key.unwrap_or_default())?;
        let add = |settings: &mut Settings| {
            if settings.tsig_key(&key.name).is_some() {
                return Err(Status::already_exists(format!("TSIG key {} already exists", key.name)));
            }
            let project = settings.owner.as_ref().map(|owner| owner.project.clone());
            let needs = project.map_or(Grant::Admin, |project| Grant::Editor { project });
            let ownership = creator.clone().map(|user| Ownership::new(user, needs));
            settings.tsig_keys.push(TsigKey { ownership, ..key.clone() });
            let pattern_bytes: usize =
                settings.tsig_keys.iter().flat_map(|key| &key.names).map(String::len).sum();
            if settings.tsig_keys.len() > TSIG_KEYS_MAX || pattern_bytes > PATTERN_BYTES_MAX {
                return Err(Status::resource_exhausted(
                    "a zone can have at most 256 TSIG keys, with 128 KiB of names in total",
                ));
            }
            Ok(())
        };
        let author = Author { comment: format!("TSIG key {} created", key.name), ..author };
        let (settings, _) = api.change_settings(&zone, author, add).await?;
        let key = settings.tsig_key(&key.name).cloned().unwrap_or(key);
        Ok(Response::new(v1::TsigKey { secret, ..tsig_keys::describe(key, &api.projects) }))
    }

    async fn list_tsig_keys(
        &self,
        request: Request<v1::ListTsigKeysRequest>,
    ) -> Reply<v1::ListTsigKeysResponse> {
        let api = self.reader(&request)?;
        let (_, settings) = api.read_settings(&request.get_ref().zone).await?;
        Ok(Response::new(v1::ListTsigKeysResponse {
            keys: settings.tsig_keys.into_iter().map(|key| tsig_keys::describe(key, &api.projects)).collect(),
        }))
    }

    async fn delete_tsig_key(
        &self,
        request: Request<v1::DeleteTsigKeyRequest>,
    ) -> Reply<v1::DeleteTsigKeyResponse> {
        let (api, author) = self.writer(&request, "")?;
        let v1::DeleteTsigKeyRequest { zone, name } = request.into_inner();
        let name = tsig_keys::parse_name(&name)?.to_string();
        let delete = |settings: &mut Settings| {
            settings.tsig_key(&name).ok_or_else(|| key_not_found(&name))?;
            if let Some(Secondary { address, .. }) =
                settings.secondaries.iter().find(|secondary| secondary.key.as_ref() == Some(&name))
            {
                return Err(Status::failed_precondition(format!(
                    "secondary {address} uses this key; remove the secondary first"
                )));
            }
            settings.tsig_keys.retain(|key| key.name != name);
            Ok(())
        };
        api.change_settings(&zone, Author { comment: format!("TSIG key {name} deleted"), ..author }, delete)
            .await?;
        Ok(Response::new(v1::DeleteTsigKeyResponse {}))
    }

    async fn add_secondary(&self, request: Request<v1::AddSecondaryRequest>) -> Reply<v1::Secondary> {
        let author = authorize_operator(&request, "", "add secondaries")?;
        let request = request.into_inner();
        let key = (!request.key.is_empty()).then(|| tsig_keys::parse_name(&request.key)).transpose()?;
        let secondary =
            Secondary { address: parse_address(&request.address)?, key: key.map(|name| name.to_string()) };
        let add = |settings: &mut Settings| {
            if let Some(name) = &secondary.key {
                settings.tsig_key(name).ok_or_else(|| key_not_found(name))?;
            }
            settings.secondaries.retain(|other| other.address != secondary.address);
            if settings.secondaries.len() >= SECONDARIES_MAX {
                return Err(Status::resource_exhausted("a zone can have at most 32 secondaries"));
            }
            settings.secondaries.push(secondary.clone());
            settings.secondaries.sort_by_key(|secondary| secondary.address);
            Ok(())
        };
        let comment = format!("secondary {} added", secondary.address);
        self.change_settings(&request.zone, Author { comment, ..author }, add).await?;
        Ok(Response::new(describe_secondary(secondary, Progress::default(), Lag::default())))
    }

    async fn list_secondaries(
        &self,
        request: Request<v1::ListSecondariesRequest>,
    ) -> Reply<v1::ListSecondariesResponse> {
        let api = self.reader(&request)?;
        let (stored, settings) = api.read_settings(&request.get_ref().zone).await?;
        let describe = |secondary: Secondary| {
            let progress = api.notifier.progress(stored.zone.id, &secondary);
            let lag = api.lag_monitor.lag(stored.zone.id, secondary.address);
            describe_secondary(secondary, progress, lag)
        };
        Ok(Response::new(v1::ListSecondariesResponse {
            secondaries: settings.secondaries.into_iter().map(describe).collect(),
        }))
    }

    async fn remove_secondary(
        &self,
        request: Request<v1::RemoveSecondaryRequest>,
    ) -> Reply<v1::RemoveSecondaryResponse> {
        let author = authorize_operator(&request, "", "remove secondaries")?;
        let zone = &request.get_ref().zone;
        let address = parse_address(&request.get_ref().address)?;
        let remove = |settings: &mut Settings| {
            let removed =
                settings.secondaries.extract_if(.., |secondary| secondary.address == address).next();
            removed.map(drop).ok_or_else(|| {
                Status::not_found(format!(
                    "the zone has no secondary {address}; see: photon dns secondary list"
                ))
            })
        };
        self.change_settings(
            zone,
            Author { comment: format!("secondary {address} removed"), ..author },
            remove,
        )
        .await?;
        Ok(Response::new(v1::RemoveSecondaryResponse {}))
    }

    async fn enable_dnssec(&self, request: Request<v1::EnableDnssecRequest>) -> Reply<v1::Dnssec> {
        let (api, author) = self.writer(&request, "DNSSEC enabled or reconfigured")?;
        let v1::EnableDnssecRequest { zone, policy } = request.into_inner();
        if api.editor.member_project().is_some() {
            dnssec::check_member_policy(policy.unwrap_or_default())?;
        }
        let (_, settings) = api.read_settings(&zone).await?;
        let delays_ds = settings.dnssec.is_none() && api.applications_gate.require("DNSSEC").await.is_ok();
        let max_ttl_s = api.longest_ttl_s(&zone_name(&zone)?).await;
        api.start_signing(&zone, author, |settings| {
            dnssec::enable(&api.secrets, settings, policy.unwrap_or_default(), max_ttl_s, delays_ds)
        })
        .await
    }

    async fn get_dnssec(&self, request: Request<v1::GetDnssecRequest>) -> Reply<v1::Dnssec> {
        let api = self.reader(&request)?;
        api.dnssec_status(&request.get_ref().zone).await
    }

    async fn roll_dnssec_key(&self, request: Request<v1::RollDnssecKeyRequest>) -> Reply<v1::Dnssec> {
        let (api, author) = self.writer(&request, "key rollover started")?;
        let v1::RollDnssecKeyRequest { zone, role } = request.into_inner();
        let (_, settings) = api.read_settings(&zone).await?;
        let has_rsa_keys = settings.dnssec.is_some_and(|dnssec| dnssec.has_rsa_keys());
        let max_ttl_s = if has_rsa_keys { api.longest_ttl_s(&zone_name(&zone)?).await } else { 0 };
        api.change_dnssec(&zone, author, |settings| dnssec::roll(&api.secrets, settings, &role, max_ttl_s))
            .await
    }

    async fn confirm_ds(&self, request: Request<v1::ConfirmDsRequest>) -> Reply<v1::Dnssec> {
        let (api, author) = self.writer(&request, "DS change confirmed")?;
        let v1::ConfirmDsRequest { zone, force } = request.into_inner();
        let checked = if force { None } else { Some(api.check_parent(&zone).await?) };
        api.change_dnssec(&zone, author, |settings| dnssec::confirm_ds(settings, checked.as_ref())).await
    }

    async fn disable_dnssec(&self, request: Request<v1::DisableDnssecRequest>) -> Reply<v1::Dnssec> {
        let v1::DisableDnssecRequest { zone, now } = request.get_ref();
        let (api, author) =
            self.writer(&request, if *now { "DNSSEC disabled" } else { "DS removal requested" })?;
        let disable = |settings: &mut Settings| {
            dnssec::disable(settings, *now);
            Ok(())
        };
        api.change_dnssec(zone, author, disable).await
    }
}

fn key_not_found(name: &str) -> Status {
    Status::not_found(format!("the zone has no TSIG key {name}; see: photon dns key list"))
}
