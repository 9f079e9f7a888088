//! Clones: guests that resume from a template's saved state and share its memory copy-on-write.
//!
//! All clones start with the same secrets and random number generator state. A script ([`WAIT_SCRIPT`]) is
//! therefore left waiting in the template's guest, and in each clone it receives entropy, the time, a host
//! name and keys from this module. Until the script confirms this, the guest is not handed out, and a
//! restarted process kills it instead of adopting it.

mod reseed;

use std::{
    io,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tokio::time::timeout;
use uuid::Uuid;

pub(super) use self::reseed::PROGRAM;
use self::reseed::message;
use super::{
    Guest, GuestSpec, Hypervisor, HypervisorError,
    guest_dir::{CLONE, GuestDir},
    record::PciSlots,
    template::Template,
    wire::LineSocket,
};
use crate::open_ssh::KeyPair;

/// The script that waits in a template's guest.
pub(super) const WAIT_SCRIPT: &str = include_str!("clone/wait.sh");
/// The script's request for an SSH key.
const KEY_REQUEST: &[u8] = b"key\n";
/// The script's ready message in a guest with cloud-init, which also needs a seed disk.
const READY_FOR_SEED: &[u8] = b"ready cloud-init\n";
/// The handshake takes tens of milliseconds, but much longer when many clones start at once.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);
const LINE_BYTES_MAX: usize = 1 << 10;

impl Hypervisor {
    /// Starts a new guest as a clone of a template. Returns `None` if the guest does not match the template.
    pub(crate) async fn start_clone(
        &self,
        spec: &GuestSpec,
        template: &Template,
    ) -> Result<Option<Guest>, HypervisorError> {
        let base_spec = template.base_spec(spec);
        let slots = PciSlots::arrange(&PciSlots::default(), &base_spec);
        let devices_fit = spec.disks.len() + spec.nics.len() <= usize::from(slots.seed());
        if !devices_fit || !self.is_new(spec.id)? || !self.is_compatible(&base_spec, template)? {
            return Ok(None);
        }
        let guest = self.start_with_memory(&base_spec, Some(template.memory()?)).await?;
        let result = guest.resume_clone(spec, template).await;
        if result.is_err() {
            guest.dir().kill_processes().await?;
        }
        result.map(|()| Some(guest))
    }

    /// Whether no guest of this id was ever started here.
    pub(crate) fn is_new(&self, id: Uuid) -> io::Result<bool> {
        let dir = GuestDir::open(self.guest_path(id))?;
        Ok(dir.map(|dir| dir.record()).transpose()?.flatten().is_none())
    }
}

impl Guest {
    async fn resume_clone(&self, spec: &GuestSpec, template: &Template) -> Result<(), HypervisorError> {
        // Connect first, so that the script finds the channel open when the guest resumes.
        let mut channel = LineSocket::new(self.dir().connect(CLONE).await?, LINE_BYTES_MAX);
        self.monitor().load_device_state(template.state()?).await?;
        self.resume().await?;
        let needs_seed = with_handshake_timeout(send_identity(&mut channel, spec)).await?;
        if let Some(seed) = spec.seed.as_deref().filter(|_| needs_seed) {
            self.add_seed(seed).await?;
        }
        for disk in &spec.disks {
            self.add_disk(disk).await?;
        }
        for nic in &spec.nics {
            self.add_nic(nic).await?;
        }
        if needs_seed {
            // All devices that cloud-init reads are now attached.
            with_handshake_timeout(signal_devices_ready(&mut channel)).await?;
        }
        Ok(self.dir().set_quarantined(false)?)
    }
}

/// Runs one step of the clone handshake with a timeout.
async fn with_handshake_timeout<T>(step: impl Future<Output = io::Result<T>>) -> Result<T, HypervisorError> {
    timeout(HANDSHAKE_TIMEOUT, step).await.ok().and_then(Result::ok).ok_or(HypervisorError::CloneInitFailed)
}

async fn signal_devices_ready(channel: &mut LineSocket) -> io::Result<()> {
    channel.send(b"\n", None).await?;
    channel.read_line().await.map(drop)
}

/// Sends a clone its identity. Returns whether it needs a cloud-init seed disk.
async fn send_identity(channel: &mut LineSocket, spec: &GuestSpec) -> io::Result<bool> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let time = message(i64::try_from(now.as_secs()).unwrap_or_default(), now.subsec_nanos().into());
    let name = format!("{} {}\n", spec.name, spec.id.simple());
    channel.send(&[&time[..], name.as_bytes()].concat(), None).await?;
    let mut reply = channel.read_line().await?;
    if reply == KEY_REQUEST {
        let key = KeyPair::new(&rand::random(), &format!("root@{}", spec.name));
        let KeyPair { public, private } = key.ok_or(io::ErrorKind::InvalidData)?;
        let lines = format!("{public}\n{}\n", private.replace('\n', "\\n"));
        channel.send(lines.as_bytes(), None).await?;
        reply = channel.read_line().await?;
    }
    Ok(reply == READY_FOR_SEED)
}
