//! Ownership of names: grants, first use, host names and conflicts.

use std::collections::BTreeMap;

use flashdns_proto::v1::host_names_server::HostNames as _;

use super::*;
use crate::conflicts::ConflictMonitor;

const DENIED: Code = Code::PermissionDenied;

async fn claim(cloud: &Cloud, member: &Principal, name: &str) -> Code {
    let message = v1::ProjectHostNames { project_id: id(member).to_owned(), names: vec![name.to_owned()] };
    assert_eq!(code(cloud.api.claim_host_names(request(member, message.clone())).await), DENIED);
    code(cloud.api.claim_host_names(request(&cloud.admin, message)).await)
}

#[tokio::test(flavor = "multi_thread")]
async fn zones_and_challenges_cannot_take_foreign_names() {
    let cloud = Cloud::start().await;
    let Cloud { admin, a, b, .. } = &cloud;
    for suffix in ["a.ops.example", "a.granted.example"] {
        cloud.grants.grant_domain(suffix, "a").await.unwrap();
    }
    for (caller, zone, expected) in [
        (admin, "ops.example", Code::Ok),
        (admin, "kept.a.ops.example", Code::Ok),
        (a, "www.ops.example", DENIED),
        (a, "www.kept.a.ops.example", DENIED),
        (a, "www.a.ops.example", Code::Ok),
        (b, "A.Granted.Example.", DENIED),
        (b, "granted.example", DENIED),
        (a, "eu.shop.example", Code::Ok),
        (b, "shop.example", DENIED),
        (b, "_acme-challenge.eu.shop.example", DENIED),
        (b, "hop.example", Code::Ok),
        (a, "shop.example", Code::Ok),
        (b, "test", DENIED),
        (b, "s3.internal", DENIED),
        (b, "2.0.192.in-addr.arpa", DENIED),
    ] {
        if expected == DENIED {
            assert_eq!(cloud.import(caller, zone, "").await, DENIED, "{zone}");
        }
        assert_eq!(cloud.create(caller, zone).await, expected, "{zone}");
    }
    for (name, expected) in [
        ("*.shop.example", Code::Ok),
        ("*.a.ops.example", Code::Ok),
        ("*.kept.a.ops.example", DENIED),
        ("*.ops.example", DENIED),
        ("hop.example", DENIED),
        ("*.a.granted.example", Code::NotFound),
    ] {
        let message = v1::CheckAcmeDomainRequest { project_id: id(a).to_owned(), name: name.to_owned() };
        assert_eq!(code(cloud.api.check_acme_domain(request(admin, message)).await), expected, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_cannot_answer_for_a_foreign_grant() {
    let cloud = Cloud::start().await;
    let Cloud { a, b, .. } = &cloud;
    assert_eq!(cloud.import(a, "a.example", "b.eu A 192.0.2.1").await, Code::Ok);
    cloud.grants.grant_domain("b.eu.a.example", "b").await.unwrap();
    for record in
        ["B.eu A 192.0.2.2", "_acme-challenge.b.eu TXT x", "* A 192.0.2.1", "eu NS ns1", "eu DNAME x.test."]
    {
        assert_eq!(cloud.import(a, "a.example", record).await, DENIED, "{record}");
    }
    assert_eq!(cloud.set(a, "a.example", "b.eu A 192.0.2.2").await, DENIED);
    assert_eq!(cloud.set(a, "a.example", "b.eu A").await, Code::Ok);
    assert_eq!(cloud.create(b, "b.eu.a.example").await, Code::Ok);
    assert_eq!(cloud.set(a, "a.example", "* A 192.0.2.1").await, Code::Ok);
    assert_eq!(cloud.assign("b.eu.a.example", "a").await, DENIED);
}

#[tokio::test(flavor = "multi_thread")]
async fn host_names_and_zones_exclude_each_other() {
    let cloud = Cloud::start().await;
    let Cloud { a, b, .. } = &cloud;
    for number in 0..10 {
        let zone = format!("race{number}.example");
        let host = format!("www.{zone}");
        let codes = tokio::join!(claim(&cloud, a, &host), cloud.create(b, &zone));
        assert!(matches!(codes, (Code::Ok, DENIED) | (DENIED, Code::Ok)), "{codes:?}");
    }
    assert_eq!(claim(&cloud, a, "*.a.example").await, Code::Ok);
    let editor = &cloud.api.editor;
    editor.set_hosts(BTreeMap::new(), clock::unix_s()).await.unwrap();
    assert_eq!(cloud.create(b, "www.a.example").await, DENIED);

    let in_use = BTreeMap::from([(id(a).to_owned(), ["old.example".to_owned()].into())]);
    editor.set_hosts(in_use, clock::unix_s() + 600).await.unwrap();
    assert_eq!(cloud.create(b, "_acme-challenge.old.example").await, DENIED);
    assert_eq!(cloud.create(a, "old.example").await, Code::Ok);
    assert_eq!(cloud.create(b, "www.a.example").await, Code::Ok);
    assert_eq!(claim(&cloud, a, "*.a.example").await, DENIED);
    assert_eq!(claim(&cloud, a, "x.WWW.a.example.").await, DENIED);
}

#[tokio::test(flavor = "multi_thread")]
async fn conflicts_are_reported_with_their_commands() {
    let cloud = Cloud::start().await;
    let Cloud { admin, a, b, .. } = &cloud;
    for (caller, zone) in
        [(b, "a.example"), (b, "x&y.ops.example"), (admin, "ops.example"), (admin, "b.example")]
    {
        assert_eq!(cloud.create(caller, zone).await, Code::Ok);
    }
    cloud.grants.grant_domain("a.example", "a").await.unwrap();
    assert_eq!(claim(&cloud, a, "www.b.example").await, Code::Ok);
    assert_eq!(cloud.assign("b.example", "b").await, Code::Ok);
    photon_testkit::wait_until("the assignment", || cloud.primary.directory.all().len() == 3).await;

    let monitor = ConflictMonitor { primary: cloud.primary.clone(), projects: cloud.api.projects.clone() };
    let conflicts = monitor.inspect(&cloud.grants.domains().await.unwrap()).await.unwrap();

    let commands: Vec<_> = conflicts.into_iter().map(|conflict| conflict.fix.to_string()).collect();
    let expected = [
        "photon dns domain grant www.b.example a",
        "photon dns zone assign a.example a",
        "photon dns zone unassign 'x&y.ops.example'",
    ];
    assert_eq!(commands, expected);
}
