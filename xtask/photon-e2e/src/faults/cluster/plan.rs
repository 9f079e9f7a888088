//! Generates certificates, a token and configuration files for our nodes. The node, cluster and TLS sections
//! are the same for every service.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;
use photon_runtime::client::{ClientTls, CredentialFiles};

use super::{Member, RunDirs};
use crate::{
    cloud::binary,
    faults::network::{End, address},
    process::output,
};

/// Name of the cluster.
pub(in crate::faults) const CLUSTER: &str = "photon";
const PORT: u16 = 7400;

/// The credentials and settings shared by all nodes of a run.
#[derive(Clone, Debug)]
pub(in crate::faults) struct Plan {
    dirs: RunDirs,
    service: &'static str,
    extra_config: fn(Member) -> String,
}

/// The peer URL of the node in a slot. FlareDB also serves clients there.
pub(in crate::faults) fn url(slot: usize) -> String {
    format!("https://{}:{PORT}", address(End::Node(slot)))
}

impl Plan {
    /// Creates the CA and the operator's token. `extra_config` renders the service-specific part of a node's
    /// configuration.
    pub(in crate::faults) fn new(
        dirs: &RunDirs,
        service: &'static str,
        extra_config: fn(Member) -> String,
    ) -> Result<Self> {
        let plan = Self { dirs: dirs.clone(), service, extra_config };
        fs::create_dir_all(dirs.file("config"))?;
        let pki = plan.pki().display().to_string();
        photon(&["pki", "init", "--dir", &pki, "--cluster", CLUSTER])?;
        photon(&["pki", "token", "--dir", &pki, "--name", "admin", "--role", "admin"])?;
        Ok(plan)
    }

    /// The operator's credentials.
    pub(in crate::faults) fn credentials(&self) -> Result<ClientTls> {
        let ca = self.pki().join("ca.crt");
        let token = self.pki().join("admin.token");
        Ok(ClientTls::read(&CredentialFiles { ca: Some(ca), token: Some(token), identity: None })?)
    }

    /// Writes a node's certificate and configuration, and returns its command line.
    pub(in crate::faults) fn prepare(&self, node: Member, members: &[Member]) -> Result<Vec<String>> {
        self.issue(node)?;
        let data_dir = self.dirs.disk(node.slot).join("node");
        let config = self.dirs.file("config").join(format!("{}-{}.toml", self.service, node.id));
        fs::write(&config, self.configuration(node, node.id, members, CLUSTER, &data_dir))?;
        self.command(&config)
    }

    /// Issues a node's certificate, for the address of its slot.
    pub(in crate::faults) fn issue(&self, node: Member) -> Result<()> {
        self.issue_for(self.service, node.id, &address(End::Node(node.slot)).to_string())
    }

    /// Issues a certificate for a node of any service.
    pub(in crate::faults) fn issue_for(&self, service: &str, node: u64, address: &str) -> Result<()> {
        let pki = self.pki().display().to_string();
        let id = node.to_string();
        let subject_flags = ["--service", service, "--node", &id, "--address", address];
        photon(&[&["pki", "issue", "--dir", &pki], &subject_flags[..]].concat())
    }

    /// The credential files of a node whose certificate has been issued.
    pub(in crate::faults) fn identity(&self, service: &str, node: u64) -> CredentialFiles {
        let file = |extension: &str| self.pki().join(format!("{service}-{node}.{extension}"));
        let identity = Some((file("crt"), file("key")));
        CredentialFiles { ca: Some(self.pki().join("ca.crt")), identity, token: None }
    }

    /// The token file that all services authenticate users against.
    pub(in crate::faults) fn tokens(&self) -> PathBuf {
        self.pki().join("tokens.toml")
    }

    /// Renders a node's configuration, using the certificate issued to node `cert_node`.
    pub(in crate::faults) fn configuration(
        &self,
        node: Member,
        cert_node: u64,
        members: &[Member],
        cluster: &str,
        data_dir: &Path,
    ) -> String {
        let pki = self.pki().display().to_string();
        let host = address(End::Node(node.slot));
        let members: String = members
            .iter()
            .map(|member| format!("    {{ id = {}, endpoint = \"{}\" }},\n", member.id, url(member.slot)))
            .collect();
        let Member { id, slot } = node;
        format!(
            "[server]\nlisten = \"{host}:{PORT}\"\nadmin_listen = \"127.0.0.1:{admin}\"\n\n\
             [tls]\ncert = \"{pki}/{service}-{cert_node}.crt\"\nkey = \"{pki}/{service}-{cert_node}.key\"\nca = \"{pki}/ca.crt\"\n\n\
             [auth]\ncluster = \"{CLUSTER}\"\ntokens_file = \"{pki}/tokens.toml\"\n\n\
             [node]\nid = {id}\nendpoint = \"{}\"\ndata_dir = \"{}\"\n\n\
             [cluster]\nid = \"{cluster}\"\ninitial_members = [\n{members}]\n\n{more}",
            url(slot),
            data_dir.display(),
            service = self.service,
            more = (self.extra_config)(node),
            admin = PORT + 1,
        )
    }

    /// The command line that starts a node.
    pub(in crate::faults) fn command(&self, config: &Path) -> Result<Vec<String>> {
        let binary = binary(self.service)?.display().to_string();
        Ok(vec![binary, "serve".to_owned(), "--config".to_owned(), config.display().to_string()])
    }

    /// The directory of certificates, keys and tokens.
    pub(in crate::faults) fn pki(&self) -> PathBuf {
        self.dirs.file("pki")
    }
}

fn photon(arguments: &[&str]) -> Result<()> {
    output(Command::new(binary("photon")?).args(arguments)).map(drop)
}
