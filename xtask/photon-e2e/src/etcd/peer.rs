//! Starts etcd nodes.

use std::path::Path;

use super::{Certificates, Node, Ports, TOKEN_TTL_S};

/// Settings shared by all nodes of a cluster.
struct Plan<'a> {
    dir: &'a Path,
    certificates: Option<&'a Certificates>,
    scheme: &'static str,
    cluster: String,
}

/// Returns the nodes of a cluster under `dir`, not yet started.
pub(super) fn nodes(dir: &Path, ports: &[Ports], certificates: Option<&Certificates>) -> Vec<Node> {
    let scheme = if certificates.is_some() { "https" } else { "http" };
    let members = (1..).zip(ports).map(|(number, ports)| format!("n{number}={}", url(scheme, ports.peer)));
    let plan = Plan { dir, certificates, scheme, cluster: members.collect::<Vec<_>>().join(",") };
    ports.iter().enumerate().map(|(number, ports)| plan.node(number, *ports)).collect()
}

fn url(scheme: &str, port: u16) -> String {
    format!("{scheme}://127.0.0.1:{port}")
}

impl Plan<'_> {
    fn node(&self, number: usize, ports: Ports) -> Node {
        let name = format!("n{}", number + 1);
        let client = url(self.scheme, ports.client);
        let peer = url(self.scheme, ports.peer);
        let token_ttl_s = TOKEN_TTL_S.to_string();
        let data = self.dir.join(format!("etcd-{name}")).display().to_string();
        #[rustfmt::skip]
        let flags = [
            "--name", &name, "--data-dir", &data, "--quota-backend-bytes", "4294967296",
            // Large enough for the metadata store's largest batch.
            "--max-txn-ops", "4096", "--max-request-bytes", "16777216",
            "--listen-client-urls", &client, "--advertise-client-urls", &client,
            "--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer,
            "--initial-cluster", &self.cluster, "--initial-cluster-state", "new",
            "--auth-token-ttl", &token_ttl_s,
            "--logger", "zap", "--log-level", "error",
        ];
        let mut arguments: Vec<String> = flags.into_iter().map(str::to_owned).collect();
        arguments.extend(self.certificates.map(|files| files.arguments(number)).unwrap_or_default());
        let log = self.dir.join(format!("etcd-{name}.log"));
        Node { url: client, program: "etcd".to_owned(), arguments, log, running: None }
    }
}

impl Certificates {
    fn arguments(&self, node: usize) -> Vec<String> {
        let path_text = |path: &Path| path.display().to_string();
        let ca = path_text(&self.ca);
        let files = self.of_node(node);
        let (cert, key) = files.map(|(cert, key)| (path_text(cert), path_text(key))).unwrap_or_default();
        #[rustfmt::skip]
        let arguments = [
            "--cert-file", &cert, "--key-file", &key,
            "--peer-cert-file", &cert, "--peer-key-file", &key, "--peer-trusted-ca-file", &ca,
            "--peer-client-cert-auth",
        ];
        arguments.into_iter().map(str::to_owned).collect()
    }
}
