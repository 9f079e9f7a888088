//! The `OwnedNames` service. A name's records are stored in one commit with their owner.
//!
//! Earlier releases know only a list of each service's names. An operator's name is on that list before its
//! records are written, and stays on it until they are deleted.

mod acme;
mod limits;
mod served;

use std::collections::{BTreeMap, BTreeSet};

use flashdns_core::Name;
use flashdns_proto::v1::{self, owned_names_server::OwnedNames};
use metadata_store::{MetadataStore as _, Version, encode};
use photon_projects::tenancy::{Caller, Dns};
use photon_records::{Holder, validation::validate_text};
use photon_runtime::{Action, Resource};
use tonic::{Code, Request, Response, Status};

pub(super) use self::limits::NameCounts;
use self::limits::{PROJECT_NAMES_MAX, project_limit_error};
use super::{Api, status, zone_name};
use crate::{
    clock,
    editor::{OwnedChange, ZoneName},
    metadata::{
        keys,
        records::{OWNERS, OwnedNamesRecord, RecordSetRecord, ZoneRecord},
    },
    owners::{NameOwner, Purpose},
    plan::Author,
    text,
};

/// Maximum number of names per owner. This many fit in one store record even at full length.
const NAMES_MAX: usize = 3_000;
const TTL_S: u32 = 10;
/// A challenge that is this old was left by an order that no longer exists.
const CHALLENGE_LIFETIME_MS: u64 = 3_600_000;

/// A name in the closest zone that holds it.
struct Location {
    name: Name,
    zone: ZoneName,
    record: ZoneRecord,
}

impl Location {
    fn key(&self) -> String {
        keys::name_owner(self.record.id, self.name.as_wire())
    }

    fn set(&self, rtype: &str, data: &[String]) -> Result<RecordSetRecord, Status> {
        let result = text::record_set(&self.zone, &self.name.to_string(), rtype, TTL_S, data);
        Ok(result.map_err(|error| status::bad_text("data", &error))?.1)
    }
}

/// Requires write access to the owning service's namespace, and returns the author for the change log.
fn author<T>(request: &Request<T>, owner: &str) -> Result<Author, Status> {
    let caller = Caller::<Dns>::admit_to(request, Action::Write, &Resource::Namespace(owner))?;
    if !OWNERS.contains(&owner) {
        return Err(status::invalid("owner", owner, "fiberlb or prismnet"));
    }
    Ok(Author {
        actor: caller.author().name,
        comment: format!("owned by {owner}"),
        at_unix_ms: clock::unix_ms(),
    })
}

impl Api {
    async fn locate(&self, text: &str) -> Result<Location, Status> {
        let host = text::host_name(text).map_err(|error| status::bad_text("name", &error))?;
        let name = Name::from_wire(&host.wire).map_err(|error| status::bad_text("name", &error.into()))?;
        let mut rest = host.text.as_str();
        while let Some((_, parent)) = rest.split_once('.') {
            if let Ok(zone) = text::zone_name(rest)
                && let Some(stored) = self.editor.find(&zone).await?
            {
                return Ok(Location { name, zone, record: stored.zone });
            }
            rest = parent;
        }
        Err(status::needs_zone(Code::NotFound, &format!("no zone holds {name}")))
    }

    async fn put_owned(
        &self,
        owner: &str,
        version: Version,
        record: &OwnedNamesRecord,
    ) -> Result<Version, Status> {
        let value = encode(record).map_err(|error| status::store(&error))?;
        self.editor
            .store()
            .compare_and_set(&keys::owned(owner), version, value)
            .await
            .map_err(|error| status::store(&error))
    }

    /// Locates a name that `service` owns already, that has no address yet, or whose records it may replace. With a
    /// project, the name must be in a zone of that project. Also returns whether the name is new.
    async fn locate_available(
        &self,
        service: &str,
        entry: &v1::OwnedName,
        listed: &OwnedNamesRecord,
    ) -> Result<(Location, bool), Status> {
        let project = entry.project_id.as_str();
        let location = self.locate(&entry.name).await?;
        let Location { name, record: zone, .. } = &location;
        let owner = self.editor.name_owner(zone.id, name.as_wire()).await?;
        let is_own =
            |owner: &NameOwner| owner.purpose == Purpose::Addresses && owner.holder.service == service;
        if !project.is_empty() {
            // A published name outlasts a later grant, and the zone's return to the operator.
            let is_published = owner.as_ref().is_some_and(|owner| is_own(owner) && owner.project == project);
            if !self.editor.owner(zone).await?.map_or(is_published, |owner| owner.project == project) {
                let cause = format!("{name} is not in a zone of the project");
                return Err(status::needs_zone(Code::PermissionDenied, &cause));
            }
            if !is_published {
                let set = RecordSetRecord {
                    name: name.to_string(),
                    rtype: "A".to_owned(),
                    ttl_s: 0,
                    data: Vec::new(),
                };
                self.editor.for_member(Some(project)).check_records(&zone.name, &[&set]).await?;
            }
        }
        if owner.as_ref().is_some_and(is_own)
            || (project.is_empty() && listed.names.contains(&name.to_string()))
        {
            return Ok((location, false));
        }
        let is_managed = owner.as_ref().is_some_and(|owner| owner.purpose == Purpose::Addresses);
        if entry.replaces_records && !is_managed {
            return Ok((location, true));
        }
        let copy = owner.filter(|owner| owner.purpose == Purpose::WildcardCopy);
        for rtype in ["A", "AAAA", "CNAME"] {
            let set = self.editor.record_set(zone.root, name.as_wire(), rtype).await?;
            if set.is_some_and(|set| copy.as_ref().is_none_or(|copy| copy.owned_records(&set).is_empty())) {
                let advice = match service {
                    "fiberlb" if !is_managed => {
                        "delete them first, or replace them, as with `photon lb site update SITE --replace-dns-records`"
                    }
                    _ => "delete them first",
                };
                return Err(Status::already_exists(format!("{name} has {rtype} records already; {advice}")));
            }
        }
        Ok((location, true))
    }

    /// Describes the owner of a name, without sets.
    fn new_owner(&self, location: &Location, holder: Holder, purpose: Purpose) -> NameOwner {
        let mut owner = NameOwner::default();
        owner.zone.clone_from(&location.zone.text);
        owner.name = location.name.to_string();
        owner.holder = holder.owning(true);
        owner.purpose = purpose;
        owner.is_confirmed = self.owners_gate.is_open();
        owner
    }

    /// Describes the owner and the sets that `entry` asks for.
    fn desired_owner(
        &self,
        location: &Location,
        service: &str,
        entry: &v1::OwnedName,
    ) -> Result<NameOwner, Status> {
        let default_kind = if service == "fiberlb" { "load balancer" } else { "floating IP" };
        let kind = if entry.resource_kind.is_empty() { default_kind } else { &entry.resource_kind };
        for text in [kind, &entry.resource] {
            validate_text("resource", text).map_err(|error| error.to_status())?;
        }
        let holder = Holder::new(service, kind, "", &entry.resource);
        let mut owner = self.new_owner(location, holder, Purpose::Addresses);
        owner.project.clone_from(&entry.project_id);
        let target = format!("{}.", entry.alias.trim_end_matches('.'));
        if !entry.alias.is_empty() && !target.eq_ignore_ascii_case(&owner.name) {
            owner.sets.push(location.set("CNAME", &[target])?);
            return Ok(owner);
        }
        for (rtype, is_ipv6) in [("A", false), ("AAAA", true)] {
            let addresses = entry.addresses.iter().filter(|address| address.contains(':') == is_ipv6);
            let addresses: Vec<String> = addresses.cloned().collect();
            if !addresses.is_empty() {
                owner.sets.push(location.set(rtype, &addresses)?);
            }
        }
        Ok(owner)
    }

    async fn write_addresses(
        &self,
        location: &Location,
        service: &str,
        entry: &v1::OwnedName,
        author: &Author,
    ) -> Result<(), Status> {
        let owner = self.desired_owner(location, service, entry)?;
        let change = if entry.replaces_records {
            OwnedChange::Takeover(&owner)
        } else {
            OwnedChange::Addresses(&owner)
        };
        self.editor.change_owned(&location.zone, &location.name, &change, author).await?;
        Ok(())
    }

    /// Writes one name. If it cannot be an alias, as at a zone's apex, it gets the addresses instead.
    async fn publish(
        &self,
        location: &Location,
        service: &str,
        entry: &v1::OwnedName,
        author: &Author,
        problems: &mut Vec<String>,
    ) -> Result<(), Status> {
        let outcome = tolerate(self.write_addresses(location, service, entry, author).await, problems)?;
        if outcome.is_none() && !entry.alias.is_empty() {
            let plain = v1::OwnedName { alias: String::new(), ..entry.clone() };
            tolerate(self.write_addresses(location, service, &plain, author).await, &mut Vec::new())?;
        }
        Ok(())
    }

    /// Deletes the records of a name that a service no longer manages.
    async fn withdraw(
        &self,
        service: &str,
        name: &str,
        listed: &OwnedNamesRecord,
        author: &Author,
    ) -> Result<(), Status> {
        let Location { name, zone, record } = self.locate(name).await?;
        let owner = self.editor.name_owner(record.id, name.as_wire()).await?;
        if owner.is_some_and(|owner| owner.purpose == Purpose::Addresses && owner.holder.service == service) {
            self.editor.change_owned(&zone, &name, &OwnedChange::Release, author).await?;
        } else if listed.names.contains(&name.to_string()) {
            let location = Location { name, zone, record };
            self.write_addresses(&location, service, &v1::OwnedName::default(), author).await?;
        }
        Ok(())
    }

    /// The names of a service in all zones, each with its key.
    async fn names_of(&self, service: &str) -> Result<BTreeMap<String, NameOwner>, Status> {
        let mut owners = self.editor.name_owners(keys::NAME_OWNERS).await?;
        owners.retain(|(_, owner)| owner.holder.service == service);
        Ok(owners.into_iter().collect())
    }

    /// Deletes the `stored` names whose keys are not in `desired`, and the expired challenges.
    async fn release_others(
        &self,
        stored: BTreeMap<String, NameOwner>,
        desired: &BTreeSet<&String>,
        author: &Author,
    ) -> Result<(), Status> {
        for (key, owner) in stored {
            let is_expired = owner.challenged_unix_ms.abs_diff(author.at_unix_ms) > CHALLENGE_LIFETIME_MS;
            let change = match owner.purpose {
                Purpose::Addresses if !desired.contains(&key) => OwnedChange::Release,
                Purpose::Challenge if is_expired => OwnedChange::RemoveChallenge(None),
                _ => continue,
            };
            let zone = zone_name(&owner.zone)?;
            let Ok(name) = Name::parse(&owner.name) else { continue };
            // The key may be that of a deleted zone, which the sweeper has not collected yet.
            let current = self.editor.find(&zone).await?;
            if current.is_some_and(|current| key.starts_with(&keys::name_owners(current.zone.id))) {
                let result = self.editor.change_owned(&zone, &name, &change, author).await;
                tolerate(result.map_err(Status::from), &mut Vec::new())?;
            }
        }
        Ok(())
    }
}

fn ensure_count(field: &str, count: usize) -> Result<(), Status> {
    if count > NAMES_MAX { Err(status::invalid(field, count, "at most 3,000")) } else { Ok(()) }
}

/// Records a failure that concerns only one name in `problems`, so that the remaining names are still
/// processed.
fn tolerate<T>(result: Result<T, Status>, problems: &mut Vec<String>) -> Result<Option<T>, Status> {
    result.map(Some).or_else(|status| match status.code() {
        Code::NotFound
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::InvalidArgument
        | Code::FailedPrecondition
        | Code::ResourceExhausted
        | Code::Aborted => {
            problems.push(status.message().to_owned());
            Ok(None)
        }
        _ => Err(status),
    })
}

#[tonic::async_trait]
impl OwnedNames for Api {
    async fn set_acme_challenge(
        &self,
        request: Request<v1::SetAcmeChallengeRequest>,
    ) -> Result<Response<v1::SetAcmeChallengeResponse>, Status> {
        let author = author(&request, &request.get_ref().owner)?;
        acme::set_challenge(self, request.into_inner(), author).await.map(Response::new)
    }

    async fn check_acme_challenge(
        &self,
        request: Request<v1::CheckAcmeChallengeRequest>,
    ) -> Result<Response<v1::CheckAcmeChallengeResponse>, Status> {
        author(&request, &request.get_ref().owner)?;
        let v1::CheckAcmeChallengeRequest { owner, domain } = request.get_ref();
        acme::locate_challenge(self, owner, domain).await?;
        Ok(Response::new(v1::CheckAcmeChallengeResponse {}))
    }

    async fn check_owned_name(
        &self,
        request: Request<v1::CheckOwnedNameRequest>,
    ) -> Result<Response<v1::OwnedName>, Status> {
        let v1::CheckOwnedNameRequest { owner, name, project_id, replaces_records } = request.get_ref();
        author(&request, owner)?;
        if name.starts_with("*.") {
            self.applications_gate.require("a wildcard as a DNS name").await?;
        }
        if !project_id.is_empty() {
            self.owners_gate.require("a DNS name from a project's member").await?;
        }
        let (listed, _) = self.editor.read::<OwnedNamesRecord>(&keys::owned(owner)).await?;
        let entry = v1::OwnedName {
            name: name.clone(),
            project_id: project_id.clone(),
            replaces_records: *replaces_records,
            ..v1::OwnedName::default()
        };
        let (location, is_new) = self.locate_available(owner, &entry, &listed).await?;
        if is_new {
            self.check_name_limits(owner, project_id, listed.names.len()).await?;
        }
        Ok(Response::new(v1::OwnedName { name: location.name.to_string(), ..v1::OwnedName::default() }))
    }

    async fn set_owned_names(
        &self,
        request: Request<v1::SetOwnedNamesRequest>,
    ) -> Result<Response<v1::SetOwnedNamesResponse>, Status> {
        let v1::SetOwnedNamesRequest { owner, names } = request.get_ref();
        let author = author(&request, owner)?;
        ensure_count("names", names.len())?;
        let stored = self.names_of(owner).await?;
        let (before, mut version) = self.editor.read::<OwnedNamesRecord>(&keys::owned(owner)).await?;
        let mut desired = BTreeMap::new();
        let mut settled = BTreeSet::new();
        let mut zones = BTreeMap::new();
        let mut project_counts = BTreeMap::<&str, usize>::new();
        let mut problems = Vec::new();
        for entry in names {
            let count = project_counts.entry(&entry.project_id).or_default();
            *count += usize::from(!entry.project_id.is_empty());
            let available = if *count > PROJECT_NAMES_MAX {
                Err(project_limit_error())
            } else if let Some(location) = self.locate_settled(owner, entry, &stored, &mut zones).await {
                settled.insert(location.key());
                Ok((location, false))
            } else {
                self.locate_available(owner, entry, &before).await
            };
            let available = tolerate(available, &mut problems)?;
            desired.extend(available.map(|(location, _)| (location.key(), (location, entry))));
        }
        let of_operators = desired.values().filter(|(_, entry)| entry.project_id.is_empty());
        let after =
            OwnedNamesRecord { names: of_operators.map(|(location, _)| location.name.to_string()).collect() };
        let combined = OwnedNamesRecord { names: &before.names | &after.names };
        if combined != before {
            version = self.put_owned(owner, version, &combined).await?;
        }
        for (_, (location, entry)) in desired.iter().filter(|(key, _)| !settled.contains(*key)) {
            self.publish(location, owner, entry, &author, &mut problems).await?;
        }
        for name in before.names.difference(&after.names) {
            let location = tolerate(self.locate(name).await, &mut Vec::new())?;
            if let Some(location) = location.filter(|location| !desired.contains_key(&location.key())) {
                self.write_addresses(&location, owner, &v1::OwnedName::default(), &author).await?;
            }
        }
        self.release_others(stored, &desired.keys().collect(), &author).await?;
        if combined != after {
            self.put_owned(owner, version, &after).await?;
        }
        Ok(Response::new(v1::SetOwnedNamesResponse { problems }))
    }

    async fn change_owned_names(
        &self,
        request: Request<v1::ChangeOwnedNamesRequest>,
    ) -> Result<Response<v1::SetOwnedNamesResponse>, Status> {
        let v1::ChangeOwnedNamesRequest { owner, names, removed_names } = request.get_ref();
        let author = author(&request, owner)?;
        ensure_count("names", names.len())?;
        ensure_count("removed_names", removed_names.len())?;
        let (mut listed, mut version) = self.editor.read::<OwnedNamesRecord>(&keys::owned(owner)).await?;
        let mut problems = Vec::new();
        let mut unlisted = Vec::new();
        for entry in names {
            let available = self.locate_available(owner, entry, &listed).await;
            let Some((location, is_new)) = tolerate(available, &mut problems)? else { continue };
            if is_new {
                let admitted = self.check_name_limits(owner, &entry.project_id, listed.names.len()).await;
                let Some(()) = tolerate(admitted, &mut problems)? else { continue };
            }
            if !entry.project_id.is_empty() {
                unlisted.push(location.name.to_string());
            } else if listed.names.insert(location.name.to_string()) {
                version = self.put_owned(owner, version, &listed).await?;
            }
            self.publish(&location, owner, entry, &author, &mut problems).await?;
        }
        for name in removed_names {
            tolerate(self.withdraw(owner, name, &listed, &author).await, &mut Vec::new())?;
            unlisted.extend(text::host_name(name).ok().map(|host| host.text));
        }
        let count = listed.names.len();
        for name in &unlisted {
            listed.names.remove(name);
        }
        if listed.names.len() < count {
            self.put_owned(owner, version, &listed).await?;
        }
        Ok(Response::new(v1::SetOwnedNamesResponse { problems }))
    }

    async fn check_served_names(
        &self,
        request: Request<v1::CheckServedNamesRequest>,
    ) -> Result<Response<v1::CheckServedNamesResponse>, Status> {
        author(&request, &request.get_ref().owner)?;
        ensure_count("names", request.get_ref().names.len())?;
        self.check_served(request.get_ref()).await.map(Response::new)
    }
}
