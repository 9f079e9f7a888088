//! Detects the virtual hardware that this node supports.

use std::{fs, io, path::Path, process::Stdio, time::Duration};

use serde_json::{Value, json};
use tokio::{io::AsyncWriteExt as _, process::Command, time::timeout};

use super::{
    GuestSpec, Hypervisor, HypervisorError, accelerator::Accelerator, files, monitor::Monitor, template, tpm,
};
use crate::{
    NodeConfig,
    hardware::{Capabilities, Firmware, OPTIONAL_CPU_FEATURES},
};

/// QEMU responds within milliseconds, unless the node is very busy.
const PROBE_TIMEOUT: Duration = Duration::from_secs(120);
const PROBE_COMMANDS: &str = r#"{"execute": "qmp_capabilities"}
{"execute": "query-version", "id": "version"}
{"execute": "query-cpu-definitions", "id": "models"}
{"execute": "query-cpu-model-expansion", "id": "features", "arguments": {"type": "static", "model": {"name": "max"}}}
{"execute": "quit"}
"#;

/// Queries a QEMU process that runs no guest. Also returns the third part of its version.
pub(super) async fn probe(node: &NodeConfig, accelerator: &Accelerator) -> io::Result<(Capabilities, u64)> {
    let mut qemu = Command::new(&node.qemu);
    qemu.args([
        "-machine",
        "none",
        "-nodefaults",
        "-display",
        "none",
        "-qmp",
        "stdio",
        "-accel",
        accelerator.name,
    ]);
    let mut qemu = qemu.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    // Keep stdin open, because QEMU may drop queued commands at EOF.
    let mut stdin = qemu.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
    stdin.write_all(PROBE_COMMANDS.as_bytes()).await?;
    let stdout = timeout(PROBE_TIMEOUT, qemu.wait_with_output()).await??.stdout;
    let replies: Vec<Value> =
        serde_json::Deserializer::from_slice(&stdout).into_iter().map_while(Result::ok).collect();
    let reply = |id: &str| {
        let value = replies.iter().find(|reply| reply["id"] == id).and_then(|reply| reply.get("return"));
        value.ok_or_else(|| io::Error::other(format!("{} does not report its {id}", node.qemu.display())))
    };
    let version = &reply("version")?["qemu"];
    let features = &reply("features")?["model"]["props"];
    let models = reply("models")?.as_array().into_iter().flatten();
    let models =
        models.filter(|model| model["unavailable-features"] == json!([]) && model["migration-safe"] == true);
    let exists = |(code, variables)| [code, variables].iter().all(|name| node.ovmf_dir.join(name).exists());
    let capabilities = Capabilities {
        qemu_version: serde_json::from_value(json!([version["major"], version["minor"]]))?,
        cpu_vendor: features["vendor"].as_str().filter(|_| accelerator.name == "kvm").map(str::to_owned),
        cpu_models: models.filter_map(|model| model["name"].as_str().map(str::to_owned)).collect(),
        cpu_features: OPTIONAL_CPU_FEATURES
            .split(' ')
            .filter(|name| features[name] == true)
            .map(str::to_owned)
            .collect(),
        has_uefi: Firmware::Uefi.files().is_some_and(exists),
        has_tpm: template::resolve_program(Path::new(tpm::PROGRAM)).is_absolute(),
    };
    Ok((capabilities, version["micro"].as_u64().unwrap_or_default()))
}

impl Monitor {
    /// Returns the version of the running process, which may be older than the installed QEMU.
    pub(super) async fn qemu_version(&self) -> Result<(u32, u32), HypervisorError> {
        let version = self.call("query-version", json!({})).await?;
        Ok(serde_json::from_value(json!([version["qemu"]["major"], version["qemu"]["minor"]]))?)
    }
}

impl Hypervisor {
    pub(crate) fn capabilities(&self) -> &Capabilities {
        &self.0.capabilities
    }

    /// Reads the initial UEFI variables for a new instance.
    pub(crate) fn initial_uefi_variables(&self, firmware: Firmware) -> Result<Vec<u8>, HypervisorError> {
        let path = self.0.ovmf_dir.join(firmware.files().unwrap_or_default().1);
        fs::read(&path).map_err(|error| HypervisorError::File(path, error))
    }

    /// Whether the guest's network interfaces can use vhost-net.
    pub(super) fn can_use_vhost(&self, spec: &GuestSpec) -> bool {
        let has_virtio = spec.hardware.as_ref().is_some_and(|hardware| !hardware.has_e1000);
        has_virtio && self.0.accelerator.name == "kvm" && files::vhost().is_ok()
    }
}
