//! Every RPC requires authentication.

use photon_runtime::{ClientTls, Token, pki, rpc_paths};
use tonic::Code;

use crate::{
    cloud::{Client, Cloud, client, endpoint, leaf},
    probe::{COUNT, LAST, WAIT, WHO},
};

/// Every RPC of the process: the probe's, and those that the runtime adds.
fn every_rpc() -> Vec<&'static str> {
    let built_in = [tonic_health::pb::FILE_DESCRIPTOR_SET, tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET];
    let built_in =
        built_in.into_iter().flat_map(|set| rpc_paths(set).unwrap()).map(|rpc| &*rpc.path().leak());
    built_in.chain([WHO, WAIT, COUNT, LAST, "/photon.test.Probe/None", "/nothing"]).collect()
}

async fn codes(client: &Client) -> Vec<Code> {
    let mut codes = Vec::new();
    for path in every_rpc() {
        codes.push(client.call(path).await.unwrap_err().code());
    }
    codes
}

#[tokio::test]
async fn every_rpc_without_credentials_is_unauthenticated() {
    let cloud = Cloud::new();
    let process = cloud.start("anonymous").await;
    let anonymous = client(&process, &cloud.anonymous()).await;
    assert_eq!(codes(&anonymous).await, vec![Code::Unauthenticated; every_rpc().len()]);
    assert_eq!(every_rpc().len(), 9);
    process.stop().await.unwrap();
}

#[tokio::test]
async fn wrong_token_is_rejected_despite_valid_certificate() {
    let cloud = Cloud::new();
    let process = cloud.start("wrong-token").await;
    let valid_certificate = cloud.with_certificate(&leaf(&cloud.ca, "photon", "flashdns"));
    for base in [cloud.anonymous(), valid_certificate] {
        let caller = client(&process, &ClientTls { token: Some(Token::generate()), ..base }).await;
        assert_eq!(codes(&caller).await, vec![Code::Unauthenticated; every_rpc().len()]);
    }
    process.stop().await.unwrap();
}

#[tokio::test]
async fn principal_comes_from_token_or_else_certificate() {
    let cloud = Cloud::new();
    let process = cloud.start("known").await;
    let service = cloud.with_certificate(&leaf(&cloud.ca, "photon", "flashdns"));
    let both = ClientTls { token: Some(cloud.token.clone()), ..service.clone() };
    for (credentials, expected) in
        [(cloud.operator(), "admin ada"), (service, "service flashdns/1"), (both, "admin ada")]
    {
        let client = client(&process, &credentials).await;
        assert_eq!(client.call(WHO).await.unwrap(), expected);
    }
    process.stop().await.unwrap();
}

#[tokio::test]
async fn certificate_from_other_cluster_is_unauthenticated() {
    let cloud = Cloud::new();
    let process = cloud.start("other-cluster").await;
    let other = client(&process, &cloud.with_certificate(&leaf(&cloud.ca, "proton", "flashdns"))).await;
    let error = other.call(WHO).await.unwrap_err();
    assert_eq!(error.code(), Code::Unauthenticated);
    expect_test::expect![
        "the certificate has no valid identity: its identity spiffe://proton/flashdns/1 does not belong to cluster photon"
    ]
    .assert_eq(error.message());
    process.stop().await.unwrap();
}

#[tokio::test]
async fn certificate_from_other_ca_fails_handshake() {
    let cloud = Cloud::new();
    let process = cloud.start("other-ca").await;
    let other_ca = pki::create_ca("photon", pki::Validity::days(1).unwrap()).unwrap();
    let credentials = cloud.with_certificate(&leaf(&other_ca, "photon", "flashdns"));
    // In TLS 1.3, the client finishes its handshake before the server verifies its certificate.
    if let Ok(channel) = endpoint(&process, &credentials).connect().await {
        let client =
            Client(tonic::service::interceptor::InterceptedService::new(channel, credentials.bearer()));
        assert_eq!(client.call(WHO).await.unwrap_err().code(), Code::Unknown);
    }
    process.stop().await.unwrap();
}

#[tokio::test]
async fn unknown_rpc_is_unimplemented_after_authentication() {
    let cloud = Cloud::new();
    let process = cloud.start("unknown-rpc").await;
    let operator = client(&process, &cloud.operator()).await;
    let error = operator.call("/photon.test.Probe/None").await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::Unimplemented, "unknown RPC /photon.test.Probe/None"));
    process.stop().await.unwrap();
}
