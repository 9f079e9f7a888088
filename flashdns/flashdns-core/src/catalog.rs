//! The zones that are served. Immutable: another set of zones is another catalog, which shares all zones but the
//! one that changed.

use std::sync::Arc;

use crate::{
    Name, Zone,
    hash::Seed,
    labels::Labels,
    name::LABELS_MAX,
    rtype,
    shards::{Entry, Shards},
    zone::bit,
};

#[derive(Debug, Clone)]
struct Listed {
    hash: u32,
    zone: Arc<Zone>,
    /// The only project whose guests resolve the zone.
    project: Option<Arc<str>>,
}

impl Entry for Listed {
    fn hash(&self) -> u32 {
        self.hash
    }

    fn is_same(&self, other: &Listed) -> bool {
        self.zone.name() == other.zone.name()
    }
}

/// What a server says of itself to those who ask which one answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    name: Box<[u8]>,
    version: Box<[u8]>,
}

impl Identity {
    /// Octets of a name or a version; both have to fit beside any question.
    pub const BYTES_MAX: usize = 64;

    /// A server called `name`; both are cut to [`Identity::BYTES_MAX`].
    pub fn new(name: &str, version: &str) -> Identity {
        let cut = |text: &str| text.as_bytes().iter().copied().take(Identity::BYTES_MAX).collect();
        Identity { name: cut(name), version: cut(version) }
    }

    /// The server's name.
    pub(crate) fn name(&self) -> &[u8] {
        &self.name
    }

    /// The answer to a name of the class CH, which is in wire form and lower case.
    pub(crate) fn answer(&self, name: &[u8]) -> Option<&[u8]> {
        match name {
            b"\x02id\x06server\x00" | b"\x08hostname\x04bind\x00" => Some(&self.name),
            b"\x07version\x06server\x00" | b"\x07version\x04bind\x00" => Some(&self.version),
            _ => None,
        }
    }
}

/// A set of zones, and the server that has them.
#[derive(Debug, Clone)]
pub struct Catalog {
    zones: Shards<Listed>,
    /// Zones by the number of labels of their names.
    by_depth: [u32; LABELS_MAX + 1],
    /// Depths at which there are zones, one bit each.
    depths: u128,
    /// `None`: the server keeps to itself which one it is.
    identity: Option<Arc<Identity>>,
}

impl Default for Catalog {
    fn default() -> Catalog {
        Catalog { zones: Shards::default(), by_depth: [0; LABELS_MAX + 1], depths: 0, identity: None }
    }
}

impl Catalog {
    /// The same zones, answered by the server called so.
    #[must_use]
    pub fn with_identity(self, identity: Option<Arc<Identity>>) -> Catalog {
        Catalog { identity, ..self }
    }

    pub(crate) fn identity(&self) -> Option<&Identity> {
        self.identity.as_deref()
    }

    /// This catalog with `zone` in place of the one of its name.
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
        let before = self.zones.len();
        self.zones.insert(Listed { hash: hash(zone.name()), zone, project });
        if self.zones.len() > before {
            self.by_depth[depth] += 1;
            self.depths |= bit(depth);
        }
    }

    /// This catalog without the zone called `name`.
    #[must_use]
    pub fn without_zone(&self, name: &Name) -> Catalog {
        let mut next = self.clone();
        let depth = name.depth();
        next.zones.remove(hash(name), |listed| listed.zone.name() == name);
        if next.zones.len() < self.zones.len() {
            next.by_depth[depth] -= 1;
            if next.by_depth[depth] == 0 {
                next.depths &= !bit(depth);
            }
        }
        next
    }

    /// The zone called exactly `name`.
    pub fn zone(&self, name: &Name) -> Option<&Arc<Zone>> {
        self.zones.find(hash(name), |listed| listed.zone.name() == name).map(|listed| &listed.zone)
    }

    /// All zones, in no particular order.
    pub fn zones(&self) -> impl Iterator<Item = &Arc<Zone>> {
        self.zones.iter().map(|listed| &listed.zone)
    }

    /// How many zones there are.
    pub fn len(&self) -> usize {
        self.zones.len()
    }

    /// Whether there is no zone.
    pub fn is_empty(&self) -> bool {
        self.zones.len() == 0
    }

    /// The deepest zone that the ancestor of `name` at `depth` is in.
    pub(crate) fn find(&self, name: &Labels, depth: usize) -> Option<&Zone> {
        self.closest(name, depth).map(|listed| &*listed.zone)
    }

    /// The project to which the zone that answers a question is restricted.
    pub(crate) fn project_of(&self, name: &Labels, rtype: u16) -> Option<&str> {
        let depth = name.depth();
        let parent = if rtype == rtype::DS && depth > 0 { self.closest(name, depth - 1) } else { None };
        parent.or_else(|| self.closest(name, depth))?.project.as_deref()
    }

    fn closest(&self, name: &Labels, depth: usize) -> Option<&Listed> {
        (0..=depth).rev().filter(|&depth| self.depths & bit(depth) != 0).find_map(|depth| {
            let lower = name.suffix(depth);
            self.zones.find(name.hash_at(depth), |listed| listed.zone.apex().is_called(lower))
        })
    }
}

fn hash(name: &Name) -> u32 {
    Seed::get().name(name.to_lowercase().as_wire())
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
