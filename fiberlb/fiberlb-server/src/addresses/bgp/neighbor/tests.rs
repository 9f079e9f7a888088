//! The machine's side of a session, with a router that the tests play on loopback.

use photon_runtime::Takeover;
use tokio::net::TcpListener;

use super::*;
use crate::{addresses::bgp::status::Sessions, reports::Reports};

const TIMEOUT: Duration = Duration::from_secs(20);
/// 192.0.2.1, as it stands in an announcement.
const ANNOUNCED: [u8; 5] = [32, 192, 0, 2, 1];

/// A router that keeps what it hears.
struct Router {
    listener: TcpListener,
    stream: Option<TcpStream>,
    session: Session,
    heard: Vec<u8>,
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
            heard: Vec::new(),
        }
    }

    fn neighbor(&self, router_asn: u32, reports: &Reports) -> Neighbor {
        let router = self.listener.local_addr().unwrap();
        let pair = Pair { own_asn: 64_512, own_id: None, hold_time_s: 9, router, router_asn, password: None };
        let standing = SessionStatus::new(router.ip(), reports.clone(), Sessions::default());
        Neighbor::new(pair, Connections::new(Takeover::default()), standing)
    }

    /// Speaks until it has heard enough, or the other side has closed the connection.
    async fn hear(&mut self, is_enough: impl Fn(&[u8]) -> bool) {
        if self.stream.is_none() {
            self.stream = Some(self.listener.accept().await.unwrap().0);
        }
        let stream = self.stream.as_ref().unwrap();
        while !is_enough(&self.heard) {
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
                    self.heard.extend(&buffer[..bytes]);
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

fn has_address(heard: &[u8]) -> bool {
    heard.windows(ANNOUNCED.len()).any(|piece| piece == ANNOUNCED)
}

/// Both sides work until the router's is done.
async fn until(neighbor: &mut Neighbor, known: &watch::Receiver<Addresses>, done: impl Future<Output = ()>) {
    let both = async {
        tokio::select! {
            never = neighbor.run(known.clone()) => match never {},
            () = done => {}
        }
    };
    timeout(TIMEOUT, both).await.unwrap();
}

#[tokio::test]
async fn router_learns_of_an_address_and_of_the_end() {
    let (mut router, reports) = (Router::new().await, Reports::default());
    let mut neighbor = router.neighbor(64_513, &reports);
    let (wanted, known) = watch::channel(Addresses::new());
    until(&mut neighbor, &known, router.hear(|heard| heard.len() > 60)).await;
    assert!(!has_address(&router.heard));
    wanted.send_replace(addresses(&["192.0.2.1"]));
    until(&mut neighbor, &known, router.hear(has_address)).await;
    let record = reports.subscribe().borrow().record();
    assert_eq!(record.routers[&neighbor.address()].message, "up");

    neighbor.end();
    timeout(TIMEOUT, router.hear(|_| false)).await.unwrap();
    let end = router.session.end().unwrap().to_string();
    assert!(end.contains(FAREWELL), "{end}");
}

#[tokio::test]
async fn next_process_goes_on_and_the_router_notices_nothing() {
    let (mut router, reports) = (Router::new().await, Reports::default());
    let mut old = router.neighbor(64_513, &reports);
    let told = addresses(&["192.0.2.1"]);
    let (wanted, known) = watch::channel(told.clone());
    until(&mut old, &known, router.hear(has_address)).await;
    old.lines.give();
    let (_, left) = old.hand_over(&told).unwrap();
    let stream = old.talk.take().unwrap().stream.as_fd().try_clone_to_owned().unwrap();
    drop(old);

    let mut new = router.neighbor(64_513, &reports);
    assert!(new.resume(stream.into(), left, &told));
    wanted.send_replace(addresses(&["192.0.2.1", "192.0.2.2"]));
    router.heard.clear();
    until(&mut new, &known, router.hear(|heard| heard.ends_with(&[32, 192, 0, 2, 2]))).await;
    assert!(!has_address(&router.heard), "it knew that one already");
    assert!(router.session.is_established());
}

#[tokio::test]
async fn router_hears_the_last_news_before_the_next_process_has_the_session() {
    let (mut router, reports) = (Router::new().await, Reports::default());
    let mut old = router.neighbor(64_513, &reports);
    let (_wanted, known) = watch::channel(addresses(&["192.0.2.1"]));
    until(&mut old, &known, router.hear(has_address)).await;
    old.lines.give();
    assert!(old.hand_over(&addresses(&["192.0.2.1", "192.0.2.2"])).is_some());
    timeout(TIMEOUT, router.hear(|heard| heard.ends_with(&[32, 192, 0, 2, 2]))).await.unwrap();
    assert!(router.heard.ends_with(&[32, 192, 0, 2, 2]));
}

/// The router has ended the session while the next process was starting, which has the connection of before.
#[tokio::test]
async fn session_of_which_the_next_process_does_not_know_ends_with_the_old_one() {
    let (mut router, reports) = (Router::new().await, Reports::default());
    let mut old = router.neighbor(64_513, &reports);
    old.lines.give();
    let told = addresses(&["192.0.2.1"]);
    let (_wanted, known) = watch::channel(told.clone());
    until(&mut old, &known, router.hear(has_address)).await;
    assert_eq!(old.hand_over(&told), None);
    timeout(TIMEOUT, router.hear(|_| false)).await.unwrap();
    assert!(router.session.end().is_some(), "it need not wait for the hold time");
}

/// The old process still has the connection, and goes on for as long as its clients do.
#[tokio::test]
async fn session_ends_with_which_the_next_process_cannot_go_on() {
    let (mut router, reports) = (Router::new().await, Reports::default());
    let mut old = router.neighbor(64_513, &reports);
    let told = addresses(&["192.0.2.1"]);
    let (_wanted, known) = watch::channel(told.clone());
    until(&mut old, &known, router.hear(has_address)).await;
    old.lines.give();
    let (_, left) = old.hand_over(&told).unwrap();
    let stream = old.talk.as_ref().unwrap().stream.as_fd().try_clone_to_owned().unwrap();
    assert!(!router.neighbor(64_999, &reports).resume(stream.into(), left, &told));
    timeout(TIMEOUT, router.hear(|_| false)).await.unwrap();
}

#[tokio::test]
async fn router_that_accepts_sessions_and_ends_them_is_asked_less_often() {
    let (mut router, reports) = (Router::new().await, Reports::default());
    let mut neighbor = router.neighbor(64_513, &reports);
    neighbor.failures = 3;
    let (_wanted, known) = watch::channel(addresses(&["192.0.2.1"]));
    let mut news = reports.subscribe();
    let ended = async {
        router.hear(has_address).await;
        router.stream = None;
        let is_down = news.wait_for(|seen| seen.record().routers.values().any(|router| !router.is_up));
        assert!(is_down.await.is_ok());
    };
    until(&mut neighbor, &known, ended).await;
    assert_eq!(neighbor.failures, 4);
}

#[tokio::test]
async fn people_are_told_why_there_is_no_session() {
    let (mut router, reports) = (Router::new().await, Reports::default());
    let mut neighbor = router.neighbor(64_999, &reports);
    let (_wanted, known) = watch::channel(Addresses::new());
    let mut news = reports.subscribe();
    let told = async {
        router.hear(|_| false).await;
        news.changed().await.unwrap();
    };
    until(&mut neighbor, &known, told).await;
    let record = news.borrow().record().routers.remove(&neighbor.address()).unwrap();
    assert_eq!(record.message, "down: the peer is in AS 64513, expected 64999");
}
