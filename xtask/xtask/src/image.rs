//! Our programs as container images: each alone with the libraries that it needs, and the same bytes whenever it is
//! made.
//!
//! They are written as `docker save` writes them (Docker's image specification 1.2), and not made by `docker build`,
//! whose images hold the time at which they were made. So no daemon is needed either.
//!
//! **Architecture invariant**: an image holds nothing of when, by whom or where it was made but what the compiler puts
//! into the binary.

use std::{
    collections::BTreeSet,
    env::consts::ARCH,
    fs::{self, File},
    io::{self, Write},
    path::Path,
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use tar::{Builder, EntryType, Header};

use crate::process::output;

/// Whom a container's process runs as, and who owns its data: the number that images without users commonly take.
pub const USER: u32 = 65_532;

/// Public CAs, for ACME and for other providers' S3.
const CA_ROOTS: &str = "/etc/ssl/certs/ca-certificates.crt";
/// How often Docker asks a server whether it is ready.
const CHECK_EVERY_NS: u64 = 10_000_000_000;

/// A program that there is an image of.
#[derive(Clone, Copy, Debug)]
pub struct Program {
    /// Name of the binary, and of the image.
    pub name: &'static str,
    /// The words that start its server; `None` where there is none.
    serve: Option<&'static [&'static str]>,
    /// Where its server listens, by the examples of `docs/operations/operating.md`.
    ports: &'static [&'static str],
    /// Programs of others that it starts. They are in its image if they are on this machine.
    pub tools: &'static [&'static str],
}

/// ChainFire.
pub const CHAINFIRE: Program = Program {
    name: "chainfire",
    serve: Some(&["serve"]),
    ports: &["2379/tcp", "2380/tcp", "7946/tcp", "7946/udp"],
    tools: &[],
};

/// FlareDB.
pub const FLAREDB: Program =
    Program { name: "flaredb", serve: Some(&["serve"]), ports: &["7001/tcp"], tools: &[] };

/// FlashDNS.
pub const FLASHDNS: Program = Program {
    name: "flashdns",
    serve: Some(&["serve"]),
    ports: &["53/tcp", "53/udp", "7201/tcp"],
    tools: &[],
};

/// LightningSTOR.
pub const LIGHTNINGSTOR: Program =
    Program { name: "lightningstor", serve: Some(&["serve"]), ports: &["7202/tcp", "9000/tcp"], tools: &[] };

/// FiberLB. Its load balancers listen where people want them to.
pub const FIBERLB: Program =
    Program { name: "fiberlb", serve: Some(&["serve"]), ports: &["7203/tcp", "9876/tcp"], tools: &[] };

/// PrismNET. Its machines send each other packets by VXLAN.
pub const PRISMNET: Program = Program {
    name: "prismnet",
    serve: Some(&["serve"]),
    ports: &["7204/tcp", "9696/tcp", "4789/udp"],
    tools: &[],
};

/// PlasmaVMC, which serves its API alone there: it takes images, and runs no virtual machines.
pub const PLASMAVMC: Program = Program {
    name: "plasmavmc",
    serve: Some(&["serve"]),
    ports: &["7205/tcp", "8773/tcp"],
    tools: &["/bin/bzip2", "/bin/gzip", "/usr/bin/qemu-img", "/usr/bin/xz", "/usr/bin/zstd"],
};

/// The command line, which makes the certificates that the servers need.
pub const PHOTON: Program = Program { name: "photon", serve: None, ports: &[], tools: &[] };

/// Every program that has an image.
pub const ALL: [Program; 8] =
    [CHAINFIRE, FIBERLB, FLAREDB, FLASHDNS, LIGHTNINGSTOR, PHOTON, PLASMAVMC, PRISMNET];

/// An image that was made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// What it is called: `photoncloud/flaredb:VERSION`.
    pub name: String,
    /// What it is: the hash of its configuration, which holds the hash of its files. Docker's image id.
    pub id: String,
    /// Bytes of its files.
    pub size_bytes: usize,
}

/// Makes images of programs whose binaries are in `folder`, and writes them into one archive.
///
/// # Errors
/// When a binary is not built, `strip` or `ldd` is not installed, or the archive cannot be written.
pub fn write(folder: &Path, programs: &[Program], version: &str, archive: &Path) -> Result<Vec<Image>> {
    let file = File::create(archive).with_context(|| format!("{} cannot be written", archive.display()))?;
    let mut archive = Builder::new(file);
    let (mut images, mut manifest) = (Vec::new(), Vec::new());
    for program in programs {
        let files = program.files(&folder.join(program.name))?;
        let layer = sha256(&files);
        let config = program.config(version, &layer).to_string();
        let id = sha256(config.as_bytes());
        let name = format!("photoncloud/{}:{version}", program.name);
        let [layer, kept] = [format!("{layer}.tar"), format!("{id}.json")];
        add(&mut archive, &layer, 0o644, &files)?;
        add(&mut archive, &kept, 0o644, config.as_bytes())?;
        manifest.push(json!({ "Config": kept, "RepoTags": [name], "Layers": [layer] }));
        images.push(Image { name, id: format!("sha256:{id}"), size_bytes: files.len() });
    }
    add(&mut archive, "manifest.json", 0o644, Value::from(manifest).to_string().as_bytes())?;
    archive.into_inner()?;
    Ok(images)
}

impl Program {
    /// The image's only layer: the binary, its libraries, and an empty folder for the data.
    fn files(&self, binary: &Path) -> Result<Vec<u8>> {
        let mut layer = Builder::new(Vec::new());
        add(&mut layer, self.name, 0o755, &stripped(binary)?)?;
        let mut linked = output(Command::new("ldd").arg(binary))?;
        for tool in self.tools.iter().filter(|tool| Path::new(tool).exists()) {
            add(&mut layer, tool.trim_start_matches('/'), 0o755, &fs::read(tool)?)?;
            linked += &output(Command::new("ldd").arg(tool))?;
        }
        for library in libraries(&linked)? {
            add(&mut layer, library.trim_start_matches('/'), 0o755, &fs::read(library)?)?;
        }
        let roots = fs::read(CA_ROOTS)
            .with_context(|| format!("{CA_ROOTS} cannot be read; install ca-certificates"))?;
        add(&mut layer, CA_ROOTS.trim_start_matches('/'), 0o644, &roots)?;
        if self.serve.is_some() {
            // A new volume takes over the folder's owner.
            let mut header = header(EntryType::Directory, 0o700, USER);
            layer.append_data(&mut header, self.data().trim_start_matches('/'), io::empty())?;
        }
        Ok(layer.into_inner()?)
    }

    fn data(&self) -> String {
        format!("/var/lib/{}", self.name)
    }

    /// The defaults for containers of the image. Apart from `Env`, `nix/image.nix` must agree.
    pub fn container_config(&self, version: &str) -> Value {
        let mut config = json!({
            "User": format!("{USER}:{USER}"),
            "Env": ["PATH=/usr/bin:/bin"],
            "Entrypoint": [format!("/{}", self.name)],
            "Labels": {
                "org.opencontainers.image.title": self.name,
                "org.opencontainers.image.version": version,
            },
        });
        if let Some(serve) = self.serve {
            self.add_server(&mut config, serve);
        }
        config
    }

    fn config(&self, version: &str, layer: &str) -> Value {
        let architecture = match ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        json!({
            "architecture": architecture,
            "os": "linux",
            "config": self.container_config(version),
            "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{layer}")] },
        })
    }

    fn add_server(&self, config: &mut Value, serve: &[&str]) {
        let (binary, file) = (format!("/{}", self.name), format!("/etc/photon/{}.toml", self.name));
        let command = [serve, &["--config", &file]].concat();
        let check = [&["CMD", &binary], command.as_slice(), &["--check-ready"]].concat();
        let ports: Map<_, _> = self.ports.iter().map(|&port| (port.to_owned(), json!({}))).collect();
        config["Cmd"] = json!(command);
        config["Healthcheck"] = json!({ "Test": check, "Interval": CHECK_EVERY_NS });
        config["ExposedPorts"] = ports.into();
        config["Volumes"] = json!({ self.data(): {} });
    }
}

fn add<W: Write>(archive: &mut Builder<W>, name: &str, mode: u32, bytes: &[u8]) -> Result<()> {
    let mut header = header(EntryType::Regular, mode, 0);
    header.set_size(u64::try_from(bytes.len())?);
    Ok(archive.append_data(&mut header, name, bytes)?)
}

/// Of the beginning of time.
pub(crate) fn header(kind: EntryType, mode: u32, owner: u32) -> Header {
    let mut header = Header::new_ustar();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_uid(owner.into());
    header.set_gid(owner.into());
    header.set_mtime(0);
    header.set_size(0);
    header
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    format!("{:x}", Sha256::digest(bytes))
}

/// A binary without what only debuggers read.
pub(crate) fn stripped(binary: &Path) -> Result<Vec<u8>> {
    let smaller = binary.with_extension("stripped");
    output(Command::new("strip").arg(binary).arg("-o").arg(&smaller))?;
    let bytes = fs::read(&smaller)?;
    fs::remove_file(smaller)?;
    Ok(bytes)
}

/// The files that `ldd` lists, the loader among them, where the loader will look for them.
fn libraries(listed: &str) -> Result<BTreeSet<&str>> {
    ensure!(!listed.contains("not found"), "a library is missing:\n{listed}");
    let words = listed.lines().filter_map(|line| line.rsplit("=>").next()?.split_whitespace().next());
    Ok(words.filter(|word| word.starts_with('/')).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_are_where_the_loader_finds_them_and_the_kernels_own_is_left_out() {
        let listed = "\tlinux-vdso.so.1 (0x00007f)\n\tlibm.so.6 => /lib/x86_64-linux-gnu/libm.so.6 (0x00007f)\n\t\
                      /lib64/ld-linux-x86-64.so.2 (0x00007f)\n";
        let found = ["/lib/x86_64-linux-gnu/libm.so.6", "/lib64/ld-linux-x86-64.so.2"];
        assert_eq!(libraries(listed).unwrap(), BTreeSet::from(found));
        assert!(libraries("\tlibm.so.6 => not found\n").is_err());
    }
}
