//! The program's eBPF maps. A write takes effect for the next packet.

use std::{collections::BTreeMap, fmt};

use aya::{
    Ebpf,
    maps::{Array, ArrayOfMaps, HashMap, Map, MapData, MapError, PerCpuArray},
};

use crate::{
    Error, Interface,
    flows::{self, Activity, FlowKey, FlowValue},
    layout::{Counters, MAGLEV_ENTRIES, MaglevTable, MemberValue, ServiceKey, ServiceValue, VERDICTS},
};

/// The names of the maps. Only the program itself writes the first two.
pub(crate) const NAMES: [&str; 8] =
    ["flows", "fragments", "services", "members", "rings", "interfaces", "counters", "verdicts"];

/// An array with a single element: a whole Maglev table.
type Ring = Array<MapData, MaglevTable>;

pub(crate) struct Tables {
    flows: HashMap<MapData, FlowKey, FlowValue>,
    services: HashMap<MapData, ServiceKey, ServiceValue>,
    members: Array<MapData, MemberValue>,
    rings: ArrayOfMaps<MapData, Ring>,
    interfaces: HashMap<MapData, u32, u64>,
    counters: PerCpuArray<MapData, Counters>,
    verdicts: PerCpuArray<MapData, u64>,
}

/// Omits the contents, which live in the kernel.
impl fmt::Debug for Tables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tables").finish_non_exhaustive()
    }
}

fn table<T: TryFrom<Map, Error = MapError>>(program: &mut Ebpf, name: &'static str) -> Result<T, Error> {
    Ok(program.take_map(name).ok_or(Error::Missing(name))?.try_into()?)
}

impl Tables {
    /// Takes the maps of a loaded program.
    pub(crate) fn from_program(program: &mut Ebpf) -> Result<Self, Error> {
        Ok(Self {
            flows: table(program, "flows")?,
            services: table(program, "services")?,
            members: table(program, "members")?,
            rings: table(program, "rings")?,
            interfaces: table(program, "interfaces")?,
            counters: table(program, "counters")?,
            verdicts: table(program, "verdicts")?,
        })
    }

    /// Reads all services, including those written by earlier processes.
    pub(crate) fn services(&self) -> Result<BTreeMap<ServiceKey, ServiceValue>, MapError> {
        self.services.iter().collect()
    }

    /// Reads the flows until it finds one that has at least the activity `enough`.
    pub(crate) fn activity(&self, enough: Activity, tick: u32) -> Result<Activity, MapError> {
        let mut highest = Activity::Idle;
        for entry in self.flows.iter() {
            let (key, value) = entry?;
            highest = highest.max(flows::activity(&key, &value, tick));
            if highest >= enough {
                break;
            }
        }
        Ok(highest)
    }

    /// Reads all member entries, in slot order.
    pub(crate) fn members(&self) -> Result<Vec<MemberValue>, MapError> {
        self.members.iter().collect()
    }

    pub(crate) fn put_service(&mut self, key: &ServiceKey, value: &ServiceValue) -> Result<(), MapError> {
        self.services.insert(key, value, 0)
    }

    pub(crate) fn remove_service(&mut self, key: &ServiceKey) -> Result<(), MapError> {
        match self.services.remove(key) {
            Err(MapError::SyscallError(error)) if error.io_error.kind() == std::io::ErrorKind::NotFound => {
                Ok(())
            }
            result => result,
        }
    }

    pub(crate) fn put_member(&mut self, slot: u32, value: &MemberValue) -> Result<(), MapError> {
        self.members.set(slot, value, 0)
    }

    /// Replaces a service's Maglev table. If `members` is too short, it is padded with `no_member`.
    pub(crate) fn put_ring(
        &mut self,
        service: u32,
        mut members: Vec<u16>,
        no_member: u16,
    ) -> Result<(), Error> {
        members.resize(MAGLEV_ENTRIES, no_member);
        let maglev: Box<MaglevTable> =
            members.into_boxed_slice().try_into().map_err(|_other_length| Error::Full("places"))?;
        let mut ring = Ring::create(1, 0)?;
        ring.set(0, &maglev, 0)?;
        Ok(self.rings.set(service, &ring, 0)?)
    }

    /// Registers an interface's MAC address, by which the program recognizes frames for this node.
    pub(crate) fn put_interface(&mut self, interface: &Interface) -> Result<(), MapError> {
        let [a, b, c, d, e, f] = interface.mac;
        self.interfaces.insert(&interface.index, &u64::from_ne_bytes([a, b, c, d, e, f, 0, 0]), 0)
    }

    /// A service's counters, summed over all CPUs.
    pub(crate) fn counters(&self, service: u32) -> Result<Counters, MapError> {
        let per_cpu = self.counters.get(&service, 0)?;
        Ok(per_cpu.iter().fold([0; 6], |sums, counts| {
            let mut sums = sums;
            sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum = sum.wrapping_add(*count));
            sums
        }))
    }

    /// The packet count of each verdict, summed over all CPUs.
    pub(crate) fn verdicts(&self) -> Result<[u64; VERDICTS.len()], MapError> {
        let mut sums = [0; VERDICTS.len()];
        for (verdict, sum) in (0_u32..).zip(&mut sums) {
            *sum = self.verdicts.get(&verdict, 0)?.iter().sum();
        }
        Ok(sums)
    }
}
