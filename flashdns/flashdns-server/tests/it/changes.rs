//! Guarantees of a change: atomicity, one serial increment, and a log that can rebuild the zone.

use std::collections::{BTreeMap, BTreeSet};

use flashdns_proto::v1::{self, record_set_change::Precondition};
use futures::future::join_all;
use tonic::Code;

use crate::node::{Node, set};

/// Rebuilds the zone by replaying its change log.
fn replay(log: &[v1::Change]) -> BTreeMap<(String, String), Vec<String>> {
    let mut zone = BTreeMap::new();
    let key = |set: &v1::RecordSet| (set.name.to_lowercase(), set.r#type.clone());
    for change in log {
        for set in &change.removed {
            assert_eq!(zone.remove(&key(set)), Some(set.data.clone()), "{change:?}");
        }
        for set in &change.added {
            assert_eq!(zone.insert(key(set), set.data.clone()), None, "{change:?}");
        }
    }
    // Ignore the SOA: every change bumps its serial, but the log lists it only if another field changes.
    zone.remove(&("example.org.".to_owned(), "SOA".to_owned()));
    zone
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_changes_get_unique_serials_and_replay() {
    let node = Node::new().await;
    let zone = node.create_zone("example.org").await;
    let writers = (0..8_usize).map(|writer| {
        let node = &node;
        async move {
            let mut serials = Vec::new();
            for round in 0..12_usize {
                let name = format!("host{}", (writer + round * 3) % 5);
                let address = format!("192.0.2.{}", writer * 12 + round);
                let data: &[&str] = if round % 4 == 3 { &[] } else { &[&address] };
                let changes =
                    vec![set(&name, "A", data), set("all", "TXT", &[&format!("\"{writer}-{round}\"")])];
                serials.push(node.change("example.org", changes).await.unwrap().serial);
            }
            serials
        }
    });
    let serials: Vec<u32> = join_all(writers).await.into_iter().flatten().collect();
    let distinct: BTreeSet<u32> = serials.iter().copied().collect();
    assert_eq!(distinct.len(), serials.len(), "serials are unique");
    let log = node.log("example.org").await;
    let logged_serials: Vec<u32> = log.iter().map(|change| change.serial).collect();
    assert_eq!(logged_serials, (zone.serial..=zone.serial + 96).collect::<Vec<_>>());
    assert!(log.iter().all(|change| change.actor == "admin"));
    let replayed = replay(&log);
    let listed = node.list("example.org", 3).await.into_iter().filter(|set| set.r#type != "SOA");
    let listed: BTreeMap<_, _> = listed.map(|set| ((set.name, set.r#type), set.data)).collect();
    assert_eq!(replayed, listed);
    for ((name, rtype), data) in replayed {
        assert_eq!(node.dig(&name, &rtype), data, "{name} {rtype}");
    }
    assert_eq!(node.zone("example.org").await.record_sets, listed.len() as u64 + 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_precondition_changes_nothing() {
    let node = Node::new().await;
    node.create_zone("example.org").await;
    let created = node.change("example.org", vec![set("www", "A", &["192.0.2.1"])]).await.unwrap();
    let before = (node.zone("example.org").await, node.list("example.org", 100).await);
    let with_precondition = |precondition: Precondition, version, name: &str| v1::RecordSetChange {
        precondition: precondition.into(),
        version,
        ..set(name, "A", &["192.0.2.9"])
    };
    let other = || set("other", "A", &["192.0.2.8"]);
    for (code, change) in [
        (Code::FailedPrecondition, with_precondition(Precondition::Absent, 0, "www")),
        (Code::FailedPrecondition, with_precondition(Precondition::Present, 0, "missing")),
        (Code::Aborted, with_precondition(Precondition::Present, created.version - 1, "www")),
        (Code::Aborted, with_precondition(Precondition::None, created.version + 1, "www")),
        (Code::InvalidArgument, with_precondition(Precondition::Absent, 3, "www")),
        (Code::InvalidArgument, set("www", "CNAME", &["else"])),
        (Code::InvalidArgument, set("@", "NS", &[])),
        (Code::InvalidArgument, set("@", "SOA", &["a. b. 1 2 3 4 5"])),
        (Code::InvalidArgument, set("www.example.net.", "A", &["192.0.2.9"])),
        (Code::InvalidArgument, set("www", "A", &["192.0.2"])),
    ] {
        let status = node.change("example.org", vec![other(), change.clone()]).await.unwrap_err();
        assert_eq!(status.code(), code, "{change:?}: {status:?}");
        assert!(!status.message().is_empty());
    }
    assert_eq!((node.zone("example.org").await, node.list("example.org", 100).await), before);
    assert!(node.dig("other.example.org", "A").is_empty());
    let valid_change = with_precondition(Precondition::Present, created.version, "www");
    node.change("example.org", vec![valid_change]).await.unwrap();
    assert_eq!(node.dig("www.example.org", "A"), ["192.0.2.9"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_idempotency_id_applies_once() {
    let node = Node::new().await;
    node.create_zone("example.org").await;
    let request = |address: &str| v1::ChangeRecordSetsRequest {
        zone: "example.org".to_owned(),
        changes: vec![v1::RecordSetChange {
            precondition: Precondition::Absent.into(),
            ..set("www", "A", &[address])
        }],
        idempotency_id: "Once".to_owned(),
        ..Default::default()
    };
    let send = |address| {
        let request = node.admin(request(address));
        async { node.record_sets().change_record_sets(request).await }
    };
    let first = send("192.0.2.1").await.unwrap().into_inner();
    assert_eq!(send("192.0.2.1").await.unwrap().into_inner(), first);
    let status = send("192.0.2.2").await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    assert_eq!(node.log("example.org").await.len(), 2);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_op_change_keeps_serial() {
    let node = Node::new().await;
    node.create_zone("example.org").await;
    let first = node.change("example.org", vec![set("www", "A", &["192.0.2.1", "192.0.2.2"])]).await.unwrap();
    let second =
        node.change("example.org", vec![set("www", "A", &["192.0.2.2", "192.0.2.1"])]).await.unwrap();
    assert_eq!(second.serial, first.serial);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn user_input_shorthands_are_interpreted() {
    let node = Node::new().await;
    node.create_zone("example.org").await;
    let changes = vec![
        set("@", "TXT", &["v=spf1 mx -all"]),
        set("@", "MX", &["10 mail.example.net"]),
        set("www.example.org", "CNAME", &["shops.example.net"]),
        set("_sip._tcp", "SRV", &["0 5 5060 sip"]),
        set("www.example.com", "A", &["192.0.2.1"]),
    ];
    let response = node.change("example.org", changes).await.unwrap();
    assert_eq!(node.dig("example.org", "TXT"), ["\"v=spf1 mx -all\""]);
    assert_eq!(node.dig("example.org", "MX"), ["10 mail.example.net."]);
    assert_eq!(node.dig("www.example.org", "CNAME"), ["shops.example.net."]);
    assert_eq!(node.dig("_sip._tcp.example.org", "SRV"), ["0 5 5060 sip.example.org."]);
    let notes = response.notes.join("\n");
    for expected in [
        "www.example.com. was read as www.example.com.example.org.",
        "sip.example.org. is inside the zone, but has no A",
    ] {
        assert!(notes.contains(expected), "{notes}");
    }
    let request = v1::CreateZoneRequest {
        name: "example.net".to_owned(),
        soa: Some(v1::Soa { mailbox: "admin@example.org".to_owned(), ..Default::default() }),
        name_servers: vec!["ns1.example.org".to_owned(), "ns2".to_owned()],
        soa_times: Some(v1::SoaTimes { refresh_s: Some(0), minimum_s: Some(0), ..Default::default() }),
        ..Default::default()
    };
    let zone = node.zones().create_zone(node.admin(request)).await.unwrap().into_inner();
    let soa = zone.soa.unwrap();
    assert_eq!((soa.mailbox.as_str(), soa.minimum_s, soa.refresh_s), ("admin.example.org.", 0, 0));
    assert_ne!(soa.retry_s, 0, "an unset field gets its default");
    assert_eq!(node.dig("example.net", "NS"), ["ns1.example.org.", "ns2.example.net."]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exact_ttl_and_keep_ttl_override_default() {
    let node = Node::new().await;
    node.create_zone("example.org").await;
    let ttl = async |change: v1::RecordSetChange| {
        node.change("example.org", vec![change]).await.unwrap().record_sets[0].ttl_s
    };
    let without_ttl = |data: &str| v1::RecordSetChange { ttl_s: 0, ..set("a", "A", &[data]) };
    assert_eq!(ttl(without_ttl("192.0.2.1")).await, 300);
    assert_eq!(ttl(v1::RecordSetChange { exact_ttl_s: Some(0), ..without_ttl("192.0.2.2") }).await, 0);
    assert_eq!(ttl(v1::RecordSetChange { keep_ttl: true, ..without_ttl("192.0.2.3") }).await, 0);
    assert_eq!(
        ttl(without_ttl("192.0.2.4")).await,
        300,
        "ttl_s 0 means the default, as in the first release"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dname_above_names_is_refused() {
    let node = Node::new().await;
    node.create_zone("example.org").await;
    node.change("example.org", vec![set("x.old", "A", &["192.0.2.1"])]).await.unwrap();
    let status =
        node.change("example.org", vec![set("old", "DNAME", &["new.example.net."])]).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    assert!(status.message().contains("would hide the names below it"), "{status:?}");
    node.stop().await;
}
