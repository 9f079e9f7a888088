//! Holds the units against systemd's own tools, where these are installed.

use std::{
    fs,
    process::{Command, Output},
};

use expect_test::expect_file;

use super::*;
use crate::{
    binaries::Servers,
    machine::{Machine, Part},
    paths::Paths,
    plan,
};

const SERVICES: [&str; 7] =
    ["chainfire", "fiberlb", "flaredb", "flashdns", "lightningstor", "plasmavmc", "prismnet"];

/// The unit of a service that people configure themselves.
fn by_hand(service: &str) -> String {
    let unit = Unit {
        service,
        unit: String::new(),
        lines: format!("RestartSec=2\nStateDirectory={service}\nStateDirectoryMode=0700\n"),
        program: &Path::new("/usr/local/bin").join(service),
        verb: "serve",
        config: &Path::new("/etc/photon").join(format!("{service}.toml")),
        wanted_by: "multi-user.target",
    };
    unit.text()
}

/// Units of a cloud whose programs are none.
fn of_whole_cloud(folder: &Path) -> Vec<(String, String)> {
    let place = Paths { data: folder.to_owned(), configs: folder.join("config") };
    let layout = plan::layout(&place, 3, true, true);
    let binaries = Binaries::link(folder, Path::new("/bin/true"), Servers::Within).unwrap();
    let processes = layout.processes();
    processes.iter().map(|process| (process.name.clone(), of_cloud(process, &layout, &binaries))).collect()
}

fn analyze(words: &[&str], folder: &Path) -> Output {
    Command::new("systemd-analyze")
        .args(words)
        .current_dir(folder)
        .output()
        .expect("systemd-analyze is needed")
}

#[test]
fn units_for_configurations_by_hand_are_those_in_the_folder_nix() {
    for service in SERVICES {
        let file = format!("../../../../nix/systemd/{service}.service");
        expect_file![file].assert_eq(&by_hand(service));
    }
}

#[test]
#[ignore = "needs systemd-analyze"]
fn worker_has_units_that_keep_its_certificates_and_make_it_a_voter() {
    let folder = tempfile::tempdir().unwrap();
    let place = Paths { data: folder.path().to_owned(), configs: folder.path().join("config") };
    let (name, address) = ("m2".to_owned(), [10, 0, 0, 2].into());
    let machine =
        Machine { is_public: true, name, address, number: 2, part: Part::Worker, voters: Vec::new() };
    let layout = machine.layout(plan::layout(&place, 1, true, true));
    let binaries = Binaries::link(folder.path(), Path::new("/bin/true"), Servers::Within).unwrap();
    let supervisor = layout.processes().into_iter().find(|process| process.name == "photon-join").unwrap();
    let supervisor = of_cloud(&supervisor, &layout, &binaries);
    assert!(supervisor.contains(&format!("/photon-join {}\n", place.pki().display())), "{supervisor}");
    let [path, service] = promotion(&place, &binaries);
    assert!(service.1.contains(&format!("up --install --data {}\n", place.data.display())), "{}", service.1);
    let [trigger, update] = migrations(&place, &binaries);
    let units =
        [path, service, trigger, update, ("photon-join.service", supervisor), (TARGET, target().to_owned())];
    units.iter().for_each(|(name, text)| fs::write(folder.path().join(name), text).unwrap());
    let files = units.map(|(name, _)| format!("./{name}"));
    let words: Vec<_> = ["verify"].into_iter().chain(files.iter().map(String::as_str)).collect();
    let verified = analyze(&words, folder.path());
    let said = String::from_utf8_lossy(&verified.stderr).into_owned();
    assert!(verified.status.success() && !said.contains("photon-"), "{said}");
}

#[test]
#[ignore = "needs systemd-analyze"]
fn systemd_has_nothing_to_say_against_the_units() {
    let folder = tempfile::tempdir().unwrap();
    let units = of_whole_cloud(folder.path());
    assert_eq!(units.len(), 12);
    let mut words = vec!["verify".to_owned()];
    for (name, text) in &units {
        words.push(format!("./{name}.service"));
        fs::write(folder.path().join(format!("{name}.service")), text).unwrap();
    }
    fs::write(folder.path().join(TARGET), target()).unwrap();
    words.push(format!("./{TARGET}"));
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    let verified = analyze(&words, folder.path());
    let said = String::from_utf8_lossy(&verified.stderr).into_owned();
    // Those of the machine are no business of ours.
    let ours =
        said.lines().filter(|line| units.iter().any(|(name, _)| line.contains(&format!("{name}.service"))));
    assert_eq!(ours.collect::<Vec<_>>(), Vec::<&str>::new());
    assert!(verified.status.success(), "{said}");
}

#[test]
#[ignore = "needs systemd-analyze"]
fn services_that_need_no_rights_are_hardly_exposed() {
    let folder = tempfile::tempdir().unwrap();
    for service in SERVICES {
        let file = format!("{service}.service");
        fs::write(folder.path().join(&file), by_hand(service)).unwrap();
        // In tenths.
        let most = match service {
            "fiberlb" => "25",
            "prismnet" => "60",
            "plasmavmc" => "80",
            _ => "20",
        };
        let words = ["security", "--offline=true", "--no-pager", "--threshold", most, &file];
        let judged = analyze(&words, folder.path());
        assert!(judged.status.success(), "{}", String::from_utf8_lossy(&judged.stdout));
    }
}
