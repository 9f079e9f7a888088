//! Declared calls and dry runs.

use flashdns_proto::v1::{self, record_sets_client::RecordSetsClient};
use photon_records::declarations::{
    Checker, PATH_PREFIX,
    v1::{Call, CheckCallRequest, Declaration, Inquiry, declarations_client::DeclarationsClient},
};
use tonic::{
    Request,
    service::{Interceptor, interceptor::InterceptedService},
    transport::Channel,
};

use crate::node::{Node, set};

fn client(node: &Node) -> DeclarationsClient<InterceptedService<Channel, impl Interceptor + use<>>> {
    let bearer = node.admin(()).metadata().get("authorization").unwrap().clone();
    DeclarationsClient::with_interceptor(node.channel(), move |mut request: Request<()>| {
        request.metadata_mut().insert("authorization", bearer.clone());
        Ok(request)
    })
}

fn change_www(rtype: &str, data: &[&str]) -> v1::ChangeRecordSetsRequest {
    v1::ChangeRecordSetsRequest {
        zone: "example.org".to_owned(),
        changes: vec![set("www", rtype, data)],
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn record_set_keeps_its_declaration_until_deleted() {
    let node = Node::new().await;
    node.create_zone("example.org").await;
    let mut request = node.admin(change_www("A", &["192.0.2.1"]));
    Declaration::new("shop", "www").attach(&mut request);
    let origin = PATH_PREFIX.parse().unwrap();
    RecordSetsClient::with_origin(node.channel(), origin).change_record_sets(request).await.unwrap();

    for (data, is_declared) in [(&["192.0.2.2"][..], true), (&[], false), (&["192.0.2.3"], false)] {
        node.record_sets().change_record_sets(node.admin(change_www("A", data))).await.unwrap();
        let mut resources = client(&node).resources("").await.unwrap();
        resources.retain(|resource| resource.declaration.is_some());
        let ids: Vec<_> = resources.iter().map(|resource| resource.id.as_str()).collect();
        assert_eq!(ids, is_declared.then_some("example.org. www.example.org. A").as_slice());
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_validates_the_records_of_a_future_zone() {
    let node = Node::new().await;
    let mut checker = Checker::open(client(&node)).await.unwrap();
    let mut check = async |call: Call| checker.check(call.into()).await.unwrap().status();
    let change = |rtype, data| {
        Call::new("/photon.flashdns.v1.RecordSets/ChangeRecordSets", &change_www(rtype, &[data]))
    };
    let zone = v1::CreateZoneRequest { name: "example.org".to_owned(), ..Default::default() };

    check(Call::new("/photon.flashdns.v1.Zones/CreateZone", &zone)).await.unwrap();
    check(change("A", "192.0.2.1")).await.unwrap();
    let conflict = check(change("CNAME", "example.com.")).await.unwrap_err();

    assert!(conflict.message().contains("CNAME"), "{conflict}");
    assert_eq!(client(&node).resources("").await.unwrap(), []);
    drop(checker);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn inquiry_lists_hidden_records_and_lost_names() {
    let node = Node::new().await;
    node.create_zone("example.org").await;
    node.record_sets().change_record_sets(node.admin(change_www("A", &["192.0.2.1"]))).await.unwrap();
    let assess = async |call: Call| {
        let mut request = CheckCallRequest::from(call);
        request.inquiry = Some(Inquiry::default());
        let mut checker = Checker::open(client(&node)).await.unwrap();
        let assessment = checker.check(request).await.unwrap().assessment.unwrap();
        let reasons = assessment.interruptions.into_iter().map(|found| found.reason);
        reasons.chain(assessment.outages.into_iter().map(|outage| outage.reference)).collect::<Vec<_>>()
    };
    let create = |name: &str| {
        let zone = v1::CreateZoneRequest { name: name.to_owned(), ..Default::default() };
        Call::new("/photon.flashdns.v1.Zones/CreateZone", &zone)
    };
    let change =
        |rtype, data| Call::new("/photon.flashdns.v1.RecordSets/ChangeRecordSets", &change_www(rtype, data));

    assert_eq!(assess(create("ww.example.org")).await, [""; 0]);
    assert_eq!(
        assess(create("www.example.org")).await,
        ["the new zone hides record sets, such as www.example.org A"]
    );
    assert_eq!(assess(change("A", &[])).await, ["name/www.example.org"]);
    assert_eq!(
        assess(change("NS", &["ns.example.net."])).await,
        [
            "the NS record at www.example.org hides record sets, such as www.example.org A",
            "zone/www.example.org"
        ]
    );
    node.stop().await;
}
