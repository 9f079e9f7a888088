//! The API with two projects, over embedded stores.

mod access;
mod budgets;
mod delegations;
mod imports;
mod names;
mod owners;
mod restore;

use flashdns_proto::v1::{
    self, project_zones_server::ProjectZones as _, record_sets_server::RecordSets as _,
    zones_server::Zones as _,
};
use metadata_store::{EmbeddedStore, Scan};
use photon_runtime::{MemberRole, Role};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::Code;

use super::*;
use crate::{
    DnsConfig,
    checkpoint::CheckpointStore,
    delegation::reconciler::DelegationReconciler,
    informer::{Informer, publisher::Publisher},
    metadata::{NAMESPACE, ServiceStore},
};

const TIMEOUT: Duration = Duration::from_secs(60);

struct Cloud {
    api: Api,
    primary: Primary,
    grants: photon_projects::Editor,
    admin: Principal,
    /// Editors of the projects `a` and `b`.
    a: Principal,
    b: Principal,
    _tasks: JoinSet<()>,
    _dir: TempDir,
}

fn request<T>(caller: &Principal, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.extensions_mut().insert(Arc::new(caller.clone()));
    request
}

fn code<T>(result: Result<T, Status>) -> Code {
    result.map_or_else(|status| status.code(), |_| Code::Ok)
}

fn member(project: &str, role: MemberRole) -> Principal {
    Principal::Member { name: "ada".to_owned(), project: project.to_owned(), role }
}

fn id(caller: &Principal) -> &str {
    caller.project().unwrap()
}

impl Cloud {
    async fn start() -> Cloud {
        let dir = TempDir::new().unwrap();
        let open = async |namespace: metadata_store::Namespace| {
            let path = dir.path().join(namespace.name);
            Arc::new(EmbeddedStore::open(&path, namespace, TIMEOUT).await.unwrap())
        };
        let shared = open(photon_projects::NAMESPACE).await;
        let store = ServiceStore::over(open(NAMESPACE).await);
        let grants = photon_projects::Editor::new(shared.clone());
        let a = member(&grants.create_project("a").await.unwrap().id, MemberRole::Editor);
        let b = member(&grants.create_project("b").await.unwrap().id, MemberRole::Editor);
        let projects = Projects::over(shared);
        projects.domains_changed(None).await;

        let sealing_file = dir.path().join("sealing.toml");
        std::fs::write(&sealing_file, photon_runtime::add_sealing_key("", "first").unwrap()).unwrap();
        let secrets = Secrets::read(Some(&sealing_file)).unwrap();
        let responder = Responder::new(&DnsConfig::default(), secrets.cookie_secret());
        let editor = Editor::new(store.clone()).with_projects(projects.clone());
        let primary = Primary::new(responder.clone(), secrets.clone(), editor);
        let publisher = Publisher::new(responder, primary.directory.clone(), primary.status.clone(), secrets);
        let checkpoints = CheckpointStore::open(&dir.path().join("data")).unwrap();
        let informer = Informer::new(store, publisher, primary.status.clone(), checkpoints, TIMEOUT);
        let mut tasks = JoinSet::new();
        tasks.spawn(futures::FutureExt::map(informer.run(CancellationToken::new()), drop));

        let api = Api::new(primary.clone(), projects.clone(), &[], |_| FeatureGate::open());
        let delegations = api.delegations.clone();
        tasks.spawn(
            DelegationReconciler::new(primary.clone(), projects, FeatureGate::open(), delegations).run(drop),
        );
        let admin = Principal::Operator { name: "root".to_owned(), role: Role::Admin };
        Cloud { api, primary, grants, admin, a, b, _tasks: tasks, _dir: dir }
    }

    fn zones(&self) -> ZonesApi {
        ZonesApi(self.api.clone())
    }

    fn record_sets(&self) -> RecordSetsApi {
        RecordSetsApi(self.api.clone())
    }

    async fn create(&self, caller: &Principal, zone: &str) -> Code {
        let message = v1::CreateZoneRequest { name: zone.to_owned(), ..Default::default() };
        code(self.zones().create_zone(request(caller, message)).await)
    }

    async fn delete(&self, caller: &Principal, zone: &str) -> Code {
        let message = v1::DeleteZoneRequest { name: zone.to_owned(), ..Default::default() };
        code(self.zones().delete_zone(request(caller, message)).await)
    }

    async fn import(&self, caller: &Principal, zone: &str, records: &str) -> Code {
        let zone_file = format!("$TTL 60\n@ SOA ns1 h 1 2 3 4 5\n@ NS ns1\n{records}\n");
        let message = v1::ImportZoneRequest { name: zone.to_owned(), zone_file, ..Default::default() };
        code(self.zones().import_zone(request(caller, message)).await)
    }

    /// `record` is a name, a type and the data. Without data, the set is deleted.
    async fn set(&self, caller: &Principal, zone: &str, record: &str) -> Code {
        let mut fields = record.split(' ').map(str::to_owned);
        let change = v1::RecordSetChange {
            name: fields.next().unwrap(),
            r#type: fields.next().unwrap(),
            data: fields.collect(),
            ..Default::default()
        };
        let message = v1::ChangeRecordSetsRequest {
            zone: zone.to_owned(),
            changes: vec![change],
            idempotency_id: uuid::Uuid::new_v4().to_string(),
            ..Default::default()
        };
        code(self.record_sets().change_record_sets(request(caller, message)).await)
    }

    /// The data of a served record set, after the delegations have followed all changes.
    async fn served(&self, zone: &str, name: &str, rtype: &str) -> Vec<String> {
        self.api.settle_delegations().await;
        let zone = self.primary.responder.zone(&zone.parse().unwrap()).unwrap();
        let owner = Name::parse_in(name, zone.name()).unwrap();
        let set = zone.rrset(&owner, text::type_number(rtype).unwrap());
        set.map(|set| text::to_stored(&set).data).unwrap_or_default()
    }

    async fn assign(&self, zone: &str, project: &str) -> Code {
        let message = v1::AssignZoneRequest { name: zone.to_owned(), project: project.to_owned() };
        code(self.api.assign_zone(request(&self.admin, message)).await)
    }

    async fn count(&self, prefix: &str) -> usize {
        photon_records::scan_keys(self.api.editor.store(), Scan::under(prefix)).await.unwrap().len()
    }
}
