//! Clones: guests that go on from where a template is. They share what it has in memory, and write to their own copies of pages.
//!
//! At first, all of them have the same secrets, and make the same random numbers. So a program waits in the template's guest ([`WAIT`]), which each clone
//! finds running: it takes randomness, the time, a name and keys from here. Before it has said that this is done, nobody gets the guest, and a
//! process that finds it ends it.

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
    folder::{CLONE, Folder},
    record::Seats,
    template::Template,
    wire::Wire,
};
use crate::open_ssh::KeyPair;

/// What waits in the guest of a template.
pub(super) const WAIT: &str = include_str!("clone/wait.sh");
/// What it says: that it wants a key of SSH, and that the guest is ready. With cloud-init, that wants to hear more.
const WANTS_KEY: &[u8] = b"key\n";
const WANTS_SEED: &[u8] = b"ready cloud-init\n";
/// It takes some hundredths of a second, or much more where many begin at once.
const TOLD_WITHIN: Duration = Duration::from_secs(60);
const LINE_BYTES_MAX: usize = 1 << 10;

impl Hypervisor {
    /// Starts a new guest that goes on from a template. `None`: it cannot, as it is not as the template is.
    pub(crate) async fn start_from(
        &self,
        order: &GuestSpec,
        template: &Template,
    ) -> Result<Option<Guest>, HypervisorError> {
        let bare = template.bare(order);
        let seats = Seats::arrange(&Seats::default(), &bare);
        let is_small = order.disks.len() + order.nics.len() <= usize::from(seats.seed());
        if !is_small || !self.is_new(order.id)? || !self.fits(&bare, template)? {
            return Ok(None);
        }
        let guest = self.begin(&bare, Some(template.memory()?)).await?;
        let begun = guest.go_on(order, template).await;
        if begun.is_err() {
            guest.folder().clear().await?;
        }
        begun.map(|()| Some(guest))
    }

    /// Whether no guest of this id was ever started here.
    pub(crate) fn is_new(&self, id: Uuid) -> io::Result<bool> {
        let folder = Folder::find(self.place(id))?;
        Ok(folder.map(|folder| folder.record()).transpose()?.flatten().is_none())
    }
}

impl Guest {
    async fn go_on(&self, order: &GuestSpec, template: &Template) -> Result<(), HypervisorError> {
        // The guest has to find somebody there when it goes on.
        let mut way = Wire::new(self.folder().connect(CLONE).await?, LINE_BYTES_MAX);
        self.monitor().load(template.state()?).await?;
        self.resume().await?;
        let wants_seed = in_time(tell(&mut way, order)).await?;
        if let Some(seed) = order.seed.as_deref().filter(|_| wants_seed) {
            self.add_seed(seed).await?;
        }
        for disk in &order.disks {
            self.add_disk(disk).await?;
        }
        for nic in &order.nics {
            self.add_nic(nic).await?;
        }
        if wants_seed {
            // Now there is all that cloud-init reads.
            in_time(say_so(&mut way)).await?;
        }
        Ok(self.folder().set_apart(false)?)
    }
}

/// What a guest answers while it begins.
async fn in_time<T>(answer: impl Future<Output = io::Result<T>>) -> Result<T, HypervisorError> {
    timeout(TOLD_WITHIN, answer).await.ok().and_then(Result::ok).ok_or(HypervisorError::Unborn)
}

async fn say_so(way: &mut Wire) -> io::Result<()> {
    way.send(b"\n", None).await?;
    way.next().await.map(drop)
}

/// Tells a guest who it is. Returns whether it wants to read more from a disk.
async fn tell(way: &mut Wire, order: &GuestSpec) -> io::Result<bool> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let time = message(i64::try_from(now.as_secs()).unwrap_or_default(), now.subsec_nanos().into());
    let name = format!("{} {}\n", order.name, order.id.simple());
    way.send(&[&time[..], name.as_bytes()].concat(), None).await?;
    let mut said = way.next().await?;
    if said == WANTS_KEY {
        let key = KeyPair::new(&rand::random(), &format!("root@{}", order.name));
        let KeyPair { public, private } = key.ok_or(io::ErrorKind::InvalidData)?;
        let lines = format!("{public}\n{}\n", private.replace('\n', "\\n"));
        way.send(lines.as_bytes(), None).await?;
        said = way.next().await?;
    }
    Ok(said == WANTS_SEED)
}
