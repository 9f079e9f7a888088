//! `photon up --join`: adds this node to an existing cloud.
//!
//! Local checks run before the cloud is contacted, and a rejected join leaves no keys behind. After a
//! successful join, `photon up` needs no token.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    path::Path,
};

use anyhow::{Context as _, Result, ensure};
use photon_cluster::{
    JoinRequest, JoinResponse, JoinToken, Key, PROBED_PORTS, SERVICES, is_removed, request_admission,
};
use photon_runtime::{
    output::remark,
    pki::{create_key, public_key, write_private},
};

use crate::{
    Options,
    deployment::lock,
    exits::now_ms,
    node::{LocalNode, NodeRole, is_initialized, resolve_node_name, validate_address},
    paths::Paths,
    preflight, recovery,
    renumbering::{self, Renumbered},
};

/// Joins the cloud. A removed node first moves its old keys and databases aside, and a member only takes the
/// address in `options`.
pub(crate) fn join(paths: &Paths, token: &JoinToken, options: &Options) -> Result<Option<Renumbered>> {
    let stored = LocalNode::read(paths)?;
    let is_same_cloud = paths.credential_store().has_had_authority(token.authority().0);
    let is_compatible = if stored.is_some() { is_same_cloud } else { !is_initialized(paths) };
    ensure!(
        is_compatible,
        "{} belongs to another cloud; choose another directory with --data",
        paths.data.display()
    );
    if let Some(stored) = stored.as_ref().filter(|_| !is_removed(token, paths.credential_store())) {
        remark(&format!("this node has joined already, as {}", stored.name));
        let address = validate_address(options.address.unwrap_or(stored.address))?;
        return renumbering::run(paths, stored, address, &options.peers);
    }
    let address = options.address.map_or_else(|| detect_local_address(token), Ok)?;
    let address = validate_address(address)?;
    let name = resolve_node_name(options.name.as_deref().or_else(|| Some(&stored.as_ref()?.name)))?;
    let candidate = LocalNode { number: 0, part: NodeRole::NEW_VOTER, ..LocalNode::first(name, address) };
    let probe_addresses = PROBED_PORTS.map(|port| SocketAddr::new(address, port));
    if stored.is_some() {
        let _lock = lock(&paths.data)?;
        preflight::bind(&probe_addresses)
            .context("this node was removed; stop it before it joins again: photon down")?;
        recovery::set_aside(paths)?;
    }
    preflight::check(paths, Some(&candidate), options)?;
    let _listeners = preflight::bind(&probe_addresses)?;
    let dir = paths.pki();
    let is_new = !dir.exists();
    fs::create_dir_all(&dir).with_context(|| {
        format!("{} cannot be created; choose another directory with --data", dir.display())
    })?;
    let _lock = lock(&paths.data)?;
    let join_request = build_request(&dir, &candidate)?;
    match request_admission(token, join_request) {
        Ok(response) => store_response(paths, candidate, &response).map(|()| None),
        Err(error) => {
            // Keep the keys if the node may have been admitted, because a retry must use the same ones.
            if is_new && error.has_changed_nothing() {
                fs::remove_dir_all(&dir)?;
            }
            Err(error.into())
        }
    }
}

/// Returns the local address that this node would use to reach the cloud.
fn detect_local_address(token: &JoinToken) -> Result<IpAddr> {
    local_address_towards(*token.addresses().first().context("the join token names no address")?)
}

/// Returns the source address of packets to `cloud`.
pub(crate) fn local_address_towards(cloud: SocketAddr) -> Result<IpAddr> {
    let wildcard: IpAddr =
        if cloud.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    // Connecting a UDP socket sends nothing, but makes the kernel select a route and source address.
    let socket = UdpSocket::bind(SocketAddr::new(wildcard, 0))?;
    let local_address = socket.connect(cloud).and_then(|()| socket.local_addr());
    Ok(local_address.with_context(|| format!("there is no route from this node to {cloud}"))?.ip())
}

/// Builds the join request, without the secret. Reuses existing keys and generates missing ones.
fn build_request(dir: &Path, node: &LocalNode) -> Result<JoinRequest> {
    let mut keys = Vec::new();
    for service in SERVICES {
        let file = dir.join(format!("{service}-1.key"));
        if !file.exists() {
            write_private(&file, create_key()?.as_bytes())
                .with_context(|| format!("{} cannot be written", file.display()))?;
        }
        let public_key = public_key(&fs::read_to_string(&file)?)?.into();
        keys.push(Key { service: service.to_owned(), public_key, expires_unix_s: 0 });
    }
    let name = node.name.clone();
    let address = node.address.to_string();
    Ok(JoinRequest { name, address, unix_ms: now_ms(), keys, is_listening: true, ..JoinRequest::default() })
}

/// Stores the join response. `machine.json` is written last, because it marks the join as complete.
fn store_response(paths: &Paths, candidate: LocalNode, response: &JoinResponse) -> Result<()> {
    paths.credential_store().write_files(&response.files)?;
    let role = if response.voter { candidate.part } else { NodeRole::Worker };
    let node = LocalNode { number: response.number, part: role, ..candidate };
    node.write(paths)?;
    remark(&format!("joined the cloud as node {} with the name {}", node.number, node.name));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use photon_cluster::File;

    use super::*;

    #[test]
    fn preflight_reports_used_port_and_foreign_address() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let message = preflight::bind(&[address]).unwrap_err().to_string();
        let advice = "`ss -ltnp` shows by which process, and `photon up --port` moves the console, DNS, S3, EC2, Neutron or Octavia";
        assert_eq!(message, format!("{address} is in use on this node; {advice}"));
        let foreign = preflight::bind(&["192.0.2.1:7001".parse().unwrap()]).unwrap_err().to_string();
        assert!(foreign.starts_with("192.0.2.1 is not an address of this node"), "{foreign}");
        drop(listener);
        preflight::bind(&[address]).unwrap();
    }

    #[test]
    fn retried_request_reuses_keys() {
        let dir = tempfile::tempdir().unwrap();
        let address = [10, 0, 0, 2].into();
        let node = LocalNode {
            is_public: true,
            name: "m2".to_owned(),
            address,
            number: 0,
            part: NodeRole::Worker,
            voters: Vec::new(),
        };
        let keys = || build_request(dir.path(), &node).unwrap().keys;
        assert_eq!(keys(), keys());
        assert_eq!(keys().len(), SERVICES.len());
    }

    #[test]
    fn response_files_cannot_escape_credential_dir() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths { data: dir.path().to_owned(), configs: dir.path().join("config") };
        fs::create_dir(paths.pki()).unwrap();
        let role = NodeRole::NEW_VOTER;
        let candidate = LocalNode {
            is_public: true,
            name: "m2".to_owned(),
            address: [10, 0, 0, 2].into(),
            number: 0,
            part: role,
            voters: Vec::new(),
        };
        let response = |name: &str| JoinResponse {
            number: 2,
            voter: false,
            files: vec![File { name: name.to_owned(), contents: b"x".to_vec().into() }],
        };
        store_response(&paths, candidate.clone(), &response("../ca.crt")).unwrap_err();
        assert!(LocalNode::read(&paths).unwrap().is_none());
        store_response(&paths, candidate, &response("ca.crt")).unwrap();
        let joined = LocalNode::read(&paths).unwrap().unwrap();
        assert_eq!((joined.number, joined.part), (2, NodeRole::Worker));
        assert!(paths.pki().join("ca.crt").exists());
    }
}
