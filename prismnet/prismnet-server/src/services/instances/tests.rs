//! What becomes of a guest's questions, with a PlasmaVMC that knows one instance.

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
use crate::services::examples::{Fixture, instance};

#[derive(Debug, Default)]
struct PlasmaVmc {
    asked: AtomicUsize,
}

#[tonic::async_trait]
impl Guests for PlasmaVmc {
    async fn describe_guest(
        &self,
        _request: Request<DescribeGuestRequest>,
    ) -> Result<Response<DescribeGuestResponse>, Status> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        Ok(Response::new(DescribeGuestResponse { guest: Some(instance()) }))
    }
}

/// Whoever answers at a listener.
fn at(listener: &TcpListener) -> Instances {
    let api = format!("http://{}", listener.local_addr().unwrap());
    let channel = Channel::from_shared(api).unwrap().connect_lazy();
    Instances { client: Some(GuestsClient::new(channel)), ..Instances::default() }
}

fn guest(device_id: &str) -> Arc<Guest> {
    let mut town = Fixture::new();
    town.port(|port| port.device_id = device_id.to_owned());
    town.guest()
}

#[tokio::test]
async fn what_is_said_of_an_instance_is_kept_for_a_moment() {
    let (server, listener) =
        (Arc::new(PlasmaVmc::default()), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let instances = at(&listener);
    let serve = Server::builder().add_service(GuestsServer::from_arc(Arc::clone(&server)));
    let mut serving = JoinSet::new();
    serving.spawn(async move { serve.serve_with_incoming(TcpIncoming::from(listener)).await.unwrap() });
    assert!(matches!(instances.of(&guest("")).await, InstanceLookup::Nothing));
    assert_eq!(server.asked.load(Ordering::Relaxed), 0);
    let web = guest("1");
    // The machine may be busy.
    while !matches!(instances.of(&web).await, InstanceLookup::Instance(_)) {
        instances.kept().clear();
    }
    let asked = server.asked.load(Ordering::Relaxed);
    instances.kept().insert(web.port, (Instant::now(), InstanceLookup::Silence));
    assert!(matches!(instances.of(&web).await, InstanceLookup::Silence));
    assert_eq!(server.asked.load(Ordering::Relaxed), asked);
}

#[tokio::test]
async fn who_does_not_answer_keeps_no_guest_waiting() {
    // Connections wait there, and nobody accepts them.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let instances = at(&listener);
    let said = timeout(Duration::from_secs(30), instances.of(&guest("1"))).await;
    assert!(matches!(said, Ok(InstanceLookup::Silence)));
}
