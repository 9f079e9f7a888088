//! Read-only preflight checks, for `--check-config`.

use photon_runtime::{StartError, Tls, config::check_folder};
use tonic::transport::Uri;

use crate::{
    Identity,
    config::{ClusterConfig, NodeConfig},
    files,
    identity::FILE,
};

/// Looks at the data folder and at the certificate of a node of this service. Returns what does not keep it from starting, a
/// sentence each.
///
/// # Errors
/// When the folder cannot be written, is somebody else's, or holds a newer version's data, or the process may have too few
/// files open.
pub fn examine(
    service: &'static str,
    node: &NodeConfig,
    cluster: &ClusterConfig,
    own: Option<&Tls>,
) -> Result<Vec<String>, StartError> {
    files::share(photon_runtime::open_files::limit())?;
    check_folder("node.data_dir", &node.data_dir)?;
    if node.data_dir.join(FILE).exists() {
        // A folder that was claimed before is only read.
        Identity { service, node_id: node.id, cluster: cluster.id.clone() }.claim(&node.data_dir)?;
    }
    let certificate = own.map(|own| [certificate_of_another(node, own), certificate_for_another(node, own)]);
    Ok(certificate.into_iter().flatten().flatten().collect())
}

fn certificate_for_another(node: &NodeConfig, own: &Tls) -> Option<String> {
    let endpoint: Uri = node.endpoint.parse().ok()?;
    let host = endpoint.host()?;
    (!own.is_for(host)).then(|| {
        format!("tls.cert is not for {host}, by which node.endpoint has others call: photon pki issue … --address {host}")
    })
}

fn certificate_of_another(node: &NodeConfig, own: &Tls) -> Option<String> {
    let identity = own.identity();
    // ChainFire's own ids are written in hexadecimal.
    let is_own = [node.id.to_string(), format!("{:#x}", node.id)].contains(&identity.node);
    (!is_own).then(|| {
        let service = &identity.service;
        format!(
            "tls.cert is of node {}, but node.id is {id}; make one for this node: photon pki issue --service {service} \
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
    fn folder_of_another_node_is_found_and_nothing_is_made() {
        let folder = tempfile::tempdir().unwrap();
        let data_dir = folder.path().join("data");
        let node = NodeConfig { id: 1, endpoint: "https://db1:1".to_owned(), data_dir: data_dir.clone() };
        let cluster = ClusterConfig::default();
        let examined = || examine("flaredb", &node, &cluster, None).map_err(|error| error.to_string());
        assert_eq!(examined(), Ok(Vec::new()));
        assert!(!data_dir.exists());
        fs::create_dir(&data_dir).unwrap();
        fs::write(data_dir.join(FILE), r#"{"node_id":2,"cluster":"photon"}"#).unwrap();
        let refused = examined().unwrap_err();
        assert!(refused.contains("belongs to node 2 of cluster \"photon\""), "{refused}");
    }
}
