//! Builds the Debian package and the tarball, each with the single binary.
//!
//! Both have the same tree, relative to `/usr` or `/usr/local`. They are written directly, because `dpkg-deb`
//! may not be installed.
//!
//! **Architecture invariant**: the same binary produces the same bytes, regardless of the build's time, user
//! or host.

mod archive;
mod control;
mod manual;
mod notices;
mod protos;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result};

pub use self::protos::proto_files;
use crate::{
    image::{sha256, stripped},
    process::output,
};

/// The name of the multi-call binary. When run under one of [`SERVERS`], it acts as that server.
const PHOTON: &str = "photon";
const SERVERS: [&str; 7] =
    ["chainfire", "fiberlb", "flaredb", "flashdns", "lightningstor", "plasmavmc", "prismnet"];
/// Another name of the binary. It has no CLI, and so no completions or manual pages.
const GUARD: &str = "plasmavmc-guard";

/// The file beside the package and the tarball that `sha256sum --check` reads.
pub const CHECKSUMS: &str = "SHA256SUMS";

/// Each shell, with the path prefix and suffix of its completion files.
const SHELLS: [(&str, &str, &str); 3] = [
    ("bash", "share/bash-completion/completions/", ""),
    ("fish", "share/fish/vendor_completions.d/", ".fish"),
    ("zsh", "share/zsh/vendor-completions/_", ""),
];

/// Files by their paths, in the order in which they are written.
type Tree = BTreeMap<String, Entry>;

/// An archive entry.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Entry {
    /// An executable file.
    Program(Vec<u8>),
    /// A non-executable file.
    Text(Vec<u8>),
    /// A symbolic link to a file in the same directory.
    Link(&'static str),
    Directory,
}

/// The paths of the built files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Artifacts {
    /// The Debian package.
    pub package: PathBuf,
    /// The tarball, for other distributions.
    pub tarball: PathBuf,
}

/// Empties `dir` and builds the package and the tarball there. `photon` must include all servers, and
/// `sources` is the workspace root.
///
/// # Errors
/// If the binary cannot be run, `strip`, `readelf` or `gzip` is not installed, or `dir` cannot be written.
pub fn write(photon: &Path, sources: &Path, version: &str, dir: &Path) -> Result<Artifacts> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    fs::create_dir_all(dir)?;
    let mut tree = tree(photon, sources, dir)?;
    let control = control::generate(photon, &tree, version)?;
    let package = archive::package(&tree, &control, version, dir)?;
    // From these, `photon upgrade` makes the Debian package for the nodes that have it.
    let control_files = control.tree().into_iter();
    tree.extend(control_files.map(|(name, entry)| (format!("share/{PHOTON}/debian/{name}"), entry)));
    let tarball = archive::tarball(&tree, version, dir)?;
    fs::write(dir.join(CHECKSUMS), checksum_line(&package)? + &checksum_line(&tarball)?)?;
    Ok(Artifacts { package, tarball })
}

fn checksum_line(file: &Path) -> Result<String> {
    let digest = sha256(&fs::read(file)?);
    let name = file.file_name().unwrap_or_default();
    Ok(format!("{digest}  {}\n", name.display()))
}

fn tree(photon: &Path, sources: &Path, dir: &Path) -> Result<Tree> {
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
    for (name, file) in proto_files(sources)? {
        tree.insert(format!("share/{PHOTON}/proto/{}", name.display()), Entry::Text(fs::read(file)?));
    }
    tree.insert(format!("{doc}/THIRD-PARTY-NOTICES"), Entry::Text(notices::render(sources)?.into_bytes()));
    add_help(&mut tree, photon, dir)?;
    Ok(tree)
}

/// Adds the completions and manual pages, which the binary generates under each of its names.
fn add_help(tree: &mut Tree, photon: &Path, dir: &Path) -> Result<()> {
    let links = dir.join("links");
    let pages = dir.join("man1");
    for subdir in [&links, &pages] {
        fs::create_dir_all(subdir)?;
    }
    for name in SERVERS.into_iter().chain([PHOTON]) {
        let program = links.join(name);
        std::os::unix::fs::symlink(photon, &program)?;
        // Clear the environment, so that the output is reproducible.
        let run = |args: &[&str]| output(Command::new(&program).args(args).env_clear());
        for (shell, prefix, suffix) in SHELLS {
            let script = run(&["completions", shell])?;
            tree.insert(format!("{prefix}{name}{suffix}"), Entry::Text(script.into_bytes()));
        }
        run(&["man", &pages.display().to_string()])?;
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

    /// `true` prints nothing, so this package has empty completions and no manual pages.
    #[test]
    fn package_is_reproducible_and_readable_by_dpkg() {
        let dir = std::env::temp_dir().join(format!("xtask-package-{}", std::process::id()));
        // Tests run in their package's directory.
        let sources = Path::new("../..");
        let program = dir.join("true");
        fs::create_dir(&dir).unwrap();
        fs::copy("/bin/true", &program).unwrap();
        let build = || {
            let artifacts = write(&program, sources, "1.2.3", &dir.join("made")).unwrap();
            let bytes = [&artifacts.package, &artifacts.tarball].map(|file| fs::read(file).unwrap());
            (artifacts, bytes)
        };
        let first = build();
        let second = build();
        assert!(first == second);
        let mut verify = Command::new("sha256sum");
        verify.args(["--check", "--strict", CHECKSUMS]).current_dir(dir.join("made"));
        assert_eq!(output(&mut verify).unwrap().lines().count(), 2);
        if let Ok(listing) = Command::new("dpkg-deb").arg("--contents").arg(&first.0.package).output() {
            let text = String::from_utf8(listing.stdout).unwrap();
            for file in [
                "usr/bin/photon",
                "usr/bin/flaredb -> photon",
                "usr/lib/systemd/system/flaredb.service",
                "usr/share/doc/photon/THIRD-PARTY-NOTICES",
                "usr/share/doc/photon/CHANGELOG.md",
                "usr/share/doc/photon/docs/images/console.png",
                "usr/share/doc/photon/flaredb/README.md",
                "usr/share/doc/photon/examples/flaredb/cart.py",
                "usr/share/photon/proto/photon/flaredb/v1/kvrpc.proto",
            ] {
                assert!(text.contains(file), "{file} is missing in\n{text}");
            }
        }
        fs::remove_dir_all(dir).unwrap();
    }
}
