//! The `photon` commands that create a local cloud's credentials and its operator's context.

use super::{CLUSTER, Layout, path};

/// Service and node in the certificate of the person who works with the cloud.
const PERSON: (&str, &str) = ("photon", "admin");

impl Layout {
    /// Arguments of `photon`, one command each, that make the credentials which are not there yet.
    pub fn credential_commands(&self) -> Vec<Vec<String>> {
        let pki = path(&self.pki());
        if self.ca().exists() && !self.pki().join("ca.key").exists() {
            // Whoever has let this machine in has given it all.
            return Vec::new();
        }
        let mut commands = Vec::new();
        if !self.ca().exists() {
            commands.push(words(&["pki", "init", "--dir", &pki, "--cluster", CLUSTER]));
        }
        let identities = self.identities();
        let missing = identities.iter().filter(|(service, node)| !self.certificate(service, node).0.exists());
        commands.extend(missing.map(|(service, node)| self.issue(&pki, service, node)));
        if !self.admin_token().exists() {
            commands.push(words(&["pki", "token", "--dir", &pki, "--name", "admin", "--role", "admin"]));
        }
        let has_secrets = self.dns.is_some() || !self.storage.is_empty() || !self.balancers.is_empty();
        if has_secrets && !self.sealing_keys().exists() {
            commands.push(words(&["pki", "sealing-key", "--dir", &pki, "--name", "first"]));
        }
        commands
    }

    /// Arguments of `photon` that make this cloud the context `name`.
    pub fn context_command(&self, name: &str) -> Vec<String> {
        let mut command = words(&["context", "set", name]);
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
            let (cert, key) = self.certificate(PERSON.0, PERSON.1);
            add("--cert", path(&cert));
            add("--key", path(&key));
        }
        add("--ca", path(&self.ca()));
        add("--token-file", path(&self.admin_token()));
        command
    }

    /// The command that issues the certificate of a process on this machine.
    fn issue(&self, pki: &str, service: &str, node: &str) -> Vec<String> {
        let of = ["pki", "issue", "--dir", pki, "--service", service, "--node", node];
        let mut command = words(&[&of[..], &["--address", "127.0.0.1", "--address", "localhost"]].concat());
        if !self.address.is_loopback() {
            command.extend(["--address".to_owned(), self.address.to_string()]);
        }
        command
    }

    /// Service and node of everybody who has a certificate.
    pub(super) fn identities(&self) -> Vec<(String, String)> {
        let members = self.members.iter().map(|node| ("chainfire".to_owned(), node.id.to_string()));
        let person = self.members.first().map(|_| (PERSON.0.to_owned(), PERSON.1.to_owned()));
        let databases = self.databases.iter().map(|node| ("flaredb".to_owned(), node.id.to_string()));
        let dns = self.dns.iter().map(|_| ("flashdns".to_owned(), "1".to_owned()));
        let storage = self.storage.iter().map(|node| ("lightningstor".to_owned(), node.id.to_string()));
        let balancers = self.balancers.iter().map(|node| ("fiberlb".to_owned(), node.id.to_string()));
        let nets = self.nets.iter().map(|node| ("prismnet".to_owned(), node.id.to_string()));
        let hosts = self.hosts.iter().map(|node| ("plasmavmc".to_owned(), node.id.to_string()));
        let others = self.services.iter().map(|service| (service.clone(), "1".to_owned()));
        let others = others.chain(self.door.map(|_| ("photon-join".to_owned(), "1".to_owned())));
        let services = dns.chain(storage).chain(balancers).chain(nets).chain(hosts).chain(others);
        let mut all: Vec<_> = members.chain(person).chain(databases).chain(services).collect();
        all.sort();
        all.dedup();
        all
    }
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|&word| word.to_owned()).collect()
}
