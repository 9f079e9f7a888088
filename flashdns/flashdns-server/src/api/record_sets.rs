//! The `RecordSets` service.

use std::collections::BTreeSet;

use flashdns_core::{
    Change, Name, Zone, rtype,
    validate::{self, Note},
};
use flashdns_proto::v1::{
    self, record_set_change::Precondition as ApiPrecondition, record_sets_server::RecordSets,
};
use metadata_store::{MetadataStore as _, Record, Version};
use photon_runtime::advice::invalid_field;
use prost::Message as _;
use tonic::{Request, Response, Status};

use super::{Api, authorize_operator, page_size, status, wire, zone_name};
use crate::{
    editor::{Stored, ZoneName},
    metadata::{
        decode, keys,
        records::{RecordSetRecord, ZoneRecord},
        settings::Role,
    },
    page::PageToken,
    plan::{self, Precondition, SetChange},
    text,
};

/// Maximum number of record sets per page.
const PAGE_MAX: usize = 1000;
/// Maximum number of changes per request. They must fit in one commit with the zone record, the log entry and
/// the stored response.
const CHANGES_MAX: usize = 500;
/// The TTL used if the request specifies none.
const TTL_DEFAULT_S: u32 = 300;
/// The same limit as for the metadata store's idempotency IDs.
const IDEMPOTENCY_ID_BYTES_MAX: usize = 64;

/// The gRPC `RecordSets` service.
#[derive(Debug, Clone)]
pub(crate) struct RecordSetsApi(pub(crate) Api);

#[tonic::async_trait]
impl RecordSets for RecordSetsApi {
    async fn list_record_sets(
        &self,
        request: Request<v1::ListRecordSetsRequest>,
    ) -> Result<Response<v1::ListRecordSetsResponse>, Status> {
        let api = self.0.reader(&request)?;
        let request = request.into_inner();
        let name = zone_name(&request.zone)?;
        let Stored { zone, version } = api.editor.zone(&name).await?;
        let (cursor, has_soa) = page_start(&name, &zone, &request)?;
        if api.editor.member_project().is_some() && !cursor.prefix.starts_with(&keys::rows(zone.root)) {
            return Err(invalid_field("page_token", "invalid for this list; start again without it"));
        }
        let size = page_size(request.page_size, 100, PAGE_MAX);
        let mut page = v1::ListRecordSetsResponse::default();
        if cursor.is_first && has_soa {
            page.record_sets.push(wire::record_set(plan::soa_set(&zone), version));
        }
        self.fill_page(&mut page, &name, &zone, &cursor, size).await?;
        Ok(Response::new(page))
    }

    async fn get_record_set(
        &self,
        request: Request<v1::GetRecordSetRequest>,
    ) -> Result<Response<v1::RecordSet>, Status> {
        let api = self.0.reader(&request)?;
        let request = request.into_inner();
        let name = zone_name(&request.zone)?;
        let target = parse_target(&name, &request.name, &request.r#type)?;
        let Stored { zone, version } = api.editor.zone(&name).await?;
        if target.set.rtype == "SOA" && target.owner == name.wire {
            return Ok(Response::new(wire::record_set(plan::soa_set(&zone), version)));
        }
        let key = keys::record_set(zone.root, &target.owner, &target.set.rtype);
        let stored = api.editor.store().get(&key, Version(0)).await.map_err(|error| status::store(&error))?;
        let RecordSetRecord { name: owner, rtype, .. } = target.set;
        let record = stored.ok_or_else(|| Status::not_found(format!("{owner} {rtype}: does not exist")))?;
        let set = decode(&record).map_err(|error| status::store(&error))?;
        let mut described = api.describe_sets(&name, &zone, vec![(set, record.version)]).await?;
        Ok(Response::new(described.pop().unwrap_or_default()))
    }

    async fn change_record_sets(
        &self,
        request: Request<v1::ChangeRecordSetsRequest>,
    ) -> Result<Response<v1::ChangeRecordSetsResponse>, Status> {
        let call = photon_runtime::audit::current();
        for change in &request.get_ref().changes {
            call.add_resource("change", change_kind(change));
        }
        let (api, author) = self.0.writer(&request, &request.get_ref().comment)?;
        if request.get_ref().force {
            authorize_operator(&request, "", "force a change")?;
        }
        let request = request.into_inner();
        let name = zone_name(&request.zone)?;
        let idempotency = idempotency_key(&request)?;
        let input_owners: Vec<String> = request.changes.iter().map(|change| change.name.clone()).collect();
        let changes = parse_changes(&name, request.changes)?;
        if api.editor.member_project().is_some() {
            // The preview's errors would reveal another project's records.
            api.editor.zone(&name).await?;
        }
        if !request.force {
            api.ensure_not_owned(&name, &changes).await?;
        }
        let notes = self.preview(&name, &changes, &input_owners, api.editor.member_project()).await?;
        let change_request =
            plan::Request { changes, soa: None, expected: Version(0), author, repeat: idempotency };
        let outcome = api.editor.change(&name, &change_request).await?;
        api.wait_served(&name, outcome.version).await;
        let set = |set| wire::record_set(set, outcome.version);
        Ok(Response::new(v1::ChangeRecordSetsResponse {
            serial: outcome.serial,
            version: outcome.version.0,
            record_sets: outcome.record_sets.into_iter().map(set).collect(),
            notes,
        }))
    }
}

/// Names a change for the audit log.
fn change_kind(change: &v1::RecordSetChange) -> &'static str {
    match change.precondition() {
        _ if change.data.is_empty() => "delete",
        v1::record_set_change::Precondition::Absent => "create",
        _ => "update",
    }
}

impl RecordSetsApi {
    /// Applies the changes to a copy of the served zone, to collect warnings and to reject records that a
    /// DNAME would hide. Does nothing if the zone is not served yet. `input_owners` are the owner names as
    /// written in the request.
    async fn preview(
        &self,
        name: &ZoneName,
        changes: &[SetChange],
        input_owners: &[String],
        project: Option<&str>,
    ) -> Result<Vec<String>, Status> {
        let Some(before) = self.0.served_zone(name) else { return Ok(Vec::new()) };
        let owner_notes = relative_owner_notes(&before, changes, input_owners);
        let requested = changes;
        let changes: Vec<Change> = changes.iter().filter_map(to_zone_change).collect();
        // Unservable changes are rejected elsewhere, against the stored zone.
        let Ok(after) = before.with_changes(&changes) else { return Ok(Vec::new()) };
        validate::below_dname(&before, &after, &changes)
            .map_err(|error| status::bad_text("changes", &error.into()))?;
        let puts = changes.iter().filter(|change| matches!(change, Change::Put(_)));
        let notes = validate::notes_on(&after, puts.map(|change| (change.owner(), change.rtype())));
        let mut notes: Vec<String> = owner_notes.iter().chain(&notes).map(ToString::to_string).collect();
        notes.extend(self.0.hidden_writes(&after, requested, &notes));
        notes.extend(self.foreign_key_note(&after, &changes));
        notes.extend(self.0.lost_by_changes(&before, &after, &changes, project).await?);
        Ok(notes)
    }

    /// Warns about a DNSKEY whose algorithm the zone is not signed with (RFC 4035 §2.2).
    fn foreign_key_note(&self, zone: &Zone, changes: &[Change]) -> Option<String> {
        let is_keys = |change: &Change| change.rtype() == rtype::DNSKEY && change.owner() == zone.name();
        let keys = zone.rrset(zone.name(), rtype::DNSKEY).filter(|_| changes.iter().any(is_keys))?;
        let served = self.0.directory.get(zone.name())?;
        let dnssec = served.current.settings.dnssec.as_ref()?;
        let algorithm = |dnskey: &[u8]| dnskey.get(3).copied();
        let own: Vec<u8> = dnssec.signing_keys(Role::Ksk).filter_map(|key| algorithm(&key.dnskey)).collect();
        let other =
            keys.data.iter().filter_map(|data| algorithm(data)).find(|number| !own.contains(number))?;
        Some(format!(
            "{} DNSKEY: the zone is not signed with algorithm {other}, so strict resolvers and secondaries reject it",
            zone.name()
        ))
    }

    /// Fills the page up to `size` record sets and sets the next page token.
    async fn fill_page(
        &self,
        page: &mut v1::ListRecordSetsResponse,
        name: &ZoneName,
        zone: &ZoneRecord,
        cursor: &PageToken,
        size: usize,
    ) -> Result<(), Status> {
        let remaining = size - page.record_sets.len();
        if remaining == 0 {
            page.next_page_token = PageToken::start_token(&cursor.prefix);
            return Ok(());
        }
        let set = |record: &Record| Ok((decode(record)?, record.version));
        let rows = cursor.read(self.0.editor.store(), remaining, set).await?;
        page.record_sets.extend(self.0.describe_sets(name, zone, rows.items).await?);
        page.next_page_token = rows.next_page_token;
        Ok(())
    }
}

/// Returns the position to list from, and whether the page should include the SOA.
fn page_start(
    name: &ZoneName,
    zone: &ZoneRecord,
    request: &v1::ListRecordSetsRequest,
) -> Result<(PageToken, bool), Status> {
    if !request.page_token.is_empty() {
        return Ok((PageToken::parse(&request.page_token, keys::RECORD_SETS)?, false));
    }
    if request.name.is_empty() {
        return Ok((PageToken::first(keys::rows(zone.root)), true));
    }
    let (owner, _) = text::owner(name, &request.name).map_err(|error| status::bad_text("name", &error))?;
    Ok((PageToken::first(keys::owner(zone.root, &owner)), owner == name.wire))
}

/// Parses an owner and a type into a change without data.
fn parse_target(zone: &ZoneName, name: &str, rtype: &str) -> Result<SetChange, Status> {
    let (owner, name) = text::owner(zone, name).map_err(|error| status::bad_text("name", &error))?;
    let rtype = text::mnemonic(rtype).map_err(|error| status::bad_text("type", &error))?;
    let set = RecordSetRecord { name, rtype, ttl_s: 0, data: Vec::new() };
    Ok(SetChange { owner, set, precondition: Precondition::None, keeps_ttl: false })
}

/// Warns about owners that were read as relative but may have been intended as absolute.
fn relative_owner_notes(before: &Zone, changes: &[SetChange], input_owners: &[String]) -> Vec<Note> {
    let puts = changes.iter().zip(input_owners).filter(|(change, _)| !change.set.data.is_empty());
    puts.filter_map(|(change, input_owner)| {
        validate::relative_owner_note(before, input_owner, &Name::from_wire(&change.owner).ok()?)
    })
    .collect()
}

/// Converts a change to the data plane's representation.
fn to_zone_change(change: &SetChange) -> Option<Change> {
    if change.set.data.is_empty() {
        let rtype = text::type_number(&change.set.rtype).ok()?;
        return Some(Change::Delete { owner: Name::from_wire(&change.owner).ok()?, rtype });
    }
    text::rrset(&change.set).ok().map(Change::Put)
}

fn parse_changes(zone: &ZoneName, requests: Vec<v1::RecordSetChange>) -> Result<Vec<SetChange>, Status> {
    if requests.is_empty() || requests.len() > CHANGES_MAX {
        return Err(status::invalid("changes", requests.len(), "1 to 500"));
    }
    let mut seen = BTreeSet::new();
    let mut changes = Vec::with_capacity(requests.len());
    for (index, request) in requests.into_iter().enumerate() {
        let change =
            parse_change(zone, request).map_err(|error| status::in_list(&error, "changes", index))?;
        if !seen.insert((change.owner.clone(), change.set.rtype.clone())) {
            let found = format!("{} {} twice", change.set.name, change.set.rtype);
            return Err(status::invalid(&format!("changes[{index}]"), found, "each record set once"));
        }
        changes.push(change);
    }
    Ok(changes)
}

fn parse_change(zone: &ZoneName, request: v1::RecordSetChange) -> Result<SetChange, Status> {
    let precondition = parse_precondition(&request)?;
    let target = parse_target(zone, &request.name, &request.r#type)?;
    if target.set.rtype == "SOA" {
        let expected = "another type; change the SOA with photon dns zone update (UpdateZone)";
        return Err(status::invalid("type", "SOA", expected));
    }
    if request.data.is_empty() {
        return Ok(SetChange { precondition, ..target });
    }
    let ttl_s = request.exact_ttl_s.unwrap_or(if request.ttl_s == 0 { TTL_DEFAULT_S } else { request.ttl_s });
    let (owner, set) = text::record_set(zone, &request.name, &request.r#type, ttl_s, &request.data)
        .map_err(|error| status::bad_text("data", &error))?;
    Ok(SetChange { owner, set, precondition, keeps_ttl: request.keep_ttl })
}

fn parse_precondition(request: &v1::RecordSetChange) -> Result<Precondition, Status> {
    let version = Version(request.version);
    match (ApiPrecondition::try_from(request.precondition), request.version) {
        (Ok(ApiPrecondition::None), 0) => Ok(Precondition::None),
        // A version without a precondition implies `Present`.
        (Ok(ApiPrecondition::None | ApiPrecondition::Present), _) => Ok(Precondition::Present(version)),
        (Ok(ApiPrecondition::Absent), 0) => Ok(Precondition::Absent),
        (Ok(ApiPrecondition::Absent), _) => {
            Err(status::invalid("version", request.version, "0 with PRECONDITION_ABSENT"))
        }
        (Err(_unknown), _) => Err(status::invalid("precondition", request.precondition, "0, 1 or 2")),
    }
}

/// Returns the request's idempotency ID, with a checksum that detects reuse of the ID for a different
/// request.
fn idempotency_key(request: &v1::ChangeRecordSetsRequest) -> Result<Option<(String, u32)>, Status> {
    let id = &request.idempotency_id;
    if id.is_empty() {
        return Ok(None);
    }
    if id.len() > IDEMPOTENCY_ID_BYTES_MAX {
        return Err(status::invalid("idempotency_id", format!("{} bytes", id.len()), "at most 64 bytes"));
    }
    Ok(Some((id.clone(), crc32fast::hash(&request.encode_to_vec()))))
}
