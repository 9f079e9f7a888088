//! Starts LightningSTOR and creates the workload's bucket. With a clustered store, two processes share the
//! metadata, so clients can write through one and read through the other.

use std::{collections::HashMap, path::Path, process::Command};

use anyhow::{Context as _, Result};
use serde_json::json;

use super::{
    super::{
        backend::MetadataBackend,
        program::{Program, address, start_processes},
        schemas::ServiceSchema,
    },
    BUCKET, Bucket,
};
use crate::{
    cloud::binary,
    process::output,
    s3::{Key, S3Request},
};

/// Each process's API port. Its admin port is one higher, and its S3 port two higher.
const PORTS: &[u16] = &[7_700, 7_710];

/// Starts the processes and creates the bucket.
pub(in super::super) async fn start(
    metadata: &MetadataBackend,
    schema: ServiceSchema,
    dir: &Path,
) -> Result<(Vec<Program>, Bucket)> {
    let pki = metadata.plan.pki();
    photon(dir, &["pki", "sealing-key", "--dir", &pki.display().to_string(), "--name", "first"])?;
    let settings = |port: u16| {
        vec![
            ("sealing_keys_file", json!(pki.join("sealing.toml"))),
            ("s3", json!({ "listen": address(port + 2), "tls": "off" })),
        ]
    };
    let programs = start_processes(metadata, schema, PORTS, dir, settings).await?;
    let key = create_access_key(metadata, dir)?;
    key.send_once(key.connect().await?, &S3Request::new("PUT", BUCKET)).await?.expect_status(200)?;
    let ports = PORTS.iter().take(programs.len());
    let servers = ports.map(|port| key.with_endpoint(format!("http://{}", address(port + 2)))).collect();
    Ok((programs, Bucket { servers, etags: HashMap::new() }))
}

/// Creates an access key with the CLI.
fn create_access_key(metadata: &MetadataBackend, dir: &Path) -> Result<Key> {
    let url = format!("https://{}", address(PORTS[0]));
    let file = |name: &str| metadata.plan.pki().join(name).display().to_string();
    let ca = file("ca.crt");
    let token = file("admin.token");
    let operator = ["--lightningstor-endpoint", &url, "--ca", &ca, "--token-file", &token];
    photon(dir, &[&["context", "set", "matrix"], &operator[..]].concat())?;
    let json = photon(dir, &["--output", "json", "storage", "key", "create"])?;
    serde_json::from_str(&json).with_context(|| format!("photon printed no key: {json}"))
}

/// Runs `photon` with a context file private to this run.
fn photon(dir: &Path, args: &[&str]) -> Result<String> {
    let mut photon = Command::new(binary("photon")?);
    output(photon.env("PHOTON_CONFIG", dir.join("contexts.toml")).args(args))
}
