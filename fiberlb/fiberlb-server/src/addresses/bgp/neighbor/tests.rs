//! Tests the node's side of a session against a simulated router on loopback.

use photon_runtime::Takeover;
use tokio::net::TcpListener;

use super::*;
use crate::{addresses::bgp::status::Sessions, reports::Reports};

const TIMEOUT: Duration = Duration::from_secs(20);
/// 192.0.2.1/32, as encoded in an UPDATE.
const ANNOUNCED: [u8; 5] = [32, 192, 0, 2, 1];

/// A router that records the bytes that it receives.
struct Router {
    listener: TcpListener,
    stream: Option<TcpStream>,
    session: Session,
    received: Vec<u8>,
}

impl Router {
    async fn new() -> Self {
        let speaker = Speaker {
            asn: 64_513,
            id: Ipv4Addr::new(10, 0, 0, 1),
            hold_time_s: 90,
            next_hop_v4: None,
            next_hop_v6: None,
        };
        Self {
            listener: TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap(),
            stream: None,
            session: Session::new(speaker, 64_512, Duration::ZERO),
            received: Vec::new(),
        }
    }

    fn neighbor(&self, router_asn: u32, reports: &Reports) -> Neighbor {
        let router = self.listener.local_addr().unwrap();
        let peering =
            Peering { own_asn: 64_512, own_id: None, hold_time_s: 9, router, router_asn, password: None };
        let status = SessionStatus::new(router.ip(), reports.clone(), Sessions::default());
        Neighbor::new(peering, Connections::new(Takeover::default()), status)
    }

    /// Runs the session until `is_enough` accepts the received bytes, or the node closes the connection.
    async fn receive_until(&mut self, is_enough: impl Fn(&[u8]) -> bool) {
        if self.stream.is_none() {
            self.stream = Some(self.listener.accept().await.unwrap().0);
        }
        let stream = self.stream.as_ref().unwrap();
        while !is_enough(&self.received) {
            while !self.session.output().is_empty() {
                stream.writable().await.unwrap();
                match stream.try_write(self.session.output()) {
                    Ok(bytes) => self.session.sent(bytes),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    Err(_) => return,
                }
            }
            let mut buffer = [0; 1_024];
            stream.readable().await.unwrap();
            match stream.try_read(&mut buffer) {
                Ok(0) => return,
                Ok(bytes) => {
                    self.received.extend(&buffer[..bytes]);
                    self.session.receive(&buffer[..bytes], Duration::ZERO);
                }
                Err(_) => {}
            }
        }
    }
}

fn addresses(texts: &[&str]) -> Addresses {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

fn has_address(received: &[u8]) -> bool {
    received.windows(ANNOUNCED.len()).any(|piece| piece == ANNOUNCED)
}

/// Runs the neighbor until `done` completes.
async fn run_until(
    neighbor: &mut Neighbor,
    routes: &watch::Receiver<Addresses>,
    done: impl Future<Output = ()>,
) {
    let both = async {
        tokio::select! {
            never = neighbor.run(routes.clone()) => match never {},
            () = done => {}
        }
    };
    timeout(TIMEOUT, both).await.unwrap();
}

#[tokio::test]
async fn router_receives_announcement_and_shutdown() {
    let mut router = Router::new().await;
    let reports = Reports::default();
    let mut neighbor = router.neighbor(64_513, &reports);
    let (routes_tx, routes) = watch::channel(Addresses::new());
    run_until(&mut neighbor, &routes, router.receive_until(|received| received.len() > 60)).await;
    assert!(!has_address(&router.received));
    routes_tx.send_replace(addresses(&["192.0.2.1"]));
    run_until(&mut neighbor, &routes, router.receive_until(has_address)).await;
    let record = reports.subscribe().borrow().record();
    assert_eq!(record.routers[&neighbor.address()].message, "up");

    neighbor.end();
    timeout(TIMEOUT, router.receive_until(|_| false)).await.unwrap();
    let end = router.session.end().unwrap().to_string();
    assert!(end.contains(SHUTDOWN_MESSAGE), "{end}");
}

#[tokio::test]
async fn handover_keeps_session_established() {
    let mut router = Router::new().await;
    let reports = Reports::default();
    let mut old = router.neighbor(64_513, &reports);
    let advertised = addresses(&["192.0.2.1"]);
    let (routes_tx, routes) = watch::channel(advertised.clone());
    run_until(&mut old, &routes, router.receive_until(has_address)).await;
    old.connections.mark_handed_over();
    let (_, handover) = old.hand_over(&advertised).unwrap();
    let stream = old.active.take().unwrap().stream.as_fd().try_clone_to_owned().unwrap();
    drop(old);

    let mut new = router.neighbor(64_513, &reports);
    assert!(new.resume(stream.into(), handover, &advertised));
    routes_tx.send_replace(addresses(&["192.0.2.1", "192.0.2.2"]));
    router.received.clear();
    run_until(&mut new, &routes, router.receive_until(|received| received.ends_with(&[32, 192, 0, 2, 2])))
        .await;
    assert!(!has_address(&router.received), "the route should not be announced again");
    assert!(router.session.is_established());
}

#[tokio::test]
async fn handover_flushes_pending_updates() {
    let mut router = Router::new().await;
    let reports = Reports::default();
    let mut old = router.neighbor(64_513, &reports);
    let (_routes_tx, routes) = watch::channel(addresses(&["192.0.2.1"]));
    run_until(&mut old, &routes, router.receive_until(has_address)).await;
    old.connections.mark_handed_over();
    assert!(old.hand_over(&addresses(&["192.0.2.1", "192.0.2.2"])).is_some());
    timeout(TIMEOUT, router.receive_until(|received| received.ends_with(&[32, 192, 0, 2, 2]))).await.unwrap();
    assert!(router.received.ends_with(&[32, 192, 0, 2, 2]));
}

/// Simulates a reconnect while the successor was starting, so that the successor has only the earlier
/// connection.
#[tokio::test]
async fn session_opened_after_socket_handover_is_closed() {
    let mut router = Router::new().await;
    let reports = Reports::default();
    let mut old = router.neighbor(64_513, &reports);
    old.connections.mark_handed_over();
    let advertised = addresses(&["192.0.2.1"]);
    let (_routes_tx, routes) = watch::channel(advertised.clone());
    run_until(&mut old, &routes, router.receive_until(has_address)).await;
    assert_eq!(old.hand_over(&advertised), None);
    timeout(TIMEOUT, router.receive_until(|_| false)).await.unwrap();
    assert!(router.session.end().is_some(), "the router should not wait for the hold time");
}

/// The old process keeps its copy of the socket open for as long as it drains.
#[tokio::test]
async fn failed_resume_shuts_down_the_connection() {
    let mut router = Router::new().await;
    let reports = Reports::default();
    let mut old = router.neighbor(64_513, &reports);
    let advertised = addresses(&["192.0.2.1"]);
    let (_routes_tx, routes) = watch::channel(advertised.clone());
    run_until(&mut old, &routes, router.receive_until(has_address)).await;
    old.connections.mark_handed_over();
    let (_, handover) = old.hand_over(&advertised).unwrap();
    let stream = old.active.as_ref().unwrap().stream.as_fd().try_clone_to_owned().unwrap();
    assert!(!router.neighbor(64_999, &reports).resume(stream.into(), handover, &advertised));
    timeout(TIMEOUT, router.receive_until(|_| false)).await.unwrap();
}

#[tokio::test]
async fn short_lived_session_increases_backoff() {
    let mut router = Router::new().await;
    let reports = Reports::default();
    let mut neighbor = router.neighbor(64_513, &reports);
    neighbor.failures = 3;
    let (_routes_tx, routes) = watch::channel(addresses(&["192.0.2.1"]));
    let mut node_state = reports.subscribe();
    let ended = async {
        router.receive_until(has_address).await;
        router.stream = None;
        let is_down =
            node_state.wait_for(|state| state.record().routers.values().any(|router| !router.is_up));
        assert!(is_down.await.is_ok());
    };
    run_until(&mut neighbor, &routes, ended).await;
    assert_eq!(neighbor.failures, 4);
}

#[tokio::test]
async fn failure_reason_is_reported() {
    let mut router = Router::new().await;
    let reports = Reports::default();
    let mut neighbor = router.neighbor(64_999, &reports);
    let (_routes_tx, routes) = watch::channel(Addresses::new());
    let mut node_state = reports.subscribe();
    let failure_reported = async {
        router.receive_until(|_| false).await;
        node_state.changed().await.unwrap();
    };
    run_until(&mut neighbor, &routes, failure_reported).await;
    let record = node_state.borrow().record().routers.remove(&neighbor.address()).unwrap();
    assert_eq!(record.message, "down: the peer is in AS 64513, expected 64999");
}
