//! Builds and parses keys. [`plasmavmc_records::layout`] declares their prefixes.

pub(crate) use plasmavmc_records::layout::*;
use uuid::Uuid;

/// The collections that count against a project's metadata budget.
pub(crate) const COLLECTIONS: &[&str] =
    &["instances", "volumes", "snapshots", "images", "key-pairs", "groups", "templates"];

/// The kinds of resource that a project owns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Instance,
    Volume,
    Snapshot,
    Image,
    KeyPair,
    Group,
    Template,
}

/// Identifies a resource whose record nodes reconcile.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ResourceId {
    Instance(Uuid),
    Volume(Uuid),
    Snapshot(Uuid),
    Image(Uuid),
    Template(Uuid),
}

impl Kind {
    /// Returns the kind's name for use in messages.
    pub(crate) fn display_name(self) -> &'static str {
        match self {
            Self::Instance => "instance",
            Self::Volume => "volume",
            Self::Snapshot => "snapshot",
            Self::Image => "image",
            Self::KeyPair => "key pair",
            Self::Group => "group",
            Self::Template => "template",
        }
    }

    fn prefix(self) -> &'static str {
        match self {
            Self::Instance => INSTANCES,
            Self::Volume => VOLUMES,
            Self::Snapshot => SNAPSHOTS,
            Self::Image => IMAGES,
            Self::KeyPair => KEY_PAIRS,
            Self::Group => GROUPS,
            Self::Template => TEMPLATES,
        }
    }

    fn collection(self) -> &'static str {
        self.prefix()[PREFIX.len()..].trim_end_matches('/')
    }
}

/// Returns the prefix of all resources of `kind`, optionally limited to one project.
pub(crate) fn collection_prefix(kind: Kind, project: Option<&str>) -> String {
    match project {
        Some(project) => format!("{}{project}/", kind.prefix()),
        None => kind.prefix().to_owned(),
    }
}

pub(crate) fn object(kind: Kind, project: &str, id: Uuid) -> String {
    format!("{}{project}/{id}", kind.prefix())
}

/// Returns the key of the index entry that maps a resource ID to its project.
pub(crate) fn project_index(id: Uuid) -> String {
    format!("{OWNERS}{id}")
}

pub(crate) fn name(kind: Kind, project: &str, name: &str) -> String {
    format!("{NAMES}{}/{project}/{name}", kind.collection())
}

/// Returns the prefix of the public images named `name`.
pub(crate) fn public_images(name: &str) -> String {
    format!("{PUBLIC}{name}/")
}

/// Returns the key of a public image's entry in the name index.
pub(crate) fn public_image(name: &str, id: Uuid) -> String {
    format!("{}{id}", public_images(name))
}

/// Returns the prefix of the entries for the volumes and instances that use `image`.
pub(crate) fn image_uses(image: Uuid) -> String {
    format!("{USES}{image}/")
}

/// Returns the key that records the use of `image` by the volume or instance `user`.
pub(crate) fn image_use(image: Uuid, user: Uuid) -> String {
    format!("{}{user}", image_uses(image))
}

/// Returns the key that maps an idempotency token to its instance. A token may contain any characters, so the
/// key holds its digest.
pub(crate) fn token(project: &str, digest: &str) -> String {
    format!("{TOKENS}{project}/{digest}")
}

pub(crate) fn project(id: &str) -> String {
    format!("{PROJECTS}{id}")
}

pub(crate) fn host(node: &str) -> String {
    format!("{HOSTS}{node}")
}

pub(crate) fn cordon(node: &str) -> String {
    format!("{CORDONS}{node}")
}

pub(crate) fn reserved(node: &str) -> String {
    format!("{RESERVED}{node}")
}

pub(crate) fn lease(node: &str) -> String {
    format!("{LEASES}{node}")
}

/// Returns the prefix of the guest statuses that a node reports.
pub(crate) fn guests(node: &str) -> String {
    format!("{GUESTS}{node}/")
}

pub(crate) fn guest(node: &str, instance: Uuid) -> String {
    format!("{}{instance}", guests(node))
}

/// Returns the prefix of the volumes whose files a node must delete.
pub(crate) fn deletions(node: &str) -> String {
    format!("{DELETIONS}{node}/")
}

pub(crate) fn deletion(node: &str, volume: Uuid) -> String {
    format!("{}{volume}", deletions(node))
}

/// Returns a key that is never stored. FlareDB accepts small updates on a full disk if their commit deletes it.
pub(crate) fn frees_space() -> String {
    format!("{DELETIONS}frees-space")
}

pub(crate) fn image_catalog() -> String {
    format!("{CATALOG}images")
}

pub(crate) fn node(name: &str) -> String {
    format!("{NODES}{name}")
}

/// Parses the key of a resource that nodes reconcile. Returns `None` for any other key.
pub(crate) fn parse_resource_id(key: &str) -> Option<ResourceId> {
    let mut parts = key.strip_prefix(PREFIX)?.split('/');
    let collection = parts.next()?;
    let _project = parts.next()?;
    let id = parts.next()?;
    let id = id.parse().ok().filter(|_| parts.next().is_none())?;
    match collection {
        "instances" => Some(ResourceId::Instance(id)),
        "volumes" => Some(ResourceId::Volume(id)),
        "snapshots" => Some(ResourceId::Snapshot(id)),
        "images" => Some(ResourceId::Image(id)),
        "templates" => Some(ResourceId::Template(id)),
        _ => None,
    }
}

/// Returns the key of a node's list of orphaned volumes: those that no record places on the node.
pub(crate) fn orphans(node: &str) -> String {
    format!("{ORPHANS}{node}")
}

/// Extracts the project from a resource's key.
pub(crate) fn project_of(key: &str) -> &str {
    key.rsplit('/').nth(1).unwrap_or_default()
}

/// Parses the last segment of a key as an ID.
pub(crate) fn id_of(key: &str) -> Option<Uuid> {
    key.rsplit('/').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_keys_of_reconciled_resources() {
        let id = Uuid::now_v7();
        for (key, expected) in [
            (object(Kind::Instance, "shop", id), Some(ResourceId::Instance(id))),
            (object(Kind::Volume, "shop", id), Some(ResourceId::Volume(id))),
            (object(Kind::Snapshot, "shop", id), Some(ResourceId::Snapshot(id))),
            (object(Kind::Image, "shop", id), Some(ResourceId::Image(id))),
            (object(Kind::Template, "shop", id), Some(ResourceId::Template(id))),
            (object(Kind::KeyPair, "shop", id), None),
            (object(Kind::Group, "shop", id), None),
            (name(Kind::Instance, "shop", &id.to_string()), None),
            (guest("host-1", id), None),
            (deletion("host-1", id), None),
            (lease("host-1"), None),
            (project_index(id), None),
            (project("shop"), None),
        ] {
            assert_eq!(parse_resource_id(&key), expected, "{key}");
        }
        let key = object(Kind::Volume, "shop", id);
        assert_eq!((project_of(&key), id_of(&key)), ("shop", Some(id)));
    }
}
