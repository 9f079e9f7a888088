//! Builds reproducible container images, each with one program and its shared libraries.
//!
//! The images are written directly in the format of `docker save` (Docker image specification 1.2), because
//! `docker build` embeds the build time. No daemon is needed.
//!
//! **Architecture invariant**: an image does not depend on the build's time, user or host, except for what
//! the compiler puts into the binary.

use std::{
    collections::BTreeSet,
    env::consts::ARCH,
    fs::{self, File},
    io::{self, Write},
    path::Path,
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use data_encoding::HEXLOWER;
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use tar::{Builder, EntryType, Header};

use crate::process::output;

/// The user and group id that runs a container's process and owns its data. It is the conventional id for
/// images without user accounts.
pub const USER: u32 = 65_532;

/// Public CAs, for ACME and for other providers' S3.
const CA_ROOTS: &str = "/etc/ssl/certs/ca-certificates.crt";
const HEALTH_CHECK_INTERVAL_NS: u64 = 10_000_000_000;

/// A program that has an image.
#[derive(Clone, Copy, Debug)]
pub struct Program {
    /// Name of the binary, and of the image.
    pub name: &'static str,
    /// The arguments that start the server, or `None` if the program is not a server.
    serve: Option<&'static [&'static str]>,
    /// The exposed ports, which match the examples in `docs/operations/operating.md`.
    ports: &'static [&'static str],
    /// External programs that this one runs. They are included if they are installed on the build host.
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

/// FiberLB. Listener ports are chosen by users, so they are not listed.
pub const FIBERLB: Program =
    Program { name: "fiberlb", serve: Some(&["serve"]), ports: &["7203/tcp", "9876/tcp"], tools: &[] };

/// PrismNET. Port 4789 carries VXLAN between nodes.
pub const PRISMNET: Program = Program {
    name: "prismnet",
    serve: Some(&["serve"]),
    ports: &["7204/tcp", "9696/tcp", "4789/udp"],
    tools: &[],
};

/// PlasmaVMC. In a container it only serves its API: it imports images, but runs no virtual machines.
pub const PLASMAVMC: Program = Program {
    name: "plasmavmc",
    serve: Some(&["serve"]),
    ports: &["7205/tcp", "8773/tcp"],
    tools: &["/bin/bzip2", "/bin/gzip", "/usr/bin/qemu-img", "/usr/bin/xz", "/usr/bin/zstd"],
};

/// The CLI, which also generates the servers' certificates.
pub const PHOTON: Program = Program { name: "photon", serve: None, ports: &[], tools: &[] };

/// Every program that has an image.
pub const ALL: [Program; 8] =
    [CHAINFIRE, FIBERLB, FLAREDB, FLASHDNS, LIGHTNINGSTOR, PHOTON, PLASMAVMC, PRISMNET];

/// A built image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The name and tag, such as `photoncloud/flaredb:VERSION`.
    pub name: String,
    /// Docker's image id: the hash of the configuration, which includes the hash of the layer.
    pub id: String,
    /// The size of the layer.
    pub size_bytes: usize,
}

/// Builds an image of each program from the binaries in `dir`, and writes them to one archive.
///
/// # Errors
/// If a binary is not built, `strip` or `ldd` is not installed, or the archive cannot be written.
pub fn write(dir: &Path, programs: &[Program], version: &str, archive: &Path) -> Result<Vec<Image>> {
    let file = File::create(archive).with_context(|| format!("{} cannot be written", archive.display()))?;
    let mut archive = Builder::new(file);
    let mut images = Vec::new();
    let mut manifest = Vec::new();
    for program in programs {
        let files = program.build_layer(&dir.join(program.name))?;
        let layer = sha256(&files);
        let config = program.config(version, &layer).to_string();
        let id = sha256(config.as_bytes());
        let name = format!("photoncloud/{}:{version}", program.name);
        let layer = format!("{layer}.tar");
        let config_file = format!("{id}.json");
        add(&mut archive, &layer, 0o644, &files)?;
        add(&mut archive, &config_file, 0o644, config.as_bytes())?;
        manifest.push(json!({ "Config": config_file, "RepoTags": [name], "Layers": [layer] }));
        images.push(Image { name, id: format!("sha256:{id}"), size_bytes: files.len() });
    }
    add(&mut archive, "manifest.json", 0o644, Value::from(manifest).to_string().as_bytes())?;
    archive.into_inner()?;
    Ok(images)
}

impl Program {
    /// Builds the image's only layer, with the binary, its libraries and an empty data directory.
    fn build_layer(&self, binary: &Path) -> Result<Vec<u8>> {
        let mut layer = Builder::new(Vec::new());
        add(&mut layer, self.name, 0o755, &stripped(binary)?)?;
        let mut ldd_output = output(Command::new("ldd").arg(binary))?;
        for tool in self.tools.iter().filter(|tool| Path::new(tool).exists()) {
            add(&mut layer, tool.trim_start_matches('/'), 0o755, &fs::read(tool)?)?;
            ldd_output += &output(Command::new("ldd").arg(tool))?;
        }
        for library in libraries(&ldd_output)? {
            add(&mut layer, library.trim_start_matches('/'), 0o755, &fs::read(library)?)?;
        }
        let roots = fs::read(CA_ROOTS)
            .with_context(|| format!("{CA_ROOTS} cannot be read; install ca-certificates"))?;
        add(&mut layer, CA_ROOTS.trim_start_matches('/'), 0o644, &roots)?;
        if self.serve.is_some() {
            // A new volume inherits the directory's owner.
            let mut header = header(EntryType::Directory, 0o700, USER);
            layer.append_data(&mut header, self.data_dir().trim_start_matches('/'), io::empty())?;
        }
        Ok(layer.into_inner()?)
    }

    fn data_dir(&self) -> String {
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
        let binary = format!("/{}", self.name);
        let file = format!("/etc/photon/{}.toml", self.name);
        let command = [serve, &["--config", &file]].concat();
        let check = [&["CMD", &binary], command.as_slice(), &["--check-ready"]].concat();
        let ports: Map<_, _> = self.ports.iter().map(|&port| (port.to_owned(), json!({}))).collect();
        config["Cmd"] = json!(command);
        config["Healthcheck"] = json!({ "Test": check, "Interval": HEALTH_CHECK_INTERVAL_NS });
        config["ExposedPorts"] = ports.into();
        config["Volumes"] = json!({ self.data_dir(): {} });
    }
}

fn add<W: Write>(archive: &mut Builder<W>, name: &str, mode: u32, bytes: &[u8]) -> Result<()> {
    let mut header = header(EntryType::Regular, mode, 0);
    header.set_size(u64::try_from(bytes.len())?);
    Ok(archive.append_data(&mut header, name, bytes)?)
}

/// Returns a tar header with a modification time of zero.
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
    HEXLOWER.encode(&Sha256::digest(bytes))
}

/// Returns the contents of a binary with its symbols stripped.
pub(crate) fn stripped(binary: &Path) -> Result<Vec<u8>> {
    let stripped_path = binary.with_extension("stripped");
    output(Command::new("strip").arg(binary).arg("-o").arg(&stripped_path))?;
    let bytes = fs::read(&stripped_path)?;
    fs::remove_file(stripped_path)?;
    Ok(bytes)
}

/// Parses the paths of the shared libraries and the dynamic loader from `ldd`'s output.
fn libraries(ldd_output: &str) -> Result<BTreeSet<&str>> {
    ensure!(!ldd_output.contains("not found"), "a library is missing:\n{ldd_output}");
    let names = ldd_output.lines().filter_map(|line| line.rsplit("=>").next()?.split_whitespace().next());
    Ok(names.filter(|name| name.starts_with('/')).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_include_loader_and_exclude_vdso() {
        let ldd_output = "\tlinux-vdso.so.1 (0x00007f)\n\tlibm.so.6 => /lib/x86_64-linux-gnu/libm.so.6 (0x00007f)\n\t\
                      /lib64/ld-linux-x86-64.so.2 (0x00007f)\n";
        let expected = ["/lib/x86_64-linux-gnu/libm.so.6", "/lib64/ld-linux-x86-64.so.2"];
        assert_eq!(libraries(ldd_output).unwrap(), BTreeSet::from(expected));
        assert!(libraries("\tlibm.so.6 => not found\n").is_err());
    }
}
