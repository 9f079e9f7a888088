//! Has the program run where packets arrive, for longer than the process lives.
//!
//! Since Linux 6.6, what keeps it at an interface is a link, and a file in the kernel's file system for BPF keeps the link. Older kernels have filters,
//! which stay by themselves; there, a folder in the same place says that there is one. The next process finds both, and puts its own program into
//! them, between two packets.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io, mem,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use aya::{
    Ebpf,
    programs::{
        ProgramError, SchedClassifier, TcAttachType,
        links::{FdLink, LinkOrder, PinnedLink},
        tc::{self, NlOptions, SchedClassifierLink, SchedClassifierLinkId, TcAttachOptions, TcHandle},
    },
    util::KernelVersion,
};
use nix::net::if_::if_indextoname;

use crate::Error;

/// Those of our filters. Nobody else has them, as the kernel gives out higher ones.
const PRIORITY: u16 = 0x504e;
const HANDLE: TcHandle = TcHandle::new(0, 1);
/// How long a link without a file is waited for. It goes after milliseconds, unless another process holds it.
const FREED_WITHIN: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// What the program does at an interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Hook {
    /// It takes what a guest sends: at the machine's end of its interface.
    Guest,
    /// It takes what other machines send: at the device for VXLAN.
    Overlay,
    /// It takes what the network's services answer: at the machine's end of their link.
    Services,
    /// It takes what comes from outside for floating IPs: at an interface of an external network.
    Outside,
    /// It translates between a load balancer's address and its alias: at the node's own end of that port.
    Vip,
}

/// What the program is made of. Each part's name begins those of its files; with a dot in it, the kernel would refuse them.
const PARTS: [&str; 7] = ["guest", "overlay", "services", "outside", ASKING, "to_vip", FROM_VIP];
/// These two see what an interface sends, and not what it takes.
const ASKING: &str = "asking";
const FROM_VIP: &str = "from_vip";

impl Hook {
    fn parts(self) -> &'static [&'static str] {
        match self {
            Self::Guest => &["guest"],
            Self::Overlay => &["overlay"],
            Self::Services => &["services"],
            Self::Outside => &["outside", ASKING],
            Self::Vip => &["to_vip", FROM_VIP],
        }
    }
}

/// Where the program runs.
#[derive(Debug)]
pub(crate) struct Hooks {
    folder: PathBuf,
    /// Where it is this one, and not that of an earlier process.
    ours: Places,
    /// Where some program of ours runs. `None`: the folder says so.
    there: Option<Places>,
}

/// Interfaces, and the parts of the program that run there.
type Places = BTreeSet<(u32, &'static str)>;

impl Hooks {
    /// Loads the program, and goes on with what earlier processes have left in the folder.
    pub(crate) fn new(program: &mut Ebpf, folder: PathBuf) -> Result<Self, Error> {
        load(program)?;
        fs::create_dir_all(&folder)?;
        Ok(Self { folder, ours: Places::new(), there: None })
    }

    /// Has the program run at these interfaces and no others. Returns where it cannot, and why; the others do not suffer.
    pub(crate) fn set(
        &mut self,
        program: &mut Ebpf,
        hooks: &BTreeMap<u32, Hook>,
    ) -> Result<BTreeMap<u32, Error>, Error> {
        let wanted = hooks
            .iter()
            .flat_map(|(interface, hook)| hook.parts().iter().map(move |part| (*interface, *part)));
        let wanted: Places = wanted.collect();
        let there = match self.there.take() {
            Some(there) => there,
            None => self.read()?,
        };
        self.ours.retain(|place| wanted.contains(place) && there.contains(place));
        let mut failures = BTreeMap::new();
        for (interface, name) in &wanted - &self.ours {
            match attach(part(program, name)?, &self.pin(interface, name), interface, side(name)) {
                Ok(()) => self.ours.extend([(interface, name)]),
                Err(error) => failures.extend([(interface, error)]),
            }
        }
        for (interface, name) in &there - &wanted {
            detach(&self.pin(interface, name), interface, side(name))?;
        }
        self.there = failures.is_empty().then_some(wanted);
        Ok(failures)
    }

    /// Has the next call ask the folder where the program runs, as somebody may have removed a file.
    pub(crate) fn look(&mut self) {
        self.there = None;
    }

    /// Has the next call look at each interface, as somebody may have taken the program away from it.
    pub(crate) fn doubt(&mut self) {
        self.look();
        self.ours.clear();
    }

    /// Where some program of ours runs, as the folder says.
    fn read(&self) -> Result<Places, Error> {
        let mut there = Places::new();
        for entry in fs::read_dir(&self.folder)? {
            let name = entry?.file_name();
            let Some((name, interface)) = name.to_str().and_then(|name| name.split_once('-')) else {
                continue;
            };
            let part = PARTS.into_iter().find(|part| *part == name);
            there.extend(interface.parse::<u32>().ok().zip(part));
        }
        Ok(there)
    }

    /// What keeps a part of the program at an interface.
    fn pin(&self, interface: u32, part: &str) -> PathBuf {
        self.folder.join(format!("{part}-{interface}"))
    }
}

/// Has the kernel check all parts of the program.
pub(crate) fn load(program: &mut Ebpf) -> Result<(), Error> {
    let load = |name| part(program, name)?.load().map_err(|error| Error::Program(Box::new(error)));
    PARTS.into_iter().try_for_each(load)
}

fn part<'a>(program: &'a mut Ebpf, name: &'static str) -> Result<&'a mut SchedClassifier, Error> {
    let part = program.program_mut(&format!("prismnet_{name}")).ok_or(Error::Missing(name))?;
    part.try_into().map_err(|error| Error::Program(Box::new(error)))
}

fn side(part: &str) -> TcAttachType {
    if matches!(part, ASKING | FROM_VIP) { TcAttachType::Egress } else { TcAttachType::Ingress }
}

/// Has the program run at an interface, in place of the one that is there.
fn attach(
    program: &mut SchedClassifier,
    pin: &Path,
    interface: u32,
    side: TcAttachType,
) -> Result<(), Error> {
    let refused = |source| Error::Attach { interface, source: Box::new(source) };
    let device = device(interface).map_err(|error| refused(error.into()))?;
    let has_links = KernelVersion::current().is_ok_and(|version| version >= KernelVersion::new(6, 6, 0));
    if !has_links {
        filter(program, &device, side).map_err(refused)?;
        return Ok(fs::create_dir_all(pin)?);
    }
    let kept = PinnedLink::from_pin(pin)
        .ok()
        .and_then(|link| SchedClassifierLink::try_from(FdLink::from(link)).ok());
    if let Some(Ok(id)) = kept.map(|link| program.attach_to_link(link)) {
        // The file keeps it.
        drop(program.take_link(id).map_err(refused)?);
        return Ok(());
    }
    // There may be one that cannot be used any more, such as that of an interface that is gone.
    clear(fs::remove_file(pin))?;
    let id = link(program, &device, side).map_err(refused)?;
    let link: FdLink = program.take_link(id).map_err(refused)?.try_into()?;
    drop(link.pin(pin)?);
    Ok(())
}

/// Makes a link. The kernel frees one some time after its file is removed, and until then refuses a second one for the same program.
fn link(
    program: &mut SchedClassifier,
    device: &str,
    side: TcAttachType,
) -> Result<SchedClassifierLinkId, ProgramError> {
    let began = Instant::now();
    loop {
        match program.attach_with_options(device, side, TcAttachOptions::TcxOrder(LinkOrder::default())) {
            Err(ProgramError::SyscallError(error))
                if error.io_error.kind() == io::ErrorKind::AlreadyExists
                    && began.elapsed() < FREED_WITHIN =>
            {
                thread::sleep(LOOK_EVERY);
            }
            outcome => return outcome,
        }
    }
}

/// Has the program run at an interface by a filter, in place of the one that is there.
fn filter(program: &mut SchedClassifier, device: &str, side: TcAttachType) -> Result<(), ProgramError> {
    let there = SchedClassifierLink::attached(device, side, PRIORITY, HANDLE, None)?;
    let id = program.attach_to_link(there).or_else(|_nothing_there| {
        // Filters need it. Another program may have been first.
        drop(tc::qdisc_add_clsact(device));
        let options = NlOptions { priority: PRIORITY, handle: HANDLE, classid: None };
        program.attach_with_options(device, side, TcAttachOptions::Netlink(options))
    })?;
    // It stays when the process ends.
    mem::forget(program.take_link(id)?);
    Ok(())
}

/// Takes the program away from an interface.
fn detach(pin: &Path, interface: u32, side: TcAttachType) -> Result<(), Error> {
    if !pin.is_dir() {
        return Ok(clear(fs::remove_file(pin))?);
    }
    if let Ok(device) = device(interface) {
        drop(SchedClassifierLink::attached(&device, side, PRIORITY, HANDLE, None));
    }
    Ok(clear(fs::remove_dir(pin))?)
}

/// What people call an interface.
fn device(interface: u32) -> io::Result<String> {
    Ok(if_indextoname(interface)?.to_string_lossy().into_owned())
}

/// What is gone need not be removed.
fn clear(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
