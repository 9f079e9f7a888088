//! A node's membership in a multi-node cloud.

use std::{fs, io, net::IpAddr, path::PathBuf};

use anyhow::{Context as _, Result, ensure};
use photon_join::CredentialStore;
use photon_runtime::{Identity, machine::host};
use serde::{Deserialize, Serialize};

use crate::{
    files::{PLAIN, write},
    layout::{Agent, CLUSTER, Layout},
    paths::Paths,
};

/// A machine among others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Machine {
    /// What it is called.
    pub(crate) name: String,
    /// Where the others reach it.
    pub(crate) address: IpAddr,
    /// From 1, and only its own.
    pub(crate) number: u64,
    pub(crate) part: Part,
    /// S3 and the like are served at its address. Nodes of the second release do not do that.
    #[serde(default)]
    pub(crate) is_public: bool,
    /// Addresses of the others that hold the data of FlareDB and ChainFire, as the roster has them.
    #[serde(skip)]
    pub(crate) voters: Vec<IpAddr>,
}

/// What it does for the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Part {
    /// The cloud has begun here.
    First,
    /// It holds the data of FlareDB and ChainFire as well.
    Voter {
        /// Its number in ChainFire, once it has one.
        member: Option<u64>,
        /// FlareDB has taken it.
        is_added: bool,
    },
    /// It runs services.
    Worker,
}

impl Part {
    /// A voter whose nodes no cluster knows yet.
    pub(crate) const NEW_VOTER: Self = Self::Voter { member: None, is_added: false };
}

impl Machine {
    /// The one on which a cloud begins.
    pub(crate) fn first(name: String, address: IpAddr) -> Self {
        Self { name, address, number: 1, part: Part::First, is_public: true, voters: Vec::new() }
    }

    /// What was written down; none where the cloud has one machine.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub(crate) fn read(place: &Paths) -> Result<Option<Self>> {
        let file = file(place);
        match fs::read_to_string(&file) {
            Ok(text) => {
                let machine = serde_json::from_str::<Self>(&text);
                let machine = machine.with_context(|| format!("{} is damaged", file.display()))?;
                Ok(Some(machine.by(&place.papers())?))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("{} cannot be read", file.display())),
        }
    }

    /// The same, with what the cloud has said since.
    fn by(self, papers: &CredentialStore) -> Result<Self> {
        let voters = papers.roster()?.voters().filter(|voter| *voter != self.address).collect();
        let is_promoted = self.part == Part::Worker && papers.authority_key().exists();
        Ok(Self { voters, part: if is_promoted { Part::NEW_VOTER } else { self.part }, ..self })
    }

    /// Writes it down, whole or not at all.
    ///
    /// # Errors
    /// When the folder cannot be written.
    pub(crate) fn write(&self, place: &Paths) -> Result<()> {
        let file = file(place);
        fs::create_dir_all(&place.data).with_context(|| {
            format!("{} cannot be made; --data chooses another folder", place.data.display())
        })?;
        write(&file, &serde_json::to_string_pretty(self)?, PLAIN)
    }

    /// Its part of the cloud, made of what it would run alone.
    pub(crate) fn layout(&self, alone: Layout) -> Layout {
        let (address, machine, voters) = (self.address, Some(self.name.clone()), self.voters.clone());
        let mut layout = Layout { address, machine, voters, joins: self.part != Part::First, ..alone };
        match self.part {
            Part::First => {}
            Part::Voter { member, .. } => {
                layout.databases.iter_mut().for_each(|node| node.id = self.number);
                layout.members.iter_mut().for_each(|node| node.id = member.unwrap_or_default());
            }
            Part::Worker => {
                layout.databases.clear();
                layout.members.clear();
                layout.agent = Some(Agent { port: 7401, admin_port: 7501, gossip_port: 7601 });
            }
        }
        layout.is_public = self.is_public;
        layout
    }
}

fn file(place: &Paths) -> PathBuf {
    place.data.join("machine.json")
}

/// Whether a folder has a cloud of one machine.
pub(crate) fn is_alone(place: &Paths) -> bool {
    place.data.join("nodes").exists()
}

/// An address by which others can reach a machine.
///
/// # Errors
/// When it is none.
pub(crate) fn checked(address: IpAddr) -> Result<IpAddr> {
    ensure!(
        !address.is_loopback() && !address.is_unspecified() && !address.is_multicast(),
        "other nodes do not reach this one at {address}; give its address in their network with --address"
    );
    Ok(address)
}

/// What a machine is called: as its operator says, or as its host is.
///
/// # Errors
/// When that cannot be its name.
pub(crate) fn called(name: Option<&str>) -> Result<String> {
    let name =
        name.map(str::to_owned).or_else(host).context("this host has no name; give one with --name")?;
    ensure!(
        Identity::new(CLUSTER, "photon", &name).is_ok(),
        "{name:?} cannot be the name of a node: it has up to 63 letters, digits, '.', '_' and '-'; choose one with --name"
    );
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan;

    fn place(folder: &tempfile::TempDir) -> Paths {
        Paths { data: folder.path().join("data"), configs: folder.path().join("data/config") }
    }

    fn machine(part: Part) -> Machine {
        let (address, voters) = ([10, 0, 0, 4].into(), vec![[10, 0, 0, 1].into()]);
        Machine { name: "m4".to_owned(), address, number: 4, part, is_public: true, voters }
    }

    fn config(layout: &Layout, process: &str) -> toml::Table {
        let configs = layout.configs();
        let (_, text) = configs.iter().find(|(file, _)| *file == layout.config(process)).unwrap();
        text.parse().unwrap()
    }

    #[test]
    fn voter_joins_the_nodes_of_the_others_and_lets_machines_in() {
        let folder = tempfile::tempdir().unwrap();
        let alone = plan::layout(&place(&folder), 1, true, true);
        let layout = machine(Part::Voter { member: Some(77), is_added: false }).layout(alone);
        let database = config(&layout, "flaredb-4");
        assert_eq!(database["node"]["endpoint"].as_str(), Some("https://10.0.0.4:7001"));
        assert_eq!(database["cluster"]["initial_members"].as_array().map(Vec::len), Some(0));
        let member = config(&layout, "chainfire-77");
        assert_eq!(member["gossip"]["name"].as_str(), Some("m4"));
        assert_eq!(member["gossip"]["join"].as_array().unwrap()[1].as_str(), Some("10.0.0.1:7601"));
        assert_eq!(config(&layout, "photon-join")["join"]["listen"].as_str(), Some("10.0.0.4:7200"));
    }

    #[test]
    fn machine_knows_the_voters_of_today_and_is_one_when_it_has_the_key_of_the_ca() {
        let folder = tempfile::tempdir().unwrap();
        let place = place(&folder);
        machine(Part::Worker).write(&place).unwrap();
        fs::create_dir(place.pki()).unwrap();
        let listed = |number| {
            format!("[[machine]]\nname = 'm{number}'\naddress = '10.0.0.{number}'\nvoter = true\nkeys = []\n")
        };
        fs::write(place.pki().join(photon_join::ROSTER), [2, 4].map(listed).concat()).unwrap();
        let read = || Machine::read(&place).unwrap().unwrap();
        assert_eq!((read().voters, read().part), (vec![[10, 0, 0, 2].into()], Part::Worker));
        fs::write(place.papers().authority_key(), "").unwrap();
        assert_eq!(read().part, Part::NEW_VOTER);
    }

    #[test]
    fn worker_runs_services_alone_and_has_its_records_elsewhere() {
        let folder = tempfile::tempdir().unwrap();
        let layout = machine(Part::Worker).layout(plan::layout(&place(&folder), 1, true, true));
        let names: Vec<_> = layout.processes().into_iter().map(|process| process.name).collect();
        let services = [
            "chainfire-agent",
            "photon-join",
            "flashdns",
            "lightningstor",
            "fiberlb",
            "prismnet",
            "plasmavmc",
        ];
        assert_eq!(names, services);
        assert_eq!(layout.processes()[0].arguments[0], "agent");
        let dns = config(&layout, "flashdns");
        assert_eq!(dns["metadata"]["registry"][0].as_str(), Some("https://10.0.0.1:2379"));
        assert_eq!(dns["registry"]["node"].as_str(), Some("m4"));
    }
}
