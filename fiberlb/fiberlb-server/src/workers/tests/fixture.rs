//! The test fixture: a running load balancer whose clients and members the test drives step by step.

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
            BalancerRecord, CertificateRecord, ListenerRecord, ListenerTlsRecord, MemberRecord,
            MonitorRecord, PoolRecord,
        },
    },
    plan::{Plan, examples},
    reports::{NodeStatus, Reports},
    workers::WorkerPool,
};

const TIMEOUT: Duration = Duration::from_secs(20);

/// One listener with one pool, and the threads that serve them.
pub(super) struct Site {
    pub(super) address: SocketAddr,
    desired: DesiredState,
    pool: (Uuid, PoolRecord),
    plan: Arc<Plan>,
    plans: watch::Sender<Arc<Plan>>,
    status: watch::Receiver<NodeStatus>,
    metrics: Registry,
    draining: CancellationToken,
    coordinator: JoinHandle<Result<(), String>>,
    runtime: Runtime,
    /// Stops the threads when the test ends.
    _shutdown_guard: DropGuard,
    /// Reserves the port against other tests.
    _port: Socket,
}

/// A pool member with a listening socket.
pub(super) struct Member {
    listener: TcpListener,
    address: SocketAddr,
    record: MemberRecord,
}

/// The test's end of a client or member connection.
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

    /// A site with `workers` workers. `configure` adjusts its listener.
    pub(super) fn with(
        workers: usize,
        members: &[&Member],
        monitor: Option<MonitorRecord>,
        configure: impl FnOnce(&mut ListenerRecord),
    ) -> Self {
        Self::build(u32::MAX, workers, members, monitor, configure)
    }

    /// A site whose process is limited to `clients_max` connections.
    pub(super) fn with_process_limit(clients_max: u32, members: &[&Member]) -> Self {
        Self::build(clients_max, 1, members, None, |_| {})
    }

    /// A second node of the same cluster, with the same keys and records but its own port.
    pub(super) fn second_node(&self) -> Self {
        let mut other = Self::new(&[]);
        let port = other.address.port();
        other.desired = self.desired.clone();
        other.pool = self.pool.clone();
        other.plan = Arc::new(Plan::initial(Arc::clone(&self.plan.vault)));
        other.change(|listener| listener.port = port);
        other
    }

    fn build(
        clients_max: u32,
        workers: usize,
        members: &[&Member],
        monitor: Option<MonitorRecord>,
        configure: impl FnOnce(&mut ListenerRecord),
    ) -> Self {
        let port = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        port.set_reuse_port(true).unwrap();
        port.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).unwrap();
        // So that the probe for taken ports ignores this reservation.
        port.set_reuse_address(true).unwrap();
        let address = port.local_addr().unwrap().as_socket().unwrap();

        let balancer = Uuid::now_v7();
        let pool = Uuid::now_v7();
        let mut desired = DesiredState::default();
        let record = BalancerRecord { address: Some(address.ip()), ..examples::balancer() };
        desired.balancers.insert(balancer, record);
        let mut listener = examples::listener(balancer, address.port(), Some(pool));
        configure(&mut listener);
        desired.listeners.insert(Uuid::now_v7(), listener);

        let reports = Reports::default();
        let draining = CancellationToken::new();
        let mut metrics = Registry::default();
        let (plans, receiver) = watch::channel(Arc::new(Plan::default()));
        let worker_pool =
            WorkerPool::new(workers, clients_max, &Default::default(), reports.clone(), &mut metrics)
                .unwrap();
        let run = worker_pool.run(receiver, Duration::from_secs(10), draining.clone());
        let coordinator = thread::spawn(move || {
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(run).map_err(|error| error.to_string())
        });
        let mut site = Self {
            address,
            desired,
            pool: (pool, PoolRecord { monitor, ..examples::pool(balancer) }),
            plan: Arc::new(Plan::initial(Arc::new(certificates::examples::vault()))),
            plans,
            status: reports.subscribe(),
            metrics,
            _shutdown_guard: draining.clone().drop_guard(),
            draining,
            coordinator,
            runtime: Builder::new_current_thread().enable_all().build().unwrap(),
            _port: port,
        };
        site.set_members(members);
        site
    }

    /// Replaces the pool's members, and waits until the change is applied.
    pub(super) fn set_members(&mut self, members: &[&Member]) {
        let members: BTreeMap<_, _> =
            members.iter().map(|member| (member.address, member.record.clone())).collect();
        let (id, record) = self.pool.clone();
        self.desired
            .pools
            .insert(id, Arc::new(DesiredPool { record: Some(record), members, ..DesiredPool::default() }));
        self.apply();
    }

    /// Like [`set_members`](Self::set_members), but also changes the pool's record.
    pub(super) fn configure_pool(&mut self, members: &[&Member], configure: impl FnOnce(&mut PoolRecord)) {
        configure(&mut self.pool.1);
        self.set_members(members);
    }

    /// Adds a certificate record. Returns its ID and PEM chain.
    pub(super) fn add_certificate(
        &mut self,
        build: impl FnOnce(&Vault, Uuid) -> CertificateRecord,
    ) -> (Uuid, String) {
        let id = Uuid::now_v7();
        let record = build(&self.plan.vault, id);
        let certificate = record.chain.clone();
        self.desired.certificates.insert(id, Arc::new(record));
        (id, certificate)
    }

    /// Enables TLS on the listeners with a new certificate for `host`, and returns its PEM chain.
    pub(super) fn enable_tls(&mut self, host: &str) -> String {
        let (id, certificate) =
            self.add_certificate(|vault, id| certificates::examples::record(vault, id, host));
        for (_, listener) in &mut self.desired.listeners {
            let tls = listener.certificates.take().map(|record| record.tls).unwrap_or_default();
            listener.certificates = Some(ListenerTlsRecord { default: id, by_host: Vec::new(), tls });
        }
        self.apply();
        certificate
    }

    /// Changes the listener, and waits until the change is applied.
    pub(super) fn change(&mut self, change: impl FnOnce(&mut ListenerRecord)) {
        if let Some((_, listener)) = self.desired.listeners.iter_mut().next() {
            change(listener);
        }
        self.apply();
    }

    /// Sets the pool's session persistence and members.
    pub(super) fn set_persistence(&mut self, persistence: PersistenceRecord, members: &[&Member]) {
        self.pool.1.persistence = Some(persistence);
        self.set_members(members);
    }

    /// Adds a pool for policies to forward to.
    pub(super) fn add_pool(&mut self, members: &[&Member]) -> Uuid {
        let id = Uuid::now_v7();
        let members = members.iter().map(|member| (member.address, member.record.clone())).collect();
        let pool = DesiredPool { record: Some(self.pool.1.clone()), members, ..DesiredPool::default() };
        self.desired.pools.insert(id, Arc::new(pool));
        self.apply();
        id
    }

    /// Applies a raw stored listener record. If `id` is `None`, it replaces the existing listener.
    pub(super) fn put_listener(&mut self, id: Option<Uuid>, value: &str) -> Uuid {
        let id = id.or_else(|| self.desired.listeners.keys().next().copied()).unwrap();
        self.desired.put(&keys::object(Kind::Listener, "shop", id), value.as_bytes());
        self.apply();
        id
    }

    /// Adds a listener on the same port, owned by `project`, for the host `PROJECT.example`.
    pub(super) fn add_shared_listener(&mut self, project: &str, member: &Member, certificate: Option<Uuid>) {
        let balancer = Uuid::now_v7();
        let pool = self.add_pool(&[member]);
        let mut listener = examples::listener(balancer, self.address.port(), Some(pool));
        listener.handling.host_names = vec![format!("{project}.example")];
        listener.certificates = certificate.map(|default| ListenerTlsRecord {
            default,
            by_host: Vec::new(),
            tls: Default::default(),
        });
        let record = BalancerRecord { address: Some(self.address.ip()), ..examples::balancer() };
        self.edit(|state| {
            state.balancers.insert(balancer, record);
            state.projects.insert(balancer, project.to_owned());
            state.listeners.insert(Uuid::now_v7(), listener);
        });
    }

    pub(super) fn edit(&mut self, change: impl FnOnce(&mut DesiredState)) {
        change(&mut self.desired);
        self.apply();
    }

    pub(super) fn delete_listener(&mut self) {
        self.desired.listeners.clear();
        self.apply();
    }

    fn apply(&mut self) {
        let version = Version(self.desired.version.0 + 1);
        self.desired.version = version;
        self.plan = Arc::new(self.plan.next(&self.desired));
        self.plans.send_replace(Arc::clone(&self.plan));
        self.wait(|status| status.record().version == version);
    }

    /// Waits until the node's status satisfies `predicate`.
    pub(super) fn wait(&mut self, predicate: impl FnMut(&NodeStatus) -> bool) {
        let status = &mut self.status;
        let wait = async { timeout(TIMEOUT, status.wait_for(predicate)).await.unwrap().map(drop) };
        self.runtime.block_on(wait).unwrap();
    }

    /// Starts a graceful shutdown.
    pub(super) fn start_drain(&self) {
        self.draining.cancel();
    }

    /// Starts a graceful shutdown, and waits until connections are refused.
    pub(super) fn drain(&self) {
        self.start_drain();
        while TcpStream::connect(self.address).is_ok() {}
    }

    /// Waits for all threads to exit.
    pub(super) fn join(self) {
        assert_eq!(self.coordinator.join().unwrap(), Ok(()));
    }

    pub(super) fn metrics(&self) -> String {
        let mut text = String::new();
        encode(&mut text, &self.metrics).unwrap();
        text
    }

    pub(super) fn udp_client(&self) -> UdpSocket {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket.connect(self.address).unwrap();
        socket
    }

    pub(super) fn client(&self) -> Peer {
        peer(TcpStream::connect(self.address).unwrap())
    }

    /// Completes `head` with the forwarding headers that the member receives.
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
        // The read timeout also applies to `accept`.
        SockRef::from(&listener).set_read_timeout(Some(TIMEOUT)).unwrap();
        let address = listener.local_addr().unwrap();
        Self { listener, address, record: examples::member() }
    }

    /// A member that gets requests only when the others have failed.
    pub(super) fn backup() -> Self {
        let member = Self::new();
        Self { record: MemberRecord { is_backup: true, ..member.record }, ..member }
    }

    /// The listening socket, for tests of protocols other than HTTP/1.1.
    pub(super) fn into_listener(self) -> TcpListener {
        self.listener
    }

    /// Marks the member as added by a project's editor instead of an operator.
    pub(super) fn restricted(mut self) -> Self {
        self.record.is_restricted = true;
        self
    }

    pub(super) fn with_weight(mut self, weight: u16) -> Self {
        self.record.weight = weight;
        self
    }

    pub(super) fn with_monitor_port(mut self, port: u16) -> Self {
        self.record.monitor_port = Some(port);
        self
    }

    /// Binds a UDP socket to the member's address.
    pub(super) fn bind_udp(&self) -> UdpSocket {
        let socket = UdpSocket::bind(self.address).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket
    }

    /// Accepts the next connection from the proxy.
    pub(super) fn accept(&self) -> Peer {
        peer(self.listener.accept().unwrap().0)
    }
}

impl Peer {
    pub(super) fn send(&mut self, data: impl AsRef<[u8]>) {
        self.0.write_all(data.as_ref()).unwrap();
    }

    /// Asserts that exactly `data` is received next.
    #[track_caller]
    pub(super) fn expect(&mut self, data: impl AsRef<[u8]>) {
        let data = data.as_ref();
        let mut received = vec![0; data.len()];
        let mut bytes = 0;
        while bytes < received.len() {
            match self.0.read(&mut received[bytes..]) {
                Ok(0) | Err(_) => break,
                Ok(read) => bytes += read,
            }
        }
        let preview = |data: &[u8]| String::from_utf8_lossy(&data[..data.len().min(2_000)]).into_owned();
        assert_eq!(preview(&received[..bytes]), preview(data));
        assert!(received == data, "the data differs after the first 2,000 bytes");
    }

    /// Reads an HTTP message head.
    pub(super) fn head(&mut self) -> String {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            self.0.read_exact(&mut byte).unwrap();
            head.extend(byte);
        }
        String::from_utf8(head).unwrap()
    }

    /// Asserts that the other end closes its write side.
    #[track_caller]
    pub(super) fn expect_eof(&mut self) {
        assert_eq!(self.0.read(&mut [0]).unwrap(), 0);
    }

    /// Asserts that the other end resets the connection.
    #[track_caller]
    pub(super) fn expect_reset(&mut self) {
        assert_eq!(self.0.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    }

    /// The local port.
    pub(super) fn port(&self) -> u16 {
        self.0.local_addr().unwrap().port()
    }

    /// Closes the connection with a reset.
    pub(super) fn reset(self) {
        SockRef::from(&self.0).set_linger(Some(Duration::ZERO)).unwrap();
    }

    pub(super) fn shutdown_write(&self) {
        self.0.shutdown(Shutdown::Write).unwrap();
    }

    /// The underlying socket, for tests that run another protocol over it.
    pub(super) fn into_stream(self) -> TcpStream {
        self.0
    }

    /// A second handle to the connection, for use on another thread.
    pub(super) fn duplicate(&self) -> Self {
        Self(self.0.try_clone().unwrap())
    }
}
