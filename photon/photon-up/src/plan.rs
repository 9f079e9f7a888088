//! The process plan of this host, on fixed ports: each service once, with the stores optionally replicated.

use std::{env, fs, io, path::Path};

use anyhow::{Context as _, Result, ensure};
use nix::unistd::geteuid;

use crate::{
    backends::Backends,
    files::{PLAIN, write},
    layout::{Balancer, Database, Dns, FIRST_USER, Host, JoinService, Layout, Member, Net, QEMU, Storage},
    machine::Machine,
    paths::Paths,
};

/// The cloud that a folder holds or shall hold.
///
/// # Errors
/// When it holds one with another number of nodes than wanted.
pub(crate) fn plan(place: &Paths, wanted: Option<u16>) -> Result<Layout> {
    let file = place.data.join("nodes");
    let kept = kept(&file)?;
    if let (Some(kept), Some(wanted)) = (kept, wanted) {
        ensure!(
            kept == wanted,
            "{} holds a cloud of {kept} nodes, --nodes asks for {wanted}; leave it out to go on with the cloud that is \
             there, or choose another folder with --data",
            place.data.display()
        );
    }
    Backends::at(place).chainfire_services()?;
    let nodes = kept.or(wanted).unwrap_or(1);
    write(&file, &format!("{nodes}\n"), PLAIN)?;
    // Interfaces and programs in the kernel are root's.
    let is_root = geteuid().is_root();
    let alone = crate::ports::apply(place, &[], layout(place, nodes, is_root, is_root && on_path(QEMU)))?;
    Ok(match Machine::read(place)? {
        Some(machine) => machine.layout(alone),
        None => alone,
    })
}

pub(crate) fn kept(file: &Path) -> Result<Option<u16>> {
    match fs::read_to_string(file) {
        // Earlier releases left it empty when the disk was full.
        Ok(text) if text.is_empty() => {
            let folders = (1..).take_while(|node| file.with_file_name(format!("flaredb-{node}")).exists());
            Ok(folders.last())
        }
        Ok(text) => {
            Ok(Some(text.trim().parse::<u16>().with_context(|| format!("{} is damaged", file.display()))?))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("{} cannot be read", file.display())),
    }
}

/// Whether a program of this name can be started.
fn on_path(program: &str) -> bool {
    env::var_os("PATH")
        .is_some_and(|path| env::split_paths(&path).any(|folder| folder.join(program).is_file()))
}

/// Every service of a cloud with so many nodes of its stores. Ports are plugged in and machines run where that can be.
pub(crate) fn layout(place: &Paths, nodes: u16, is_plugged_in: bool, runs_machines: bool) -> Layout {
    let databases = (1..=nodes)
        .map(|number| Database { id: u64::from(number), port: 7000 + number, admin_port: 7100 + number })
        .collect();
    let members = (1..=nodes)
        .map(|number| Member {
            id: u64::from(number),
            port: 7400 + number,
            admin_port: 7500 + number,
            // The first one is where etcd's clients look by themselves.
            client_port: 2279 + 100 * number,
            gossip_port: 7600 + number,
        })
        .collect();
    let host = Host {
        id: 1,
        port: 7205,
        admin_port: 7305,
        ec2_port: 8773,
        has_machine: runs_machines,
        first_user: FIRST_USER,
    };
    Layout {
        config_folder: place.configs.clone(),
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
            has_machine: is_plugged_in,
        }],
        hosts: vec![host],
        door: Some(JoinService::USUAL),
        console_port: Some(7280),
        ..Layout::empty(&place.data)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cloud_keeps_the_number_of_its_nodes() {
        let folder = tempfile::tempdir().unwrap();
        let place = Paths { data: folder.path().to_owned(), configs: folder.path().join("config") };
        let nodes = |wanted| plan(&place, wanted).map(|layout| layout.databases.len());
        assert_eq!(nodes(Some(3)).unwrap(), 3);
        assert_eq!(nodes(None).unwrap(), 3);
        assert!(nodes(Some(1)).unwrap_err().to_string().contains("a cloud of 3 nodes"));
    }

    #[test]
    fn count_that_a_full_disk_has_emptied_is_taken_from_the_data_folders() {
        let folder = tempfile::tempdir().unwrap();
        (1..=3).for_each(|node| fs::create_dir(folder.path().join(format!("flaredb-{node}"))).unwrap());
        fs::write(folder.path().join("nodes"), "").unwrap();
        assert_eq!(kept(&folder.path().join("nodes")).unwrap(), Some(3));
    }
}
