//! Certificate renewal in a running process, and revocation through the roster.

use std::{
    fs,
    time::{Duration, SystemTime},
};

use photon_runtime::{
    Identity, Process, Tls,
    pki::{self, Certified, Issued, Leaf, Validity},
    roster::{Roster, RosterNode},
};
use tokio::time::{sleep, timeout};
use tonic::service::interceptor::InterceptedService;

use crate::{
    cloud::{Client, Cloud, client, endpoint, leaf, with_timeout},
    probe::{Config, LAST, Probe, WHO},
};

const SHORT_LIFETIME: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Writes a new certificate and key for the probe service, and returns the expiry time.
fn certify(cloud: &Cloud, node: &str, lifetime: Duration) -> u64 {
    let leaf = Leaf {
        identity: Identity::new("photon", "probe", node).unwrap(),
        dns_names: Vec::new(),
        addresses: vec!["127.0.0.1".parse().unwrap()],
        validity: Validity::lasting(lifetime),
    };
    let issued = pki::issue(&cloud.ca, &leaf).unwrap();
    cloud.write("own.key", &issued.key_pem);
    cloud.write("own.crt", &issued.cert_pem);
    Certified::of_pem(&issued.cert_pem).unwrap().expires_unix_s
}

async fn until_expired(expires_s: u64) {
    while SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() <= expires_s {
        sleep(POLL_INTERVAL).await;
    }
}

/// Writes a roster that lists the certificates' keys, and returns a configuration that uses it.
fn write_roster(cloud: &Cloud, certificates: &[&Issued]) -> Config {
    let keys = certificates
        .iter()
        .map(|certificate| Certified::of_pem(&certificate.cert_pem).unwrap().key_sha256)
        .collect();
    let node = RosterNode { name: "m1".to_owned(), address: [10, 0, 0, 1].into(), voter: true, keys };
    let temp_file = cloud.write("new", &Roster { machines: vec![node] }.text());
    let file = cloud.dir.path().join("machines.toml");
    fs::rename(temp_file, &file).unwrap();
    let mut config = cloud.config("certificates");
    config.auth.machines_file = Some(file);
    config
}

#[tokio::test]
async fn renewal_applies_to_new_connections_and_keeps_open_ones() {
    let cloud = Cloud::new();
    let expires_s = certify(&cloud, "1", SHORT_LIFETIME);
    let config = cloud.config("renewed");
    // The service's client credentials, obtained before the renewal.
    let credentials = Tls::load(&config.tls, &config.auth, "probe").unwrap().unwrap().client();
    let process = cloud.start("renewed").await;
    let lazy_client = Client(InterceptedService::new(
        endpoint(&process, &credentials).connect_lazy(),
        credentials.bearer(),
    ));
    let connected_client = client(&process, &credentials).await;
    let mut stream = connected_client.stream(LAST).await.unwrap();
    assert_eq!(stream.message().await.unwrap().as_deref(), Some("first"));

    certify(&cloud, "1", 100 * SHORT_LIFETIME);
    until_expired(expires_s).await;
    assert_eq!(lazy_client.call(WHO).await.unwrap(), "service probe/1");
    timeout(POLL_INTERVAL, stream.message()).await.expect_err("the stream should stay open");
    process.stop().await.unwrap();
}

#[tokio::test]
async fn renewal_with_other_identity_is_ignored() {
    let cloud = Cloud::new();
    let expires_s = certify(&cloud, "1", SHORT_LIFETIME);
    let process = cloud.start("another").await;
    certify(&cloud, "2", 100 * SHORT_LIFETIME);
    until_expired(expires_s).await;
    let error = endpoint(&process, &cloud.operator()).connect().await.unwrap_err();
    assert!(format!("{error:?}").contains("Expired"), "{error:?}");
    process.stop().await.unwrap();
}

#[tokio::test]
async fn startup_waits_for_renewal_only_with_roster() {
    let cloud = Cloud::new();
    until_expired(certify(&cloud, "1", Duration::ZERO)).await;
    let error = Process::start::<Probe>(cloud.config("expired")).await.unwrap_err();
    assert!(error.to_string().contains("it has expired"), "{error}");
    let mut startup = Box::pin(Process::start::<Probe>(write_roster(&cloud, &[])));
    timeout(50 * POLL_INTERVAL, &mut startup).await.expect_err("startup should wait for the renewal");
    certify(&cloud, "1", 100 * SHORT_LIFETIME);
    with_timeout("the start", startup).await.unwrap().stop().await.unwrap();
}

#[tokio::test]
async fn roster_changes_apply_to_open_connections() {
    let cloud = Cloud::new();
    let retained_cert = leaf(&cloud.ca, "photon", "flashdns");
    let removed_cert = leaf(&cloud.ca, "photon", "flashdns");
    let added_cert = leaf(&cloud.ca, "photon", "flashdns");
    let process =
        Process::start::<Probe>(write_roster(&cloud, &[&retained_cert, &removed_cert])).await.unwrap();
    let retained_client = client(&process, &cloud.with_certificate(&retained_cert)).await;
    let removed_client = client(&process, &cloud.with_certificate(&removed_cert)).await;
    let mut stream = removed_client.stream(LAST).await.unwrap();
    assert_eq!(stream.message().await.unwrap().as_deref(), Some("first"));

    // A new node connects before the local roster lists it.
    let added_client = client(&process, &cloud.with_certificate(&added_cert)).await;
    write_roster(&cloud, &[&retained_cert, &added_cert]);
    assert_eq!(added_client.call(WHO).await.unwrap(), "service flashdns/1");
    with_timeout("the end of the stream", stream.message()).await.unwrap_err();
    removed_client.call(WHO).await.unwrap_err();

    cloud.write("machines.toml", "no roster");
    removed_client.call(WHO).await.unwrap_err();
    for trusted_client in [retained_client, client(&process, &cloud.operator()).await] {
        trusted_client.call(WHO).await.unwrap();
    }
    process.stop().await.unwrap();
}
