//! The forms in which PhotonCloud is installed on a host, and how each is saved and replaced.
//!
//! A package is a directory whose `tree` has the files relative to a prefix, such as `bin/photon`. If it came
//! from a Debian package, `package.deb` is beside it. A saved installation has the same layout.

use std::{
    fmt,
    fs::{self, File},
    io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use indicatif::HumanBytes;
use photon_runtime::{WholeFile, version};

use super::debian;
use crate::install::command_output;

pub(super) const PROGRAM: &str = "bin/photon";
/// The prefix of a tarball on a new host.
const DEFAULT_PREFIX: &str = "/usr/local";
/// The directories under a prefix that have no other software's files.
const OWN_DIRS: [&str; 2] = ["share/doc/photon", "share/photon"];
/// The space that an installation leaves for the node.
const RESERVE_BYTES: u64 = 256 << 20;

/// How PhotonCloud is installed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Installation {
    /// As the Debian package.
    Debian,
    /// From the tarball, under this prefix.
    Tarball(PathBuf),
    /// As this single file.
    Program(PathBuf),
}

impl Installation {
    /// Finds the form of an installed program.
    pub(super) fn of(program: &Path) -> Result<Self> {
        let program =
            fs::canonicalize(program).with_context(|| format!("{} is missing", program.display()))?;
        ensure!(!program.starts_with("/nix"), "Nix has installed this node; see nixos.md in the manual");
        if debian::owns(&program) {
            return Ok(Self::Debian);
        }
        let prefix = program.ancestors().nth(2).filter(|_| program.ends_with(PROGRAM));
        let prefix = prefix.filter(|prefix| prefix.join(OWN_DIRS[0]).is_dir()).map(Path::to_owned);
        Ok(prefix.map_or(Self::Program(program), Self::Tarball))
    }

    /// Returns the form that the host has, or else the one that suits the package.
    pub(super) fn for_new_node(package: Option<&Path>) -> Result<Self> {
        let programs = [DEFAULT_PREFIX, "/usr"].map(|prefix| Path::new(prefix).join(PROGRAM));
        if let Some(program) = programs.iter().find(|program| program.exists()) {
            return Self::of(program);
        }
        let package = package.context("PhotonCloud is not installed")?;
        let is_debian = package.join(debian::FILE).exists() && debian::is_available();
        Ok(if is_debian { Self::Debian } else { Self::Tarball(DEFAULT_PREFIX.into()) })
    }

    pub(super) fn program(&self) -> PathBuf {
        match self {
            Self::Debian => Path::new("/usr").join(PROGRAM),
            Self::Tarball(prefix) => prefix.join(PROGRAM),
            Self::Program(file) => file.clone(),
        }
    }

    /// Whether the installed program is the same build as this one.
    pub(super) fn is_this_build(&self) -> bool {
        let printed = command_output(&self.program().display().to_string(), &["--version"]);
        printed.is_ok_and(|printed| printed.trim().ends_with(version::description()))
    }

    /// Fails if the package cannot be installed in this form, or does not fit.
    pub(super) fn check(&self, package: &Path) -> Result<()> {
        if *self == Self::Debian {
            debian::check(package)?;
        }
        let tree = package.join("tree");
        let sizes = list_files(&tree)?.into_iter().filter_map(|file| tree.join(file).symlink_metadata().ok());
        let bytes: u64 = sizes.map(|metadata| metadata.len()).sum();
        // The package's directory also gets the old program, and both as Debian packages.
        for (path, copies) in [(self.program(), 1), (package.to_owned(), 4)] {
            let dir = path.ancestors().find(|dir| dir.is_dir()).context("the path is relative")?;
            ensure_space(dir, bytes * copies)?;
        }
        Ok(())
    }

    /// Makes `dir` a package that brings back the files which `package` replaces. Its program is `running`,
    /// because the installed one may have been replaced already.
    pub(super) fn save(&self, package: &Path, running: &Path, dir: &Path) -> Result<()> {
        let tree = dir.join("tree");
        let (prefix, files) = match self {
            Self::Debian => (Path::new("/usr"), debian::installed_files()?),
            Self::Tarball(prefix) => {
                (prefix.as_path(), [list_files(&package.join("tree"))?, own_files(prefix)?].concat())
            }
            Self::Program(_) => (Path::new("/"), Vec::new()),
        };
        for file in files.iter().filter(|file| *file != Path::new(PROGRAM)) {
            if prefix.join(file).symlink_metadata().is_ok_and(|metadata| !metadata.is_dir()) {
                copy(&prefix.join(file), &tree.join(file))?;
            }
        }
        copy_contents(running, &tree.join(PROGRAM))?;
        if *self == Self::Debian {
            debian::save_control_files(&tree)?;
            debian::assemble(dir)?;
        }
        Ok(())
    }

    /// Installs a package. The program is replaced in one step.
    pub(super) fn install(&self, package: &Path) -> Result<()> {
        let tree = package.join("tree");
        match self {
            Self::Debian => debian::install(package),
            Self::Tarball(prefix) => install_tree(&tree, prefix),
            Self::Program(file) => copy(&tree.join(PROGRAM), file),
        }
    }
}

impl fmt::Display for Installation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Debian => formatter.write_str("the Debian package"),
            Self::Tarball(prefix) => write!(formatter, "the tarball in {}", prefix.display()),
            Self::Program(file) => write!(formatter, "the program {}", file.display()),
        }
    }
}

/// Fails unless the file system of `dir` can take `bytes` and keep its reserve.
pub(super) fn ensure_space(dir: &Path, bytes: u64) -> Result<()> {
    let space = rustix::fs::statvfs(dir).with_context(|| format!("{} cannot be read", dir.display()))?;
    let is_read_only = space.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY);
    ensure!(!is_read_only, "{} is read-only", dir.display());
    let free_bytes = space.f_bavail.saturating_mul(space.f_frsize);
    ensure!(
        free_bytes >= bytes + RESERVE_BYTES,
        "{} is too full: it has {} free, and needs {}",
        dir.display(),
        HumanBytes(free_bytes),
        HumanBytes(bytes + RESERVE_BYTES)
    );
    Ok(())
}

fn install_tree(tree: &Path, prefix: &Path) -> Result<()> {
    let mut files = list_files(tree)?;
    // The program comes last, so an interrupted installation does not count as done.
    files.sort_by_key(|file| file == Path::new(PROGRAM));
    for file in &files {
        copy(&tree.join(file), &prefix.join(file))?;
    }
    for obsolete in own_files(prefix)?.into_iter().filter(|file| !files.contains(file)) {
        fs::remove_file(prefix.join(obsolete))?;
    }
    Ok(())
}

fn own_files(prefix: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for dir in OWN_DIRS.into_iter().filter(|dir| prefix.join(dir).is_dir()) {
        files.extend(list_files(&prefix.join(dir))?.into_iter().map(|file| Path::new(dir).join(file)));
    }
    Ok(files)
}

/// Lists the files and links below `root`, relative to it.
pub(super) fn list_files(root: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut pending = vec![PathBuf::new()];
    while let Some(dir) = pending.pop() {
        let path = root.join(&dir);
        for entry in fs::read_dir(&path).with_context(|| format!("{} cannot be read", path.display()))? {
            let entry = entry?;
            let list = if entry.file_type()?.is_dir() { &mut pending } else { &mut files };
            list.push(dir.join(entry.file_name()));
        }
    }
    Ok(files)
}

/// Replaces `to` atomically by a copy of a file or a link.
pub(super) fn copy(from: &Path, to: &Path) -> Result<()> {
    let Ok(target) = fs::read_link(from) else { return copy_contents(from, to) };
    if fs::read_link(to).is_ok_and(|current| current == target) {
        return Ok(());
    }
    let temp_link = to.with_added_extension("new");
    fs::remove_file(&temp_link).ok();
    let result = create_parent(to).and_then(|()| symlink(target, &temp_link));
    result.and_then(|()| fs::rename(&temp_link, to)).with_context(|| cannot_write(to))
}

fn copy_contents(from: &Path, to: &Path) -> Result<()> {
    let mut source = File::open(from).with_context(|| format!("{} cannot be read", from.display()))?;
    let result = create_parent(to).and_then(|()| WholeFile::create(to)).and_then(|whole_file| {
        let mut file = whole_file.file()?;
        io::copy(&mut source, &mut file)?;
        file.set_permissions(source.metadata()?.permissions())?;
        whole_file.finish()
    });
    result.with_context(|| cannot_write(to))
}

fn create_parent(file: &Path) -> io::Result<()> {
    file.parent().map_or(Ok(()), fs::create_dir_all)
}

fn cannot_write(file: &Path) -> String {
    format!("{} cannot be written", file.display())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn create(root: &Path, files: &[(&str, &str)]) {
        for (name, text) in files {
            create_parent(&root.join(name)).unwrap();
            fs::write(root.join(name), text).unwrap();
        }
    }

    fn contents(root: &Path) -> BTreeMap<PathBuf, String> {
        let read = |file: PathBuf| (file.clone(), fs::read_to_string(root.join(file)).unwrap());
        list_files(root).unwrap().into_iter().map(read).collect()
    }

    #[test]
    fn tarball_is_replaced_and_put_back_beside_other_software() {
        let dir = tempfile::tempdir().unwrap();
        let [prefix, package, saved] = ["prefix", "package", "saved"].map(|name| dir.path().join(name));
        create(&prefix, &[(PROGRAM, "old"), ("bin/other", "kept"), ("share/doc/photon/gone.md", "old")]);
        create(&package.join("tree"), &[(PROGRAM, "new"), ("share/doc/photon/added.md", "new")]);
        for root in [&prefix, &package.join("tree")] {
            symlink("photon", root.join("bin/flaredb")).unwrap();
        }
        let installation = Installation::of(&prefix.join("bin/flaredb")).unwrap();
        let before = contents(&prefix);

        installation.save(&package, &installation.program(), &saved).unwrap();
        installation.install(&package).unwrap();

        let mut expected = contents(&package.join("tree"));
        expected.insert("bin/other".into(), "kept".to_owned());
        assert_eq!(contents(&prefix), expected);
        installation.install(&saved).unwrap();
        assert_eq!(contents(&prefix), before);
    }

    #[test]
    fn program_without_a_manual_is_replaced_alone() {
        let dir = tempfile::tempdir().unwrap();
        let [prefix, package] = ["prefix", "package"].map(|name| dir.path().join(name));
        create(&prefix, &[(PROGRAM, "old")]);
        create(&package.join("tree"), &[(PROGRAM, "new"), ("share/doc/photon/README.md", "new")]);

        Installation::of(&prefix.join(PROGRAM)).unwrap().install(&package).unwrap();

        assert_eq!(contents(&prefix), BTreeMap::from([(PROGRAM.into(), "new".to_owned())]));
    }

    #[test]
    fn missing_space_is_named() {
        let dir = tempfile::tempdir().unwrap();

        let message = ensure_space(dir.path(), 1 << 60).unwrap_err().to_string();

        assert!(message.starts_with(&format!("{} is too full", dir.path().display())), "{message}");
    }
}
