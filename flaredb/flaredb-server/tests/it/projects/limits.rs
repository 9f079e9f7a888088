//! A project's budget bounds its watches, connections, rate and history.

use std::time::{Duration, Instant};

use flaredb_proto::v1::{
    Compare, GetRequest, NamespaceMode, ScanRequest, WatchRequest, kv_cas_client::KvCasClient,
};
use futures::future::join_all;
use photon_projects::Grant;
use tonic::Code;

use super::{Fixture, SIZE, code, put};
use crate::cloud::{create_namespace, wait_for};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_connections_and_batches_are_limited() {
    let fixture = Fixture::start(1).await;
    let shop = fixture.tenant("shop").await;
    fixture.limit("shop", |budget| budget.watches_max = Some(1)).await.unwrap();
    fixture.limit("shop", |budget| budget.connections_max = Some(1)).await.unwrap();
    let blog = fixture.tenant("blog").await;
    let watch = || WatchRequest { namespace: "notes".to_owned(), ..WatchRequest::default() };
    let get = || GetRequest { namespace: "notes".to_owned(), key: "k".into() };
    let mut first = KvCasClient::new(fixture.connect(0, &shop.token).await);
    let mut second = KvCasClient::new(fixture.connect(0, &shop.token).await);

    let open = wait_for("earlier connections close", async || first.clone().watch(watch()).await.ok()).await;
    assert!(first.watch(watch()).await.unwrap_err().message().contains("watches of this project"));
    assert!(second.get(get()).await.unwrap_err().message().contains("limit of connections"));
    drop(blog.client.watch("notes", "", 0).await.unwrap());
    drop((open, first));
    wait_for("both are released", async || second.clone().watch(watch()).await.ok()).await;

    for (compares, expected) in [(127, Code::Ok), (128, Code::InvalidArgument)] {
        let mut batch = put("notes", "k", 1);
        batch.compares = vec![Compare { key: "absent".into(), ..Compare::default() }; compares];
        assert_eq!(code(blog.client.commit(batch).await), expected);
    }
    fixture.stop().await;
}

/// One of the two nodes forwards its writes and compactions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_stays_within_the_namespace_size() {
    let fixture = Fixture::start(2).await;
    let shop = fixture.tenant("shop").await;
    for node in 0..2 {
        let mut client = KvCasClient::new(fixture.connect(node, &shop.token).await);
        for _ in 0..16 {
            client.commit(put("notes", "k", 8 << 10)).await.unwrap();
        }
        let history_bytes = shop.client.projects().get("", "notes").await.unwrap().history_bytes;
        assert!((SIZE / 2..SIZE + (9 << 10)).contains(&history_bytes), "{history_bytes}");
    }
    assert_eq!(code(shop.client.watch("notes", "", 1).await), Code::OutOfRange);
    assert_eq!(fixture.operator.namespaces().describe("photon").await.unwrap().oldest_revision, 1);
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_of_a_large_record_fail_no_request() {
    let fixture = Fixture::start(1).await;
    let shop = fixture.tenant("shop").await;
    fixture.limit("shop", |budget| budget.units_per_second = Some(100)).await.unwrap();
    let token = fixture.token("app", Grant::Editor { project: shop.id }).await;
    let mut client = KvCasClient::new(fixture.connect(0, &token).await);
    let mut watches = Vec::new();
    for _ in 0..30 {
        let request = WatchRequest { namespace: "notes".to_owned(), ..WatchRequest::default() };
        watches.push(client.watch(request).await.unwrap().into_inner());
    }
    // The events of all watches cost more than the 2 s for which a request may wait.
    client.commit(put("notes", "k", 40 << 10)).await.unwrap();

    let deliveries =
        join_all(watches.iter_mut().map(
            async |watch| {
                while watch.message().await.unwrap().unwrap().events.is_empty() {}
            },
        ));
    let request = GetRequest { namespace: "notes".to_owned(), key: "other".into() };
    let mut pace = tokio::time::interval(Duration::from_millis(100));
    let reads = async {
        loop {
            pace.tick().await;
            client.get(request.clone()).await.unwrap();
        }
    };

    tokio::select! {
        _ = deliveries => {}
        () = reads => {}
    }
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn saturating_project_is_paced_while_others_proceed() {
    let fixture = Fixture::start(1).await;
    let shop = fixture.tenant("shop").await;
    let blog = fixture.tenant("blog").await;
    create_namespace(&fixture.operator, "flashdns", NamespaceMode::Strong).await;
    shop.client.commit(put("notes", "k", 40 << 10)).await.unwrap();
    fixture.limit("shop", |budget| budget.units_per_second = Some(100)).await.unwrap();
    let token = fixture.token("load", Grant::Editor { project: shop.id }).await;
    let client = KvCasClient::new(fixture.connect(0, &token).await);
    let mut service = KvCasClient::new(fixture.nodes[0].caller(&fixture.cloud.service("flashdns")).await);
    // Each request costs more than 10 units.
    let send = async |number: u32| match number % 2 {
        0 => client.clone().commit(put("notes", "k", 40 << 10)).await.err(),
        _ => client
            .clone()
            .scan(ScanRequest { namespace: "notes".to_owned(), ..Default::default() })
            .await
            .err(),
    };
    let others = async {
        for _ in 0..10 {
            service.commit(put("flashdns", "k", 1)).await.unwrap();
            blog.client.commit(put("notes", "k", 1)).await.unwrap();
        }
    };
    let started_at = Instant::now();

    let (errors, ()) = tokio::join!(join_all((0..200).map(&send)), others);

    let served = errors.iter().filter(|error| error.is_none()).count();
    let served_max = (started_at.elapsed() + Duration::from_secs(1)).as_millis() / 100;
    assert!((1..=served_max).contains(&(served as u128)), "{served} of at most {served_max}");
    assert!(errors.iter().flatten().all(|status| status.code() == Code::ResourceExhausted));
    fixture.stop().await;
}
