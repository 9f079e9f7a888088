//! LightningSTOR's processes, with their records at home and a bucket for the clients. Two of them share what is kept in a
//! cluster, so that clients read at one what they have written at the other.

use std::{collections::HashMap, path::Path, process::Command};

use anyhow::{Context as _, Result};
use serde_json::json;

use super::{
    super::{
        backend::Home,
        forms::Form,
        program::{Program, address, serving},
    },
    BUCKET, Bucket,
};
use crate::{
    cloud::binary,
    process::output,
    s3::{Asked, Key},
};

/// Where the processes answer: the control API, `/readyz` one above it, and S3 two above it.
const PORTS: &[u16] = &[7_700, 7_710];

/// Starts them, and makes the bucket.
///
/// # Errors
/// When one is not built, or is not ready in time; with its last words.
pub(in super::super) async fn start(
    home: &Home,
    form: Form,
    folder: &Path,
) -> Result<(Vec<Program>, Bucket)> {
    let pki = home.plan.pki();
    photon(folder, &["pki", "sealing-key", "--dir", &pki.display().to_string(), "--name", "first"])?;
    let own = |port: u16| {
        vec![
            ("sealing_keys_file", json!(pki.join("sealing.toml"))),
            ("s3", json!({ "listen": address(port + 2), "tls": "off" })),
        ]
    };
    let programs = serving(home, form, PORTS, folder, own).await?;
    let key = key(home, folder)?;
    key.ask(key.connect().await?, &Asked::new("PUT", BUCKET)).await?.must_be(200)?;
    let ports = PORTS.iter().take(programs.len());
    let servers = ports.map(|port| key.at(format!("http://{}", address(port + 2)))).collect();
    Ok((programs, Bucket { servers, etags: HashMap::new() }))
}

/// An access key, as an operator makes it.
fn key(home: &Home, folder: &Path) -> Result<Key> {
    let url = format!("https://{}", address(PORTS[0]));
    let file = |name: &str| home.plan.pki().join(name).display().to_string();
    let (ca, token) = (file("ca.crt"), file("admin.token"));
    let operator = ["--lightningstor-endpoint", &url, "--ca", &ca, "--token-file", &token];
    photon(folder, &[&["context", "set", "matrix"], &operator[..]].concat())?;
    let created = photon(folder, &["--output", "json", "storage", "key", "create"])?;
    serde_json::from_str(&created).with_context(|| format!("photon printed no key: {created}"))
}

/// Runs `photon`, which remembers the cloud in a file of the run's own.
fn photon(folder: &Path, words: &[&str]) -> Result<String> {
    let mut photon = Command::new(binary("photon")?);
    output(photon.env("PHOTON_CONFIG", folder.join("contexts.toml")).args(words))
}
