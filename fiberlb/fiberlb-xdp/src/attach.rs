//! Attaches the program to interfaces, so that it outlives the process.
//!
//! Each attachment is a BPF link pinned in the BPF file system. The next process opens the link and
//! atomically replaces its program.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use aya::{
    Ebpf,
    programs::{
        ProgramError, SchedClassifier, TcAttachType, Xdp, XdpMode,
        links::{FdLink, LinkOrder, PinnedLink},
        tc::TcAttach,
    },
};

use crate::{Error, Interface};

/// The kernel hook that the program is attached to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttachMode {
    /// Native XDP, in the network card's driver.
    Xdp,
    /// Traffic control ingress, which works on any interface.
    Tc,
}

impl AttachMode {
    /// The file name prefix of pinned links. The BPF file system rejects names with dots.
    fn prefix(self) -> &'static str {
        match self {
            Self::Xdp => "xdp-",
            Self::Tc => "tc-",
        }
    }

    fn pin_path(self, dir: &Path, interface: &Interface) -> PathBuf {
        dir.join(format!("{}{}", self.prefix(), interface.index))
    }
}

/// Attaches the program to exactly these interfaces. All use the same mode, because XDP can redirect only to
/// an interface that also has XDP.
pub(crate) fn attach(program: &mut Ebpf, dir: &Path, interfaces: &[Interface]) -> Result<AttachMode, Error> {
    let are_all_nics = interfaces.iter().all(|interface| interface.is_card);
    let mode = if are_all_nics && attach_all(AttachMode::Xdp, program, dir, interfaces).is_ok() {
        AttachMode::Xdp
    } else {
        attach_all(AttachMode::Tc, program, dir, interfaces)?;
        AttachMode::Tc
    };
    let active: Vec<PathBuf> = interfaces.iter().map(|interface| mode.pin_path(dir, interface)).collect();
    detach(dir, |pin| !active.iter().any(|active| active == pin))?;
    Ok(mode)
}

/// Removes the pinned links whose paths match `is_stale`, which detaches the program.
fn detach(dir: &Path, is_stale: impl Fn(&Path) -> bool) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let pin = entry?.path();
        let name = pin.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        let is_link = [AttachMode::Xdp, AttachMode::Tc].iter().any(|mode| name.starts_with(mode.prefix()));
        if is_link && is_stale(&pin) {
            fs::remove_file(&pin)?;
        }
    }
    Ok(())
}

fn attach_all(
    mode: AttachMode,
    program: &mut Ebpf,
    dir: &Path,
    interfaces: &[Interface],
) -> Result<(), Error> {
    interfaces.iter().try_for_each(|interface| {
        let pin = mode.pin_path(dir, interface);
        match mode {
            AttachMode::Xdp => attach_xdp(program, &pin, interface),
            AttachMode::Tc => attach_tc(program, &pin, interface),
        }
    })
}

/// Opens the link pinned at `pin`, if it exists and has type `L`.
fn pinned_link<L: TryFrom<FdLink>>(pin: &Path) -> Option<L> {
    PinnedLink::from_pin(pin).ok().and_then(|link| L::try_from(FdLink::from(link)).ok())
}

/// Removes any stale pin, such as that of a deleted interface.
fn remove_pin(pin: &Path) -> io::Result<()> {
    match fs::remove_file(pin) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Pins a link so that it outlives the process.
fn pin_link(link: FdLink, pin: &Path) -> Result<(), Error> {
    drop(link.pin(pin)?);
    Ok(())
}

fn attach_xdp(program: &mut Ebpf, pin: &Path, interface: &Interface) -> Result<(), Error> {
    let attach_error = |source| Error::Attach { interface: interface.name.clone(), source: Box::new(source) };
    let program = program.program_mut("fiberlb_xdp").ok_or(Error::Missing("program for XDP"))?;
    let program: &mut Xdp = program.try_into().map_err(attach_error)?;
    ignore_already_loaded(program.load()).map_err(attach_error)?;
    if let Some(Ok(id)) = pinned_link(pin).map(|link| program.attach_to_link(link)) {
        // The pin keeps the link alive.
        drop(program.take_link(id).map_err(attach_error)?);
        return Ok(());
    }
    remove_pin(pin)?;
    let id = program.attach(interface.index, XdpMode::Driver).map_err(attach_error)?;
    let link = program.take_link(id).map_err(attach_error)?;
    pin_link(link.try_into()?, pin)
}

fn attach_tc(program: &mut Ebpf, pin: &Path, interface: &Interface) -> Result<(), Error> {
    let attach_error = |source| Error::Attach { interface: interface.name.clone(), source: Box::new(source) };
    let program = program.program_mut("fiberlb_tc").ok_or(Error::Missing("program for TC"))?;
    let program: &mut SchedClassifier = program.try_into().map_err(attach_error)?;
    ignore_already_loaded(program.load()).map_err(attach_error)?;
    if let Some(Ok(id)) = pinned_link(pin).map(|link| program.attach_to_link(link)) {
        drop(program.take_link(id).map_err(attach_error)?);
        return Ok(());
    }
    // TCX links need Linux 6.6. Older TC attachments cannot be replaced atomically.
    let options = TcAttach::Tcx { attach_type: TcAttachType::Ingress, order: LinkOrder::default() };
    remove_pin(pin)?;
    let attached = program.attach(interface.index, options);
    let link = program.take_link(attached.map_err(attach_error)?).map_err(attach_error)?;
    pin_link(link.try_into()?, pin)
}

/// All interfaces share one loaded program, so loading it again is not an error.
fn ignore_already_loaded(result: Result<(), ProgramError>) -> Result<(), ProgramError> {
    match result {
        Err(ProgramError::AlreadyLoaded) => Ok(()),
        result => result,
    }
}
