//! Starts ChainFire nodes with mutual TLS between peers, and plaintext (for third-party tools) or TLS for
//! clients.

use std::{
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use photon_up::layout::CLUSTER;

use super::{Certificates, Node, Ports, TOKEN_TTL_S};
use crate::cloud::{Backend, Cloud, Layout, binary};

/// The transport security of the client port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientPort {
    Plain,
    /// TLS with the node's certificate.
    Tls,
}

/// Creates the CA and the node certificate under `dir`.
pub(super) fn certificates(dir: &Path) -> Result<Certificates> {
    let layout =
        Layout { backend: Backend::Embedded, dns: false, services: &["chainfire"], ..Layout::default() };
    Ok(Cloud::prepare(dir, layout)?.certificates_of("chainfire"))
}

/// Writes each node's configuration under `dir` and returns the nodes, not yet started.
pub(super) fn nodes(
    dir: &Path,
    ports: &[Ports],
    certificates: &Certificates,
    client: ClientPort,
) -> Result<Vec<Node>> {
    let members: String = (1..).zip(ports).map(|(id, ports)| member(id, *ports)).collect();
    let mut nodes = Vec::new();
    for (id, ports) in (1..).zip(ports) {
        let (cert, key) = certificates.of_node(nodes.len()).context("there is no node certificate")?;
        let tls = format!("[tls]\ncert = {cert:?}\nkey = {key:?}\nca = {:?}\n", certificates.ca);
        let config = config(dir, id, *ports, &tls, client, &members);
        nodes.push(node(dir, id, *ports, client, &config)?);
    }
    Ok(nodes)
}

/// Appends TOML to a node's configuration.
pub(super) fn configure(dir: &Path, id: usize, extra_toml: &str) -> Result<()> {
    let mut config = File::options().append(true).open(dir.join(format!("chainfire-{id}.toml")))?;
    Ok(config.write_all(extra_toml.as_bytes())?)
}

fn node(dir: &Path, id: u64, ports: Ports, client: ClientPort, config: &str) -> Result<Node> {
    let file = |extension: &str| dir.join(format!("chainfire-{id}.{extension}"));
    fs::write(file("toml"), config)?;
    let scheme = if client == ClientPort::Tls { "https" } else { "http" };
    Ok(Node {
        url: format!("{scheme}://127.0.0.1:{}", ports.client),
        program: binary("chainfire")?.display().to_string(),
        arguments: vec!["serve".to_owned(), "--config".to_owned(), file("toml").display().to_string()],
        log: file("log"),
        running: None,
    })
}

fn member(id: u64, ports: Ports) -> String {
    format!("    {{ id = {id}, endpoint = \"https://127.0.0.1:{}\" }},\n", ports.peer)
}

fn config(dir: &Path, id: u64, ports: Ports, tls: &str, client_port: ClientPort, members: &str) -> String {
    let Ports { client, peer, admin } = ports;
    let client_tls = if client_port == ClientPort::Tls { "server" } else { "off" };
    let data: PathBuf = dir.join(format!("chainfire-{id}"));
    let tokens = dir.join("pki/tokens.toml");
    format!(
        "[server]\nlisten = \"127.0.0.1:{peer}\"\nadmin_listen = \"127.0.0.1:{admin}\"\n\n{tls}\n\
         [auth]\ncluster = \"{CLUSTER}\"\ntokens_file = {tokens:?}\n\n\
         [node]\nid = {id}\nendpoint = \"https://127.0.0.1:{peer}\"\ndata_dir = {data:?}\n\n\
         [client]\nlisten = \"127.0.0.1:{client}\"\ntls = \"{client_tls}\"\ntoken_ttl_s = {TOKEN_TTL_S}\n\n\
         [cluster]\nid = \"{CLUSTER}\"\ninitial_members = [\n{members}]\n"
    )
}
