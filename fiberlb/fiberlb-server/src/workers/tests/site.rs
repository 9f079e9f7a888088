//! A load balancer whose clients and members the test plays itself, one step after the other.

use std::{
    collections::BTreeMap,
    io::{ErrorKind, Read as _, Write as _},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket},
    sync::Arc,
    thread::{self, JoinHandle},
    time::Duration,
};

use metadata_store::Version;
use photon_records::DesiredState as _;
use prometheus_client::{encoding::text::encode, registry::Registry};
use socket2::{Domain, SockRef, Socket, Type};
use tokio::{
    runtime::{Builder, Runtime},
    sync::watch,
    time::timeout,
};
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

use crate::{
    certificates::{self, Vault},
    desired_state::{DesiredPool, DesiredState},
    metadata::{
        handling::PersistenceRecord,
        keys::{self, Kind},
        records::{
            BalancerRecord, CertificateRecord, ListenerRecord, MemberRecord, MonitorRecord, PoolRecord,
            ShownRecord,
        },
    },
    plan::{Plan, examples},
    reports::{Reports, Seen},
    workers::Crew,
};

const TIMEOUT: Duration = Duration::from_secs(20);

/// One listener with one pool, and the threads that serve them.
pub(super) struct Site {
    pub(super) address: SocketAddr,
    wanted: DesiredState,
    pool: (Uuid, PoolRecord),
    plan: Arc<Plan>,
    plans: watch::Sender<Arc<Plan>>,
    news: watch::Receiver<Seen>,
    metrics: Registry,
    draining: CancellationToken,
    crew: JoinHandle<Result<(), String>>,
    runtime: Runtime,
    /// Ends the threads with the test.
    _end: DropGuard,
    /// Keeps the port, so that no other test gets it.
    _port: Socket,
}

/// A server of a pool.
pub(super) struct Member {
    listener: TcpListener,
    address: SocketAddr,
    record: MemberRecord,
}

/// A connection of which the test has the other end.
pub(super) struct Peer(TcpStream);

fn peer(stream: TcpStream) -> Peer {
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.set_write_timeout(Some(TIMEOUT)).unwrap();
    stream.set_nodelay(true).unwrap();
    Peer(stream)
}

impl Site {
    /// A site with one worker.
    pub(super) fn new(members: &[&Member]) -> Self {
        Self::with(1, members, None, |_| {})
    }

    /// A site with as many workers, whose listener `adapt` changes.
    pub(super) fn with(
        workers: usize,
        members: &[&Member],
        monitor: Option<MonitorRecord>,
        adapt: impl FnOnce(&mut ListenerRecord),
    ) -> Self {
        Self::build(u32::MAX, workers, members, monitor, adapt)
    }

    /// A site of a process that may have no more clients.
    pub(super) fn small(clients_max: u32, members: &[&Member]) -> Self {
        Self::build(clients_max, 1, members, None, |_| {})
    }

    /// Another machine of the same cluster: it has the same keys and records, and listens at a port of its own.
    pub(super) fn another(&self) -> Self {
        let mut other = Self::new(&[]);
        let port = other.address.port();
        (other.wanted, other.pool) = (self.wanted.clone(), self.pool.clone());
        other.plan = Arc::new(Plan::opening_by(Arc::clone(&self.plan.vault)));
        other.change(|listener| listener.port = port);
        other
    }

    fn build(
        clients_max: u32,
        workers: usize,
        members: &[&Member],
        monitor: Option<MonitorRecord>,
        adapt: impl FnOnce(&mut ListenerRecord),
    ) -> Self {
        let port = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        port.set_reuse_port(true).unwrap();
        port.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).unwrap();
        // So that the probe for taken ports ignores this reservation.
        port.set_reuse_address(true).unwrap();
        let address = port.local_addr().unwrap().as_socket().unwrap();

        let (balancer, pool) = (Uuid::now_v7(), Uuid::now_v7());
        let mut wanted = DesiredState::default();
        let record = BalancerRecord { address: Some(address.ip()), ..examples::balancer() };
        wanted.balancers.insert(balancer, record);
        let mut listener = examples::listener(balancer, address.port(), Some(pool));
        adapt(&mut listener);
        wanted.listeners.insert(Uuid::now_v7(), listener);

        let (reports, draining, mut metrics) =
            (Reports::default(), CancellationToken::new(), Registry::default());
        let (plans, receiver) = watch::channel(Arc::new(Plan::default()));
        let crew =
            Crew::new(workers, clients_max, &Default::default(), reports.clone(), &mut metrics).unwrap();
        let run = crew.run(receiver, Duration::from_secs(10), draining.clone());
        let crew = thread::spawn(move || {
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(run).map_err(|error| error.to_string())
        });
        let mut site = Self {
            address,
            wanted,
            pool: (pool, PoolRecord { monitor, ..examples::pool(balancer) }),
            plan: Arc::new(Plan::opening_by(Arc::new(certificates::examples::vault()))),
            plans,
            news: reports.subscribe(),
            metrics,
            _end: draining.clone().drop_guard(),
            draining,
            crew,
            runtime: Builder::new_current_thread().enable_all().build().unwrap(),
            _port: port,
        };
        site.serve(members);
        site
    }

    /// Has these members serve from now on.
    pub(super) fn serve(&mut self, members: &[&Member]) {
        let members: BTreeMap<_, _> =
            members.iter().map(|member| (member.address, member.record.clone())).collect();
        let (id, record) = self.pool.clone();
        self.wanted.pools.insert(id, Arc::new(DesiredPool { record: Some(record), members }));
        self.follow();
    }

    /// The same, with another record of their pool.
    pub(super) fn serve_by(&mut self, members: &[&Member], adapt: impl FnOnce(&mut PoolRecord)) {
        adapt(&mut self.pool.1);
        self.serve(members);
    }

    /// Has the machine know a certificate; returns its id and its text.
    pub(super) fn know(&mut self, make: impl FnOnce(&Vault, Uuid) -> CertificateRecord) -> (Uuid, String) {
        let id = Uuid::now_v7();
        let record = make(&self.plan.vault, id);
        let certificate = record.chain.clone();
        self.wanted.certificates.insert(id, Arc::new(record));
        (id, certificate)
    }

    /// Has the listener speak TLS, and show a new certificate for this host; returns that.
    pub(super) fn show(&mut self, host: &str) -> String {
        let (id, certificate) = self.know(|vault, id| certificates::examples::record(vault, id, host));
        for listener in self.wanted.listeners.values_mut() {
            let tls = listener.certificates.take().map(|shown| shown.tls).unwrap_or_default();
            listener.certificates = Some(ShownRecord { default: id, by_host: Vec::new(), tls });
        }
        self.follow();
        certificate
    }

    /// Changes the listener.
    pub(super) fn change(&mut self, change: impl FnOnce(&mut ListenerRecord)) {
        if let Some(listener) = self.wanted.listeners.values_mut().next() {
            change(listener);
        }
        self.follow();
    }

    /// Has clients come back to their members in this way.
    pub(super) fn bind_clients(&mut self, persistence: PersistenceRecord, members: &[&Member]) {
        self.pool.1.persistence = Some(persistence);
        self.serve(members);
    }

    /// One more pool of these members, for policies.
    pub(super) fn add_pool(&mut self, members: &[&Member]) -> Uuid {
        let id = Uuid::now_v7();
        let members = members.iter().map(|member| (member.address, member.record.clone())).collect();
        let pool = DesiredPool { record: Some(self.pool.1.clone()), members };
        self.wanted.pools.insert(id, Arc::new(pool));
        self.follow();
        id
    }

    /// Has the machine know a record of a listener as it is stored; `None`: of the one that there is.
    pub(super) fn put_listener(&mut self, id: Option<Uuid>, value: &str) -> Uuid {
        let id = id.or_else(|| self.wanted.listeners.keys().next().copied()).unwrap();
        self.wanted.put(&keys::object(Kind::Listener, "shop", id), value.as_bytes());
        self.follow();
        id
    }

    /// Adds a listener of a project for `PROJECT.example` on the same port.
    pub(super) fn share(&mut self, project: &str, member: &Member, certificate: Option<Uuid>) {
        let balancer = Uuid::now_v7();
        let pool = self.add_pool(&[member]);
        let mut listener = examples::listener(balancer, self.address.port(), Some(pool));
        listener.handling.host_names = vec![format!("{project}.example")];
        listener.certificates =
            certificate.map(|default| ShownRecord { default, by_host: Vec::new(), tls: Default::default() });
        let record = BalancerRecord { address: Some(self.address.ip()), ..examples::balancer() };
        self.edit(|state| {
            state.balancers.insert(balancer, record);
            state.projects.insert(balancer, project.to_owned());
            state.listeners.insert(Uuid::now_v7(), listener);
        });
    }

    pub(super) fn edit(&mut self, change: impl FnOnce(&mut DesiredState)) {
        change(&mut self.wanted);
        self.follow();
    }

    /// Deletes the listener.
    pub(super) fn close(&mut self) {
        self.wanted.listeners.clear();
        self.follow();
    }

    fn follow(&mut self) {
        let version = Version(self.wanted.version.0 + 1);
        self.wanted.version = version;
        self.plan = Arc::new(self.plan.next(&self.wanted));
        self.plans.send_replace(Arc::clone(&self.plan));
        self.wait(|seen| seen.record().version == version);
    }

    /// Waits until the machine tells this of itself.
    pub(super) fn wait(&mut self, is_so: impl FnMut(&Seen) -> bool) {
        let news = &mut self.news;
        let told = async { timeout(TIMEOUT, news.wait_for(is_so)).await.unwrap().map(drop) };
        self.runtime.block_on(told).unwrap();
    }

    /// Has the process end.
    pub(super) fn begin_to_drain(&self) {
        self.draining.cancel();
    }

    /// The same; returns when no new client is let in.
    pub(super) fn drain(&self) {
        self.begin_to_drain();
        while TcpStream::connect(self.address).is_ok() {}
    }

    /// Waits for the end of all threads.
    pub(super) fn join(self) {
        assert_eq!(self.crew.join().unwrap(), Ok(()));
    }

    pub(super) fn metrics(&self) -> String {
        let mut text = String::new();
        encode(&mut text, &self.metrics).unwrap();
        text
    }

    /// A client that sends datagrams.
    pub(super) fn sender(&self) -> UdpSocket {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket.connect(self.address).unwrap();
        socket
    }

    pub(super) fn client(&self) -> Peer {
        peer(TcpStream::connect(self.address).unwrap())
    }

    /// A head as members get it, of which the client has sent the rest.
    pub(super) fn forwarded(&self, head: &str) -> String {
        let port = self.address.port();
        format!(
            "{head}X-Forwarded-For: 127.0.0.1\r\nX-Forwarded-Proto: http\r\nX-Forwarded-Port: {port}\r\n\r\n"
        )
    }
}

impl Member {
    pub(super) fn new() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        // It holds for those that wait for a connection as well.
        SockRef::from(&listener).set_read_timeout(Some(TIMEOUT)).unwrap();
        let address = listener.local_addr().unwrap();
        Self { listener, address, record: examples::member() }
    }

    /// A member that gets requests only when the others have failed.
    pub(super) fn backup() -> Self {
        let member = Self::new();
        Self { record: MemberRecord { is_backup: true, ..member.record }, ..member }
    }

    /// Where it listens, for a test that does not speak HTTP/1.1.
    pub(super) fn into_listener(self) -> TcpListener {
        self.listener
    }

    /// The same member, as if a project's editor had added it.
    pub(super) fn restricted(mut self) -> Self {
        self.record.is_restricted = true;
        self
    }

    /// The same member with another weight.
    pub(super) fn weighing(mut self, weight: u16) -> Self {
        self.record.weight = weight;
        self
    }

    /// The same member, which is checked at another port.
    pub(super) fn checked_at(mut self, port: u16) -> Self {
        self.record.monitor_port = Some(port);
        self
    }

    /// Where the member gets datagrams.
    pub(super) fn datagrams(&self) -> UdpSocket {
        let socket = UdpSocket::bind(self.address).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket
    }

    /// The next connection.
    pub(super) fn accept(&self) -> Peer {
        peer(self.listener.accept().unwrap().0)
    }
}

impl Peer {
    pub(super) fn send(&mut self, data: impl AsRef<[u8]>) {
        self.0.write_all(data.as_ref()).unwrap();
    }

    /// Waits for just this.
    #[track_caller]
    pub(super) fn expect(&mut self, data: impl AsRef<[u8]>) {
        let data = data.as_ref();
        let mut arrived = vec![0; data.len()];
        let mut bytes = 0;
        while bytes < arrived.len() {
            match self.0.read(&mut arrived[bytes..]) {
                Ok(0) | Err(_) => break,
                Ok(more) => bytes += more,
            }
        }
        let shown = |data: &[u8]| String::from_utf8_lossy(&data[..data.len().min(2_000)]).into_owned();
        assert_eq!(shown(&arrived[..bytes]), shown(data));
        assert!(arrived == data, "it differs behind the first 2,000 bytes");
    }

    /// Waits for a head, and returns it.
    pub(super) fn head(&mut self) -> String {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            self.0.read_exact(&mut byte).unwrap();
            head.extend(byte);
        }
        String::from_utf8(head).unwrap()
    }

    /// Waits until the other end sends no more.
    #[track_caller]
    pub(super) fn expect_end(&mut self) {
        assert_eq!(self.0.read(&mut [0]).unwrap(), 0);
    }

    /// Waits until the other end breaks the connection off.
    #[track_caller]
    pub(super) fn expect_break(&mut self) {
        assert_eq!(self.0.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    }

    /// The port from which it is connected.
    pub(super) fn port(&self) -> u16 {
        self.0.local_addr().unwrap().port()
    }

    /// Breaks the connection off.
    pub(super) fn break_off(self) {
        SockRef::from(&self.0).set_linger(Some(Duration::ZERO)).unwrap();
    }

    /// Sends no more, and still reads.
    pub(super) fn end(&self) {
        self.0.shutdown(Shutdown::Write).unwrap();
    }

    /// The connection itself, for a test that puts something over it.
    pub(super) fn into_stream(self) -> TcpStream {
        self.0
    }

    /// The same connection for another thread.
    pub(super) fn twin(&self) -> Self {
        Self(self.0.try_clone().unwrap())
    }
}
