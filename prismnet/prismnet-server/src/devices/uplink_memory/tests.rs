//! Tests of the uplink across restarts and changes of the cards.

use prismnet_fabric::Mac;
use tempfile::TempDir;

use super::*;

/// Returns the uplink of a node with these routed cards: names, and the last bytes of their MAC addresses. The
/// first has the default route.
fn uplink(memory: &UplinkMemory, cards: &[(&str, u8)]) -> String {
    let card = |(name, byte): &(&str, u8)| ((*name).to_owned(), Some(Mac([2, 0, 0, 0, 0, *byte])));
    let routed: Cards = cards.iter().map(card).collect();
    let mut remembered = routed.clone();
    remembered.retain(|name, _| memory.state.lock().interfaces.contains(name));
    let view = View { defaults: cards.iter().take(1).map(card).collect(), remembered, routed };
    memory.get_or_learn(&view).into_iter().collect()
}

#[test]
fn first_uplink_survives_other_routes_and_restarts() {
    let dir = TempDir::new().unwrap();
    let memory = UplinkMemory::load(dir.path());
    assert_eq!(uplink(&memory, &[]), "");
    assert_eq!(uplink(&memory, &[("eth0", 1)]), "eth0");
    assert_eq!(uplink(&memory, &[("eth1", 2), ("eth0", 1)]), "eth0");
    assert_eq!(uplink(&memory, &[("usb0", 3)]), "eth0");
    assert_eq!(uplink(&UplinkMemory::load(dir.path()), &[("eth1", 2), ("eth0", 1)]), "eth0");
}

#[test]
fn uplink_follows_renamed_and_replaced_cards_but_no_backup_route() {
    let cases: [(&[(&str, u8)], &str); 7] = [
        (&[("enp1s0", 1), ("enp2s0", 2)], "enp1s0"),
        (&[("eth1", 1), ("eth0", 2)], "eth1"),
        (&[("enp1s0", 8), ("enp2s0", 9)], "enp1s0"),
        (&[("eth1", 2)], "eth0"),
        (&[("eth1", 9)], "eth0"),
        (&[("enp2s0", 2), ("enp1s0", 1)], "eth0"),
        (&[("vlan7", 1)], "eth0"),
    ];
    for (cards, expected) in cases {
        let dir = TempDir::new().unwrap();
        uplink(&UplinkMemory::load(dir.path()), &[("eth0", 1), ("eth1", 2), ("vlan7", 1)]);

        assert_eq!(uplink(&UplinkMemory::load(dir.path()), cards), expected, "{cards:?}");
    }
}

#[test]
fn operators_uplink_is_never_replaced() {
    let dir = TempDir::new().unwrap();
    let memory = UplinkMemory::load(dir.path());
    let bridge = BTreeSet::from(["br0".to_owned()]);
    uplink(&memory, &[("eth0", 1)]);
    assert!(memory.set(&bridge));
    assert!(!memory.set(&bridge));
    assert_eq!(uplink(&memory, &[("eth0", 1)]), "br0");
    assert_eq!(uplink(&UplinkMemory::load(dir.path()), &[("enp1s0", 1)]), "br0");
}

#[test]
fn failed_write_is_repeated() {
    let dir = TempDir::new().unwrap();
    let data_dir = dir.path().join("missing");
    let memory = UplinkMemory::load(&data_dir);
    uplink(&memory, &[("eth0", 1)]);
    fs::create_dir(&data_dir).unwrap();
    assert_eq!(uplink(&memory, &[("eth1", 2), ("eth0", 1)]), "eth0");
    assert_eq!(fs::read_to_string(data_dir.join(FILE)).unwrap(), "eth0\n");
}
