//! The public interface to the loaded program and its tables.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use aya::{Ebpf, EbpfLoader, include_bytes_aligned};
use nix::sys::statfs::{BPF_FS_MAGIC, statfs};
use prismnet_fabric::{
    REASONS, Vni,
    rows::{Part, Rows},
};

use crate::{
    Error, Forward, Hook, Inspector, LanEvidence, Lans, Records, TestRun,
    expiry::Expiry,
    forwards::ForwardMap,
    hooks::{Attachments, Hooks},
    isolation::{Account, FlowTable, Isolation, IsolationMaps},
    lans::LanMaps,
    layout::{FLOW_FORMAT, FORMAT},
    tables::{ROW_MAPS, STATE_MAPS, Tables, take_map},
    test_run::{Origin, Steps},
};

/// A handle to the kernel data path. The program keeps running when the handle is dropped.
#[derive(Debug)]
pub struct Kernel {
    program: Ebpf,
    tables: Tables,
    isolation: IsolationMaps,
    lans: LanMaps,
    forwards: ForwardMap,
    hooks: Hooks,
    steps: Steps,
    expiry: Expiry,
    /// The pin directory.
    dir: PathBuf,
}

impl Kernel {
    /// Loads the program, reusing the maps that earlier processes pinned in `dir`. The directory must be on
    /// bpffs and have no dots in its name. An earlier program keeps handling packets until [`Self::attach`]
    /// is called.
    ///
    /// Blocks the thread for a few hundred milliseconds.
    ///
    /// # Errors
    /// The directory is not on bpffs, or the kernel rejects the program.
    pub fn open(dir: &Path) -> Result<Self, Error> {
        let parent = dir.ancestors().find(|parent| parent.exists()).unwrap_or(dir);
        if statfs(parent).map_err(io::Error::from)?.filesystem_type() != BPF_FS_MAGIC {
            return Err(Error::NoPins(dir.to_owned()));
        }
        let rows = dir.join(rows_dir());
        let flows = dir.join(flows_dir());
        fs::create_dir_all(&rows)?;
        fs::create_dir_all(&flows)?;
        let mut loader = EbpfLoader::new();
        let row_pins = ROW_MAPS.map(|name| (name, &rows));
        let flow_pins = STATE_MAPS.map(|name| (name, &flows));
        let pins = row_pins.into_iter().chain(flow_pins);
        for (name, dir) in pins {
            loader.map_pin_path(name, dir.join(name));
        }
        let mut program = load(&mut loader)?;
        let tables = Tables::from_program(&mut program)?;
        let isolation = IsolationMaps::new(&mut program)?;
        let lans = LanMaps::new(&mut program)?;
        let forwards = ForwardMap::new(&mut program)?;
        let steps = take_map(&mut program, "steps")?;
        let hooks = Hooks::new(&mut program, dir.join(HOOKS_DIR))?;
        let expiry = Expiry::start(&mut program)?;
        Ok(Self {
            program,
            tables,
            isolation,
            lans,
            forwards,
            hooks,
            steps: Steps(steps),
            expiry,
            dir: dir.to_owned(),
        })
    }

    /// Updates the tables to hold the rows of `parts`, and returns the number of changed rows. A part that is
    /// the same `Arc` as before is skipped.
    ///
    /// # Errors
    /// A table cannot be written; it may be full. The next call then does a full resync.
    pub fn apply(&mut self, parts: &BTreeMap<Part, Arc<Rows>>) -> Result<usize, Error> {
        self.tables.apply(parts)
    }

    /// Writes the closed destinations and the ports' limits. Call it before [`Self::apply`], so that no port
    /// is without them.
    pub fn isolate(&mut self, isolation: &Isolation) -> Result<(), Error> {
        let changed = self.isolation.apply(isolation);
        if !matches!(changed, Ok(false)) {
            self.tables.next_epoch()?;
        }
        changed.map(drop)
    }

    /// Writes the LAN networks. The next [`Self::attach`] attaches the program to their interfaces.
    pub fn set_lans(&mut self, lans: Lans) -> Result<(), Error> {
        let has_changed = !self.has_lans(&lans);
        self.lans.apply(lans)?;
        if has_changed { self.tables.next_epoch() } else { Ok(()) }
    }

    /// Whether these LAN networks are the ones that were last set.
    pub fn has_lans(&self, lans: &Lans) -> bool {
        self.lans.is_desired(lans)
    }

    /// Returns the addresses that the guest at `interface` has from its LAN.
    pub fn leases(&self, interface: u32) -> Result<BTreeSet<IpAddr>, Error> {
        Ok(self.lan_evidence(interface)?.leases)
    }

    /// Returns what the program has seen of the addresses of the LAN guest at `interface`.
    pub fn lan_evidence(&self, interface: u32) -> Result<LanEvidence, Error> {
        self.lans.leases.evidence(interface)
    }

    /// Returns the time since the LAN guest at `interface` last used an IPv4 address, if it is known to have.
    pub fn idle_time(&self, interface: u32, address: IpAddr) -> Option<Duration> {
        self.lans.leases.idle_time(interface, address)
    }

    /// Takes leases and acknowledgements away from the LAN guest at `interface`.
    pub fn revoke_leases(&mut self, interface: u32, addresses: &BTreeSet<IpAddr>) -> Result<(), Error> {
        self.lans.leases.revoke(interface, addresses)
    }

    /// Writes the forwarded ports. The UDP flows of those that are removed or lead elsewhere end.
    pub fn set_forwards(&mut self, forwards: &[Forward]) -> Result<(), Error> {
        let changed = self.forwards.apply(forwards);
        if !matches!(changed, Ok(false)) {
            self.tables.next_epoch()?;
        }
        changed.map(drop)
    }

    /// Returns the projects' usage by account number.
    pub fn accounts(&self) -> Result<BTreeMap<u32, Account>, Error> {
        self.isolation.accounts()
    }

    /// Whether the latest scan for flows without a kernel timer failed. Such flows stay until one succeeds.
    pub fn is_expiry_failing(&self) -> bool {
        self.expiry.is_failing()
    }

    /// Opens the flow table for another thread.
    pub fn flow_table(&self) -> Result<FlowTable, Error> {
        FlowTable::open(&self.dir.join(flows_dir()))
    }

    /// Reads all tables, reverts external changes, and returns the number of repaired rows. The next
    /// [`Self::attach`] then reattaches to every interface.
    ///
    /// # Errors
    /// A table cannot be read or written.
    pub fn repair(&mut self) -> Result<usize, Error> {
        self.hooks.invalidate_all();
        self.tables.repair()
    }

    /// Returns an inspector with which another thread can check whether [`Self::repair`] is needed. The next
    /// [`Self::attach`] reattaches to every interface.
    ///
    /// Returns `None` if the expected rows are unknown, in which case the next [`Self::apply`] does a full
    /// resync.
    ///
    /// # Errors
    /// A pinned table cannot be opened.
    pub fn begin_inspection(&mut self) -> Result<Option<Inspector>, Error> {
        self.hooks.invalidate_all();
        self.isolation.invalidate();
        self.lans.invalidate();
        self.forwards.invalidate();
        self.tables.inspector(&self.dir.join(rows_dir()))
    }

    /// Returns whether the desired rows are unchanged since the inspection began. If they changed, the drift
    /// that it found may be spurious.
    pub fn is_unchanged_since(&self, inspector: &Inspector) -> bool {
        self.tables.is_unchanged_since(inspector)
    }

    /// Makes the next [`Self::attach`] reread the pin directory to detect removed attachments. By default it
    /// trusts its cache, so that its cost depends only on the changes.
    pub fn invalidate_pins(&mut self) {
        self.hooks.invalidate_pins();
    }

    /// Attaches the program to exactly these interfaces. Replaces an earlier program atomically, and restores
    /// attachments whose pins were deleted.
    ///
    /// Returns the errors by interface, such as for a deleted one. The other interfaces are still attached.
    ///
    /// # Errors
    /// The pin directory cannot be read or modified.
    pub fn attach(&mut self, hooks: &BTreeMap<u32, Hook>) -> Result<BTreeMap<u32, Error>, Error> {
        let failures = self.hooks.set(&mut self.program, hooks, self.lans.attachments())?;
        if failures.is_empty() {
            self.remove_obsolete_tables()?;
        }
        Ok(failures)
    }

    /// How many packets were dropped, in the order of [`REASONS`].
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn dropped(&self) -> Result<[u64; REASONS.len()], Error> {
        self.tables.dropped()
    }

    /// Takes the flow log reader, or returns `None` if it was already taken. It may move to another thread,
    /// but only one process may read at a time.
    ///
    /// # Errors
    /// The ring buffer cannot be opened.
    pub fn records(&mut self) -> Result<Option<Records>, Error> {
        Records::from_program(&mut self.program)
    }

    /// Returns the number of flow log records lost because the ring buffer was full.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn lost(&self) -> Result<u64, Error> {
        self.tables.lost()
    }

    /// Simulates a frame sent by the guest at `interface`. The frame is not delivered and no state changes.
    ///
    /// # Errors
    /// The kernel rejects the test run.
    pub fn try_sent(&mut self, interface: u32, frame: &[u8]) -> Result<TestRun, Error> {
        self.steps.simulate(&self.program, Origin::Guest(interface), frame)
    }

    /// Like [`Self::try_sent`], for a frame received from another node over the overlay.
    ///
    /// # Errors
    /// The kernel rejects the test run.
    pub fn try_received(&mut self, node: IpAddr, network: Vni, frame: &[u8]) -> Result<TestRun, Error> {
        self.steps.simulate(&self.program, Origin::Overlay(node, network), frame)
    }

    /// Detaches the program and unpins all its tables.
    ///
    /// # Errors
    /// A pin cannot be removed.
    pub fn remove(mut self) -> Result<(), Error> {
        self.hooks.invalidate_pins();
        self.hooks.set(&mut self.program, &BTreeMap::new(), Attachments::new())?;
        Ok(fs::remove_dir_all(&self.dir)?)
    }

    /// Unpins tables of other format versions. Call it only after all earlier programs have been replaced.
    fn remove_obsolete_tables(&self) -> Result<(), Error> {
        let in_use = [rows_dir(), flows_dir(), HOOKS_DIR.to_owned()];
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            if !in_use.iter().any(|name| **name == *entry.file_name()) {
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    }
}

const HOOKS_DIR: &str = "hooks";

fn rows_dir() -> String {
    format!("rows-{FORMAT}")
}

fn flows_dir() -> String {
    format!("flows-{FLOW_FORMAT}")
}

/// Loads the object file, creating any tables that are not pinned yet.
pub(crate) fn load(loader: &mut EbpfLoader<'_>) -> Result<Ebpf, Error> {
    let loaded = loader.load(include_bytes_aligned!("../bpf/prismnet.o"));
    loaded.map_err(|error| Error::Load(Box::new(error)))
}
