//! Runs a node's storage operations against a fake LightningSTOR.

use std::sync::Arc;

use lightningstor_proto::v1::{
    self,
    disks_server::{Disks, DisksServer},
    placement_server::{Placement, PlacementServer},
};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tonic::{
    Request, Response,
    transport::{Server, server::TcpIncoming},
};

use super::*;

const NODE: &str = "https://127.0.0.2:7202";
const OTHER_NODE: &str = "https://127.0.0.20:7202";

type Reply<T> = Result<Response<T>, Status>;

#[derive(Default)]
struct Fake {
    /// The IDs of the draining disks, and the addresses in maintenance.
    marked: Mutex<BTreeSet<String>>,
    /// The ID or address that cannot be marked, and the error's code.
    failure: Mutex<Option<(&'static str, Code)>>,
}

impl Fake {
    fn mark<T: Default>(&self, name: String, is_cancelled: bool) -> Reply<T> {
        match *self.failure.lock() {
            _ if is_cancelled => self.marked.lock().remove(&name),
            Some((failing, code)) if failing == name => return Err(Status::new(code, "injected")),
            _ => self.marked.lock().insert(name),
        };
        Ok(Response::new(T::default()))
    }
}

#[tonic::async_trait]
impl Disks for Fake {
    async fn list_disks(&self, _: Request<v1::ListDisksRequest>) -> Reply<v1::ListDisksResponse> {
        let disks = [("a", NODE), ("b", NODE), ("c", NODE), ("d", OTHER_NODE)].map(|(id, address)| {
            let state = if self.marked.lock().contains(id) { DiskState::Draining } else { DiskState::Used };
            Disk { id: id.to_owned(), address: address.to_owned(), state: state.into(), ..Disk::default() }
        });
        Ok(Response::new(v1::ListDisksResponse { disks: disks.into() }))
    }

    async fn drain_disk(&self, request: Request<DrainDiskRequest>) -> Reply<v1::DrainDiskResponse> {
        let request = request.into_inner();
        self.mark(request.id, request.is_cancelled)
    }

    async fn remove_disk(&self, _: Request<v1::RemoveDiskRequest>) -> Reply<v1::RemoveDiskResponse> {
        unreachable!()
    }
}

#[tonic::async_trait]
impl Placement for Fake {
    async fn set_maintenance(
        &self,
        request: Request<SetMaintenanceRequest>,
    ) -> Reply<v1::SetMaintenanceResponse> {
        let request = request.into_inner();
        self.mark(request.address, request.is_cancelled)
    }

    async fn get_storage_status(&self, _: Request<v1::GetStorageStatusRequest>) -> Reply<v1::StorageStatus> {
        unreachable!()
    }

    async fn set_scheme(&self, _: Request<v1::SetSchemeRequest>) -> Reply<v1::SetSchemeResponse> {
        unreachable!()
    }

    async fn check_node_loss(
        &self,
        _: Request<v1::CheckNodeLossRequest>,
    ) -> Reply<v1::CheckNodeLossResponse> {
        unreachable!()
    }
}

struct Fixture {
    fake: Arc<Fake>,
    storage: NodeStorage,
    _server: JoinSet<Result<(), tonic::transport::Error>>,
}

impl Fixture {
    async fn start(marked: &[&str]) -> Self {
        let fake = Arc::new(Fake::default());
        fake.marked.lock().extend(marked.iter().copied().map(str::to_owned));
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let client = LightningStor::without_credentials(incoming.local_addr().unwrap());
        let router = Server::builder()
            .add_service(DisksServer::from_arc(Arc::clone(&fake)))
            .add_service(PlacementServer::from_arc(Arc::clone(&fake)));
        let mut server = JoinSet::new();
        server.spawn(router.serve_with_incoming(incoming));
        let storage = NodeStorage::load(client, [127, 0, 0, 2].into(), Reporter::stream().0).await.unwrap();
        Self { fake, storage, _server: server }
    }

    fn fail(&self, name: &'static str, code: Code) {
        *self.fake.failure.lock() = Some((name, code));
    }

    fn marked(&self) -> Vec<String> {
        self.fake.marked.lock().iter().cloned().collect()
    }
}

#[tokio::test]
async fn maintenance_marks_only_this_node() {
    let fixture = Fixture::start(&[]).await;

    fixture.storage.begin_maintenance().await.unwrap();
    assert_eq!(fixture.marked(), [NODE]);

    fixture.storage.end_maintenance().await.unwrap();
    assert!(fixture.marked().is_empty());
}

#[tokio::test]
async fn maintenance_distinguishes_old_server_refusal_and_outage() {
    let fixture = Fixture::start(&[]).await;
    for (code, expected) in [
        (Code::Unimplemented, Ok(())),
        (Code::FailedPrecondition, Err(true)),
        (Code::Unavailable, Err(false)),
        (Code::DeadlineExceeded, Err(false)),
    ] {
        fixture.fail(NODE, code);
        let result = fixture.storage.begin_maintenance().await;
        assert_eq!(result.map_err(|error| is_refusal(&error)), expected, "{code}");
    }
}

#[tokio::test]
async fn refused_drain_keeps_only_earlier_drains() {
    let fixture = Fixture::start(&["a"]).await;
    fixture.fail("c", Code::FailedPrecondition);

    assert!(is_refusal(&fixture.storage.begin_drain().await.unwrap_err()));
    assert_eq!(fixture.marked(), ["a"]);
}

#[tokio::test]
async fn running_drain_survives_an_outage_but_not_a_refusal() {
    let fixture = Fixture::start(&[]).await;
    fixture.storage.begin_drain().await.unwrap();

    fixture.fail("b", Code::Unavailable);
    fixture.storage.finish_drain().await.unwrap_err();
    assert_eq!(fixture.marked(), ["a", "b", "c"]);

    fixture.fail("b", Code::FailedPrecondition);
    fixture.storage.finish_drain().await.unwrap_err();
    assert!(fixture.marked().is_empty());
}

#[tokio::test]
async fn removal_ends_maintenance() {
    let fixture = Fixture::start(&[NODE, OTHER_NODE]).await;

    fixture.storage.mark_gone().await.unwrap();

    assert_eq!(fixture.marked(), ["a", "b", "c", OTHER_NODE]);
}
