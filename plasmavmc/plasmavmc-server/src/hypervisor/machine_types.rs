//! QEMU's versioned machine types. Each release adds one and keeps the older ones, so that guests can keep
//! the same virtual hardware.

use std::{collections::BTreeSet, io, path::Path, process::Stdio, time::Duration};

use photon_runtime::{ConfigError, StartError};
use tokio::{process::Command, time::timeout};

/// The unversioned name of the chipset in use.
const CHIPSET: &str = "q35";
const SLOW_PROBE_WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The q35 machine types that the installed QEMU supports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MachineTypes {
    newest: String,
    all: BTreeSet<String>,
}

impl MachineTypes {
    /// Queries QEMU, which also verifies that it is installed.
    pub(super) async fn probe(qemu: &Path) -> Result<Self, StartError> {
        let mut command = Command::new(qemu);
        command.args(["-machine", "help"]).stdin(Stdio::null()).kill_on_drop(true);
        let unusable = |error: io::Error| {
            let accepted = format!("a working QEMU for x86-64 ({error})");
            ConfigError::invalid("node.qemu", format!("{qemu:?}"), accepted)
        };
        // Keep waiting: slowness on a busy node is not a configuration error.
        let mut output = std::pin::pin!(command.output());
        let result = loop {
            match timeout(SLOW_PROBE_WARNING_INTERVAL, &mut output).await {
                Ok(result) => break result,
                Err(_elapsed) => tracing::warn!(?qemu, "QEMU has not answered yet; still waiting"),
            }
        };
        let output = result.map_err(unusable)?;
        if !output.status.success() {
            let cause = format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim());
            return Err(unusable(io::Error::other(cause)).into());
        }
        let machine_types = Self::parse(&String::from_utf8_lossy(&output.stdout));
        machine_types.ok_or_else(|| unusable(io::Error::other("it lacks the q35 machine type")).into())
    }

    /// Parses `-machine help`, where each line has a name and a description.
    fn parse(text: &str) -> Option<Self> {
        let names = text.lines().filter_map(|line| line.split_whitespace().next());
        let all = names.filter(|name| name.contains(CHIPSET)).map(str::to_owned).collect();
        let newest = text.lines().find(|line| line.split_whitespace().next() == Some(CHIPSET))?;
        let newest = newest.split_once("(alias of ")?.1.split_once(')')?.0;
        Some(Self { newest: newest.to_owned(), all })
    }

    /// Returns the guest's previous machine type if QEMU still supports it, and otherwise the newest.
    pub(super) fn choose(&self, previous: Option<&str>) -> String {
        previous.filter(|previous| self.all.contains(*previous)).unwrap_or(&self.newest).to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guest_keeps_machine_type_while_supported() {
        let text = "Supported machines are:\n\
            microvm              microvm (i386)\n\
            pc                   Standard PC (i440FX + PIIX, 1996) (alias of pc-i440fx-7.2)\n\
            q35                  Standard PC (Q35 + ICH9, 2009) (alias of pc-q35-7.2)\n\
            pc-q35-7.2           Standard PC (Q35 + ICH9, 2009)\n\
            pc-q35-7.1           Standard PC (Q35 + ICH9, 2009)\n";
        let machine_types = MachineTypes::parse(text).unwrap();
        for (previous, expected) in
            [(None, "pc-q35-7.2"), (Some("pc-q35-7.1"), "pc-q35-7.1"), (Some("pc-q35-2.4"), "pc-q35-7.2")]
        {
            assert_eq!(machine_types.choose(previous), expected);
        }
        assert_eq!(MachineTypes::parse("none                 empty machine\n"), None);
    }

    #[tokio::test]
    async fn failing_qemu_is_reported_with_its_exit_status() {
        let error = MachineTypes::probe(Path::new("false")).await.unwrap_err();
        let message = format!("{error:?}");
        assert!(message.contains("exit status: 1"), "{message}");
    }
}
