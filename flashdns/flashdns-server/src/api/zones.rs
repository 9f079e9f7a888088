//! The `Zones` service.

use std::sync::Arc;

use flashdns_core::{Name, validate};
use flashdns_proto::v1::{self, zones_server::Zones};
use futures::{StreamExt as _, stream::BoxStream};
use metadata_store::{MetadataStore as _, Record, Version};
use tonic::{Request, Response, Status};

use super::{
    Api, changes,
    imports::{self, Asked, Imported},
    operator, page_size, status, wire, zone_name,
};
use crate::{
    clock,
    editor::{NewZone, Stored, ZoneName},
    import::Progress,
    metadata::{
        decode, keys,
        records::{RecordSetRecord, SoaRecord, ZoneRecord},
        settings::Owner,
    },
    page::PageToken,
    plan::{self, Author, Request as Wanted},
    text,
};

/// Zones of a page.
const PAGE_MAX: usize = 1000;
/// Rows of one part of an export.
const EXPORT_ROWS: usize = 500;
/// Name servers of a new zone.
const NAME_SERVERS_MAX: usize = 32;
/// Record sets of a zone up to which it is looked through for what is odd whenever somebody looks at it.
const NOTED_SETS_MAX: usize = 2000;
/// TTL of a new zone's NS records.
const NAME_SERVER_TTL_S: u32 = 3600;

/// The service.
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
        Ok(Response::new(api.show(&name, stored).await?))
    }

    async fn list_zones(
        &self,
        request: Request<v1::ListZonesRequest>,
    ) -> Result<Response<v1::ListZonesResponse>, Status> {
        let api = self.0.reader(&request)?;
        let v1::ListZonesRequest { page_size: asked, page_token } = request.into_inner();
        let size = page_size(asked, 100, PAGE_MAX);
        if let Some(project) = api.editor.member_project() {
            return api.list_own(project, &page_token, size).await.map(Response::new);
        }
        let from = PageToken::parse(&page_token, keys::ZONES)?;
        let zone = |record: &Record| {
            Ok((record.key.clone(), Stored { zone: decode(record)?, version: record.version }))
        };
        let page = from.read(api.editor.store(), size, zone).await?;
        let mut zones = Vec::new();
        for (key, stored) in page.items {
            zones.push(api.shown(&key, stored).await?);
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
        let before = api.editor.zone(&name).await?;
        let soa = wire::soa_record(soa, soa_times, before.zone.soa);
        let soa = checked_soa(&name, soa)?;
        let expected = Version(expected_version);
        let wanted = Wanted { changes: Vec::new(), soa: Some(soa), expected, author, repeat: None };
        let changed = api.editor.change(&name, &wanted).await?;
        api.wait_served(&name, changed.version).await;
        let stored = api.editor.zone(&name).await?;
        Ok(Response::new(api.show(&name, stored).await?))
    }

    async fn delete_zone(
        &self,
        request: Request<v1::DeleteZoneRequest>,
    ) -> Result<Response<v1::DeleteZoneResponse>, Status> {
        let (api, author) = self.0.writer(&request, "")?;
        let v1::DeleteZoneRequest { name, expected_version } = request.into_inner();
        let name = zone_name(&name)?;
        let version = api.editor.delete(&name, Version(expected_version), author.at_unix_ms).await?;
        tracing::info!(zone = name.text, actor = author.actor, "zone deleted");
        api.sweep.notify_one();
        api.wait_served(&name, version).await;
        Ok(Response::new(v1::DeleteZoneResponse { version: version.0 }))
    }

    async fn import_zone(
        &self,
        request: Request<v1::ImportZoneRequest>,
    ) -> Result<Response<v1::ImportZoneResponse>, Status> {
        let (api, author) = self.0.writer(&request, &request.get_ref().comment)?;
        let v1::ImportZoneRequest { name, zone_file, .. } = request.into_inner();
        let asked = Asked::plain(&name, zone_file)?;
        let Imported { name, stored, records, notes } =
            imports::run(&api, asked, &author, &Progress::default()).await?;
        let zone = Some(api.shown(&name.key(), stored).await?);
        Ok(Response::new(v1::ImportZoneResponse { zone, records, notes }))
    }

    async fn import_zone_file(
        &self,
        request: Request<v1::ImportZoneFileRequest>,
    ) -> Result<Response<Self::ImportZoneFileStream>, Status> {
        let (api, author) = self.0.writer(&request, &request.get_ref().comment)?;
        let asked = Asked::watched(request.into_inner())?;
        Ok(Response::new(api.import_with_progress(asked, author)))
    }

    async fn import_zone_transfer(
        &self,
        request: Request<v1::ImportZoneTransferRequest>,
    ) -> Result<Response<Self::ImportZoneTransferStream>, Status> {
        let author = operator(&request, &request.get_ref().comment, "import a zone from another server")?;
        Ok(Response::new(self.0.import_with_progress(Asked::transfer(request.into_inner())?, author)))
    }

    async fn export_zone(
        &self,
        request: Request<v1::ExportZoneRequest>,
    ) -> Result<Response<Self::ExportZoneStream>, Status> {
        let api = self.0.reader(&request)?;
        let name = zone_name(&request.get_ref().name)?;
        let Stored { zone, .. } = api.editor.zone(&name).await?;
        Ok(Response::new(api.export(zone)))
    }

    async fn list_changes(
        &self,
        request: Request<v1::ListChangesRequest>,
    ) -> Result<Response<v1::ListChangesResponse>, Status> {
        let api = self.0.reader(&request)?;
        changes::list(&api, request.into_inner()).await.map(Response::new)
    }
}

impl Api {
    pub(super) async fn create(
        &self,
        request: v1::CreateZoneRequest,
        author: &Author,
    ) -> Result<v1::Zone, Status> {
        let new = new_zone(request)?;
        let stored = self.editor.create(&new, author).await?;
        self.wait_served(&new.name, stored.version).await;
        self.show(&new.name, stored).await
    }

    /// One page of a project's zones. The token is the last name of the previous page.
    async fn list_own(
        &self,
        project: &str,
        token: &str,
        size: usize,
    ) -> Result<v1::ListZonesResponse, Status> {
        let mut zones = self.zones_of(project, token, size + 1).await?;
        let mut page = v1::ListZonesResponse::default();
        if zones.len() > size {
            zones.truncate(size);
            page.next_page_token = zones.last().map(|(name, _)| name.text.clone()).unwrap_or_default();
        }
        for (name, stored) in zones {
            page.zones.push(self.shown(&name.key(), stored).await?);
        }
        Ok(page)
    }

    fn import_with_progress(
        &self,
        asked: Asked,
        author: Author,
    ) -> <ZonesApi as Zones>::ImportZoneFileStream {
        let (api, progress) = (self.clone(), Arc::new(Progress::default()));
        let watched = Arc::clone(&progress);
        let work = async move {
            let Imported { name, stored, records, notes } =
                imports::run(&api, asked, &author, &watched).await?;
            let (stored_sets, record_sets) = watched.now();
            let zone = Some(api.shown(&name.key(), stored).await?);
            Ok(v1::ImportZoneFileResponse { stored: stored_sets, record_sets, zone, records, notes })
        };
        imports::told(Box::pin(work), progress)
    }

    /// One zone, with what is odd in it.
    pub(super) async fn show(&self, name: &ZoneName, stored: Stored) -> Result<v1::Zone, Status> {
        let zone = self.served_zone(name).filter(|zone| zone.rrset_count() <= NOTED_SETS_MAX);
        let notes = zone.map(|zone| text::notes(zone.name(), validate::notes(&zone)).collect());
        Ok(v1::Zone { notes: notes.unwrap_or_default(), ..self.shown(&name.key(), stored).await? })
    }

    async fn shown(&self, key: &str, Stored { zone, version }: Stored) -> Result<v1::Zone, Status> {
        let owner = self.owner(key, &zone, version).await?;
        let mut conditions = self.conditions(key, version);
        conditions.extend(owner.as_ref().map(|owner| self.ownership(&zone.name, owner)));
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
        if self.served.zone(key).is_none_or(|served| served.version != version) {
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
        let Some(served) = self.served.zone(key) else {
            let why = self.served.freshness().error.unwrap_or_else(|| "not loaded yet".to_owned());
            return vec![condition("Served", false, format!("not served: {why}"))];
        };
        let current = served.version.0 >= version.0;
        let ok = current && served.problem.is_none();
        let message = match served.problem {
            Some(problem) => problem,
            None if current => format!("serial {}", served.serial),
            None => {
                format!("still serial {}; this node has not applied the latest change yet", served.serial)
            }
        };
        let lame = served.lame;
        let names = if lame.is_empty() {
            condition("NameServers", true, String::new())
        } else {
            let message = format!("no address in the zone for {}; add A or AAAA records", lame.join(", "));
            condition("NameServers", false, message)
        };
        vec![condition("Served", ok, message), names]
    }

    /// The zone as text, page by page: the start of authority, then every row.
    fn export(&self, zone: ZoneRecord) -> BoxStream<'static, Result<v1::ExportZoneResponse, Status>> {
        let store = self.editor.store().clone();
        let head =
            format!("; {} serial {}, exported at {}\n", zone.name, zone.serial, clock::unix_ms() / 1000)
                + &text::zone_file_lines(plan::soa_set(&zone));
        let prefix = keys::rows(zone.root);
        let pages = futures::stream::try_unfold(Some(None), move |from| {
            let (store, prefix) = (store.clone(), prefix.clone());
            async move {
                let Some(token) = from else { return Ok(None) };
                let page = store.scan(&prefix, EXPORT_ROWS, Option::as_ref(&token)).await;
                let page = page.map_err(|error| status::store(&error))?;
                let mut text = String::new();
                for record in &page.records {
                    let set: RecordSetRecord = decode(record).map_err(|error| status::store(&error))?;
                    text.push_str(&text::zone_file_lines(set));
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
