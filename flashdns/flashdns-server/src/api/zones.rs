//! The `Zones` service.

use std::sync::Arc;

use flashdns_core::{Name, validate};
use flashdns_proto::v1::{self, zone_restores_server::ZoneRestores, zones_server::Zones};
use futures::{StreamExt as _, stream::BoxStream};
use metadata_store::{MetadataStore as _, Record, Version};
use tonic::{Request, Response, Status};

use super::{
    Api, authorize_operator, changes, dnssec,
    imports::{self, ImportOutcome, ImportRequest},
    owners::export_lines,
    page_size, status, wire, zone_name,
};
use crate::{
    clock,
    delegation::Report,
    editor::{NewZone, Stored, ZoneName},
    import::Progress,
    metadata::{
        decode, keys,
        records::{RecordSetRecord, SoaRecord, ZoneRecord},
        settings::Owner,
    },
    owners::Owners,
    page::PageToken,
    plan::{self, Author},
    text,
};

/// Maximum number of zones per page.
const PAGE_MAX: usize = 1000;
/// Number of record sets per export message.
const EXPORT_ROWS: usize = 500;
/// Maximum number of name servers of a new zone.
const NAME_SERVERS_MAX: usize = 32;
/// Reading a zone scans it for warnings only if it has at most this many record sets.
const NOTES_SCAN_SETS_MAX: usize = 2000;
/// TTL of a new zone's NS records.
const NAME_SERVER_TTL_S: u32 = 3600;

/// The gRPC `Zones` service.
#[derive(Debug, Clone)]
pub(crate) struct ZonesApi(pub(crate) Api);

#[tonic::async_trait]
impl Zones for ZonesApi {
    type ExportZoneStream = BoxStream<'static, Result<v1::ExportZoneResponse, Status>>;
    type ImportZoneTransferStream = Self::ImportZoneFileStream;
    type ImportZoneFileStream = BoxStream<'static, Result<v1::ImportZoneFileResponse, Status>>;

    async fn create_zone(
        &self,
        request: Request<v1::CreateZoneRequest>,
    ) -> Result<Response<v1::Zone>, Status> {
        let (api, author) = self.0.writer(&request, &request.get_ref().comment)?;
        api.require_feature_level(api.editor.member_project()).await?;
        api.create(request.into_inner(), &author).await.map(Response::new)
    }

    async fn get_zone(&self, request: Request<v1::GetZoneRequest>) -> Result<Response<v1::Zone>, Status> {
        let api = self.0.reader(&request)?;
        let name = zone_name(&request.get_ref().name)?;
        let stored = api.editor.zone(&name).await?;
        Ok(Response::new(api.describe_zone_with_notes(&name, stored).await?))
    }

    async fn list_zones(
        &self,
        request: Request<v1::ListZonesRequest>,
    ) -> Result<Response<v1::ListZonesResponse>, Status> {
        let api = self.0.reader(&request)?;
        let v1::ListZonesRequest { page_size: requested_size, page_token } = request.into_inner();
        let size = page_size(requested_size, 100, PAGE_MAX);
        if let Some(project) = api.editor.member_project() {
            return api.list_project_page(project, &page_token, size).await.map(Response::new);
        }
        let cursor = PageToken::parse(&page_token, keys::ZONES)?;
        let zone = |record: &Record| {
            Ok((record.key.clone(), Stored { zone: decode(record)?, version: record.version }))
        };
        let page = cursor.read(api.editor.store(), size, zone).await?;
        let mut zones = Vec::new();
        for (key, stored) in page.items {
            zones.push(api.describe_zone(&key, stored).await?);
        }
        Ok(Response::new(v1::ListZonesResponse { zones, next_page_token: page.next_page_token }))
    }

    async fn update_zone(
        &self,
        request: Request<v1::UpdateZoneRequest>,
    ) -> Result<Response<v1::Zone>, Status> {
        let (api, author) = self.0.writer(&request, &request.get_ref().comment)?;
        let v1::UpdateZoneRequest { name, soa, expected_version, soa_times, .. } = request.into_inner();
        let name = zone_name(&name)?;
        let expected = Version(expected_version);
        // Unset fields come from the record that the commit compares, so no concurrent update is lost.
        let build_request = |zone: &ZoneRecord| -> Result<plan::Request, Status> {
            let merged = wire::soa_record(soa.clone(), soa_times, zone.soa.clone());
            let soa = Some(checked_soa(&name, merged)?);
            Ok(plan::Request { changes: Vec::new(), soa, expected, author: author.clone(), repeat: None })
        };
        let outcome = api.editor.change_with(&name, build_request).await?;
        api.wait_served(&name, outcome.version).await;
        let stored = api.editor.zone(&name).await?;
        Ok(Response::new(api.describe_zone_with_notes(&name, stored).await?))
    }

    async fn delete_zone(
        &self,
        request: Request<v1::DeleteZoneRequest>,
    ) -> Result<Response<v1::DeleteZoneResponse>, Status> {
        let (api, author) = self.0.writer(&request, "")?;
        if request.get_ref().force {
            authorize_operator(&request, "", "force a deletion")?;
        }
        let v1::DeleteZoneRequest { name, expected_version, force } = request.into_inner();
        let name = zone_name(&name)?;
        if !force {
            api.ensure_zone_unused(&name).await?;
        }
        let version = api.editor.delete(&name, Version(expected_version), author.at_unix_ms).await?;
        tracing::info!(zone = name.text, actor = author.actor, "zone deleted");
        api.sweep.notify_one();
        api.wait_served(&name, version).await;
        api.settle_delegations().await;
        Ok(Response::new(v1::DeleteZoneResponse { version: version.0 }))
    }

    async fn import_zone(
        &self,
        request: Request<v1::ImportZoneRequest>,
    ) -> Result<Response<v1::ImportZoneResponse>, Status> {
        let (api, author) = self.0.writer(&request, &request.get_ref().comment)?;
        let v1::ImportZoneRequest { name, zone_file, .. } = request.into_inner();
        let import = ImportRequest::from_text(&name, zone_file)?;
        let ImportOutcome { name, stored, records, notes } =
            imports::run(&api, import, &author, &Progress::default()).await?;
        let zone = Some(api.describe_zone(&name.key(), stored).await?);
        Ok(Response::new(v1::ImportZoneResponse { zone, records, notes }))
    }

    async fn import_zone_file(
        &self,
        request: Request<v1::ImportZoneFileRequest>,
    ) -> Result<Response<Self::ImportZoneFileStream>, Status> {
        let (api, author) = self.0.writer(&request, &request.get_ref().comment)?;
        let import = ImportRequest::from_file_request(request.into_inner())?;
        Ok(Response::new(api.import_with_progress(import, author)))
    }

    async fn import_zone_transfer(
        &self,
        request: Request<v1::ImportZoneTransferRequest>,
    ) -> Result<Response<Self::ImportZoneTransferStream>, Status> {
        let author =
            authorize_operator(&request, &request.get_ref().comment, "import a zone from another server")?;
        Ok(Response::new(
            self.0.import_with_progress(ImportRequest::from_transfer_request(request.into_inner())?, author),
        ))
    }

    async fn export_zone(
        &self,
        request: Request<v1::ExportZoneRequest>,
    ) -> Result<Response<Self::ExportZoneStream>, Status> {
        let api = self.0.reader(&request)?;
        let name = zone_name(&request.get_ref().name)?;
        let Stored { zone, .. } = api.editor.zone(&name).await?;
        let owners = api.editor.all_owners(zone.id).await?;
        Ok(Response::new(api.export(zone, Arc::new(owners))))
    }

    async fn list_changes(
        &self,
        request: Request<v1::ListChangesRequest>,
    ) -> Result<Response<v1::ListChangesResponse>, Status> {
        let api = self.0.reader(&request)?;
        changes::list(&api, request.into_inner()).await.map(Response::new)
    }
}

#[tonic::async_trait]
impl ZoneRestores for ZonesApi {
    type RestoreZoneStream = <Self as Zones>::ImportZoneFileStream;

    async fn restore_zone(
        &self,
        request: Request<v1::RestoreZoneRequest>,
    ) -> Result<Response<Self::RestoreZoneStream>, Status> {
        let comment = request.get_ref().zone.as_ref().map_or("", |zone| &zone.comment);
        let author = authorize_operator(&request, comment, "restore zones")?;
        let v1::RestoreZoneRequest { zone, settings } = request.into_inner();
        let import = ImportRequest::from_file_request(zone.unwrap_or_default())?;
        let api = self.0.for_restore(&settings).await?;
        Ok(Response::new(api.import_with_progress(import, author)))
    }
}

impl Api {
    pub(super) async fn create(
        &self,
        mut request: v1::CreateZoneRequest,
        author: &Author,
    ) -> Result<v1::Zone, Status> {
        if request.name_servers.is_empty() {
            request.name_servers = self.inherited_name_servers(&zone_name(&request.name)?);
            request.name_servers.truncate(NAME_SERVERS_MAX);
        }
        let spec = new_zone(request)?;
        let before = self.zone_answering(&spec.name);
        let stored = self.editor.create(&spec, author).await?;
        self.wait_served(&spec.name, stored.version).await;
        self.settle_delegations().await;
        // The delegations of existing subzones may have changed the zone.
        let stored = self.editor.find(&spec.name).await.ok().flatten().unwrap_or(stored);
        let mut zone = self.describe_zone_with_notes(&spec.name, stored).await?;
        zone.notes.extend(self.hidden_by(&spec.name).await.unwrap_or_default());
        zone.notes.extend(self.lost_by_zone(before, &spec.name).await);
        Ok(zone)
    }

    /// One page of a project's zones. The token is the last name of the previous page.
    async fn list_project_page(
        &self,
        project: &str,
        token: &str,
        size: usize,
    ) -> Result<v1::ListZonesResponse, Status> {
        let mut zones = self.project_zones(project, token, size + 1).await?;
        let mut page = v1::ListZonesResponse::default();
        if zones.len() > size {
            zones.truncate(size);
            page.next_page_token = zones.last().map(|(name, _)| name.text.clone()).unwrap_or_default();
        }
        for (name, stored) in zones {
            page.zones.push(self.describe_zone(&name.key(), stored).await?);
        }
        Ok(page)
    }

    fn import_with_progress(
        &self,
        import: ImportRequest,
        author: Author,
    ) -> <ZonesApi as Zones>::ImportZoneFileStream {
        let api = self.clone();
        let progress = Arc::new(Progress::default());
        let task_progress = Arc::clone(&progress);
        let work = async move {
            let ImportOutcome { name, stored, records, notes } =
                imports::run(&api, import, &author, &task_progress).await?;
            let (stored_sets, record_sets) = task_progress.now();
            let zone = Some(api.describe_zone(&name.key(), stored).await?);
            Ok(v1::ImportZoneFileResponse { stored: stored_sets, record_sets, zone, records, notes })
        };
        imports::with_progress(Box::pin(work), progress)
    }

    /// Builds the API representation of a zone, including its warnings.
    pub(super) async fn describe_zone_with_notes(
        &self,
        name: &ZoneName,
        stored: Stored,
    ) -> Result<v1::Zone, Status> {
        let zone = self.served_zone(name).filter(|zone| zone.rrset_count() <= NOTES_SCAN_SETS_MAX);
        let notes = zone.map(|zone| text::notes(zone.name(), validate::notes(&zone)).collect());
        let mut notes: Vec<String> = notes.unwrap_or_default();
        notes.extend(self.expire_note(name, &stored.zone));
        Ok(v1::Zone { notes, ..self.describe_zone(&name.key(), stored).await? })
    }

    pub(super) fn expire_note(&self, name: &ZoneName, zone: &ZoneRecord) -> Option<String> {
        self.serving_status
            .zone(&name.key())?
            .signatures_expire_s
            .and_then(|_| dnssec::expire_note(&zone.soa))
    }

    fn delegation(&self, zone: &str) -> Option<v1::Condition> {
        let Report { parent, problem } = self.delegations.report(&Name::parse(zone).ok()?)?;
        let is_ok = problem.is_none();
        Some(condition("Delegation", is_ok, problem.unwrap_or_else(|| format!("delegated from {parent}"))))
    }

    async fn describe_zone(&self, key: &str, Stored { zone, version }: Stored) -> Result<v1::Zone, Status> {
        let owner = self.owner(key, &zone, version).await?;
        let mut conditions = self.conditions(key, version);
        conditions.extend(owner.as_ref().map(|owner| self.ownership(&zone.name, owner)));
        conditions.extend(self.delegation(&zone.name));
        Ok(v1::Zone {
            conditions,
            project_name: owner.as_ref().map(|owner| self.projects.name(&owner.project)).unwrap_or_default(),
            project_id: owner.map(|owner| owner.project).unwrap_or_default(),
            name: zone.name,
            serial: zone.serial,
            soa: Some(wire::soa(zone.soa)),
            record_sets: zone.record_sets,
            version: version.0,
            created_unix_ms: zone.created_unix_ms,
            notes: Vec::new(),
        })
    }

    /// Reads the store only if this node serves another version, so that a list costs no read per zone.
    async fn owner(&self, key: &str, zone: &ZoneRecord, version: Version) -> Result<Option<Owner>, Status> {
        if self.serving_status.zone(key).is_none_or(|served| served.version != version) {
            return Ok(self.editor.owner(zone).await?);
        }
        let served = Name::parse(&zone.name).ok().and_then(|name| self.directory.get(&name));
        Ok(served.and_then(|served| served.current.settings.owner.clone()))
    }

    fn ownership(&self, zone: &str, owner: &Owner) -> v1::Condition {
        if self.projects.domains().is_some_and(|grants| grants.conflict(&owner.project, zone).is_some()) {
            let message = "the name is granted to another project, so members can only delete records";
            return condition("Ownership", false, message.to_owned());
        }
        if owner.is_approved {
            return condition("Approved", true, String::new());
        }
        let message =
            "other projects' guests resolve it only through public DNS until an operator grants the domain";
        condition("Approved", false, message.to_owned())
    }

    fn conditions(&self, key: &str, version: Version) -> Vec<v1::Condition> {
        let Some(served) = self.serving_status.zone(key) else {
            let reason = self.serving_status.freshness().error.unwrap_or_else(|| "not loaded yet".to_owned());
            return vec![condition("Served", false, format!("not served: {reason}"))];
        };
        let is_current = served.version.0 >= version.0;
        let ok = is_current && served.problem.is_none();
        let message = match served.problem {
            Some(problem) => problem,
            None if is_current => format!("serial {}", served.serial),
            None => {
                format!("still serial {}; this node has not applied the latest change yet", served.serial)
            }
        };
        let lame = served.lame;
        let name_servers = if lame.is_empty() {
            condition("NameServers", true, String::new())
        } else {
            let message = format!("no address in the zone for {}; add A or AAAA records", lame.join(", "));
            condition("NameServers", false, message)
        };
        vec![condition("Served", ok, message), name_servers]
    }

    /// Streams the zone as zone file text: the SOA, then the other record sets page by page.
    fn export(
        &self,
        zone: ZoneRecord,
        owners: Arc<Owners>,
    ) -> BoxStream<'static, Result<v1::ExportZoneResponse, Status>> {
        let store = self.editor.store().clone();
        let head =
            format!("; {} serial {}, exported at {}\n", zone.name, zone.serial, clock::unix_ms() / 1000)
                + &text::zone_file_lines(plan::soa_set(&zone));
        let prefix = keys::rows(zone.root);
        let pages = futures::stream::try_unfold(Some(None), move |cursor| {
            let store = store.clone();
            let prefix = prefix.clone();
            let owners = Arc::clone(&owners);
            async move {
                let Some(token) = cursor else { return Ok(None) };
                let page = store.scan(&prefix, EXPORT_ROWS, Option::as_ref(&token)).await;
                let page = page.map_err(|error| status::store(&error))?;
                let mut text = String::new();
                for record in &page.records {
                    let set: RecordSetRecord = decode(record).map_err(|error| status::store(&error))?;
                    text.push_str(&export_lines(&owners, set));
                }
                Ok(Some((v1::ExportZoneResponse { text }, page.next.map(Some))))
            }
        });
        let head = futures::stream::iter([Ok(v1::ExportZoneResponse { text: head })]);
        head.chain(pages).boxed()
    }
}

fn condition(r#type: &str, ok: bool, message: String) -> v1::Condition {
    v1::Condition { r#type: r#type.to_owned(), ok, message }
}

fn new_zone(request: v1::CreateZoneRequest) -> Result<NewZone, Status> {
    let name = zone_name(&request.name)?;
    if request.name_servers.len() > NAME_SERVERS_MAX {
        return Err(status::invalid("name_servers", request.name_servers.len(), "at most 32"));
    }
    let mut servers = request.name_servers;
    if servers.is_empty() {
        servers.push(format!("ns1.{}", name.text));
    }
    let (_, name_servers) = text::record_set(&name, "@", "NS", NAME_SERVER_TTL_S, &servers)
        .map_err(|error| status::bad_text("name_servers", &error))?;
    let primary = name_servers.data.first().cloned().unwrap_or_default();
    let soa = wire::soa_record(request.soa, request.soa_times, default_soa(&name, primary));
    Ok(NewZone { soa: checked_soa(&name, soa)?, name, name_servers })
}

/// Timers as RIPE-203 advises, with a negative TTL that suits zones that change.
fn default_soa(name: &ZoneName, primary: String) -> SoaRecord {
    SoaRecord {
        primary,
        mailbox: format!("hostmaster.{}", name.text),
        refresh_s: 86_400,
        retry_s: 7_200,
        expire_s: 3_600_000,
        minimum_s: 300,
        ttl_s: 3_600,
    }
}

fn checked_soa(name: &ZoneName, soa: SoaRecord) -> Result<SoaRecord, Status> {
    text::soa(name, soa).map_err(|error| status::bad_text("soa", &error))
}
