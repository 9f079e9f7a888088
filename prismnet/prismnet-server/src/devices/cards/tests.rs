//! Tests with a veth pair as the card `eth1`, in private network namespaces.

use tempfile::TempDir;

use super::*;
use crate::devices::{DeviceSpecs, LanSpec, command::run, tests::in_new_namespace};

/// Whether the card is up, whether it is promiscuous, and its `accept_ra`.
type Settings = (bool, bool, u8);
const UNTOUCHED: Settings = (false, false, 2);
const RAISED: Settings = (true, true, 0);

struct Host(TempDir);

impl Host {
    fn new() -> Self {
        plug_card();
        Self(TempDir::new().unwrap())
    }

    /// Runs one pass of a new process, and returns the LAN network's error.
    fn restart(&self, has_lan: bool) -> Option<String> {
        let dir = self.0.path();
        let config = DeviceConfig { node: "n1".to_owned(), data_dir: dir.into(), pin_dir: dir.into() };
        let mut devices = Devices::discover(&config).unwrap();
        let lan = has_lan.then(|| (7, LanSpec::new(7, "eth1".to_owned(), None, String::new())));
        let specs = DeviceSpecs { lans: lan.into_iter().collect(), ..DeviceSpecs::default() };
        let mut state = devices.reconcile(&specs).unwrap();
        devices.activate_lans(&mut state);
        state.errors.get(&Purpose::Uplink(7)).map(ToString::to_string)
    }
}

fn ip(command: &str) {
    run("ip", &command.split(' ').collect::<Vec<_>>()).unwrap();
}

fn plug_card() {
    ip("link add name eth1 type veth peer name switch");
    ip("link set dev switch up");
    fs::write(accept_ra_path("eth1"), "2").unwrap();
}

fn card() -> Link {
    Link::find(&mut crate::devices::Netlink::open().unwrap(), "eth1").unwrap()
}

fn settings() -> Settings {
    let link = card();
    (link.is_up, link.is_promiscuous, accept_ra("eth1").unwrap().parse().unwrap())
}

#[test]
#[ignore = "needs root, ip"]
fn spare_card_is_raised_and_a_later_process_restores_it() {
    in_new_namespace(|| {
        let host = Host::new();
        for _ in 0..2 {
            assert_eq!(host.restart(true), None);
            assert_eq!(settings(), RAISED);
            host.restart(false);
            assert_eq!(settings(), UNTOUCHED);
            assert!(card().marks.is_empty());
        }
    });
}

#[test]
#[ignore = "needs root, ip"]
fn used_card_stays_down_also_after_replugging() {
    in_new_namespace(|| {
        let host = Host::new();
        ip("link set dev eth1 up");
        ip("address add 192.0.2.1/24 dev eth1");
        assert_eq!(host.restart(true), None);
        ip("link delete dev eth1");
        plug_card();

        assert!(host.restart(true).unwrap().ends_with("ip link set eth1 up"));
        assert_eq!(settings(), (false, true, 2));
    });
}

#[test]
#[ignore = "needs root, ip"]
fn card_that_has_sent_packets_is_not_spare() {
    in_new_namespace(|| {
        let host = Host::new();
        ip("link set dev eth1 up");
        ip("address add 192.0.2.1/24 dev eth1");
        // The ARP request needs the carrier.
        card();
        std::net::UdpSocket::bind("192.0.2.1:0").unwrap().send_to(b"", "192.0.2.2:9").unwrap();
        ip("link set dev eth1 down");
        ip("address flush dev eth1");

        assert!(host.restart(true).is_some());
        assert_eq!(settings(), (false, true, 2));
    });
}

#[test]
#[ignore = "needs root, ip"]
fn spare_card_becomes_the_nodes_with_an_address() {
    in_new_namespace(|| {
        let host = Host::new();
        host.restart(true);
        ip("address add 192.0.2.1/24 dev eth1");
        host.restart(true);
        assert_eq!(settings(), (true, true, 2));
        host.restart(false);
        assert_eq!(settings(), (true, false, 2));
    });
}

#[test]
#[ignore = "needs root, ip"]
fn operators_values_are_kept() {
    in_new_namespace(|| {
        let host = Host::new();
        ip("link set dev eth1 promisc on");
        host.restart(true);
        fs::write(accept_ra_path("eth1"), "1").unwrap();
        host.restart(false);
        assert_eq!(settings(), (false, true, 1));
    });
}

#[test]
#[ignore = "needs root, ip"]
fn unmarked_changes_of_release_0_4_are_undone() {
    in_new_namespace(|| {
        let host = Host::new();
        fs::write(accept_ra_path("default"), "2").unwrap();
        fs::write(accept_ra_path("eth1"), OFF).unwrap();
        ip("link set dev eth1 promisc on up");
        fs::create_dir_all(host.0.path().join(format!("hooks/from_lan-{}", card().index))).unwrap();

        host.restart(true);
        assert_eq!(settings(), RAISED);
        host.restart(false);
        assert_eq!(settings(), UNTOUCHED);
    });
}
