//! Attaches the program to interfaces so that it outlives the process.
//!
//! Since Linux 6.6, an attachment is a TCX link pinned in bpffs. Older kernels use tc filters, which persist
//! without a pin; a marker directory at the pin's path records each one. The next process finds either kind
//! and replaces its program atomically.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{CStr, CString},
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
        tc::{self, NlOptions, SchedClassifierLink, SchedClassifierLinkId, TcAttach, TcHandle},
    },
    util::KernelVersion,
};
use nix::net::if_::if_indextoname;

use crate::Error;

/// The priority of our tc filters. The kernel assigns higher values, so other filters do not collide with it.
const PRIORITY: u16 = 0x504e;
const HANDLE: TcHandle = TcHandle::new(0, 1);
/// How long to wait for the kernel to free an unpinned link. This takes milliseconds, unless another process
/// holds the link.
const LINK_RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(2);

/// The program's role at an interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Hook {
    /// Handles a guest's packets, at the host side of its interface.
    Guest,
    /// Handles packets from other nodes, at the VXLAN device.
    Overlay,
    /// Handles replies from the guest services, at the host side of their link.
    Services,
    /// Handles inbound traffic for floating IPs, at an external network's interface.
    Outside,
    /// Translates between a load balancer's address and its alias, at the node's own end of that port.
    Vip,
}

/// The program's entry points. The names are used in pin file names, where bpffs does not allow dots.
const ENTRY_POINTS: [&str; 7] =
    ["guest", "overlay", "services", "outside", EXTERNAL_EGRESS, "to_vip", FROM_VIP];
const EXTERNAL_EGRESS: &str = "asking";
const FROM_VIP: &str = "from_vip";
/// The entry points of LAN networks, which run before the others. They are loaded on first use, because each
/// one delays the start.
const LAN_ENTRY_POINTS: [&str; 4] = [FROM_LAN, TO_LAN, FROM_LAN_PORT, TO_LAN_PORT];
pub(crate) const FROM_LAN: &str = "from_lan";
pub(crate) const TO_LAN: &str = "to_lan";
pub(crate) const FROM_LAN_PORT: &str = "from_lan_port";
pub(crate) const TO_LAN_PORT: &str = "to_lan_port";

impl Hook {
    fn entry_points(self) -> &'static [&'static str] {
        match self {
            Self::Guest => &["guest"],
            Self::Overlay => &["overlay"],
            Self::Services => &["services"],
            Self::Outside => &["outside", EXTERNAL_EGRESS],
            Self::Vip => &["to_vip", FROM_VIP],
        }
    }
}

/// Tracks the program's attachments.
#[derive(Debug)]
pub(crate) struct Hooks {
    dir: PathBuf,
    /// Attachments that run this process's program, as opposed to an earlier process's.
    up_to_date: Attachments,
    /// All attachments, from any process. `None` if they must be read from the pin directory.
    attached: Option<Attachments>,
}

/// Pairs of interface index and entry point name.
pub(crate) type Attachments = BTreeSet<(u32, &'static str)>;

impl Hooks {
    /// Loads the entry points and adopts the attachments that earlier processes pinned in `dir`.
    pub(crate) fn new(program: &mut Ebpf, dir: PathBuf) -> Result<Self, Error> {
        load(program)?;
        fs::create_dir_all(&dir)?;
        Ok(Self { dir, up_to_date: Attachments::new(), attached: None })
    }

    /// Attaches the program exactly as `hooks` and `lans` say. Returns the errors by interface; one failure
    /// does not affect the other interfaces.
    pub(crate) fn set(
        &mut self,
        program: &mut Ebpf,
        hooks: &BTreeMap<u32, Hook>,
        lans: Attachments,
    ) -> Result<BTreeMap<u32, Error>, Error> {
        let desired = hooks.iter().flat_map(|(interface, hook)| {
            hook.entry_points().iter().map(move |entry_point| (*interface, *entry_point))
        });
        let desired: Attachments = desired.chain(lans).collect();
        let attached = match self.attached.take() {
            Some(attached) => attached,
            None => self.read_pins()?,
        };
        self.up_to_date.retain(|place| desired.contains(place) && attached.contains(place));
        let mut failures = BTreeMap::new();
        for (interface, name) in &desired - &self.up_to_date {
            match attach(load_entry_point(program, name)?, &self.pin_path(interface, name), interface, name) {
                Ok(()) => self.up_to_date.extend([(interface, name)]),
                Err(error) => failures.extend([(interface, error)]),
            }
        }
        for (interface, name) in &attached - &desired {
            detach(&self.pin_path(interface, name), interface, name)?;
        }
        self.attached = failures.is_empty().then_some(desired);
        Ok(failures)
    }

    /// Makes the next [`Self::set`] reread the pin directory, in case a pin was removed externally.
    pub(crate) fn invalidate_pins(&mut self) {
        self.attached = None;
    }

    /// Makes the next [`Self::set`] reattach to every interface, in case the program was detached externally.
    pub(crate) fn invalidate_all(&mut self) {
        self.invalidate_pins();
        self.up_to_date.clear();
    }

    /// Lists the attachments recorded in the pin directory.
    fn read_pins(&self) -> Result<Attachments, Error> {
        let mut attached = Attachments::new();
        for entry in fs::read_dir(&self.dir)? {
            let name = entry?.file_name();
            let Some((name, interface)) = name.to_str().and_then(|name| name.split_once('-')) else {
                continue;
            };
            let entry_point =
                ENTRY_POINTS.into_iter().chain(LAN_ENTRY_POINTS).find(|entry_point| *entry_point == name);
            attached.extend(interface.parse::<u32>().ok().zip(entry_point));
        }
        Ok(attached)
    }

    fn pin_path(&self, interface: u32, entry_point: &str) -> PathBuf {
        self.dir.join(format!("{entry_point}-{interface}"))
    }
}

/// Loads the entry points that every node needs into the kernel, which verifies them.
pub(crate) fn load(program: &mut Ebpf) -> Result<(), Error> {
    ENTRY_POINTS.into_iter().try_for_each(|name| load_entry_point(program, name).map(drop))
}

pub(crate) fn load_entry_point<'a>(
    program: &'a mut Ebpf,
    name: &'static str,
) -> Result<&'a mut SchedClassifier, Error> {
    let program_error = |error| Error::Program(Box::new(error));
    let entry_point = program.program_mut(&format!("prismnet_{name}")).ok_or(Error::Missing(name))?;
    let entry_point: &mut SchedClassifier = entry_point.try_into().map_err(program_error)?;
    if entry_point.fd().is_err() {
        entry_point.load().map_err(program_error)?;
    }
    Ok(entry_point)
}

/// Filters with a lower number run first.
fn priority(entry_point: &str) -> u16 {
    PRIORITY - u16::from(LAN_ENTRY_POINTS.contains(&entry_point))
}

fn attach_type(entry_point: &str) -> TcAttachType {
    if matches!(entry_point, EXTERNAL_EGRESS | FROM_VIP | TO_LAN | TO_LAN_PORT) {
        TcAttachType::Egress
    } else {
        TcAttachType::Ingress
    }
}

/// Attaches the program to an interface, replacing any earlier version.
fn attach(program: &mut SchedClassifier, pin: &Path, interface: u32, entry_point: &str) -> Result<(), Error> {
    let attach_error = |source| Error::Attach { interface, source: Box::new(source) };
    let device = interface_name(interface).map_err(|error| attach_error(error.into()))?;
    let has_links = KernelVersion::current().is_ok_and(|version| version >= KernelVersion::new(6, 6, 0));
    if !has_links {
        attach_filter(program, &device, entry_point).map_err(attach_error)?;
        return Ok(fs::create_dir_all(pin)?);
    }
    let pinned_link = PinnedLink::from_pin(pin)
        .ok()
        .and_then(|link| SchedClassifierLink::try_from(FdLink::from(link)).ok());
    if let Some(Ok(id)) = pinned_link.map(|link| program.attach_to_link(link)) {
        // The pin keeps the link alive.
        drop(program.take_link(id).map_err(attach_error)?);
        return Ok(());
    }
    // Remove any stale pin, such as that of a deleted interface.
    ignore_not_found(fs::remove_file(pin))?;
    let id = create_link(program, &device, entry_point).map_err(attach_error)?;
    let link: FdLink = program.take_link(id).map_err(attach_error)?.try_into()?;
    drop(link.pin(pin)?);
    Ok(())
}

/// Creates a TCX link, with retries. The kernel frees an unpinned link asynchronously, and until then rejects
/// a second link for the same program.
fn create_link(
    program: &mut SchedClassifier,
    device: &CStr,
    entry_point: &str,
) -> Result<SchedClassifierLinkId, ProgramError> {
    let start = Instant::now();
    loop {
        let order =
            if LAN_ENTRY_POINTS.contains(&entry_point) { LinkOrder::first() } else { LinkOrder::last() };
        match program.attach(device, TcAttach::Tcx { attach_type: attach_type(entry_point), order }) {
            Err(ProgramError::SyscallError(error))
                if error.io_error.kind() == io::ErrorKind::AlreadyExists
                    && start.elapsed() < LINK_RELEASE_TIMEOUT =>
            {
                thread::sleep(RETRY_INTERVAL);
            }
            outcome => return outcome,
        }
    }
}

/// Attaches the program as a tc filter, replacing any earlier version.
fn attach_filter(
    program: &mut SchedClassifier,
    device: &CStr,
    entry_point: &str,
) -> Result<(), ProgramError> {
    let parent = TcHandle::from(attach_type(entry_point));
    let priority = priority(entry_point);
    let existing = SchedClassifierLink::attached(device, parent, priority, HANDLE, None)?;
    let id = program.attach_to_link(existing).or_else(|_not_attached| {
        // Filters need a clsact qdisc. Ignore errors: another program may have added it.
        drop(tc::qdisc_add_clsact(device));
        let options = NlOptions { priority, handle: HANDLE, classid: None };
        program.attach(device, TcAttach::Netlink { parent, options })
    })?;
    // Leak the handle so that the filter outlives the process.
    mem::forget(program.take_link(id)?);
    Ok(())
}

fn detach(pin: &Path, interface: u32, entry_point: &str) -> Result<(), Error> {
    if !pin.is_dir() {
        return Ok(ignore_not_found(fs::remove_file(pin))?);
    }
    if let Ok(device) = interface_name(interface) {
        drop(SchedClassifierLink::attached(
            &device,
            attach_type(entry_point).into(),
            priority(entry_point),
            HANDLE,
            None,
        ));
    }
    Ok(ignore_not_found(fs::remove_dir(pin))?)
}

fn interface_name(interface: u32) -> io::Result<CString> {
    Ok(if_indextoname(interface)?)
}

fn ignore_not_found(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
