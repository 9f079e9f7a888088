//! Tests with real interfaces in private network namespaces.

use std::{
    collections::BTreeSet,
    io::{Read as _, Write as _},
    net::{TcpStream, UdpSocket},
    process,
    sync::mpsc::{SyncSender, sync_channel},
    thread,
    time::Duration,
};

use dhcproto::{
    Decodable as _, Encodable as _,
    v4::{DhcpOption, Message, MessageType},
};
use nix::{
    sched::{CloneFlags, unshare},
    unistd::gettid,
};
use photon_runtime::{Metrics, Shutdown, Tasks};
use prismnet_fabric::Device;
use rtnetlink::{LinkUnspec, packet_route::RouteNetlinkMessage};
use tokio::{runtime, sync::watch};

use super::{links::Link, namespace::Namespace, *};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{BindingRecord, PortRecord},
    },
    plan::fixtures::{self, Cloud},
    services::{self, GuestDirectory, Instances},
};

/// Runs `work` in a new, empty network namespace.
pub(super) fn in_new_namespace(work: impl FnOnce() + Send + 'static) {
    let worker = thread::spawn(|| {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        work();
    });
    worker.join().unwrap();
}

/// A network namespace that exists until this value is dropped.
struct Guest {
    path: String,
    _keep_alive: SyncSender<()>,
}

fn guest() -> Guest {
    let (ready, entered) = sync_channel(1);
    let (keep_alive, dropped) = sync_channel::<()>(1);
    thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        ready.send(gettid()).unwrap();
        dropped.recv().unwrap_err();
    });
    Guest {
        path: format!("/proc/{}/task/{}/ns/net", process::id(), entered.recv().unwrap()),
        _keep_alive: keep_alive,
    }
}

fn discover() -> Devices {
    // Without LAN networks, nothing is written.
    let dir = PathBuf::from("/nonexistent");
    let config = DeviceConfig { node: "host-1".to_owned(), data_dir: dir.clone(), pin_dir: dir };
    Devices::discover(&config).unwrap()
}

/// A node with one port, whose address is 10.0.0.5.
struct TestNode {
    cloud: Cloud,
    network: (Uuid, Uuid),
    port: Uuid,
    devices: Devices,
}

impl TestNode {
    fn new() -> Self {
        let mut cloud = Cloud::new();
        let network = cloud.add_network(1, "10.0.0.0/24");
        Self { cloud, network, port: Uuid::now_v7(), devices: discover() }
    }

    /// Binds the port and returns the resulting device state.
    fn plug(&mut self, plug: PlugRecord) -> DeviceState {
        let binding = Some(BindingRecord { machine: "host-1".to_owned(), plug });
        let port = fixtures::port(self.network, "10.0.0.5".parse().unwrap(), "host-1");
        self.cloud.put(&keys::object(Kind::Port, "shop", self.port), &PortRecord { binding, ..port });
        self.cloud.replan();
        self.reconcile()
    }

    fn plug_into(&mut self, guest: &Guest) -> DeviceState {
        self.plug(PlugRecord::Namespace { path: guest.path.clone(), interface: "eth0".to_owned() })
    }

    fn reconcile(&mut self) -> DeviceState {
        let plugs = self.cloud.plan.plugs().map(|(id, plug)| (id, Arc::clone(plug))).collect();
        let specs = DeviceSpecs { plugs, ..DeviceSpecs::default() };
        let mut state = self.devices.reconcile(&specs).unwrap();
        self.devices.activate(&specs, &mut state);
        state
    }
}

/// Returns the guest's `eth0` with its addresses and routes.
fn guest_interface(guest: &Guest) -> Option<(Link, BTreeSet<String>, Vec<String>)> {
    let mut netlink = Namespace::open(&guest.path).unwrap().run_inside(Netlink::open).unwrap();
    let link = Link::find(&mut netlink, "eth0").ok()?;
    let addresses = addressing::addresses(&mut netlink, link.index).unwrap();
    let routes = addressing::routes(&mut netlink, link.index).unwrap();
    let routes = routes.iter().map(|(to, next_hop)| format!("{to} by {next_hop}")).collect();
    Some((link, addresses.iter().map(ToString::to_string).collect(), routes))
}

#[test]
#[ignore = "needs root"]
fn namespace_port_is_configured_and_recreated_after_deletion() {
    in_new_namespace(|| {
        let mut host = TestNode::new();
        let guest = guest();
        let mut netlink = Netlink::open().unwrap();
        let mut monitor = Netlink::listen().unwrap();
        let names = |netlink: &mut Netlink| {
            Links::read(netlink).unwrap().all().map(|link| link.name.clone()).collect::<BTreeSet<_>>()
        };
        let before = names(&mut netlink);
        let state = host.plug_into(&guest);
        assert!(state.errors.is_empty() && state.overlay.is_some(), "{:?}", state.errors);
        let first = state.local.devices[&host.port];
        let (link, addresses, routes) = guest_interface(&guest).unwrap();
        assert!(link.is_up && link.mtu == 1_450 && link.peer_or_parent == Some(first.interface));
        assert_eq!(addresses, BTreeSet::from(["10.0.0.5/24".to_owned()]));
        assert_eq!(routes, ["0.0.0.0/0 by 10.0.0.1"]);
        // Events caused by our own changes match the cache.
        let mut events = LinkEvents::default();
        events.read_pending(&mut monitor).unwrap();
        assert!(!host.devices.is_changed_by(&events), "{events:?}");
        let message = LinkUnspec::new_with_ifindex(first.interface).build();
        netlink.execute(RouteNetlinkMessage::DelLink(message), 0).unwrap();
        let mut events = LinkEvents::default();
        events.read_pending(&mut monitor).unwrap();
        assert!(host.devices.is_changed_by(&events));
        host.devices.apply_events(events).unwrap();
        let second = host.reconcile().local.devices[&host.port];
        assert_ne!(second.interface, first.interface);
        assert!(
            guest_interface(&guest)
                .is_some_and(|(link, ..)| link.is_up && link.peer_or_parent == Some(second.interface))
        );
        host.devices.remove().unwrap();
        assert!(guest_interface(&guest).is_none());
        assert_eq!(names(&mut netlink), before);
    });
}

#[test]
#[ignore = "needs root"]
fn port_moves_between_namespaces_and_reports_missing_one() {
    in_new_namespace(|| {
        let mut host = TestNode::new();
        let first = guest();
        let second = guest();
        host.plug_into(&first);
        host.plug_into(&second);
        host.devices.deletions.wait(host.devices.link_group | 1).unwrap();
        assert!(guest_interface(&first).is_none() && guest_interface(&second).is_some());
        // A new process reuses the existing interface.
        let index = guest_interface(&second).unwrap().0.index;
        host.devices = discover();
        assert!(host.reconcile().errors.is_empty());
        assert_eq!(guest_interface(&second).unwrap().0.index, index);
        let missing =
            PlugRecord::Namespace { path: "/run/netns/pnm-missing".to_owned(), interface: "eth0".to_owned() };
        let state = host.plug(missing);
        assert!(state.local.devices.is_empty());
        let error = state.errors[&Purpose::Port(host.port)].to_string();
        assert!(error.contains("no network namespace /run/netns/pnm-missing"), "{error}");
        assert!(host.plug_into(&first).errors.is_empty() && guest_interface(&first).is_some());
    });
}

#[test]
#[ignore = "needs root"]
fn tap_binding_creates_tap_device() {
    in_new_namespace(|| {
        let mut host = TestNode::new();
        let state = host.plug(PlugRecord::Tap { device: Some("vm-1".to_owned()), user: 1_000 });
        assert!(state.errors.is_empty(), "{:?}", state.errors);
        let device = state.local.devices[&host.port];
        let link = Link::find(&mut Netlink::open().unwrap(), "vm-1").unwrap();
        assert_eq!((link.index, link.kind.as_str(), link.mtu), (device.interface, "tun", 1_450));
        assert!(link.is_up && !device.is_namespace);
    });
}

/// Gives the host side of the services link the address that the program would assign to the guest at
/// interface 7.
fn simulate_guest(netlink: &mut Netlink, interface: u32) {
    let no_arp = LinkUnspec::new_with_ifindex(interface).arp(false).build();
    netlink.execute(RouteNetlinkMessage::SetLink(no_arp), 0).unwrap();
    addressing::add_address(netlink, interface, "240.0.0.7/32".parse().unwrap()).unwrap();
    addressing::put_direct_route(netlink, interface, "169.254.169.254/32".parse().unwrap()).unwrap();
}

/// Returns the guest's address as offered by DHCP and as reported by the metadata service.
fn query_services() -> (String, String) {
    let timeout = Some(Duration::from_secs(10));
    let socket = UdpSocket::bind("240.0.0.7:68").unwrap();
    socket.set_read_timeout(timeout).unwrap();
    let mut discover = Message::default();
    discover.set_chaddr(&[0x0a, 0x50, 0x4e, 1, 2, 3]);
    discover.opts_mut().insert(DhcpOption::MessageType(MessageType::Discover));
    socket.send_to(&discover.to_vec().unwrap(), "169.254.169.254:67").unwrap();
    let mut offer = [0; 1_500];
    let length = socket.recv(&mut offer).unwrap();
    let mut stream = TcpStream::connect("169.254.169.254:80").unwrap();
    stream.set_read_timeout(timeout).unwrap();
    stream.write_all(b"GET /latest/meta-data/local-ipv4 HTTP/1.0\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let response = response.split("\r\n\r\n").nth(1).unwrap_or_default();
    (Message::from_bytes(&offer[..length]).unwrap().yiaddr().to_string(), response.to_owned())
}

#[test]
#[ignore = "needs root"]
fn services_identify_guest_and_survive_link_deletion() {
    in_new_namespace(|| {
        let mut host = TestNode::new();
        let port = host.cloud.add_port(host.network, "10.0.0.5", "host-1");
        let devices = BTreeMap::from([(port, Device { interface: 7, is_namespace: true })]);
        let directory = GuestDirectory::default().next(host.cloud.replan(), &devices).unwrap();
        let (_guests, directories) = watch::channel(Arc::new(directory));
        let namespace = Arc::new(ServiceNamespace::new().unwrap());
        let runtime = runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let tasks = Tasks::new(Shutdown::default());
        let instances = Instances::default();
        let metrics = Metrics::new("prismnet");
        let context = services::ServiceContext::new(directories, Default::default(), &metrics);
        let node = crate::config::NodeConfig::default();
        let start = async { services::listen(&namespace, context, &node, instances, &tasks) };
        runtime.block_on(start).unwrap();
        let specs = DeviceSpecs { service_namespace: Some(namespace), ..DeviceSpecs::default() };
        let mut netlink = Netlink::open().unwrap();
        for _ in 0..2 {
            let mut state = host.devices.reconcile(&specs).unwrap();
            host.devices.activate(&specs, &mut state);
            assert!(!state.errors.contains_key(&Purpose::Services), "{:?}", state.errors);
            let interface = state.services.unwrap();
            simulate_guest(&mut netlink, interface);
            assert_eq!(query_services(), ("10.0.0.5".to_owned(), "10.0.0.5".to_owned()));
            let message = LinkUnspec::new_with_ifindex(interface).build();
            netlink.execute(RouteNetlinkMessage::DelLink(message), 0).unwrap();
            host.devices.reload().unwrap();
        }
    });
}
