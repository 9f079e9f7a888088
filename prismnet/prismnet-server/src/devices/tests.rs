//! With real interfaces, in network namespaces of the tests' own.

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
    plan::examples::{self, Cloud},
    services::{self, GuestDirectory, Instances},
};

/// Does something in a network namespace that is empty, and ends with it.
fn apart(work: impl FnOnce() + Send + 'static) {
    let apart = thread::spawn(|| {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        work();
    });
    apart.join().unwrap();
}

/// A network namespace, until it is dropped.
struct Guest {
    path: String,
    _life: SyncSender<()>,
}

fn guest() -> Guest {
    let (ready, entered) = sync_channel(1);
    let (life, end) = sync_channel::<()>(1);
    thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        ready.send(gettid()).unwrap();
        end.recv().unwrap_err();
    });
    Guest { path: format!("/proc/{}/task/{}/ns/net", process::id(), entered.recv().unwrap()), _life: life }
}

/// A port with the address 10.0.0.5, and where it is plugged in.
struct Site {
    cloud: Cloud,
    place: (Uuid, Uuid),
    port: Uuid,
    devices: Devices,
}

impl Site {
    fn new() -> Self {
        let mut cloud = Cloud::new();
        let place = cloud.network(1, "10.0.0.0/24");
        Self { cloud, place, port: Uuid::now_v7(), devices: Devices::find("host-1").unwrap() }
    }

    /// Plugs the port in, and returns what the machine has then.
    fn plug(&mut self, plug: PlugRecord) -> Arranged {
        let binding = Some(BindingRecord { machine: "host-1".to_owned(), plug });
        let port = examples::port(self.place, "10.0.0.5".parse().unwrap(), "host-1");
        self.cloud.put(&keys::object(Kind::Port, "shop", self.port), &PortRecord { binding, ..port });
        self.cloud.next();
        self.look()
    }

    fn plug_into(&mut self, guest: &Guest) -> Arranged {
        self.plug(PlugRecord::Namespace { path: guest.path.clone(), interface: "eth0".to_owned() })
    }

    fn look(&mut self) -> Arranged {
        let plugs = self.cloud.plan.plugs().map(|(id, plug)| (id, Arc::clone(plug))).collect();
        let wishes = DeviceSpecs { plugs, ..DeviceSpecs::default() };
        let mut arranged = self.devices.arrange(&wishes).unwrap();
        self.devices.open(&wishes, &mut arranged);
        arranged
    }
}

/// The interface in a namespace, with its addresses and routes.
fn found_in(guest: &Guest) -> Option<(Link, BTreeSet<String>, Vec<String>)> {
    let mut kernel = Namespace::open(&guest.path).unwrap().visit(Netlink::open).unwrap();
    let link = Link::find(&mut kernel, "eth0").ok()?;
    let addresses = addressing::addresses(&mut kernel, link.index).unwrap();
    let routes = addressing::routes(&mut kernel, link.index).unwrap();
    let routes = routes.iter().map(|(to, next_hop)| format!("{to} by {next_hop}")).collect();
    Some((link, addresses.iter().map(ToString::to_string).collect(), routes))
}

#[test]
#[ignore = "needs root"]
fn port_in_a_namespace_has_all_that_it_needs_and_comes_back_when_somebody_deletes_it() {
    apart(|| {
        let (mut site, guest) = (Site::new(), guest());
        let (mut kernel, mut ear) = (Netlink::open().unwrap(), Netlink::listen().unwrap());
        let names = |kernel: &mut Netlink| {
            Links::read(kernel).unwrap().all().map(|link| link.name.clone()).collect::<BTreeSet<_>>()
        };
        let before = names(&mut kernel);
        let arranged = site.plug_into(&guest);
        assert!(arranged.errors.is_empty() && arranged.overlay.is_some(), "{:?}", arranged.errors);
        let first = arranged.here.devices[&site.port];
        let (link, addresses, routes) = found_in(&guest).unwrap();
        assert!(link.is_up && link.mtu == 1_450 && link.other == Some(first.interface));
        assert_eq!(addresses, BTreeSet::from(["10.0.0.5/24".to_owned()]));
        assert_eq!(routes, ["0.0.0.0/0 by 10.0.0.1"]);
        // What the kernel tells of this is no news.
        let mut news = LinkEvents::default();
        news.hear(&mut ear).unwrap();
        assert!(!site.devices.is_new(&news), "{news:?}");
        let deleted = LinkUnspec::new_with_index(first.interface).build();
        kernel.order(RouteNetlinkMessage::DelLink(deleted), 0).unwrap();
        let mut news = LinkEvents::default();
        news.hear(&mut ear).unwrap();
        assert!(site.devices.is_new(&news));
        site.devices.learn(news).unwrap();
        let second = site.look().here.devices[&site.port];
        assert_ne!(second.interface, first.interface);
        assert!(
            found_in(&guest).is_some_and(|(link, ..)| link.is_up && link.other == Some(second.interface))
        );
        site.devices.remove().unwrap();
        assert!(found_in(&guest).is_none());
        assert_eq!(names(&mut kernel), before);
    });
}

#[test]
#[ignore = "needs root"]
fn port_moves_from_namespace_to_namespace_and_waits_for_one_that_is_gone() {
    apart(|| {
        let (mut site, first, second) = (Site::new(), guest(), guest());
        site.plug_into(&first);
        site.plug_into(&second);
        site.devices.graves.wait(site.devices.mark | 1).unwrap();
        assert!(found_in(&first).is_none() && found_in(&second).is_some());
        // Another process goes on with what there is.
        let index = found_in(&second).unwrap().0.index;
        site.devices = Devices::find("host-1").unwrap();
        assert!(site.look().errors.is_empty());
        assert_eq!(found_in(&second).unwrap().0.index, index);
        let place =
            PlugRecord::Namespace { path: "/run/netns/pnm-nobody".to_owned(), interface: "eth0".to_owned() };
        let arranged = site.plug(place);
        assert!(arranged.here.devices.is_empty());
        let error = arranged.errors[&Purpose::Port(site.port)].to_string();
        assert!(error.contains("no network namespace /run/netns/pnm-nobody"), "{error}");
        assert!(site.plug_into(&first).errors.is_empty() && found_in(&first).is_some());
    });
}

#[test]
#[ignore = "needs root"]
fn virtual_machine_gets_a_device_that_is_of_its_own() {
    apart(|| {
        let mut site = Site::new();
        let arranged = site.plug(PlugRecord::Tap { device: Some("vm-1".to_owned()), user: 1_000 });
        assert!(arranged.errors.is_empty(), "{:?}", arranged.errors);
        let device = arranged.here.devices[&site.port];
        let link = Link::find(&mut Netlink::open().unwrap(), "vm-1").unwrap();
        assert_eq!((link.index, link.kind.as_str(), link.mtu), (device.interface, "tun", 1_450));
        assert!(link.is_up && !device.is_namespace);
    });
}

/// Gives the machine's end of the way to the services the address that the program gives to whoever is plugged in by interface 7.
fn stand_in(kernel: &mut Netlink, interface: u32) {
    let quiet = LinkUnspec::new_with_index(interface).arp(false).build();
    kernel.order(RouteNetlinkMessage::SetLink(quiet), 0).unwrap();
    addressing::add_address(kernel, interface, "240.0.0.7/32".parse().unwrap()).unwrap();
    addressing::put_direct_route(kernel, interface, "169.254.169.254/32".parse().unwrap()).unwrap();
}

/// The address that a guest is offered, and what it finds by HTTP.
fn ask() -> (String, String) {
    let within = Some(Duration::from_secs(10));
    let socket = UdpSocket::bind("240.0.0.7:68").unwrap();
    socket.set_read_timeout(within).unwrap();
    let mut question = Message::default();
    question.set_chaddr(&[0x0a, 0x50, 0x4e, 1, 2, 3]);
    question.opts_mut().insert(DhcpOption::MessageType(MessageType::Discover));
    socket.send_to(&question.to_vec().unwrap(), "169.254.169.254:67").unwrap();
    let mut offer = [0; 1_500];
    let length = socket.recv(&mut offer).unwrap();
    let mut stream = TcpStream::connect("169.254.169.254:80").unwrap();
    stream.set_read_timeout(within).unwrap();
    stream.write_all(b"GET /latest/meta-data/local-ipv4 HTTP/1.0\r\n\r\n").unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).unwrap();
    let page = page.split("\r\n\r\n").nth(1).unwrap_or_default();
    (Message::from_bytes(&offer[..length]).unwrap().yiaddr().to_string(), page.to_owned())
}

#[test]
#[ignore = "needs root"]
fn guest_is_known_by_its_interface_and_answered_also_when_somebody_has_deleted_the_way_there() {
    apart(|| {
        let mut site = Site::new();
        let port = site.cloud.port(site.place, "10.0.0.5", "host-1");
        let there = BTreeMap::from([(port, Device { interface: 7, is_namespace: true })]);
        let book = GuestDirectory::default().next(site.cloud.next(), &there).unwrap();
        let (_guests, books) = watch::channel(Arc::new(book));
        let room = Arc::new(ServiceNamespace::new().unwrap());
        let runtime = runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let tasks = Tasks::new(Shutdown::default());
        let (instances, metrics) = (Instances::default(), Metrics::new("prismnet"));
        let (reception, node) = (
            services::ServiceContext::new(books, Default::default(), &metrics),
            crate::config::NodeConfig::default(),
        );
        let start = async { services::listen(&room, reception, &node, instances, &tasks) };
        runtime.block_on(start).unwrap();
        let wishes = DeviceSpecs { room: Some(room), ..DeviceSpecs::default() };
        let mut kernel = Netlink::open().unwrap();
        for _ in 0..2 {
            let mut arranged = site.devices.arrange(&wishes).unwrap();
            site.devices.open(&wishes, &mut arranged);
            assert!(!arranged.errors.contains_key(&Purpose::Services), "{:?}", arranged.errors);
            let interface = arranged.services.unwrap();
            stand_in(&mut kernel, interface);
            assert_eq!(ask(), ("10.0.0.5".to_owned(), "10.0.0.5".to_owned()));
            let deleted = LinkUnspec::new_with_index(interface).build();
            kernel.order(RouteNetlinkMessage::DelLink(deleted), 0).unwrap();
            site.devices.read().unwrap();
        }
    });
}
