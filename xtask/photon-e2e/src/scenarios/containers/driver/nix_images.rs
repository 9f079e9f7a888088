//! Loads the images that Nix has built, and checks which programs they contain.

use std::{collections::BTreeSet, path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};
use xtask::image::{self, Image, Program};

use crate::process::output;

/// Lists the file system of a container of image `$0`.
const LIST_FILES: &str = r#"set -eo pipefail
container=$(docker create --pull never --network none "$0")
docker export "$container" | tar --list --verbose
docker rm --volumes "$container" > /dev/null"#;

/// Loads the archive `NAME-image` in `dir` for every program.
pub(super) fn load(dir: &Path) -> Result<Vec<Image>> {
    image::ALL.iter().map(|program| load_one(dir, program)).collect()
}

fn load_one(dir: &Path, program: &Program) -> Result<Image> {
    let archive = dir.join(format!("{}-image", program.name));
    output(Command::new("docker").args(["load", "--input"]).arg(archive))?;
    let name = format!("photoncloud/{}:{}", program.name, env!("CARGO_PKG_VERSION"));

    let listing = output(Command::new("bash").args(["-c", LIST_FILES, &name]))?;
    let actual: BTreeSet<_> = listing.lines().filter_map(program_name).collect();
    let tools = program.tools.iter().filter_map(|path| path.rsplit('/').next());
    // The services are links to `photon`.
    let declared: BTreeSet<_> = tools.chain(["photon"]).collect();
    ensure!(actual == declared, "{name} has the programs {actual:?}, expected {declared:?}");

    let details = output(Command::new("docker").args(["inspect", "--format={{.Id}} {{.Size}}", &name]))?;
    let (id, size) = details.trim().split_once(' ').context("unexpected output from `docker inspect`")?;
    Ok(Image { name, id: id.to_owned(), size_bytes: size.parse()? })
}

/// The file name in a line of tar's listing, if the file is an executable and not a library.
fn program_name(line: &str) -> Option<&str> {
    let fields: Vec<_> = line.split_whitespace().collect();
    let [mode, _owner, size, .., path] = fields[..] else { return None };
    let name = path.rsplit('/').next()?;
    // Docker adds empty executable files as mount points.
    let is_executable = mode.starts_with('-') && mode.contains('x') && size != "0";
    (is_executable && !name.contains(".so")).then_some(name)
}
