//! The `OwnedNames` service. A name is recorded as owned before its records are written, and stays so until
//! they are deleted.

mod acme;

use std::collections::BTreeMap;

use flashdns_proto::v1::{self, owned_names_server::OwnedNames};
use metadata_store::{MetadataStore as _, Version, encode};
use photon_projects::tenancy::{Caller, Dns};
use photon_runtime::{Action, Resource};
use tonic::{Code, Request, Response, Status};

use super::{Api, record_sets::parse_change, status};
use crate::{
    clock,
    editor::ZoneName,
    metadata::{
        decode, keys,
        records::{Id, OWNERS, OwnedNamesRecord, RecordSetRecord},
    },
    plan::{self, Author},
    text,
};

/// Maximum number of names per owner. This many fit in one store record even at full length.
const NAMES_MAX: usize = 3_000;
const TTL_S: u32 = 10;

/// A name in the closest zone that holds it.
struct Location {
    name: ZoneName,
    zone: ZoneName,
    root: Id,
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
    async fn locate(&self, name: &str) -> Result<Location, Status> {
        let name = text::host_name(name).map_err(|error| status::bad_text("name", &error))?;
        let mut rest = name.text.as_str();
        while let Some((_, parent)) = rest.split_once('.') {
            if let Ok(zone) = text::zone_name(rest)
                && let Some(stored) = self.editor.find(&zone).await?
            {
                return Ok(Location { name, zone, root: stored.zone.root });
            }
            rest = parent;
        }
        Err(Status::not_found(format!(
            "no zone holds {}; create one with: photon dns zone create",
            name.text
        )))
    }

    async fn stored_set(&self, location: &Location, rtype: &str) -> Result<Option<RecordSetRecord>, Status> {
        let result = self
            .editor
            .store()
            .get(&keys::record_set(location.root, &location.name.wire, rtype), Version::ABSENT)
            .await;
        let decoded = result.and_then(|record| record.as_ref().map(decode).transpose());
        decoded.map_err(|error| status::store(&error))
    }

    async fn read_owned(&self, owner: &str) -> Result<(Version, OwnedNamesRecord), Status> {
        let result = self.editor.store().get(&keys::owned(owner), Version::ABSENT).await;
        let Some(record) = result.map_err(|error| status::store(&error))? else {
            return Ok(Default::default());
        };
        let names = decode(&record).map_err(|error| status::store(&error))?;
        Ok((record.version, names))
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

    /// Locates a name that is owned already, or has no address yet.
    async fn locate_available(&self, name: &str, owned: &OwnedNamesRecord) -> Result<Location, Status> {
        let location = self.locate(name).await?;
        for rtype in ["A", "AAAA", "CNAME"] {
            if !owned.names.contains(&location.name.text)
                && self.stored_set(&location, rtype).await?.is_some()
            {
                return Err(Status::already_exists(format!(
                    "{} has {rtype} records already; delete them first",
                    location.name.text
                )));
            }
        }
        Ok(location)
    }

    async fn write_addresses(
        &self,
        location: &Location,
        addresses: &[String],
        author: &Author,
    ) -> Result<(), Status> {
        let mut changes = Vec::new();
        for (rtype, is_ipv6) in [("A", false), ("AAAA", true)] {
            let data = addresses.iter().filter(|address| address.contains(':') == is_ipv6).cloned().collect();
            let name = location.name.text.clone();
            let r#type = rtype.to_owned();
            let desired = parse_change(
                &location.zone,
                v1::RecordSetChange { name, r#type, ttl_s: TTL_S, data, ..Default::default() },
            )?;
            if self.stored_set(location, rtype).await?.map(|set| set.data).unwrap_or_default()
                != desired.set.data
            {
                changes.push(desired);
            }
        }
        if !changes.is_empty() {
            let request = plan::Request {
                changes,
                soa: None,
                expected: Version::ABSENT,
                author: author.clone(),
                repeat: None,
            };
            self.editor.change(&location.zone, &request).await?;
        }
        Ok(())
    }
}

/// Records a failure that concerns only one name in `problems`, so that the remaining names are still
/// processed.
fn tolerate<T>(result: Result<T, Status>, problems: &mut Vec<String>) -> Result<Option<T>, Status> {
    result.map(Some).or_else(|status| match status.code() {
        Code::NotFound
        | Code::AlreadyExists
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

    async fn check_owned_name(
        &self,
        request: Request<v1::CheckOwnedNameRequest>,
    ) -> Result<Response<v1::OwnedName>, Status> {
        let v1::CheckOwnedNameRequest { owner, name } = request.get_ref();
        author(&request, owner)?;
        if name.starts_with("*.") {
            self.applications_gate.require("a wildcard as a DNS name").await?;
        }
        let (_, owned) = self.read_owned(owner).await?;
        if owned.names.len() >= NAMES_MAX {
            return Err(Status::resource_exhausted(format!(
                "{owner} owns {NAMES_MAX} names, which is the limit"
            )));
        }
        Ok(Response::new(v1::OwnedName {
            name: self.locate_available(name, &owned).await?.name.text,
            addresses: Vec::new(),
        }))
    }

    async fn set_owned_names(
        &self,
        request: Request<v1::SetOwnedNamesRequest>,
    ) -> Result<Response<v1::SetOwnedNamesResponse>, Status> {
        let v1::SetOwnedNamesRequest { owner, names } = request.get_ref();
        let author = author(&request, owner)?;
        if names.len() > NAMES_MAX {
            return Err(status::invalid("names", names.len(), "at most 3,000"));
        }
        let (mut version, before) = self.read_owned(owner).await?;
        let mut desired = BTreeMap::new();
        let mut problems = Vec::new();
        for v1::OwnedName { name, addresses } in names {
            let available = tolerate(self.locate_available(name, &before).await, &mut problems)?;
            desired.extend(available.map(|location| (location.name.text.clone(), (location, addresses))));
        }
        let after = OwnedNamesRecord { names: desired.keys().cloned().collect() };
        let combined = OwnedNamesRecord { names: &before.names | &after.names };
        if combined != before {
            version = self.put_owned(owner, version, &combined).await?;
        }
        for (location, addresses) in desired.values() {
            tolerate(self.write_addresses(location, addresses, &author).await, &mut problems)?;
        }
        for name in before.names.difference(&after.names) {
            if let Some(location) = tolerate(self.locate(name).await, &mut Vec::new())? {
                self.write_addresses(&location, &[], &author).await?;
            }
        }
        if combined != after {
            self.put_owned(owner, version, &after).await?;
        }
        Ok(Response::new(v1::SetOwnedNamesResponse { problems }))
    }
}
