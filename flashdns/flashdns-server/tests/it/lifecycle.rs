//! The basic zone lifecycle: create, edit, query and delete.

use domain::base::iana::Rcode;
use flashdns_proto::v1;
use tonic::Code;

use crate::{
    dns::{self, Tcp},
    node::{Node, set},
};

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_served_when_rpc_returns() {
    let node = Node::new().await;
    assert_eq!(dns::udp(node.env.dns, "www.example.org", "A").rcode, Rcode::REFUSED);
    let zone = node.create_zone("Example.org").await;
    assert_eq!(zone.name, "example.org.");
    assert!(zone.conditions.iter().any(|condition| condition.r#type == "Served" && condition.ok), "{zone:?}");
    let changes = vec![set("www", "A", &["192.0.2.1", "192.0.2.2"]), set("*.dyn", "TXT", &["\"any\""])];
    let response = node.change("example.org.", changes).await.unwrap();
    assert_eq!(response.serial, zone.serial + 1);
    assert_eq!(node.dig("WWW.example.org", "A"), ["192.0.2.1", "192.0.2.2"]);
    assert_eq!(node.dig("x.dyn.example.org", "TXT"), ["\"any\""]);
    let mut tcp = Tcp::connect(node.env.dns);
    assert_eq!(tcp.query("www.example.org", "A").data, ["192.0.2.1", "192.0.2.2"]);
    assert_eq!(tcp.query("missing.example.org", "A").rcode, Rcode::NXDOMAIN);
    let soa = tcp.query("example.org", "SOA").data.remove(0);
    assert!(soa.contains(&format!(" {} ", response.serial)), "{soa}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deletions_take_effect_when_rpc_returns() {
    let node = Node::new().await;
    node.create_zone("example.org").await;
    for round in 0..20 {
        let address = format!("192.0.2.{round}");
        node.change("example.org", vec![set("www.deep", "A", &[&address])]).await.unwrap();
        assert_eq!(node.dig("www.deep.example.org", "A"), [address]);
        node.change("example.org", vec![set("www.deep", "A", &[])]).await.unwrap();
        // Its empty non-terminal parent is removed too.
        for name in ["www.deep.example.org", "deep.example.org"] {
            assert_eq!(dns::udp(node.env.dns, name, "A").rcode, Rcode::NXDOMAIN);
        }
    }
    let request = v1::DeleteZoneRequest { name: "example.org".to_owned(), ..Default::default() };
    node.zones().delete_zone(node.admin(request)).await.unwrap();
    assert_eq!(dns::udp(node.env.dns, "example.org", "SOA").rcode, Rcode::REFUSED);
    let request = v1::GetZoneRequest { name: "example.org".to_owned() };
    let status = node.zones().get_zone(node.admin(request)).await.unwrap_err();
    assert_eq!(status.code(), Code::NotFound);
    let recreated = node.create_zone("example.org").await;
    assert_eq!(recreated.record_sets, 2, "a recreated zone has only SOA and NS");
    assert_eq!(node.log("example.org").await.len(), 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_paginate_and_reject_foreign_tokens() {
    let node = Node::new().await;
    for name in ["b.example", "a.example", "c.example"] {
        node.create_zone(name).await;
    }
    let request = v1::ListZonesRequest { page_size: 2, ..Default::default() };
    let first = node.zones().list_zones(node.viewer(request)).await.unwrap().into_inner();
    let names =
        |page: &v1::ListZonesResponse| page.zones.iter().map(|zone| zone.name.clone()).collect::<Vec<_>>();
    assert_eq!(names(&first), ["a.example.", "b.example."]);
    let token = first.next_page_token;
    let request = v1::ListZonesRequest { page_size: 2, page_token: token.clone() };
    let second = node.zones().list_zones(node.viewer(request)).await.unwrap().into_inner();
    assert_eq!((names(&second), second.next_page_token.as_str()), (vec!["c.example.".to_owned()], ""));
    let request =
        v1::ListRecordSetsRequest { zone: "a.example".to_owned(), page_token: token, ..Default::default() };
    let status = node.record_sets().list_record_sets(node.viewer(request)).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    for size in [1, 2, 1000] {
        let sets = node.list("a.example", size).await;
        assert_eq!(sets.iter().map(|set| set.r#type.as_str()).collect::<Vec<_>>(), ["SOA", "NS"]);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn create_get_and_update_return_notes() {
    let node = Node::new().await;
    let request = v1::CreateZoneRequest {
        name: "example.org".to_owned(),
        name_servers: vec!["ns1.example.org.example.org.".to_owned()],
        ..Default::default()
    };
    let created = node.zones().create_zone(node.admin(request)).await.unwrap().into_inner();
    let fetched = node.zone("example.org").await;
    let soa = v1::Soa { minimum_s: 7, ..Default::default() };
    let request =
        v1::UpdateZoneRequest { name: "example.org".to_owned(), soa: Some(soa), ..Default::default() };
    let updated = node.zones().update_zone(node.admin(request)).await.unwrap().into_inner();
    let expected = "example.org. NS: ns1.example.org.example.org. has the zone's name twice";
    for zone in [created, fetched, updated] {
        assert!(zone.notes.iter().any(|note| note.starts_with(expected)), "{zone:?}");
    }
    let clean_zone = node.create_zone("example.net").await;
    assert!(clean_zone.notes.is_empty(), "{clean_zone:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn soa_update_keeps_unset_fields() {
    let node = Node::new().await;
    let before = node.create_zone("example.org").await;
    let soa = v1::Soa { minimum_s: 7, primary: "ns9".to_owned(), ..Default::default() };
    let request = v1::UpdateZoneRequest {
        name: "example.org".to_owned(),
        soa: Some(soa),
        expected_version: before.version,
        comment: "shorter".to_owned(),
        ..Default::default()
    };
    let after = node.zones().update_zone(node.admin(request.clone())).await.unwrap().into_inner();
    assert_eq!(after.serial, before.serial + 1);
    let mut expected = before.soa.unwrap();
    let actual = after.soa.unwrap();
    expected.minimum_s = 7;
    expected.primary = "ns9.example.org.".to_owned();
    assert_eq!(actual, expected);
    assert!(node.dig("example.org", "SOA")[0].starts_with("ns9.example.org. "));
    let status = node.zones().update_zone(node.admin(request)).await.unwrap_err();
    assert_eq!(status.code(), Code::Aborted, "the expected version is stale: {status:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_soa_updates_keep_all_fields() {
    let node = Node::new().await;
    node.create_zone("example.org").await;
    let updates = [
        v1::Soa { minimum_s: 7, ..Default::default() },
        v1::Soa { retry_s: 600, ..Default::default() },
        v1::Soa { ttl_s: 900, ..Default::default() },
    ];
    let calls = updates.map(|soa| {
        let name = "example.org".to_owned();
        let request = node.admin(v1::UpdateZoneRequest { name, soa: Some(soa), ..Default::default() });
        let mut zones = node.zones();
        async move { zones.update_zone(request).await }
    });
    futures::future::try_join_all(calls).await.unwrap();
    let soa = node.zone("example.org").await.soa.unwrap();
    assert_eq!((soa.minimum_s, soa.retry_s, soa.ttl_s), (7, 600, 900));
    node.stop().await;
}
