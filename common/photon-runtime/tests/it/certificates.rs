//! Certificates change under a process that runs, and count only while the roster names their keys.

use std::{
    fs,
    time::{Duration, SystemTime},
};

use photon_runtime::{
    Identity, Process, Tls,
    pki::{self, Certified, Issued, Leaf, Validity},
    roster::{Listed, Roster},
};
use tokio::time::{sleep, timeout};
use tonic::service::interceptor::InterceptedService;

use crate::{
    cloud::{Client, Cloud, client, endpoint, leaf, soon},
    probe::{Config, LAST, Probe, WHO},
};

const SHORT: Duration = Duration::from_secs(4);
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Gives the probe a certificate with a new key; returns when it expires.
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
        sleep(LOOK_EVERY).await;
    }
}

/// A configuration whose roster names the keys of these certificates.
fn naming(cloud: &Cloud, certificates: &[&Issued]) -> Config {
    let keys = certificates.iter().map(|it| Certified::of_pem(&it.cert_pem).unwrap().key_sha256).collect();
    let machine = Listed { name: "m1".to_owned(), address: [10, 0, 0, 1].into(), voter: true, keys };
    let (new, file) = (
        cloud.write("new", &Roster { machines: vec![machine] }.text()),
        cloud.folder.path().join("machines.toml"),
    );
    fs::rename(new, &file).unwrap();
    let mut config = cloud.config("certificates");
    config.auth.machines_file = Some(file);
    config
}

#[tokio::test]
async fn renewed_certificate_is_shown_at_both_ends_of_new_connections_and_old_ones_stay() {
    let cloud = Cloud::new();
    let expires_s = certify(&cloud, "1", SHORT);
    let config = cloud.config("renewed");
    // What a service would call others with. It was given out before the renewal.
    let own = Tls::load(&config.tls, &config.auth, "probe").unwrap().unwrap().client();
    let process = cloud.start("renewed").await;
    let later = Client(InterceptedService::new(endpoint(&process, &own).connect_lazy(), own.bearer()));
    let open = client(&process, &own).await;
    let mut stream = open.stream(LAST).await.unwrap();
    assert_eq!(stream.message().await.unwrap().as_deref(), Some("first"));

    certify(&cloud, "1", 100 * SHORT);
    until_expired(expires_s).await;
    assert_eq!(later.call(WHO).await.unwrap(), "service probe/1");
    timeout(LOOK_EVERY, stream.message()).await.expect_err("the stream has ended");
    process.stop().await.unwrap();
}

#[tokio::test]
async fn certificate_of_another_process_is_not_taken() {
    let cloud = Cloud::new();
    let expires_s = certify(&cloud, "1", SHORT);
    let process = cloud.start("another").await;
    certify(&cloud, "2", 100 * SHORT);
    until_expired(expires_s).await;
    let refused = endpoint(&process, &cloud.operator()).connect().await.unwrap_err();
    assert!(format!("{refused:?}").contains("Expired"), "{refused:?}");
    process.stop().await.unwrap();
}

#[tokio::test]
async fn process_waits_for_a_certificate_that_the_cloud_renews_and_for_no_other() {
    let cloud = Cloud::new();
    until_expired(certify(&cloud, "1", Duration::ZERO)).await;
    let refused = Process::start::<Probe>(cloud.config("expired")).await.unwrap_err();
    assert!(refused.to_string().contains("it has expired"), "{refused}");
    let mut starting = Box::pin(Process::start::<Probe>(naming(&cloud, &[])));
    timeout(50 * LOOK_EVERY, &mut starting).await.expect_err("it has not waited");
    certify(&cloud, "1", 100 * SHORT);
    soon("the start", starting).await.unwrap().stop().await.unwrap();
}

#[tokio::test]
async fn certificate_counts_while_the_roster_names_its_key_also_on_connections_that_are_open() {
    let cloud = Cloud::new();
    let [stays, goes, comes] = ["flashdns"; 3].map(|service| leaf(&cloud.ca, "photon", service));
    let process = Process::start::<Probe>(naming(&cloud, &[&stays, &goes])).await.unwrap();
    let (staying, going) =
        (client(&process, &cloud.holder(&stays)).await, client(&process, &cloud.holder(&goes)).await);
    let mut stream = going.stream(LAST).await.unwrap();
    assert_eq!(stream.message().await.unwrap().as_deref(), Some("first"));

    // A new machine calls before this one has heard of it.
    let coming = client(&process, &cloud.holder(&comes)).await;
    naming(&cloud, &[&stays, &comes]);
    assert_eq!(coming.call(WHO).await.unwrap(), "service flashdns/1");
    soon("the end of the stream", stream.message()).await.unwrap_err();
    going.call(WHO).await.unwrap_err();

    cloud.write("machines.toml", "no roster");
    going.call(WHO).await.unwrap_err();
    for known in [staying, client(&process, &cloud.operator()).await] {
        known.call(WHO).await.unwrap();
    }
    process.stop().await.unwrap();
}
