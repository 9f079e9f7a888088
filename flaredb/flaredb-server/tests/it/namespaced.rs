//! The client that is bound to a namespace, and its example.

#[path = "../../../flaredb-client/examples/namespaced.rs"]
#[expect(dead_code, reason = "the test replaces the example's `main`")]
mod example;

use flaredb_client::calculate_successor;
use flaredb_proto::{limits::VALUE_BYTES_MAX, v1::NamespaceMode};
use tonic::Code;

use crate::cloud::{Cloud, create_namespace};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn example_runs_twice() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let ca_file = cloud.write("example.crt", &cloud.ca.cert_pem);
    let token_file = cloud.write("example.token", cloud.admin_token());
    let args = [node.endpoint.clone(), ca_file.display().to_string(), token_file.display().to_string()];
    let expected = "/example/greeting = hello\n\
                    deleted with a wrong version: false\n\
                    deleted with its version: true\n\
                    after raw_delete: None\n";

    for _ in 0..2 {
        let mut output = Vec::new();
        example::run(&args, &mut output).await.unwrap();
        assert_eq!(String::from_utf8(output).unwrap(), expected);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cas_scan_pages_through_a_prefix() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let mut client = cloud.client([&node]).namespace("");
    for key in ["a", "b/1", "b/2", "b/3", "c"] {
        client.cas_put(key.into(), b"value".to_vec(), 0).await.unwrap();
    }
    let record = |key: &str, version| (key.into(), b"value".to_vec(), version);
    let end = calculate_successor(b"b/");

    let (first, next_key) = client.cas_scan(b"b/".to_vec(), end.clone(), 2).await.unwrap();
    let second = client.cas_scan(next_key.unwrap(), end, 2).await.unwrap();

    assert_eq!(first, [record("b/1", 2), record("b/2", 3)]);
    assert_eq!(second, (vec![record("b/3", 4)], None));
    assert_eq!(client.cas_scan(Vec::new(), Vec::new(), 0).await.unwrap().0.len(), 5);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bound_client_works_in_both_modes() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let client = cloud.client([&node]);
    create_namespace(&client, "cache", NamespaceMode::Eventual).await;
    let mut strong = client.namespace("");
    let mut eventual = client.namespace("cache");
    let key = || b"k".to_vec();

    assert_eq!(strong.cas_put(key(), vec![1], 0).await.unwrap(), Some(1));
    assert_eq!(strong.cas_put(key(), vec![2], 0).await.unwrap(), None);
    assert_eq!(strong.cas_get(key()).await.unwrap(), Some((1, vec![1])));
    eventual.raw_delete(key()).await.unwrap();
    eventual.raw_put(key(), vec![3]).await.unwrap();
    assert_eq!(eventual.raw_get(key()).await.unwrap(), Some(vec![3]));

    // Scanning these records takes two pages.
    let records = [0, 1, u8::MAX].map(|suffix| (vec![b'j', suffix], vec![suffix; VALUE_BYTES_MAX]));
    for (key, value) in records.clone() {
        strong.cas_put(key.clone(), value.clone(), 0).await.unwrap();
        eventual.raw_put(key, value).await.unwrap();
    }
    assert!(strong.scan_prefix(b"j".to_vec()).await.unwrap() == records);
    assert!(eventual.scan_prefix(b"j".to_vec()).await.unwrap() == records);

    assert_eq!(strong.cas_delete(key(), 0).await.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(strong.raw_delete(key()).await.unwrap_err().code(), Code::FailedPrecondition);
    assert_eq!(client.namespace("missing").scan_prefix(key()).await.unwrap_err().code(), Code::NotFound);
    assert!(strong.cas_delete(key(), 1).await.unwrap());
    assert!(!strong.cas_delete(key(), 1).await.unwrap());
    assert_eq!(strong.cas_get(key()).await.unwrap(), None);
    node.stop().await;
}
