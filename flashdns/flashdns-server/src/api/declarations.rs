//! The resources and methods that project files use. See [`photon_records::declarations`].

use std::sync::Arc;

use metadata_store::{MetadataStore as _, Record, Version};
use photon_projects::DEFAULT_PROJECT;
use photon_records::declarations::{
    self, Assessor, Lister, Listing, Mark, ResourceKind, Schema, v1::ListResourcesRequest,
};
use photon_runtime::GrpcServer;
use tonic::{Request, Status};

use super::{Api, interruptions::ZoneAssessor, zone_name};
use crate::{
    editor::{EditError, ZoneName},
    metadata::{
        NAMESPACE, keys,
        records::{RecordSetRecord, ZoneRecord},
    },
};

const ZONE: ResourceKind =
    ResourceKind::new("zone", keys::ZONES, &["CreateZone", "CreateProjectZone", "UpdateZone"]);
const RECORD_SET: ResourceKind =
    ResourceKind::new("record_set", keys::RECORD_SETS, &["ChangeRecordSets"]).in_batches();
const KINDS: &[ResourceKind] = &[ZONE, RECORD_SET];

const METHODS: &[(&str, &[&str])] = &[
    ("Zones", &["CreateZone", "GetZone", "ListZones", "UpdateZone", "DeleteZone"]),
    ("ProjectZones", &["CreateProjectZone", "AssignZone"]),
    ("RecordSets", &["ListRecordSets", "GetRecordSet", "ChangeRecordSets"]),
];

struct Search {
    listing: Listing,
    /// Whether to list the record sets that no file has declared.
    needs_undeclared: bool,
}

impl Api {
    /// Adds declared calls and dry runs to the control API.
    pub(crate) fn serve_declarations(self: Arc<Self>, server: GrpcServer) -> GrpcServer {
        let store = self.editor.store().clone();
        declarations::serve(server, Schema::new(NAMESPACE, KINDS, METHODS), store, self)
    }

    async fn add_project_zone(
        &self,
        search: &mut Search,
        project: &str,
        name: &ZoneName,
    ) -> Result<(), EditError> {
        match self.editor.store().get(&name.key(), Version::ABSENT).await? {
            Some(record) => self.add_zone(search, Some(project), &record).await,
            None => Ok(()),
        }
    }

    async fn add_operator_zones(&self, search: &mut Search) -> Result<(), EditError> {
        let mut zones = self.editor.store().stream_under(keys::ZONES);
        while let Some(record) = zones.try_next().await? {
            self.add_zone(search, None, &record).await?;
        }
        Ok(())
    }

    /// Adds a zone and its declared record sets, if `project` owns it.
    async fn add_zone(
        &self,
        search: &mut Search,
        project: Option<&str>,
        record: &Record,
    ) -> Result<(), EditError> {
        let zone: ZoneRecord = record.decode()?;
        let owner = self.editor.owner(&zone).await?;
        if owner.map(|owner| owner.project).as_deref() != project {
            return Ok(());
        }
        search.listing.add(&ZONE, record)?.id.clone_from(&zone.name);
        let mut rows = self.editor.store().stream_under(&keys::rows(zone.root));
        while let Some(row) = rows.try_next().await? {
            if search.needs_undeclared || Mark::of(&row)?.is_some() {
                let set: RecordSetRecord = row.decode()?;
                let id = format!("{} {} {}", zone.name, set.name.to_ascii_lowercase(), set.rtype);
                search.listing.add(&RECORD_SET, &row)?.id = id;
            }
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl Lister for Api {
    fn assessor(self: Arc<Self>, request: &Request<()>) -> Result<Option<Box<dyn Assessor>>, Status> {
        Ok(Some(Box::new(ZoneAssessor(self.reader(request)?))))
    }

    async fn list_resources(&self, request: Request<ListResourcesRequest>) -> Result<Listing, Status> {
        let api = self.reader(&request)?;
        let project = api.resolve(&request.get_ref().project).await?;
        let mut search = Search {
            listing: Listing::new(self.writer(&request, "").is_ok()),
            needs_undeclared: Listing::needs_undeclared(&request),
        };
        for name in api.editor.account(&project).await?.zones.into_keys() {
            api.add_project_zone(&mut search, &project, &zone_name(&name)?).await?;
        }
        // An operator who names no project creates zones that belong to none.
        if project == DEFAULT_PROJECT && api.editor.member_project().is_none() {
            api.add_operator_zones(&mut search).await?;
        }
        Ok(search.listing)
    }
}
