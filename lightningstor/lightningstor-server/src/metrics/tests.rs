//! Tests the metrics of a running process.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use metadata_store::MetadataConfig;
use photon_runtime::{AuthConfig, Process, Role, Token, add_sealing_key, auth::add_token};
use photon_testkit::monitoring;
use tempfile::TempDir;
use tokio::time::timeout;

use crate::{Config, LightningStor, S3Config, test_cluster::wait_for};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Configures a process that stores everything in `dir` and serves S3 at `s3`.
fn config(dir: &TempDir, s3: SocketAddr) -> Config {
    let path = |name: &str| dir.path().join(name);
    let tokens = add_token("", "ada", &Token::generate(), Role::Admin).unwrap();
    fs::write(path("tokens.toml"), tokens).unwrap();
    fs::write(path("sealing.toml"), add_sealing_key("", "tests").unwrap()).unwrap();
    Config {
        auth: AuthConfig { tokens_file: Some(path("tokens.toml")), ..AuthConfig::default() },
        metadata: MetadataConfig { data_dir: Some(path("metadata")), ..MetadataConfig::default() },
        s3: S3Config { listen: s3, ..S3Config::default() },
        data_dir: path("data"),
        sealing_keys_file: path("sealing.toml"),
        ..Config::default()
    }
}

fn list_buckets_unsigned(s3: SocketAddr) -> String {
    let mut stream = TcpStream::connect(s3).unwrap();
    write!(stream, "GET / HTTP/1.1\r\nhost: {s3}\r\nconnection: close\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_match_dashboard_and_count_requests() {
    let dir = TempDir::new().unwrap();
    // The listener is dropped immediately, which frees the port.
    let s3 = photon_testkit::free_address();
    let process = Box::pin(Process::start::<LightningStor>(config(&dir, s3))).await.unwrap();
    let mut readiness = process.health().watch();
    let ready = readiness.wait_for(|readiness| readiness.is_ready());
    drop(timeout(TIMEOUT, ready).await.unwrap().unwrap());
    let response = list_buckets_unsigned(s3);
    assert!(response.starts_with("HTTP/1.1 403 "), "{response}");
    for line in [
        "lightningstor_s3_requests_total{operation=\"ListBuckets\",status=\"4xx\"} 1\n",
        "lightningstor_s3_request_seconds_count{operation=\"ListBuckets\"} 1\n",
        "lightningstor_disks{state=\"answering\"} 1\n",
    ] {
        // The disk appears shortly after the process is ready.
        wait_for(line, || monitoring::scrape(process.admin_address()).contains(line)).await;
    }
    monitoring::check("lightningstor", process.admin_address());
    process.stop().await.unwrap();
}
