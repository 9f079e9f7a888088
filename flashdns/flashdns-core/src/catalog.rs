//! The immutable set of served zones. A change creates a new catalog that shares all unchanged zones.

use std::sync::Arc;

use crate::{
    Name, Zone,
    hash::Seed,
    labels::Labels,
    name::LABELS_MAX,
    rtype,
    shards::{Entry, ShardedMap},
    zone::depth_bit,
};

#[derive(Debug, Clone)]
struct CatalogEntry {
    hash: u32,
    zone: Arc<Zone>,
    /// The only project whose guests resolve the zone.
    project: Option<Arc<str>>,
}

impl Entry for CatalogEntry {
    fn hash(&self) -> u32 {
        self.hash
    }

    fn has_same_key(&self, other: &CatalogEntry) -> bool {
        self.zone.name() == other.zone.name()
    }
}

/// The name and version that a server reports in NSID and CHAOS replies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    name: Box<[u8]>,
    version: Box<[u8]>,
}

impl Identity {
    /// Maximum length of the name and of the version. Both must fit in a reply to any question.
    pub const BYTES_MAX: usize = 64;

    /// Creates an identity. `name` and `version` are truncated to [`Identity::BYTES_MAX`].
    pub fn new(name: &str, version: &str) -> Identity {
        let truncate = |text: &str| text.as_bytes().iter().copied().take(Identity::BYTES_MAX).collect();
        Identity { name: truncate(name), version: truncate(version) }
    }

    pub(crate) fn name(&self) -> &[u8] {
        &self.name
    }

    /// Returns the text for a CHAOS query. `name` is in lowercase wire format.
    pub(crate) fn chaos_text(&self, name: &[u8]) -> Option<&[u8]> {
        match name {
            b"\x02id\x06server\x00" | b"\x08hostname\x04bind\x00" => Some(&self.name),
            b"\x07version\x06server\x00" | b"\x07version\x04bind\x00" => Some(&self.version),
            _ => None,
        }
    }
}

/// The zones that a server serves, and the server's identity.
#[derive(Debug, Clone)]
pub struct Catalog {
    zones: ShardedMap<CatalogEntry>,
    /// Number of zones, indexed by the label count of the zone name.
    by_depth: [u32; LABELS_MAX + 1],
    /// Bit mask of the depths that have at least one zone.
    depths: u128,
    /// `None` if the server does not disclose its identity.
    identity: Option<Arc<Identity>>,
}

impl Default for Catalog {
    fn default() -> Catalog {
        Catalog { zones: ShardedMap::default(), by_depth: [0; LABELS_MAX + 1], depths: 0, identity: None }
    }
}

impl Catalog {
    /// Returns this catalog with the given server identity.
    #[must_use]
    pub fn with_identity(self, identity: Option<Arc<Identity>>) -> Catalog {
        Catalog { identity, ..self }
    }

    pub(crate) fn identity(&self) -> Option<&Identity> {
        self.identity.as_deref()
    }

    /// Returns a copy of this catalog with `zone` added, replacing any zone of the same name.
    #[must_use]
    pub fn with_zone(&self, zone: Arc<Zone>) -> Catalog {
        self.with_project_zone(zone, None)
    }

    /// Like [`Self::with_zone`]. With a `project`, queries that name another project in EDNS option 65051
    /// are refused. PrismNET's resolver adds that option for guests. Aliases from other owners' zones are not
    /// followed into the zone.
    #[must_use]
    pub fn with_project_zone(&self, zone: Arc<Zone>, project: Option<&str>) -> Catalog {
        let mut next = self.clone();
        next.insert(zone, project.map(Arc::from));
        next
    }

    fn insert(&mut self, zone: Arc<Zone>, project: Option<Arc<str>>) {
        let depth = zone.depth();
        let count_before = self.zones.len();
        self.zones.insert(CatalogEntry { hash: hash(zone.name()), zone, project });
        if self.zones.len() > count_before {
            self.by_depth[depth] += 1;
            self.depths |= depth_bit(depth);
        }
    }

    /// Returns a copy of this catalog without the zone `name`.
    #[must_use]
    pub fn without_zone(&self, name: &Name) -> Catalog {
        let mut next = self.clone();
        let depth = name.depth();
        next.zones.remove(hash(name), |entry| entry.zone.name() == name);
        if next.zones.len() < self.zones.len() {
            next.by_depth[depth] -= 1;
            if next.by_depth[depth] == 0 {
                next.depths &= !depth_bit(depth);
            }
        }
        next
    }

    /// Returns the zone whose name is exactly `name`.
    pub fn zone(&self, name: &Name) -> Option<&Arc<Zone>> {
        self.zones.find(hash(name), |entry| entry.zone.name() == name).map(|entry| &entry.zone)
    }

    /// All zones, in no particular order.
    pub fn zones(&self) -> impl Iterator<Item = &Arc<Zone>> {
        self.zones.iter().map(|entry| &entry.zone)
    }

    /// The number of zones.
    pub fn len(&self) -> usize {
        self.zones.len()
    }

    /// Whether the catalog has no zones.
    pub fn is_empty(&self) -> bool {
        self.zones.len() == 0
    }

    /// Finds the deepest zone that contains the ancestor of `name` at `depth`.
    pub(crate) fn find(&self, name: &Labels, depth: usize) -> Option<&Zone> {
        self.closest(name, depth).map(|entry| &*entry.zone)
    }

    /// Returns the project that the question's zone is restricted to, if any.
    pub(crate) fn project_of(&self, name: &Labels, rtype: u16) -> Option<&str> {
        let depth = name.depth();
        let parent = if rtype == rtype::DS && depth > 0 { self.closest(name, depth - 1) } else { None };
        parent.or_else(|| self.closest(name, depth))?.project.as_deref()
    }

    fn closest(&self, name: &Labels, depth: usize) -> Option<&CatalogEntry> {
        (0..=depth).rev().filter(|&depth| self.depths & depth_bit(depth) != 0).find_map(|depth| {
            let lower = name.suffix(depth);
            self.zones.find(name.hash_at(depth), |entry| entry.zone.apex().has_name(lower))
        })
    }
}

fn hash(name: &Name) -> u32 {
    Seed::get().hash_name(name.to_lowercase().as_wire())
}

impl FromIterator<Arc<Zone>> for Catalog {
    fn from_iter<I: IntoIterator<Item = Arc<Zone>>>(zones: I) -> Catalog {
        let mut catalog = Catalog::default();
        for zone in zones {
            catalog.insert(zone, None);
        }
        catalog
    }
}
