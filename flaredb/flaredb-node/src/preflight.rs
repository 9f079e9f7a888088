//! Read-only preflight checks, for `--check-config`.

use photon_runtime::{StartError, Tls, config::check_writable_dir};
use tonic::transport::Uri;

use crate::{
    Identity,
    config::{ClusterConfig, NodeConfig},
    files,
    identity::FILE,
};

/// Checks a node's data directory and certificate. Returns warnings, one sentence each, that do not prevent
/// startup.
///
/// # Errors
/// Fails if the directory is not writable, belongs to another node or holds a newer format, or if the open
/// file limit is too low.
pub fn examine(
    service: &'static str,
    node: &NodeConfig,
    cluster: &ClusterConfig,
    tls: Option<&Tls>,
) -> Result<Vec<String>, StartError> {
    files::split_budget(photon_runtime::open_files::limit())?;
    check_writable_dir("node.data_dir", &node.data_dir)?;
    if node.data_dir.join(FILE).exists() {
        Identity { service, node_id: node.id, cluster: cluster.id.clone() }.verify(&node.data_dir)?;
    }
    let warnings =
        tls.map(|tls| [certificate_node_mismatch(node, tls), certificate_host_mismatch(node, tls)]);
    Ok(warnings.into_iter().flatten().flatten().collect())
}

fn certificate_host_mismatch(node: &NodeConfig, tls: &Tls) -> Option<String> {
    let endpoint: Uri = node.endpoint.parse().ok()?;
    let host = endpoint.host()?;
    (!tls.is_for(host)).then(|| {
        format!("tls.cert is not for {host}, the host in node.endpoint: photon pki issue … --address {host}")
    })
}

fn certificate_node_mismatch(node: &NodeConfig, tls: &Tls) -> Option<String> {
    let identity = tls.identity();
    // ChainFire's own ids are written in hexadecimal.
    let matches_node = [node.id.to_string(), format!("{:#x}", node.id)].contains(&identity.node);
    (!matches_node).then(|| {
        let service = &identity.service;
        format!(
            "tls.cert is of node {}, but node.id is {id}; make one for this node: photon pki issue … --service {service} \
             --node {id}",
            identity.node,
            id = node.id
        )
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn detects_foreign_dir_and_creates_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path().join("data");
        let node = NodeConfig { id: 1, endpoint: "https://db1:1".to_owned(), data_dir: data_dir.clone() };
        let cluster = ClusterConfig::default();
        let run_checks = || examine("flaredb", &node, &cluster, None).map_err(|error| error.to_string());
        assert_eq!(run_checks(), Ok(Vec::new()));
        assert!(!data_dir.exists());
        fs::create_dir(&data_dir).unwrap();
        fs::write(data_dir.join(FILE), r#"{"node_id":2,"cluster":"photon"}"#).unwrap();
        let error = run_checks().unwrap_err();
        assert!(error.contains("belongs to node 2 of cluster \"photon\""), "{error}");
        fs::write(data_dir.join(FILE), r#"{"node_id":1,"cluster":"photon"}"#).unwrap();
        assert_eq!(run_checks(), Ok(Vec::new()));
        assert_eq!(fs::read_dir(&data_dir).unwrap().count(), 1);
    }
}
