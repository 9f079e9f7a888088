//! A failed startup gives one actionable message and releases its resources.

use std::net::TcpListener;

use photon_runtime::{Process, ServeArgs, StartError, run_with};

use crate::{
    cloud::{Cloud, leaf},
    probe::{Config, Probe},
};

async fn start_error(config: Config) -> StartError {
    Process::start::<Probe>(config).await.unwrap_err()
}

#[tokio::test]
async fn bind_error_names_config_key() {
    let cloud = Cloud::new();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let mut config = cloud.config("taken");
    config.server.listen = address;
    let error = start_error(config).await;
    let expected = format!("server.listen: cannot listen on {address}: Address already in use (os error 98)");
    assert_eq!(error.to_string(), expected);
    assert!(!error.is_config());
}

#[tokio::test]
async fn port_is_free_again_after_the_service_failed_to_start() {
    let cloud = Cloud::new();
    let mut config = cloud.config("failing");
    // A socket that does not listen keeps other tests off the port, but lets the service bind it.
    let reservation = tokio::net::TcpSocket::new_v4().unwrap();
    reservation.set_reuseaddr(true).unwrap();
    reservation.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    config.server.listen = reservation.local_addr().unwrap();
    config.probe.fail = true;
    assert_eq!(start_error(config.clone()).await.to_string(), "the disk is on fire");
    config.probe.fail = false;
    Process::start::<Probe>(config).await.unwrap().stop().await.unwrap();
}

#[tokio::test]
async fn invalid_certificate_error_names_file_and_reason() {
    let cloud = Cloud::new();
    let other_ca =
        photon_runtime::pki::create_ca("photon", photon_runtime::pki::Validity::days(1).unwrap()).unwrap();
    let other_issuer = leaf(&other_ca, "photon", "probe");
    let other_service = leaf(&cloud.ca, "photon", "flaredb");
    let other_cluster = leaf(&cloud.ca, "proton", "probe");
    let mut messages = String::new();
    for (cert, key) in [
        ("nonsense", "nonsense"),
        (&other_issuer.cert_pem, &other_issuer.key_pem),
        (&other_service.cert_pem, &other_service.key_pem),
        (&other_cluster.cert_pem, &other_cluster.key_pem),
        (&leaf(&cloud.ca, "photon", "probe").cert_pem, &other_service.key_pem),
    ] {
        cloud.write("own.crt", cert);
        cloud.write("own.key", key);
        let error = start_error(cloud.config("certificates")).await;
        assert!(error.is_config(), "{error}");
        messages += &format!("{error}\n").replace(&cloud.dir.path().display().to_string(), "/pki");
    }
    expect_test::expect![[r#"
        tls.cert: /pki/own.crt: found no certificate, expected PEM with BEGIN CERTIFICATE
        tls.cert: /pki/own.crt: it is not signed by the CA in tls.ca
        tls.cert: /pki/own.crt: it is spiffe://photon/flaredb/1, expected a certificate of service probe
        tls.cert: /pki/own.crt: its identity spiffe://proton/probe/1 does not belong to cluster photon
        tls.key: /pki/own.key: it is not the key of the certificate in tls.cert
    "#]]
    .assert_eq(&messages);
}

#[test]
fn check_config_exits_with_0_or_64() {
    let cloud = Cloud::new();
    let file = cloud.write("good.toml", &toml::to_string(&cloud.config("exit")).unwrap());
    let check_config = |set: &[&str]| {
        let set = set.iter().map(|&setting| setting.to_owned()).collect();
        let args = ServeArgs { config: Some(file.clone()), set, check_config: true, ..ServeArgs::default() };
        format!("{:?}", run_with::<Probe>(args))
    };
    assert_eq!(check_config(&[]), "ExitCode(unix_exit_status(0))");
    assert_eq!(check_config(&["probe.workers=65"]), "ExitCode(unix_exit_status(64))");
    assert_eq!(check_config(&["tls.cert=/nowhere"]), "ExitCode(unix_exit_status(64))");
}
