//! Configuration, endpoints and data directories of a cloud's PlasmaVMC processes.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use photon_runtime::{
    Token,
    client::{BearerToken, ClientTls},
};
use photon_up::layout::Host;
use tonic::transport::Channel;

use super::{Cloud, photon};

/// Long enough to upload an image on a busy host.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

impl Cloud {
    /// Writes PlasmaVMC's configuration. LightningSTOR must be ready, because it issues an access key.
    pub(crate) fn prepare_hosts(&self) -> Result<()> {
        self.layout.prepare_hosts(|args| photon(&self.layout, args))?;
        for host in 0..self.layout.hosts.len() {
            let config = self.host_config(host);
            let text = fs::read_to_string(&config)?;
            fs::write(&config, text.replace("[node]\n", &format!("[node]\n{}", self.host_node_config)))?;
        }
        Ok(())
    }

    /// The configuration file of one of PlasmaVMC's processes.
    pub(crate) fn host_config(&self, process: usize) -> PathBuf {
        self.layout.config(&self.host_name(process))
    }

    /// The directory where a PlasmaVMC process stores its guests and their disks.
    pub(crate) fn host_dir(&self, process: usize) -> PathBuf {
        self.layout.folder.join(self.host_name(process))
    }

    fn host_name(&self, process: usize) -> String {
        self.layout.hosts.get(process).map(Host::name).unwrap_or_default()
    }

    /// A PlasmaVMC process's API and admin ports.
    pub(crate) fn host_ports(&self, process: usize) -> [u16; 2] {
        self.layout.hosts.get(process).map_or([0; 2], |host| [host.port, host.admin_port])
    }

    /// Returns a channel to a PlasmaVMC process's control API, and the operator's token.
    pub(crate) fn host_api(&self, process: usize) -> Result<(Channel, BearerToken)> {
        let host = self.layout.hosts.get(process).context("the cloud has no such process of PlasmaVMC")?;
        self.channel(&format!("https://127.0.0.1:{}", host.port), CALL_TIMEOUT)
    }

    /// Like [`Cloud::host_api`] for the first process, but with another caller's token.
    pub(crate) fn host_api_with_token(&self, token: Token) -> Result<(Channel, BearerToken)> {
        let (channel, _) = self.host_api(0)?;
        Ok((channel, ClientTls { token: Some(token), ..self.operator()? }.bearer()))
    }

    /// The plaintext EC2 endpoint of the first PlasmaVMC process.
    pub(crate) fn ec2_endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.layout.hosts.first().map_or(0, |host| host.ec2_port))
    }

    /// A LightningSTOR process's S3 port.
    pub(crate) fn s3_port(&self, process: usize) -> u16 {
        self.layout.storage.get(process).map_or(0, |storage| storage.s3_port)
    }
}
