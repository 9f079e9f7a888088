//! Tests of instance lookups against a fake PlasmaVMC with one instance.

use std::sync::atomic::AtomicUsize;

use plasmavmc_proto::v1::{
    DescribeGuestResponse,
    guests_server::{Guests, GuestsServer},
};
use tokio::{net::TcpListener, task::JoinSet};
use tonic::{
    Request, Response,
    transport::{Server, server::TcpIncoming},
};

use super::*;
use crate::services::fixtures::{Fixture, instance};

#[derive(Debug, Default)]
struct FakePlasmaVmc {
    request_count: AtomicUsize,
}

#[tonic::async_trait]
impl Guests for FakePlasmaVmc {
    async fn describe_guest(
        &self,
        _request: Request<DescribeGuestRequest>,
    ) -> Result<Response<DescribeGuestResponse>, Status> {
        self.request_count.fetch_add(1, Ordering::Relaxed);
        Ok(Response::new(DescribeGuestResponse { guest: Some(instance()) }))
    }
}

/// Returns a client for the listener's address.
fn client_for(listener: &TcpListener) -> Instances {
    let api = format!("http://{}", listener.local_addr().unwrap());
    let channel = Channel::from_shared(api).unwrap().connect_lazy();
    Instances { client: Some(GuestsClient::new(channel)), ..Instances::default() }
}

fn guest(device_id: &str) -> Arc<Guest> {
    let mut fixture = Fixture::new();
    fixture.set_port(|port| port.device_id = device_id.to_owned());
    fixture.guest()
}

#[tokio::test]
async fn lookup_result_is_cached() {
    let server = Arc::new(FakePlasmaVmc::default());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let instances = client_for(&listener);
    let router = Server::builder().add_service(GuestsServer::from_arc(Arc::clone(&server)));
    let mut tasks = JoinSet::new();
    tasks.spawn(async move { router.serve_with_incoming(TcpIncoming::from(listener)).await.unwrap() });
    assert!(matches!(instances.lookup(&guest("")).await, InstanceLookup::NotAnInstance));
    assert_eq!(server.request_count.load(Ordering::Relaxed), 0);
    let web = guest("1");
    // Retry, because the lookup can time out on a busy host.
    while !matches!(instances.lookup(&web).await, InstanceLookup::Instance(_)) {
        instances.cache.lock().clear();
    }
    let request_count = server.request_count.load(Ordering::Relaxed);
    instances.cache.lock().insert(web.port, (Instant::now(), InstanceLookup::Unavailable));
    assert!(matches!(instances.lookup(&web).await, InstanceLookup::Unavailable));
    assert_eq!(server.request_count.load(Ordering::Relaxed), request_count);
}

#[tokio::test]
async fn lookup_times_out_if_plasmavmc_hangs() {
    // Connections stay in the backlog and are never accepted.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let instances = client_for(&listener);
    let result = timeout(Duration::from_secs(30), instances.lookup(&guest("1"))).await;
    assert!(matches!(result, Ok(InstanceLookup::Unavailable)));
}
