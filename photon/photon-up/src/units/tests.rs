//! Checks the generated units against `nix/systemd` and, where it is installed, with `systemd-analyze`.

use std::{
    fs,
    process::{Command, Output},
};

use expect_test::expect_file;

use super::*;
use crate::{
    binaries::Servers,
    node::{LocalNode, NodeRole},
    paths::Paths,
    plan,
};

const SERVICES: [&str; 7] =
    ["chainfire", "fiberlb", "flaredb", "flashdns", "lightningstor", "plasmavmc", "prismnet"];

/// Renders the unit for a manually configured service.
fn standalone_unit(service: &str) -> String {
    let unit = Unit {
        service,
        unit_lines: String::new(),
        service_lines: format!("RestartSec=2\nStateDirectory={service}\nStateDirectoryMode=0700\n"),
        program: &Path::new("/usr/local/bin").join(service),
        subcommand: "serve",
        config: &Path::new("/etc/photon").join(format!("{service}.toml")),
        wanted_by: "multi-user.target",
    };
    unit.render()
}

/// Renders the units of all processes, with `/bin/true` in place of each program.
fn all_process_units(dir: &Path) -> Vec<(String, String)> {
    let paths = Paths { data: dir.to_owned(), configs: dir.join("config") };
    let layout = plan::layout(&paths, 3, true, true);
    let binaries = Binaries::link(dir, Path::new("/bin/true"), Servers::Within).unwrap();
    let processes = layout.processes();
    processes
        .iter()
        .map(|process| (process.name.clone(), process_unit(process, &layout, &binaries)))
        .collect()
}

fn analyze(args: &[&str], dir: &Path) -> Output {
    Command::new("systemd-analyze").args(args).current_dir(dir).output().expect("systemd-analyze is needed")
}

#[test]
fn standalone_units_match_nix_directory() {
    for service in SERVICES {
        let file = format!("../../../../nix/systemd/{service}.service");
        expect_file![file].assert_eq(&standalone_unit(service));
    }
}

#[test]
#[ignore = "needs systemd-analyze"]
fn worker_has_units_for_renewal_and_promotion() {
    let dir = tempfile::tempdir().unwrap();
    let paths = Paths { data: dir.path().to_owned(), configs: dir.path().join("config") };
    let name = "m2".to_owned();
    let address = [10, 0, 0, 2].into();
    let node =
        LocalNode { is_public: true, name, address, number: 2, part: NodeRole::Worker, voters: Vec::new() };
    let layout = node.layout(plan::layout(&paths, 1, true, true));
    let binaries = Binaries::link(dir.path(), Path::new("/bin/true"), Servers::Within).unwrap();
    let join_process = layout.processes().into_iter().find(|process| process.name == "photon-join").unwrap();
    let join_unit = process_unit(&join_process, &layout, &binaries);
    assert!(join_unit.contains(&format!("/photon-join {}\n", paths.pki().display())), "{join_unit}");
    let [path, service] = promotion(&paths, &binaries);
    assert!(service.1.contains(&format!("up --install --data {}\n", paths.data.display())), "{}", service.1);
    let [trigger, update] = migrations(&paths, &binaries);
    let [_guests, timer, due, backup] = maintenance(&paths, &layout, &binaries);
    let units = [
        path,
        service,
        trigger,
        update,
        timer,
        due,
        backup,
        ("photon-join.service", join_unit),
        (TARGET, target().to_owned()),
    ];
    units.iter().for_each(|(name, text)| fs::write(dir.path().join(name), text).unwrap());
    let files = units.map(|(name, _)| format!("./{name}"));
    let args: Vec<_> = ["verify"].into_iter().chain(files.iter().map(String::as_str)).collect();
    let output = analyze(&args, dir.path());
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success() && !stderr.contains("photon-"), "{stderr}");
}

#[test]
#[ignore = "needs systemd-analyze"]
fn systemd_has_nothing_to_report_on_verify() {
    let dir = tempfile::tempdir().unwrap();
    let units = all_process_units(dir.path());
    assert_eq!(units.len(), 12);
    let mut args = vec!["verify".to_owned()];
    for (name, text) in &units {
        args.push(format!("./{name}.service"));
        fs::write(dir.path().join(format!("{name}.service")), text).unwrap();
    }
    fs::write(dir.path().join(TARGET), target()).unwrap();
    args.push(format!("./{TARGET}"));
    let args: Vec<_> = args.iter().map(String::as_str).collect();
    let output = analyze(&args, dir.path());
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    // Ignore warnings about the host's other units.
    let warnings =
        stderr.lines().filter(|line| units.iter().any(|(name, _)| line.contains(&format!("{name}.service"))));
    assert_eq!(warnings.collect::<Vec<_>>(), Vec::<&str>::new());
    assert!(output.status.success(), "{stderr}");
}

#[test]
#[ignore = "needs systemd-analyze"]
fn services_that_need_no_rights_have_low_exposure() {
    let dir = tempfile::tempdir().unwrap();
    for service in SERVICES {
        let file = format!("{service}.service");
        fs::write(dir.path().join(&file), standalone_unit(service)).unwrap();
        // Maximum exposure score, in tenths.
        let threshold = match service {
            "fiberlb" => "25",
            "prismnet" => "60",
            "plasmavmc" => "80",
            _ => "20",
        };
        let args = ["security", "--offline=true", "--no-pager", "--threshold", threshold, &file];
        let output = analyze(&args, dir.path());
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    }
}

#[test]
fn storage_pools_are_writable() {
    let dir = tempfile::tempdir().unwrap();
    let config = "[node.pools]\nnfs.path = '/mnt/nas/photon'\ntank.path = '/tank/my vms'\n";
    fs::create_dir(dir.path().join("config")).unwrap();
    fs::write(dir.path().join("config/plasmavmc.toml"), config).unwrap();

    let units = all_process_units(dir.path());

    let with_pools = units.iter().filter(|(_, unit)| unit.contains(r#" "-/mnt" "-/tank/my vms""#));
    assert_eq!(with_pools.count(), 1);
}
