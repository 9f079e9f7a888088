//! QEMU's machine types. Each of its versions has a new one, and goes on with the old ones, so that systems find theirs again.

use std::{collections::BTreeSet, io, path::Path, process::Stdio, time::Duration};

use photon_runtime::{ConfigError, StartError};
use tokio::{process::Command, time::timeout};

/// The modern one, whatever its version.
const KIND: &str = "q35";
const ANSWERS_WITHIN: Duration = Duration::from_secs(10);

/// The computers that an installed QEMU emulates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MachineTypes {
    newest: String,
    all: BTreeSet<String>,
}

impl MachineTypes {
    /// Asks QEMU, which is thereby known to be there.
    pub(super) async fn find(qemu: &Path) -> Result<Self, StartError> {
        let mut command = Command::new(qemu);
        command.args(["-machine", "help"]).stdin(Stdio::null()).kill_on_drop(true);
        let unusable = |error: io::Error| {
            let accepted = format!("a working QEMU for x86-64 ({error})");
            ConfigError::invalid("node.qemu", format!("{qemu:?}"), accepted)
        };
        // On a very busy node it is slow, which is no fault of the configuration.
        let mut output = std::pin::pin!(command.output());
        let answered = loop {
            match timeout(ANSWERS_WITHIN, &mut output).await {
                Ok(answered) => break answered,
                Err(_elapsed) => tracing::warn!(?qemu, "QEMU has not answered yet; still waiting"),
            }
        };
        let output = answered.map_err(unusable)?;
        if !output.status.success() {
            let cause = format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim());
            return Err(unusable(io::Error::other(cause)).into());
        }
        let boards = Self::parse(&String::from_utf8_lossy(&output.stdout));
        boards.ok_or_else(|| unusable(io::Error::other("it lacks the q35 machine type")).into())
    }

    /// Each line has a name and what that is.
    fn parse(text: &str) -> Option<Self> {
        let names = text.lines().filter_map(|line| line.split_whitespace().next());
        let all = names.filter(|name| name.contains(KIND)).map(str::to_owned).collect();
        let newest = text.lines().find(|line| line.split_whitespace().next() == Some(KIND))?;
        let newest = newest.split_once("(alias of ")?.1.split_once(')')?.0;
        Some(Self { newest: newest.to_owned(), all })
    }

    /// The one that a guest has had, or the newest one if there is no such any more.
    pub(super) fn choose(&self, before: Option<&str>) -> String {
        before.filter(|before| self.all.contains(*before)).unwrap_or(&self.newest).to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guest_keeps_its_computer_as_long_as_qemu_has_it() {
        let text = "Supported machines are:\n\
            microvm              microvm (i386)\n\
            pc                   Standard PC (i440FX + PIIX, 1996) (alias of pc-i440fx-7.2)\n\
            q35                  Standard PC (Q35 + ICH9, 2009) (alias of pc-q35-7.2)\n\
            pc-q35-7.2           Standard PC (Q35 + ICH9, 2009)\n\
            pc-q35-7.1           Standard PC (Q35 + ICH9, 2009)\n";
        let boards = MachineTypes::parse(text).unwrap();
        for (before, expected) in
            [(None, "pc-q35-7.2"), (Some("pc-q35-7.1"), "pc-q35-7.1"), (Some("pc-q35-2.4"), "pc-q35-7.2")]
        {
            assert_eq!(boards.choose(before), expected);
        }
        assert_eq!(MachineTypes::parse("none                 empty machine\n"), None);
    }

    #[tokio::test]
    async fn failing_qemu_is_reported_with_its_exit_status() {
        let error = MachineTypes::find(Path::new("false")).await.unwrap_err();
        let message = format!("{error:?}");
        assert!(message.contains("exit status: 1"), "{message}");
    }
}
