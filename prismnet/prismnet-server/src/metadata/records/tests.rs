//! Pins the stored encoding of records. Changing an expected value here makes existing records unreadable.

use std::fmt;

use super::*;

const NIL: &str = "00000000-0000-0000-0000-000000000000";

/// Checks a record's encoding and that it decodes again. In `expected`, `NIL` stands for the nil UUID and
/// `STAMP` for the encoded timestamps.
#[track_caller]
fn assert_encoding<E: Entity + PartialEq + fmt::Debug>(record: &E, expected: &str) {
    let stamp = r#"{"created_unix_ms":1,"updated_unix_ms":2,"updated_by":"ada"}"#;
    let kind = E::KIND;
    let record_only = expected.replace("NIL", NIL).replace("STAMP", stamp);
    let expected = format!(r#"{{"kind":"{kind}","schema":1,"record":{record_only}}}"#);
    let value = metadata_store::encode(record).unwrap();
    assert_eq!(String::from_utf8(value.to_vec()).unwrap(), expected);
    assert_eq!(metadata_store::decode::<E>("/x", &value).unwrap(), *record);
}

fn stamp() -> Stamp {
    Stamp { created_unix_ms: 1, updated_unix_ms: 2, updated_by: "ada".to_owned() }
}

#[test]
fn network_and_routing_record_encodings_are_stable() {
    let id = Uuid::nil();
    let notes = Annotations::default();
    let text = str::to_owned;
    assert_encoding(
        &NetworkRecord {
            allowed_projects: None,
            lan: None,
            has_hosts: false,
            has_nat: false,
            name: text("office"),
            description: text(""),
            is_enabled: true,
            vni: 5_000,
            mtu: 1_500,
            is_shared: true,
            is_external: false,
            physical: Some(PhysicalRecord { name: text("lan"), vlan: Some(7) }),
            guards_ports: true,
            dns_domain: text("example.org."),
            is_unrecorded: false,
            stamp: stamp(),
            notes: Annotations::default().update(Some(&[text("a")]), [("b", "c")]).unwrap(),
        },
        r#"{"name":"office","description":"","is_enabled":true,"vni":5000,"mtu":1500,"is_shared":true,"is_external":false,"physical":{"name":"lan","vlan":7},"guards_ports":true,"dns_domain":"example.org.","stamp":STAMP,"notes":{"tags":["a"],"others":{"b":"c"}}}"#,
    );
    let route =
        RouteRecord { destination: "10.9.0.0/16".parse().unwrap(), next_hop: "10.0.0.5".parse().unwrap() };
    assert_encoding(
        &SubnetRecord {
            network: id,
            name: text("a"),
            description: text(""),
            cidr: "10.0.0.0/24".parse().unwrap(),
            gateway: "10.0.0.1".parse().ok(),
            ranges: vec![("10.0.0.2".parse().unwrap(), "10.0.0.254".parse().unwrap())],
            has_dhcp: true,
            dns_servers: vec!["192.0.2.53".parse().unwrap()],
            routes: vec![route.clone()],
            ipv6_mode: Some(Ipv6Mode::Slaac),
            is_routed: false,
            stamp: stamp(),
            notes: notes.clone(),
        },
        r#"{"network":"NIL","name":"a","description":"","cidr":"10.0.0.0/24","gateway":"10.0.0.1","ranges":[["10.0.0.2","10.0.0.254"]],"has_dhcp":true,"dns_servers":["192.0.2.53"],"routes":[{"destination":"10.9.0.0/16","next_hop":"10.0.0.5"}],"ipv6_mode":"slaac","stamp":STAMP}"#,
    );
    assert_encoding(
        &RouterRecord {
            name: text("r"),
            description: text(""),
            is_enabled: true,
            outside: Some(ExternalGatewayRecord {
                routed: [].into(),
                network: id,
                port: id,
                address: "192.0.2.9".parse().unwrap(),
                translates: true,
            }),
            interfaces: [(id, id)].into(),
            routes: vec![route],
            stamp: stamp(),
            notes: notes.clone(),
        },
        r#"{"name":"r","description":"","is_enabled":true,"outside":{"network":"NIL","port":"NIL","address":"192.0.2.9","translates":true},"interfaces":{"NIL":"NIL"},"routes":[{"destination":"10.9.0.0/16","next_hop":"10.0.0.5"}],"stamp":STAMP}"#,
    );
    let target = TargetRecord { port: id, address: "10.0.0.5".parse().unwrap(), router: id };
    assert_encoding(
        &FloatingIpRecord {
            dns_project: None,
            dns_name: String::new(),
            network: id,
            holder: id,
            address: "192.0.2.10".parse().unwrap(),
            target: Some(target),
            description: text(""),
            stamp: stamp(),
            notes,
        },
        r#"{"network":"NIL","holder":"NIL","address":"192.0.2.10","target":{"port":"NIL","address":"10.0.0.5","router":"NIL"},"description":"","stamp":STAMP}"#,
    );
}

#[test]
fn port_encoding_is_stable() {
    let port = |plug, pairs, dns_name: &str| PortRecord {
        bandwidth_mbps: None,
        hold: None,
        alias: None,
        claim_macs: BTreeMap::new(),
        link_local: BTreeSet::new(),
        is_dhcp_server: false,
        is_stopped: false,
        forwards: Vec::new(),
        claims: [].into(),
        network: Uuid::nil(),
        name: "web".to_owned(),
        description: String::new(),
        is_enabled: true,
        mac: "0a:50:4e:01:02:03".parse().unwrap(),
        addresses: vec![FixedAddress { subnet: Uuid::nil(), address: "10.0.0.5".parse().unwrap() }],
        is_guarded: true,
        groups: [Uuid::nil()].into(),
        pairs,
        device_id: String::new(),
        device_owner: "compute:nova".to_owned(),
        binding: Some(BindingRecord { machine: "host-1".to_owned(), plug }),
        dns_name: dns_name.to_owned(),
        stamp: stamp(),
        notes: Annotations::default(),
    };
    let prefix = r#"{"network":"NIL","name":"web","description":"","is_enabled":true,"mac":"0a:50:4e:01:02:03","addresses":[{"subnet":"NIL","address":"10.0.0.5"}],"is_guarded":true,"groups":["NIL"],"#;
    let plug = PlugRecord::Namespace { path: "/run/netns/web".to_owned(), interface: "eth0".to_owned() };
    let suffix = r#""device_id":"","device_owner":"compute:nova","binding":{"machine":"host-1","plug":{"namespace":{"path":"/run/netns/web","interface":"eth0"}}},"stamp":STAMP}"#;
    assert_encoding(&port(plug, Vec::new(), ""), &format!("{prefix}{suffix}"));
    let pair = PairRecord { prefix: "10.0.0.9/32".parse().unwrap(), mac: None };
    let suffix = r#""pairs":[{"prefix":"10.0.0.9/32","mac":null}],"device_id":"","device_owner":"compute:nova","binding":{"machine":"host-1","plug":{"tap":{"device":null,"user":64055}}},"dns_name":"web","stamp":STAMP}"#;
    let plug = PlugRecord::Tap { device: None, user: 64_055 };
    assert_encoding(&port(plug, vec![pair], "web"), &format!("{prefix}{suffix}"));
}

#[test]
fn group_and_rule_encodings_are_stable() {
    assert_encoding(
        &GroupRecord {
            name: "web".to_owned(),
            description: String::new(),
            stamp: stamp(),
            notes: Annotations::default(),
        },
        r#"{"name":"web","description":"","stamp":STAMP}"#,
    );
    assert_encoding(
        &AddressGroupRecord {
            name: "offices".to_owned(),
            description: String::new(),
            prefixes: ["192.0.2.0/24".parse().unwrap()].into(),
            stamp: stamp(),
        },
        r#"{"name":"offices","description":"","prefixes":["192.0.2.0/24"],"stamp":STAMP}"#,
    );
    for (remote, expected) in [
        (RemoteRecord::Anybody, r#""anybody""#),
        (RemoteRecord::Prefix("10.0.0.0/8".parse().unwrap()), r#"{"prefix":"10.0.0.0/8"}"#),
        (RemoteRecord::Group(Uuid::nil()), r#"{"group":"NIL"}"#),
        (RemoteRecord::AddressGroup(Uuid::nil()), r#"{"address_group":"NIL"}"#),
    ] {
        let rule = RuleRecord {
            is_egress: false,
            is_ipv6: false,
            protocol: Some(6),
            first_port: Some(80),
            last_port: None,
            remote,
            description: String::new(),
            stamp: stamp(),
            notes: Annotations::default(),
        };
        let rules = [(Uuid::nil(), rule)].into();
        let versions = [(Uuid::nil(), Version(7))].into();
        let expected = format!(
            r#"{{"rules":{{"NIL":{{"protocol":6,"first_port":80,"remote":{expected},"stamp":STAMP}}}},"versions":{{"NIL":7}}}}"#
        );
        assert_encoding(&RulesRecord { rules, versions, has_next: false }, &expected);
    }
}

#[test]
fn use_owner_and_host_encodings_are_stable() {
    assert_encoding(&UseRecord::default(), "{}");
    let owner = OwnerRecord { project: "shop".to_owned(), id: Uuid::nil() };
    assert_encoding(&owner, r#"{"project":"shop","id":"NIL"}"#);
    assert_encoding(
        &HostRecord { links: None, address: "192.0.2.1".parse().unwrap() },
        r#"{"address":"192.0.2.1"}"#,
    );
}
