//! The interface through which FiberLB loads the program and updates its maps.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use aya::{Ebpf, EbpfLoader, include_bytes_aligned};
use nix::sys::statfs::{BPF_FS_MAGIC, statfs};

use crate::{
    Activity, AttachMode, Error, Hop, Interface, Service, attach, flows,
    layout::{
        FORMAT, MEMBER_SLOTS, Member, MemberValue, NO_MEMBER, SERVICE_SLOTS, ServiceKey, ServiceValue,
        VERDICTS, member_identity, slot_of_service,
    },
    slots::Slots,
    tables::{NAMES, Tables},
};

/// A handle to the kernel data path. The program keeps running after this is dropped.
#[derive(Debug)]
pub struct Kernel {
    program: Ebpf,
    tables: Tables,
    /// The directory of the pinned maps and links.
    pin_dir: PathBuf,
    services: Slots<ServiceKey>,
    /// Keyed by service slot and member address.
    members: Slots<(u32, SocketAddr)>,
    cache: MapCache,
}

/// A copy of the maps' contents, used to skip redundant writes.
#[derive(Debug, Default)]
struct MapCache {
    services: BTreeMap<ServiceKey, ServiceValue>,
    members: BTreeMap<u32, MemberValue>,
    /// By service slot: the Maglev table, and the member slots that its entries index.
    rings: BTreeMap<u32, (Arc<[u16]>, Vec<u32>)>,
    /// The highest member ID assigned so far.
    last_member_id: u32,
}

/// A member of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServiceMember {
    /// The member's address, unique within its service.
    pub at: SocketAddr,
    /// The next hop to the member. Without one, its clients use the user-space proxy.
    pub hop: Option<Hop>,
    /// Whether the member receives new flows.
    pub takes: bool,
    /// The member fails its health checks, so its UDP flows move to other members.
    pub is_down: bool,
}

/// A service's traffic counters, cumulative since its slot was first used.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ServiceCounters {
    /// TCP connections and UDP flows.
    pub flows: u64,
    /// Payload bytes from clients.
    pub received_bytes: u64,
    /// Payload bytes to clients. Zero with direct server return.
    pub sent_bytes: u64,
}

impl Kernel {
    /// Loads the program, reusing the maps that earlier processes pinned under `dir`. The directory must be
    /// in a BPF file system, and its name must not contain dots.
    ///
    /// Blocks for about 100 ms.
    ///
    /// # Errors
    /// [`Error::NoPins`] if `dir` is not in a BPF file system, and [`Error::Load`] if the kernel rejects the
    /// program.
    pub fn open(dir: &Path) -> Result<Self, Error> {
        let pin_dir = dir.join(FORMAT.to_string());
        let parent = pin_dir.ancestors().find(|parent| parent.exists()).unwrap_or(&pin_dir);
        if statfs(parent).map_err(io::Error::from)?.filesystem_type() != BPF_FS_MAGIC {
            return Err(Error::NoPins(pin_dir));
        }
        fs::create_dir_all(&pin_dir)?;
        let mut loader = EbpfLoader::new();
        for name in NAMES {
            loader.map_pin_path(name, pin_dir.join(name));
        }
        let loaded = loader.load(include_bytes_aligned!("../bpf/fiberlb.o"));
        let mut program = loaded.map_err(|error| Error::Load(Box::new(error)))?;
        let tables = Tables::from_program(&mut program)?;
        let services = tables.services()?;
        let slots = services.iter().map(|(key, value)| (*key, slot_of_service(value)));
        let slots: BTreeMap<ServiceKey, u32> = slots.collect();
        let existing = (0_u32..).zip(tables.members()?);
        let existing = existing.filter_map(|(slot, value)| Some((slot, value, member_identity(&value)?)));
        // A killed process may have left behind members of deleted services.
        let existing =
            existing.filter(|(_, _, (_, (service, _)))| slots.values().any(|slot| slot == service));
        let existing: Vec<_> = existing.collect();
        let members = existing.iter().map(|(slot, _, (_, key))| (*key, *slot));
        let cache = MapCache {
            members: existing.iter().map(|(slot, value, _)| (*slot, *value)).collect(),
            rings: BTreeMap::new(),
            last_member_id: existing.iter().map(|(_, _, (id, _))| *id).max().unwrap_or_default(),
            services,
        };
        Ok(Self {
            program,
            tables,
            pin_dir,
            services: Slots::new(SERVICE_SLOTS, slots),
            members: Slots::new(MEMBER_SLOTS, members.collect()),
            cache,
        })
    }

    /// Attaches the program to exactly these interfaces, which must include all that lead to clients or
    /// members.
    ///
    /// # Errors
    /// [`Error::Attach`] if the kernel refuses to attach the program.
    pub fn attach(&mut self, interfaces: &[Interface]) -> Result<AttachMode, Error> {
        interfaces.iter().try_for_each(|interface| self.tables.put_interface(interface))?;
        attach::attach(&mut self.program, &self.pin_dir, interfaces)
    }

    /// Adds or updates a service. Each entry of the Maglev table `maglev` is an index into `members`. Only
    /// changes are written, so repeated calls are cheap.
    ///
    /// # Errors
    /// [`Error::Full`] if no service or member slot is free, in which case the service keeps its previous
    /// Maglev table. [`Error::Table`] if a map cannot be written.
    pub fn put(
        &mut self,
        service: &Service,
        members: &[ServiceMember],
        maglev: &Arc<[u16]>,
    ) -> Result<(), Error> {
        let key = service.key();
        let slot = self.services.get_or_allocate(key).ok_or(Error::Full("services"))?;
        let member_slots = members.iter().map(|member| self.put_member(slot, member));
        let member_slots = member_slots.collect::<Result<Vec<u32>, Error>>()?;
        let is_same = |(previous, slots): &(Arc<[u16]>, Vec<u32>)| {
            Arc::ptr_eq(previous, maglev) && *slots == member_slots
        };
        if !self.cache.rings.get(&slot).is_some_and(is_same) {
            let slot_at = |position: &u16| {
                let member =
                    member_slots.get(usize::from(*position)).and_then(|slot| u16::try_from(*slot).ok());
                member.unwrap_or(NO_MEMBER)
            };
            self.tables.put_ring(slot, maglev.iter().map(slot_at).collect(), NO_MEMBER)?;
            self.cache.rings.insert(slot, (Arc::clone(maglev), member_slots));
            let is_current = |at: &SocketAddr| members.iter().any(|member| member.at == *at);
            self.retain_members(|(service, at)| *service != slot || is_current(at))?;
        }
        let value = service.value(slot);
        if self.cache.services.get(&key) != Some(&value) {
            self.tables.put_service(&key, &value)?;
            self.cache.services.insert(key, value);
        }
        Ok(())
    }

    /// Removes all services except these. Established flows of removed services continue, and their new
    /// clients use the user-space proxy.
    ///
    /// # Errors
    /// [`Error::Table`] if a map cannot be written.
    pub fn retain(&mut self, services: &[Service]) -> Result<(), Error> {
        let retained: BTreeSet<ServiceKey> = services.iter().map(Service::key).collect();
        let removed = self.services.retain(|key| retained.contains(key));
        if removed.is_empty() {
            return Ok(());
        }
        for (key, slot) in &removed {
            self.tables.remove_service(key)?;
            self.cache.services.remove(key);
            self.cache.rings.remove(slot);
        }
        self.retain_members(|(service, _)| !removed.iter().any(|(_, slot)| slot == service))
    }

    /// Whether a flow has at least this activity. Reads up to the whole flow table.
    ///
    /// # Errors
    /// [`Error::Table`] if the map cannot be read.
    pub fn has_activity(&self, activity: Activity) -> Result<bool, Error> {
        Ok(self.tables.activity(activity, flows::current_tick()?)? >= activity)
    }

    /// Detaches the program and frees its maps, by removing the directory that [`Self::open`] was given.
    ///
    /// # Errors
    /// If the pins cannot be removed.
    pub fn unload(self) -> Result<(), Error> {
        Ok(fs::remove_dir_all(self.pin_dir.parent().unwrap_or(&self.pin_dir))?)
    }

    /// Returns a service's traffic counters.
    ///
    /// # Errors
    /// [`Error::Table`] if the map cannot be read.
    pub fn counted(&self, service: &Service) -> Result<ServiceCounters, Error> {
        let Some(slot) = self.services.get(&service.key()) else { return Ok(ServiceCounters::default()) };
        let [flows, _closed, received_bytes, sent_bytes, ..] = self.tables.counters(slot)?;
        Ok(ServiceCounters { flows, received_bytes, sent_bytes })
    }

    /// Returns the packet count for each of the [`VERDICTS`].
    ///
    /// # Errors
    /// [`Error::Table`] if the map cannot be read.
    pub fn verdicts(&self) -> Result<[u64; VERDICTS.len()], Error> {
        Ok(self.tables.verdicts()?)
    }

    /// Writes a member, and returns its slot.
    fn put_member(&mut self, service: u32, member: &ServiceMember) -> Result<u32, Error> {
        let ServiceMember { at, hop, takes, is_down } = *member;
        let slot = self.members.get_or_allocate((service, at)).ok_or(Error::Full("members"))?;
        let previous = self.cache.members.get(&slot);
        let existing_id =
            previous.and_then(member_identity).filter(|(_, key)| *key == (service, at)).map(|(id, _)| id);
        let id = existing_id.unwrap_or_else(|| self.cache.last_member_id.wrapping_add(1).max(1));
        let value = Member { at, hop, takes, is_down, id, service }.value();
        if previous != Some(&value) {
            self.tables.put_member(slot, &value)?;
            self.cache.members.insert(slot, value);
            self.cache.last_member_id = self.cache.last_member_id.max(id);
        }
        Ok(slot)
    }

    /// Frees the slots of the members that fail the predicate. Their entries are zeroed, so that they get no
    /// new flows even from a Maglev table that is still being read.
    fn retain_members(&mut self, should_retain: impl Fn(&(u32, SocketAddr)) -> bool) -> Result<(), Error> {
        for (_, slot) in self.members.retain(should_retain) {
            self.tables.put_member(slot, &[0; size_of::<MemberValue>()])?;
            self.cache.members.remove(&slot);
        }
        Ok(())
    }
}
