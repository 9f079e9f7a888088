//! Writes the endpoint list that a cloud without a roster uses to check its feature level.

use anyhow::Result;
use photon_runtime::feature_level::ENDPOINTS_FILE;

use super::Layout;
use crate::files::{PUBLIC_MODE, write};

impl Layout {
    /// Writes the list, unless the cloud has a roster.
    pub(crate) fn write_endpoints(&self) -> Result<()> {
        if self.machine.is_some() {
            return Ok(());
        }
        let contents = self.control_endpoints().join("\n") + "\n";
        write(&self.pki().join(ENDPOINTS_FILE), &contents, PUBLIC_MODE)
    }

    /// The `server.listen` of each process. ChainFire's clients use another port.
    fn control_endpoints(&self) -> Vec<String> {
        let chainfire_ports = self.members.iter().map(|member| member.port);
        let chainfire_ports = chainfire_ports.chain(self.agent.map(|agent| agent.port));
        let others = self.processes().into_iter().filter(|process| process.binary != "chainfire");
        chainfire_ports
            .map(|port| self.endpoint(port))
            .chain(others.map(|process| process.endpoint))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, fs};

    use photon_runtime::feature_level;

    use crate::{
        node::{LocalNode, NodeRole},
        paths::Paths,
        plan,
    };

    #[test]
    fn feature_level_covers_every_process_of_a_node() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths { data: dir.path().to_owned(), configs: dir.path().join("config") };
        fs::create_dir(paths.pki()).unwrap();
        let standalone = plan::layout(&paths, 3, true, true);
        let probed_endpoints = || BTreeSet::from_iter(feature_level::endpoints(&standalone.ca()).unwrap());
        standalone.write_endpoints().unwrap();
        assert_eq!(probed_endpoints().len(), standalone.processes().len());

        for (role, is_voter) in [(NodeRole::First, true), (NodeRole::Worker, false)] {
            let address = [127, 0, 0, 2].into();
            let node = LocalNode {
                name: "n".to_owned(),
                address,
                number: 1,
                part: role,
                is_public: true,
                voters: Vec::new(),
            };
            let layout = node.layout(plan::layout(&paths, 1, true, true));
            let roster =
                format!("[[machine]]\nname = 'n'\naddress = '{address}'\nvoter = {is_voter}\nkeys = []");
            fs::write(layout.roster(), roster).unwrap();
            assert_eq!(probed_endpoints(), BTreeSet::from_iter(layout.control_endpoints()));
        }
    }
}
