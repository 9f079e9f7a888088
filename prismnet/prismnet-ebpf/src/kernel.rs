//! The program with its tables, as PrismNET uses it.

use std::{
    collections::BTreeMap,
    fs, io,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use aya::{Ebpf, EbpfLoader, include_bytes_aligned};
use nix::sys::statfs::{BPF_FS_MAGIC, statfs};
use prismnet_fabric::{
    REASONS, Vni,
    rows::{Part, Rows},
};

use crate::{
    Error, Hook, Inspector, Records, TestRun,
    hooks::Hooks,
    isolation::{Account, FlowTable, Isolation, IsolationMaps},
    layout::{FLOW_FORMAT, FORMAT},
    tables::{NAMES, OWN_NAMES, Tables, take},
    test_run::{Steps, Way},
};

/// Carries packets in the kernel. When this is dropped, the program goes on.
#[derive(Debug)]
pub struct Kernel {
    program: Ebpf,
    tables: Tables,
    isolation: IsolationMaps,
    hooks: Hooks,
    steps: Steps,
    /// Where its files are.
    folder: PathBuf,
}

impl Kernel {
    /// Loads the program, which goes on with what earlier processes have left in the folder. That is in a file system of type `bpf`, and has no dots
    /// in its name. Until [`Self::attach`] is called, an earlier program goes on.
    ///
    /// It takes some tenths of a second, in which the thread waits.
    ///
    /// # Errors
    /// There is no such folder, or the kernel does not take the program.
    pub fn open(folder: &Path) -> Result<Self, Error> {
        let parent = folder.ancestors().find(|parent| parent.exists()).unwrap_or(folder);
        if statfs(parent).map_err(io::Error::from)?.filesystem_type() != BPF_FS_MAGIC {
            return Err(Error::NoPins(folder.to_owned()));
        }
        let (rows, flows) = (folder.join(rows_folder()), folder.join(flows_folder()));
        fs::create_dir_all(&rows)?;
        fs::create_dir_all(&flows)?;
        let mut loader = EbpfLoader::new();
        let pins = NAMES.map(|name| (name, &rows)).into_iter().chain(OWN_NAMES.map(|name| (name, &flows)));
        for (name, folder) in pins {
            loader.map_pin_path(name, folder.join(name));
        }
        let mut program = load(&mut loader)?;
        let tables = Tables::of(&mut program)?;
        let isolation = IsolationMaps::new(&mut program)?;
        let steps = take(&mut program, "steps")?;
        let hooks = Hooks::new(&mut program, folder.join(HOOKS))?;
        Ok(Self { program, tables, isolation, hooks, steps: Steps(steps), folder: folder.to_owned() })
    }

    /// Makes the tables what all parts say. A part that is the same `Arc` as before costs nothing. Returns how many rows have changed.
    ///
    /// # Errors
    /// A table cannot be written; it may be full. The next call compares all that there is.
    pub fn apply(&mut self, parts: &BTreeMap<Part, Arc<Rows>>) -> Result<usize, Error> {
        self.tables.apply(parts)
    }

    /// Writes the closed destinations and the ports' limits. Call it before [`Self::apply`], so that no port is without them.
    pub fn isolate(&mut self, isolation: &Isolation) -> Result<(), Error> {
        let changed = self.isolation.apply(isolation);
        if !matches!(changed, Ok(false)) {
            self.tables.next_epoch()?;
        }
        changed.map(drop)
    }

    /// Returns the projects' usage by account number.
    pub fn accounts(&self) -> Result<BTreeMap<u32, Account>, Error> {
        self.isolation.accounts()
    }

    /// Opens the flow table for another thread.
    pub fn flow_table(&self) -> Result<FlowTable, Error> {
        FlowTable::open(&self.folder.join(flows_folder()))
    }

    /// Puts right what somebody else has changed in the tables; returns how many rows that were. It reads all of them. The next call of
    /// [`Self::attach`] then looks at each interface as well.
    ///
    /// # Errors
    /// A table cannot be read or written.
    pub fn repair(&mut self) -> Result<usize, Error> {
        self.hooks.doubt();
        self.tables.repair()
    }

    /// Lets another thread find out whether [`Self::repair`] has anything to do, while this one goes on. `None`: nobody knows what the tables are to
    /// say, and the next call of [`Self::apply`] compares all. The next call of [`Self::attach`] looks at each interface.
    ///
    /// # Errors
    /// A table is not where it should be.
    pub fn look(&mut self) -> Result<Option<Inspector>, Error> {
        self.hooks.doubt();
        self.isolation.invalidate();
        self.tables.look(&self.folder.join(rows_folder()))
    }

    /// Whether nothing was applied since a look began. Else what it has found may be that.
    pub fn is_as_in(&self, look: &Inspector) -> bool {
        self.tables.are_as_in(look)
    }

    /// Has the next call of [`Self::attach`] find out where the program was taken away. Otherwise, that goes by what was done before, and takes as long
    /// as there is to do.
    pub fn look_around(&mut self) {
        self.hooks.look();
    }

    /// Has the program run at these interfaces, and at no others. It takes the place of an earlier one between two packets, and comes back where
    /// somebody has deleted what keeps it. Returns where it cannot run, such as at an interface that is gone, and why; it does at the others.
    ///
    /// # Errors
    /// Its files cannot be read or changed.
    pub fn attach(&mut self, hooks: &BTreeMap<u32, Hook>) -> Result<BTreeMap<u32, Error>, Error> {
        let failures = self.hooks.set(&mut self.program, hooks)?;
        if failures.is_empty() {
            self.forget_others()?;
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

    /// What the program writes down about flows. Another thread may read it, and one process at a time. `None`: somebody has it already.
    ///
    /// # Errors
    /// The kernel does not show it.
    pub fn records(&mut self) -> Result<Option<Records>, Error> {
        Records::of(&mut self.program)
    }

    /// How many records were lost, since nobody has read them in time.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn lost(&self) -> Result<u64, Error> {
        self.tables.lost()
    }

    /// What would become of a frame that a guest sends by an interface. Nothing changes by it, and nobody gets it.
    ///
    /// # Errors
    /// The kernel does not try it.
    pub fn try_sent(&mut self, interface: u32, frame: &[u8]) -> Result<TestRun, Error> {
        self.steps.follow(&self.program, Way::Sent(interface), frame)
    }

    /// The same of one that another machine sends for a network.
    ///
    /// # Errors
    /// The kernel does not try it.
    pub fn try_received(&mut self, machine: IpAddr, network: Vni, frame: &[u8]) -> Result<TestRun, Error> {
        self.steps.follow(&self.program, Way::Received(machine, network), frame)
    }

    /// Takes everything out of the kernel.
    ///
    /// # Errors
    /// Something stays.
    pub fn remove(mut self) -> Result<(), Error> {
        self.hooks.look();
        self.hooks.set(&mut self.program, &BTreeMap::new())?;
        Ok(fs::remove_dir_all(&self.folder)?)
    }

    /// Removes tables that only programs of other versions have used, none of which runs any more.
    fn forget_others(&self) -> Result<(), Error> {
        let ours = [rows_folder(), flows_folder(), HOOKS.to_owned()];
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            if !ours.iter().any(|name| **name == *entry.file_name()) {
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    }
}

const HOOKS: &str = "hooks";

fn rows_folder() -> String {
    format!("rows-{FORMAT}")
}

fn flows_folder() -> String {
    format!("flows-{FLOW_FORMAT}")
}

/// Has the kernel make the tables that are not there yet.
pub(crate) fn load(loader: &mut EbpfLoader<'_>) -> Result<Ebpf, Error> {
    let loaded = loader.load(include_bytes_aligned!("../bpf/prismnet.o"));
    loaded.map_err(|error| Error::Load(Box::new(error)))
}
