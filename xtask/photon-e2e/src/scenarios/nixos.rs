//! The flake in `nix/`, by Nix itself and with the stand-in for nixpkgs: all of it is built, the same bytes each time, and a
//! machine as `docs/operations/nixos.md` describes it is refused if there is a mistake in it.
//!
//! Nothing is compiled or fetched, and the store is in the scenario's own folder.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};

use super::Run;
use crate::{cloud::binary, process::output};

const GUIDE: &str = include_str!("../../../../docs/operations/nixos.md");
/// Builders are this user's own processes, and nobody is asked for what has been built elsewhere.
const SETTINGS: &str = "\
experimental-features = nix-command flakes
build-users-group =
flake-registry =
sandbox = false
substitute = false
";
/// What the machine of the guide starts.
const STARTED: &str = "nixosConfigurations.ns1.config.systemd.services.flashdns.serviceConfig.ExecStart";

/// The program, an image and a machine with every service are built; a misspelled option and a wrong type are not.
pub(super) async fn nix_files_evaluate_and_refuse_mistakes(run: Run) -> Result<()> {
    let nix = Nix::new(run.folder)?;
    let stand_in = format!("path:{}", nix.stand_in.display());
    let ours = |words: &[&str], what: &str| {
        let flake = format!("{}{what}", nix.flake);
        nix.run(&[words, &[flake.as_str(), "--override-input", "nixpkgs", &stand_in]].concat())
    };
    ours(&["flake", "check"], "")?;
    for made in ["#photoncloud", "#flashdns-image"] {
        // Fails if the bytes are others than before.
        ours(&["build", "--no-link", "--rebuild"], made)?;
    }
    let started = nix.machine("as-it-stands", "", "")?;
    ensure!(started.contains("/bin/flashdns serve --config "), "it starts {started}");
    for (name, right, wrong, why) in [
        ("misspelled-option", "dns.listen", "dns.listn", "settings.dns.listn' does not exist"),
        ("wrong-type", "[ \"10.0.0.1:53\" ]", "53", "settings.dns.listen' is not of type"),
    ] {
        let refused = nix.machine(name, right, wrong).err().with_context(|| format!("{name} is accepted"))?;
        ensure!(refused.to_string().contains(why), "{name}: {refused}");
    }
    Ok(())
}

/// Nix with a store of its own.
struct Nix {
    folder: PathBuf,
    stand_in: PathBuf,
    flake: String,
}

impl Nix {
    fn new(folder: PathBuf) -> Result<Self> {
        let sources = env::current_dir()?;
        let stand_in = folder.join("nixpkgs");
        output(Command::new("cp").arg("-r").arg(sources.join("nix/offline")).arg(&stand_in))?;
        fs::write(stand_in.join("built"), binary("photon")?.display().to_string())?;
        // Users fetch the flake by Git, and the sources under test need not be a repository.
        let repository = folder.join("sources");
        fs::create_dir(&repository)?;
        let commit = "-c user.name=test -c user.email= commit --quiet --message=test";
        for (tree, words) in [
            (&repository, "init --quiet"),
            (&sources, "add --all"),
            (&sources, commit),
            (&repository, "reset --quiet --hard"),
        ] {
            let mut git = Command::new("git");
            git.env("GIT_DIR", repository.join(".git"))
                .env("GIT_WORK_TREE", tree)
                .env_remove("GIT_INDEX_FILE");
            output(git.env("GIT_CONFIG_GLOBAL", "/dev/null").args(words.split(' ')).current_dir(tree))?;
        }
        Ok(Self { folder, stand_in, flake: format!("git+file://{}?dir=nix", repository.display()) })
    }

    fn run(&self, words: &[&str]) -> Result<String> {
        let own = |name: &str| self.folder.join(name);
        let mut nix = Command::new("nix");
        nix.args(words).arg("--no-write-lock-file").env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        nix.env("HOME", &self.folder).env("NIX_CONF_DIR", own("etc")).env("NIX_CONFIG", SETTINGS);
        nix.env("NIX_STORE_DIR", own("store"))
            .env("NIX_STATE_DIR", own("var"))
            .env("NIX_LOG_DIR", own("log"));
        output(&mut nix)
    }

    /// What the machine of the guide starts, with something wrong in place of what is right.
    fn machine(&self, name: &str, right: &str, wrong: &str) -> Result<String> {
        let machine = self.folder.join(name);
        fs::create_dir(&machine)?;
        fs::write(machine.join("configuration.nix"), "{ }")?;
        fs::write(machine.join("flake.nix"), self.guide()?.replace(right, wrong))?;
        self.run(&["eval", &flake_of(&machine)])
    }

    /// The flake in the guide, with sources that are on this machine.
    fn guide(&self) -> Result<String> {
        let (_, behind) = GUIDE.split_once("```nix\n").context("the guide has no flake")?;
        let (flake, _) = behind.split_once("```").context("the guide's flake has no end")?;
        let stand_in = format!("path:{}", self.stand_in.display());
        Ok(flake
            .replace("git+file:///srv/photoncloud?dir=nix", &self.flake)
            .replace("github:NixOS/nixpkgs/nixos-unstable", &stand_in))
    }
}

fn flake_of(machine: &Path) -> String {
    format!("path:{}#{STARTED}", machine.display())
}
