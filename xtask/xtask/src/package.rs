//! Builds the Debian package and the tarball, each with the single binary.
//!
//! Both have the same tree, which is that of `/usr` or `/usr/local`. They are written by ourselves and not by `dpkg-deb`, which need not be there.
//!
//! **Architecture invariant**: the same program makes the same bytes. Nothing of when, by whom or where it was made is in them.

mod archive;
mod control;
mod manual;
mod notices;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};

use crate::{
    image::{sha256, stripped},
    process::output,
};

/// What the program is called, and its other names, by each of which it is that server.
const PHOTON: &str = "photon";
const SERVERS: [&str; 7] =
    ["chainfire", "fiberlb", "flaredb", "flashdns", "lightningstor", "plasmavmc", "prismnet"];
/// This one has no command line.
const GUARD: &str = "plasmavmc-guard";

/// The file beside the package and the tarball that `sha256sum --check` reads.
pub const CHECKSUMS: &str = "SHA256SUMS";

/// Shells, and where they look for the completions of a program.
const SHELLS: [(&str, &str, &str); 3] = [
    ("bash", "share/bash-completion/completions/", ""),
    ("fish", "share/fish/vendor_completions.d/", ".fish"),
    ("zsh", "share/zsh/vendor-completions/_", ""),
];

/// Files by their paths, in the order in which they are written.
type Tree = BTreeMap<String, Entry>;

/// Something at a path.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Entry {
    /// A program.
    Program(Vec<u8>),
    /// A file that is only read.
    Text(Vec<u8>),
    /// A link to something beside it.
    Link(&'static str),
    Folder,
}

/// What was made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Made {
    /// For `apt install`.
    pub package: PathBuf,
    /// For everybody else.
    pub tarball: PathBuf,
}

/// Makes both in a folder, which is emptied before. `photon` has all servers in it, and `sources` is the root of the workspace.
///
/// # Errors
/// When the program cannot be run, `strip`, `readelf` or `gzip` is not installed, or the folder cannot be written.
pub fn write(photon: &Path, sources: &Path, version: &str, folder: &Path) -> Result<Made> {
    if folder.exists() {
        fs::remove_dir_all(folder)?;
    }
    fs::create_dir_all(folder)?;
    let tree = tree(photon, sources, folder)?;
    let tarball = archive::tarball(&tree, version, folder)?;
    let package = archive::package(&tree, &control::of(photon, &tree, version)?, version, folder)?;
    fs::write(folder.join(CHECKSUMS), checksum_line(&package)? + &checksum_line(&tarball)?)?;
    Ok(Made { package, tarball })
}

fn checksum_line(file: &Path) -> Result<String> {
    let digest = sha256(&fs::read(file)?);
    let name = file.file_name().unwrap_or_default();
    Ok(format!("{digest}  {}\n", name.display()))
}

fn tree(photon: &Path, sources: &Path, folder: &Path) -> Result<Tree> {
    let mut tree = Tree::from([
        (format!("bin/{PHOTON}"), Entry::Program(stripped(photon)?)),
        (format!("share/doc/{PHOTON}/copyright"), Entry::Text(fs::read(sources.join("LICENSE"))?)),
    ]);
    for name in SERVERS.into_iter().chain([GUARD]) {
        tree.insert(format!("bin/{name}"), Entry::Link(PHOTON));
    }
    for name in SERVERS {
        let unit = sources.join(format!("nix/systemd/{name}.service"));
        let text = fs::read(&unit).with_context(|| format!("{} cannot be read", unit.display()))?;
        tree.insert(format!("lib/systemd/system/{name}.service"), Entry::Text(text));
    }
    let doc = format!("share/doc/{PHOTON}");
    for file in manual::files(sources)? {
        tree.insert(format!("{doc}/{}", file.display()), Entry::Text(fs::read(sources.join(&file))?));
    }
    for entry in fs::read_dir(sources.join("nix/monitoring"))? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            let path = format!("{doc}/monitoring/{}", entry.file_name().display());
            tree.insert(path, Entry::Text(fs::read(entry.path())?));
        }
    }
    tree.insert(format!("{doc}/THIRD-PARTY-NOTICES"), Entry::Text(notices::render(sources)?.into_bytes()));
    add_help(&mut tree, photon, folder)?;
    Ok(tree)
}

/// Completions and manual pages, which the program writes itself under each of its names.
fn add_help(tree: &mut Tree, photon: &Path, folder: &Path) -> Result<()> {
    let (links, pages) = (folder.join("links"), folder.join("man1"));
    for new in [&links, &pages] {
        fs::create_dir_all(new)?;
    }
    for name in SERVERS.into_iter().chain([PHOTON]) {
        let program = links.join(name);
        std::os::unix::fs::symlink(photon, &program)?;
        // With nothing of this shell's settings.
        let ask = |words: &[&str]| output(Command::new(&program).args(words).env_clear());
        for (shell, before, after) in SHELLS {
            let script = ask(&["completions", shell])?;
            tree.insert(format!("{before}{name}{after}"), Entry::Text(script.into_bytes()));
        }
        ask(&["man", &pages.display().to_string()])?;
    }
    for page in archive::compress_all(&pages)? {
        let name = page.file_name().unwrap_or_default().to_string_lossy().into_owned();
        tree.insert(format!("share/man/man1/{name}"), Entry::Text(fs::read(&page)?));
    }
    fs::remove_dir_all(links)?;
    Ok(fs::remove_dir_all(pages)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `true` says nothing under any name, and so has neither completions nor pages.
    #[test]
    fn same_program_makes_the_same_bytes_and_dpkg_reads_them() {
        let folder = std::env::temp_dir().join(format!("xtask-package-{}", std::process::id()));
        // Tests run in the folder of their package.
        let sources = Path::new("../..");
        let program = folder.join("true");
        fs::create_dir(&folder).unwrap();
        fs::copy("/bin/true", &program).unwrap();
        let made = || {
            let made = write(&program, sources, "1.2.3", &folder.join("made")).unwrap();
            let bytes = [&made.package, &made.tarball].map(|file| fs::read(file).unwrap());
            (made, bytes)
        };
        let (first, second) = (made(), made());
        assert!(first == second);
        let mut verify = Command::new("sha256sum");
        verify.args(["--check", "--strict", CHECKSUMS]).current_dir(folder.join("made"));
        assert_eq!(output(&mut verify).unwrap().lines().count(), 2);
        if let Ok(listed) = Command::new("dpkg-deb").arg("--contents").arg(&first.0.package).output() {
            let text = String::from_utf8(listed.stdout).unwrap();
            for file in [
                "usr/bin/photon",
                "usr/bin/flaredb -> photon",
                "usr/lib/systemd/system/flaredb.service",
                "usr/share/doc/photon/THIRD-PARTY-NOTICES",
                "usr/share/doc/photon/CHANGELOG.md",
                "usr/share/doc/photon/docs/images/console.png",
                "usr/share/doc/photon/flaredb/README.md",
            ] {
                assert!(text.contains(file), "{file} is missing in\n{text}");
            }
        }
        fs::remove_dir_all(folder).unwrap();
    }
}
