//! A project's quota, and the bounds on its history and imports.

use flashdns_core::{
    Transport,
    message::{Message, Rcode},
};
use futures::FutureExt as _;

use super::*;
use crate::primary::replays::UpdateId;
use crate::{
    metadata::{
        keys,
        records::{Id, TrashRecord},
        settings::TsigKey,
    },
    plan,
};

const ZONE: &str = "a.example";

async fn set_limits(cloud: &Cloud, zones: u64, record_sets: u64, bytes: u64) {
    let message = v1::SetQuotaRequest {
        project: "a".to_owned(),
        zones_max: Some(zones),
        record_sets_max: Some(record_sets),
        bytes_max: Some(bytes),
    };
    cloud.api.set_quota(request(&cloud.admin, message)).await.unwrap();
}

async fn quota(cloud: &Cloud) -> v1::Quota {
    cloud.api.get_quota(request(&cloud.a, v1::GetQuotaRequest::default())).await.unwrap().into_inner()
}

#[tokio::test(flavor = "multi_thread")]
async fn quota_limits_growth_and_matches_a_recount() {
    let cloud = Cloud::start().await;
    let a = &cloud.a;
    set_limits(&cloud, 1, 4, 2_000).await;
    assert_eq!(cloud.import(a, ZONE, "$GENERATE 1-3 h$ TXT x").await, Code::ResourceExhausted);
    assert_eq!(cloud.count(keys::RECORD_SETS).await, 0);
    assert_eq!(cloud.import(a, ZONE, "$GENERATE 1-2 h$ TXT x").await, Code::Ok);
    assert_eq!(cloud.create(a, "second.example").await, Code::ResourceExhausted);
    assert_eq!(cloud.set(a, ZONE, "h3 TXT x").await, Code::ResourceExhausted);
    assert_eq!(cloud.set(a, ZONE, &format!("h1 TXT {}", "x".repeat(2_000))).await, Code::ResourceExhausted);
    assert_eq!(cloud.set(a, ZONE, "h1 TXT longer").await, Code::Ok);

    set_limits(&cloud, 0, 0, 0).await;
    assert_eq!(cloud.set(a, ZONE, "h2 TXT").await, Code::Ok);
    let initial_quota = quota(&cloud).await;
    assert_eq!(cloud.assign(ZONE, "b").await, Code::Ok);
    assert_eq!(quota(&cloud).await, v1::Quota::default());
    assert_eq!(cloud.assign(ZONE, "a").await, Code::Ok);
    let raised_quota =
        v1::Quota { zones_max: 1, record_sets_max: 3, bytes_max: initial_quota.bytes, ..initial_quota };
    assert_eq!(quota(&cloud).await, raised_quota);
    assert_eq!(cloud.delete(a, ZONE).await, Code::Ok);
    assert_eq!(quota(&cloud).await.bytes, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn history_is_bounded_by_count_and_bytes() {
    let cloud = Cloud::start().await;
    let a = &cloud.a;
    assert_eq!(cloud.create(a, ZONE).await, Code::Ok);
    for number in 0..102 {
        assert_eq!(cloud.set(a, ZONE, &format!("h TXT {number}")).await, Code::Ok);
    }
    assert_eq!(cloud.count(keys::DONE).await, 100);
    for number in 0..9 {
        assert_eq!(cloud.set(a, ZONE, &format!("h TXT {number:050000}")).await, Code::Ok);
    }
    let message = v1::ListChangesRequest { zone: ZONE.to_owned(), ..Default::default() };
    let page = cloud.zones().list_changes(request(a, message)).await.unwrap().into_inner();
    assert_eq!(page.changes.len(), 6);
    assert_eq!(page.next_page_token, "");
    assert_eq!(cloud.count(keys::LOG).await, 7, "the changes and their index");
}

#[tokio::test(flavor = "multi_thread")]
async fn imports_are_bounded_without_the_sweeper() {
    let cloud = Cloud::start().await;
    let Cloud { a, b, .. } = &cloud;
    for _ in 0..6 {
        assert_eq!(cloud.import(a, ZONE, "").await, Code::Ok);
    }
    assert_eq!(cloud.count(keys::RECORD_SETS).await, 2);

    let editor = cloud.api.editor.for_member(a.project());
    let not_before_unix_ms = clock::unix_ms() + 600_000;
    let unfinished = TrashRecord { prefixes: Vec::new(), not_before_unix_ms, doomed: false };
    for _ in 0..4 {
        editor.begin_import(ZONE, plan::put(keys::trash(Id::random()), &unfinished).unwrap()).await.unwrap();
    }
    assert_eq!(cloud.import(a, ZONE, "").await, Code::ResourceExhausted);

    let api = cloud.api.admit(a, Action::Write).unwrap();
    let _running = api.acquire_import_permit().await.unwrap();
    let mut waiting = Box::pin(api.acquire_import_permit());
    assert!(waiting.as_mut().now_or_never().is_none());
    assert_eq!(cloud.import(b, "b.example", "").await, Code::Ok);
}

#[tokio::test(flavor = "multi_thread")]
async fn project_gets_a_quarter_of_the_transfers_and_updates() {
    let cloud = Cloud::start().await;
    let Cloud { a, b, primary, .. } = &cloud;
    assert_eq!(cloud.create(a, ZONE).await, Code::Ok);
    assert_eq!(cloud.create(b, "b.example").await, Code::Ok);
    photon_testkit::wait_until("both zones", || primary.directory.all().len() == 2).await;
    let zone_a = primary.directory.get(&Name::parse(ZONE).unwrap()).unwrap();
    let zone_b = primary.directory.get(&Name::parse("b.example").unwrap()).unwrap();
    let message = Message::default();
    let client = std::net::IpAddr::from([192, 0, 2, 1]);

    let mut transfers = Vec::new();
    for zone in [&zone_a, &zone_a, &zone_a, &zone_a, &zone_a, &zone_b] {
        transfers.push(primary.transfer(zone, &message, client, Transport::Tcp).await);
    }
    let started: Vec<bool> = transfers.iter().map(Result::is_ok).collect();
    assert_eq!(started, [true, true, true, true, false, true]);

    let key = TsigKey {
        id: Id::random(),
        name: "unknown.".to_owned(),
        algorithm: String::new(),
        sealed_secret: String::new(),
        transfer: false,
        update: true,
        names: Vec::new(),
        types: Vec::new(),
        ownership: None,
    };
    let _stalled = primary.editor.lock_zone(&zone_a.name()).await;
    let mut updates: Vec<_> = (0..32)
        .map(|_| Box::pin(primary.update(&zone_a, &key, &message, UpdateId::new(&[]), client)))
        .collect();
    assert!(updates.iter_mut().all(|update| update.as_mut().now_or_never().is_none()));
    assert_eq!(
        primary.update(&zone_a, &key, &message, UpdateId::new(&[]), client).now_or_never(),
        Some(Rcode::ServFail)
    );
    assert_ne!(
        primary.update(&zone_b, &key, &message, UpdateId::new(&[]), client).now_or_never(),
        Some(Rcode::ServFail)
    );
}
