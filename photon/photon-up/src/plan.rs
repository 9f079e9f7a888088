//! The process plan of this host, on fixed ports: each service once, with the stores optionally replicated.

use std::{env, fs, io, path::Path};

use anyhow::{Context as _, Result, ensure};
use nix::unistd::geteuid;

use crate::{
    backends::Backends,
    files::{PUBLIC_MODE, write},
    layout::{Balancer, Database, Dns, FIRST_USER, Host, JoinService, Layout, Member, Net, QEMU, Storage},
    node::LocalNode,
    paths::Paths,
};

/// Returns the layout of the new or existing cloud in the data directory. Fails if `requested` differs from
/// its stored node count.
pub(crate) fn plan(paths: &Paths, requested: Option<u16>) -> Result<Layout> {
    let file = paths.data.join("nodes");
    let stored = read_node_count(&file)?;
    if let (Some(stored), Some(requested)) = (stored, requested) {
        ensure!(
            stored == requested,
            "{} holds a cloud of {stored} nodes, `photon up --nodes` asks for {requested}; leave it out to use the cloud that is \
             there, or choose another directory with --data",
            paths.data.display()
        );
    }
    let nodes = stored.or(requested).unwrap_or(1);
    let layout = stored_layout(paths, nodes)?;
    write(&file, &format!("{nodes}\n"), PUBLIC_MODE)?;
    Ok(layout)
}

/// Returns the layout that the files in the data directory describe. It writes nothing.
pub(crate) fn stored_layout(paths: &Paths, nodes: u16) -> Result<Layout> {
    Backends::from_paths(paths).chainfire_services()?;
    // Network interfaces and eBPF programs require root.
    let is_root = geteuid().is_root();
    let defaults = layout(paths, nodes, is_root, is_root && on_path(QEMU));
    let standalone = crate::ports::apply(paths, &[], defaults)?;
    Ok(match LocalNode::read(paths)? {
        Some(node) => node.layout(standalone),
        None => standalone,
    })
}

pub(crate) fn read_node_count(file: &Path) -> Result<Option<u16>> {
    match fs::read_to_string(file) {
        // Earlier releases left the file empty when the disk was full. Count the data directories instead.
        Ok(text) if text.is_empty() => {
            let node_ids = (1..).take_while(|node| file.with_file_name(format!("flaredb-{node}")).exists());
            Ok(node_ids.last())
        }
        Ok(text) => {
            Ok(Some(text.trim().parse::<u16>().with_context(|| format!("{} is damaged", file.display()))?))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("{} cannot be read", file.display())),
    }
}

/// Returns true if `program` is found in `PATH`.
fn on_path(program: &str) -> bool {
    env::var_os("PATH").is_some_and(|path| env::split_paths(&path).any(|dir| dir.join(program).is_file()))
}

/// Returns the default standalone layout: one process per service and `nodes` replicas of each store.
pub(crate) fn layout(paths: &Paths, nodes: u16, attaches_ports: bool, runs_instances: bool) -> Layout {
    let databases = (1..=nodes)
        .map(|number| Database { id: u64::from(number), port: 7000 + number, admin_port: 7100 + number })
        .collect();
    let members = (1..=nodes)
        .map(|number| Member {
            id: u64::from(number),
            port: 7400 + number,
            admin_port: 7500 + number,
            // The first member gets etcd's default client port, 2379.
            client_port: 2279 + 100 * number,
            gossip_port: 7600 + number,
        })
        .collect();
    let host = Host {
        id: 1,
        port: 7205,
        admin_port: 7305,
        ec2_port: 8773,
        has_machine: runs_instances,
        first_user: FIRST_USER,
    };
    Layout {
        config_folder: paths.configs.clone(),
        members,
        databases,
        dns: Some(Dns { port: 7201, admin_port: 7301, dns_port: 5300, workers: 0 }),
        storage: vec![Storage { id: 1, port: 7202, admin_port: 7302, s3_port: 9000 }],
        balancers: vec![Balancer { id: 1, port: 7203, admin_port: 7303, octavia_port: 9876, workers: 0 }],
        nets: vec![Net {
            id: 1,
            port: 7204,
            admin_port: 7304,
            neutron_port: 9696,
            has_machine: attaches_ports,
        }],
        hosts: vec![host],
        door: Some(JoinService::USUAL),
        console_port: Some(7280),
        ..Layout::empty(&paths.data)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_count_persists_and_cannot_change() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths { data: dir.path().to_owned(), configs: dir.path().join("config") };
        let nodes = |requested| plan(&paths, requested).map(|layout| layout.databases.len());
        assert_eq!(nodes(Some(3)).unwrap(), 3);
        assert_eq!(nodes(None).unwrap(), 3);
        assert!(nodes(Some(1)).unwrap_err().to_string().contains("a cloud of 3 nodes"));
    }

    #[test]
    fn empty_node_count_is_recovered_from_data_dirs() {
        let dir = tempfile::tempdir().unwrap();
        (1..=3).for_each(|node| fs::create_dir(dir.path().join(format!("flaredb-{node}"))).unwrap());
        fs::write(dir.path().join("nodes"), "").unwrap();
        assert_eq!(read_node_count(&dir.path().join("nodes")).unwrap(), Some(3));
    }
}
