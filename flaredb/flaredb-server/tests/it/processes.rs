//! Three nodes as processes, which a test can kill and pause.

use std::{net::SocketAddr, process::Stdio};

use flaredb_client::RdbClient;
use flaredb_server::Config;
use nix::{
    sys::{
        signal::{Signal, kill},
        wait::{Id, WaitPidFlag, waitid},
    },
    unistd::Pid,
};
use tokio::process::{Child, Command};

use crate::cloud::{Cloud, free_address, wait_for};

pub(crate) struct Processes<'a> {
    cloud: &'a Cloud,
    pub(crate) configs: Vec<Config>,
    children: Vec<Option<Child>>,
}

impl<'a> Processes<'a> {
    /// Starts the nodes. `prepare` may change each one's configuration.
    pub(crate) fn start(cloud: &'a Cloud, prepare: impl Fn(&mut Config)) -> Self {
        let members: Vec<SocketAddr> = (0..3).map(|_| free_address()).collect();
        let mut processes = Self { cloud, configs: Vec::new(), children: Vec::new() };
        for (id, address) in (1..).zip(&members) {
            let mut config = cloud.config(id, *address, &members);
            prepare(&mut config);
            processes.children.push(Some(processes.spawn(&config)));
            processes.configs.push(config);
        }
        processes
    }

    fn spawn(&self, config: &Config) -> Child {
        let name = format!("node{}.json", config.node.id);
        let file = self.cloud.write(&name, &serde_json::to_string(config).unwrap());
        let mut command = Command::new(env!("CARGO_BIN_EXE_flaredb"));
        command.arg("serve").arg("--config").arg(file).env_clear().kill_on_drop(true).stderr(Stdio::null());
        command.spawn().unwrap()
    }

    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.configs.iter().map(|config| config.node.endpoint.clone()).collect()
    }

    /// Returns a client that knows only these nodes.
    pub(crate) fn client(&self, indexes: &[usize]) -> RdbClient {
        let endpoints = self.endpoints();
        self.cloud.client_for_endpoints(indexes.iter().map(|index| endpoints[*index].clone()).collect())
    }

    pub(crate) async fn kill(&mut self, index: usize) {
        self.children[index].take().unwrap().kill().await.unwrap();
    }

    pub(crate) fn restart(&mut self, index: usize) {
        self.children[index] = Some(self.spawn(&self.configs[index]));
    }

    /// Returns once all of the node's threads have stopped.
    pub(crate) fn pause(&self, index: usize) {
        kill(self.pid(index), Signal::SIGSTOP).unwrap();
        waitid(Id::Pid(self.pid(index)), WaitPidFlag::WSTOPPED).unwrap();
    }

    pub(crate) fn resume(&self, index: usize) {
        kill(self.pid(index), Signal::SIGCONT).unwrap();
    }

    fn pid(&self, index: usize) -> Pid {
        let id = self.children[index].as_ref().and_then(Child::id).unwrap();
        Pid::from_raw(id.try_into().unwrap())
    }
}

pub(crate) async fn leader_index(client: &RdbClient) -> usize {
    wait_for("there is a leader", async || {
        let status = client.cluster().status().await.ok()?;
        usize::try_from(status.regions.first()?.leader_id).ok()?.checked_sub(1)
    })
    .await
}
