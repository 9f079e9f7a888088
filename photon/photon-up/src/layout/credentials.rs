//! The `photon` commands that create a local cloud's credentials and its operator's context.

use super::{CLUSTER, Layout, path_string};

/// Service and node name in the operator's client certificate.
const OPERATOR_IDENTITY: (&str, &str) = ("photon", "admin");

impl Layout {
    /// Returns the argument lists of the `photon` commands that create the missing credentials.
    pub fn credential_commands(&self) -> Vec<Vec<String>> {
        let pki = path_string(&self.pki());
        if self.ca().exists() && !self.pki().join("ca.key").exists() {
            // A worker received all its credentials when it joined.
            return Vec::new();
        }
        let mut commands = Vec::new();
        if !self.ca().exists() {
            commands.push(to_args(&["pki", "init", "--dir", &pki, "--cluster", CLUSTER]));
        }
        let identities = self.identities();
        let missing = identities.iter().filter(|(service, node)| !self.certificate(service, node).0.exists());
        commands.extend(missing.map(|(service, node)| self.issue_command(&pki, service, node)));
        if !self.admin_token().exists() {
            commands.push(to_args(&["pki", "token", "--dir", &pki, "--name", "admin", "--role", "admin"]));
        }
        let has_secrets = self.dns.is_some() || !self.storage.is_empty() || !self.balancers.is_empty();
        if has_secrets && !self.sealing_keys().exists() {
            commands.push(to_args(&["pki", "sealing-key", "--dir", &pki, "--name", "first"]));
        }
        commands
    }

    /// Returns the `photon` arguments that save this cloud as the context `name`.
    pub fn context_command(&self, name: &str) -> Vec<String> {
        let mut command = to_args(&["context", "set", name]);
        let mut add = |option: &str, value: String| command.extend([option.to_owned(), value]);
        self.database_endpoints().into_iter().for_each(|endpoint| add("--flaredb-endpoint", endpoint));
        if let Some(endpoint) = self.dns_endpoint() {
            add("--flashdns-endpoint", endpoint);
        }
        if let Some(storage) = self.storage.first() {
            add("--lightningstor-endpoint", self.endpoint(storage.port));
        }
        if let Some(balancer) = self.balancers.first() {
            add("--fiberlb-endpoint", self.endpoint(balancer.port));
        }
        if let Some(net) = self.nets.first() {
            add("--prismnet-endpoint", self.endpoint(net.port));
        }
        if let Some(host) = self.hosts.first() {
            add("--plasmavmc-endpoint", self.endpoint(host.port));
        }
        self.member_urls().into_iter().for_each(|url| add("--chainfire-endpoint", url));
        if !self.members.is_empty() {
            let (cert, key) = self.certificate(OPERATOR_IDENTITY.0, OPERATOR_IDENTITY.1);
            add("--cert", path_string(&cert));
            add("--key", path_string(&key));
        }
        add("--ca", path_string(&self.ca()));
        add("--token-file", path_string(&self.admin_token()));
        command
    }

    /// Returns the command that issues a local process's certificate.
    fn issue_command(&self, pki: &str, service: &str, node: &str) -> Vec<String> {
        let base_args = ["pki", "issue", "--dir", pki, "--service", service, "--node", node];
        let mut command =
            to_args(&[&base_args[..], &["--address", "127.0.0.1", "--address", "localhost"]].concat());
        if !self.address.is_loopback() {
            command.extend(["--address".to_owned(), self.address.to_string()]);
        }
        command
    }

    /// Returns the service and node name of each certificate to issue.
    pub(super) fn identities(&self) -> Vec<(String, String)> {
        let members = self.members.iter().map(|node| ("chainfire".to_owned(), node.id.to_string()));
        let operator =
            self.members.first().map(|_| (OPERATOR_IDENTITY.0.to_owned(), OPERATOR_IDENTITY.1.to_owned()));
        let databases = self.databases.iter().map(|node| ("flaredb".to_owned(), node.id.to_string()));
        let dns = self.dns.iter().map(|_| ("flashdns".to_owned(), "1".to_owned()));
        let storage = self.storage.iter().map(|node| ("lightningstor".to_owned(), node.id.to_string()));
        let balancers = self.balancers.iter().map(|node| ("fiberlb".to_owned(), node.id.to_string()));
        let nets = self.nets.iter().map(|node| ("prismnet".to_owned(), node.id.to_string()));
        let hosts = self.hosts.iter().map(|node| ("plasmavmc".to_owned(), node.id.to_string()));
        let others = self.services.iter().map(|service| (service.clone(), "1".to_owned()));
        let others = others.chain(self.door.map(|_| ("photon-join".to_owned(), "1".to_owned())));
        let services = dns.chain(storage).chain(balancers).chain(nets).chain(hosts).chain(others);
        let mut identities: Vec<_> = members.chain(operator).chain(databases).chain(services).collect();
        identities.sort();
        identities.dedup();
        identities
    }
}

fn to_args(args: &[&str]) -> Vec<String> {
    args.iter().map(|&arg| arg.to_owned()).collect()
}
