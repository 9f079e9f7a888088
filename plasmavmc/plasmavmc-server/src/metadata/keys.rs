//! Key layout in the metadata store.
//!
//! ```text
//! /plasmavmc/instances/<project>/<id>        a virtual machine
//! /plasmavmc/volumes/<project>/<id>          a disk
//! /plasmavmc/snapshots/<project>/<id>        what disks were at one moment
//! /plasmavmc/images/<project>/<id>           what disks are made of
//! /plasmavmc/key-pairs/<project>/<id>        a public key of SSH
//! /plasmavmc/groups/<project>/<id>           which instances are near each other, or away from each other
//! /plasmavmc/templates/<project>/<id>        a guest that has booted, for instances that go on from there
//! /plasmavmc/homes/<id>                      which project has something
//! /plasmavmc/names/<kind>/<project>/<name>   which of a kind have the name
//! /plasmavmc/public/<name>/<id>              an image that is for all projects
//! /plasmavmc/uses/<image>/<id>               a volume or an instance that is made of an image
//! /plasmavmc/tokens/<project>/<token>        which instance a client's token has made
//! /plasmavmc/projects/<id>                   how much a project has, and may have
//! /plasmavmc/hosts/<machine>                 what a machine has for instances
//! /plasmavmc/cordons/<machine>               no new instance is put there
//! /plasmavmc/reserved/<machine>              what instances have there
//! /plasmavmc/leases/<machine>                who may run the instances there that recover
//! /plasmavmc/guests/<machine>/<id>           what the machine makes of an instance
//! /plasmavmc/deletions/<machine>/<id>        a volume whose files the machine is to delete
//! /plasmavmc/backup-targets/<name>           where backups can go
//! /plasmavmc/machines/<machine>              by which records a machine works
//! ```

use uuid::Uuid;

pub(crate) const PREFIX: &str = "/plasmavmc/";
/// The prefixes of what machines write, and of what is written of them.
pub(crate) const MACHINES: &str = "/plasmavmc/machines/";
pub(crate) const HOSTS: &str = "/plasmavmc/hosts/";
pub(crate) const CORDONS: &str = "/plasmavmc/cordons/";
pub(crate) const RESERVED: &str = "/plasmavmc/reserved/";
pub(crate) const LEASES: &str = "/plasmavmc/leases/";
pub(crate) const GUESTS: &str = "/plasmavmc/guests/";
pub(crate) const DELETIONS: &str = "/plasmavmc/deletions/";
pub(crate) const BACKUP_TARGETS: &str = "/plasmavmc/backup-targets/";
/// The prefix of all images that are for everybody.
pub(crate) const PUBLIC: &str = "/plasmavmc/public/";
/// The collections that count against a project's metadata budget.
pub(crate) const COLLECTIONS: &[&str] =
    &["instances", "volumes", "snapshots", "images", "key-pairs", "groups", "templates"];

/// What there is in projects.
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

/// What a record is about, if machines work by it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    Instance(Uuid),
    Volume(Uuid),
    Snapshot(Uuid),
    Image(Uuid),
    Template(Uuid),
}

impl Kind {
    /// What people call one.
    pub(crate) fn word(self) -> &'static str {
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

    fn folder(self) -> &'static str {
        match self {
            Self::Instance => "instances",
            Self::Volume => "volumes",
            Self::Snapshot => "snapshots",
            Self::Image => "images",
            Self::KeyPair => "key-pairs",
            Self::Group => "groups",
            Self::Template => "templates",
        }
    }
}

/// The prefix of all of a kind; with a project, of its own.
pub(crate) fn all(kind: Kind, project: Option<&str>) -> String {
    let folder = kind.folder();
    match project {
        Some(project) => format!("{PREFIX}{folder}/{project}/"),
        None => format!("{PREFIX}{folder}/"),
    }
}

pub(crate) fn object(kind: Kind, project: &str, id: Uuid) -> String {
    format!("{PREFIX}{}/{project}/{id}", kind.folder())
}

/// Which project has something of which only the id is known.
pub(crate) fn home(id: Uuid) -> String {
    format!("{PREFIX}homes/{id}")
}

pub(crate) fn name(kind: Kind, project: &str, name: &str) -> String {
    format!("{PREFIX}names/{}/{project}/{name}", kind.folder())
}

/// The prefix of the images for everybody that have this name.
pub(crate) fn publics(name: &str) -> String {
    format!("{PUBLIC}{name}/")
}

/// An image for everybody, by its name.
pub(crate) fn public(name: &str, id: Uuid) -> String {
    format!("{}{id}", publics(name))
}

/// The prefix of what is made of an image.
pub(crate) fn uses(image: Uuid) -> String {
    format!("{PREFIX}uses/{image}/")
}

/// A volume or an instance that is made of an image.
pub(crate) fn used_by(image: Uuid, user: Uuid) -> String {
    format!("{}{user}", uses(image))
}

/// Which instance a client's token has made. A token may have any characters, so its digest is in the key.
pub(crate) fn token(project: &str, digest: &str) -> String {
    format!("{PREFIX}tokens/{project}/{digest}")
}

pub(crate) fn project(id: &str) -> String {
    format!("{PREFIX}projects/{id}")
}

pub(crate) fn host(machine: &str) -> String {
    format!("{HOSTS}{machine}")
}

pub(crate) fn cordon(machine: &str) -> String {
    format!("{CORDONS}{machine}")
}

pub(crate) fn reserved(machine: &str) -> String {
    format!("{RESERVED}{machine}")
}

pub(crate) fn lease(machine: &str) -> String {
    format!("{LEASES}{machine}")
}

/// The prefix of what a machine makes of its instances.
pub(crate) fn guests(machine: &str) -> String {
    format!("{GUESTS}{machine}/")
}

pub(crate) fn guest(machine: &str, instance: Uuid) -> String {
    format!("{}{instance}", guests(machine))
}

/// The prefix of the volumes whose files a machine is to delete.
pub(crate) fn deletions(machine: &str) -> String {
    format!("{DELETIONS}{machine}/")
}

pub(crate) fn deletion(machine: &str, volume: Uuid) -> String {
    format!("{}{volume}", deletions(machine))
}

pub(crate) fn machine(name: &str) -> String {
    format!("{MACHINES}{name}")
}

/// What a record is about, if machines work by it.
pub(crate) fn place(key: &str) -> Option<Place> {
    let mut parts = key.strip_prefix(PREFIX)?.split('/');
    let (folder, _project, id) = (parts.next()?, parts.next()?, parts.next()?);
    let id = id.parse().ok().filter(|_| parts.next().is_none())?;
    match folder {
        "instances" => Some(Place::Instance(id)),
        "volumes" => Some(Place::Volume(id)),
        "snapshots" => Some(Place::Snapshot(id)),
        "images" => Some(Place::Image(id)),
        "templates" => Some(Place::Template(id)),
        _ => None,
    }
}

/// The volumes on a node that no record knows to be there.
pub(crate) fn orphans(machine: &str) -> String {
    format!("{PREFIX}orphans/{machine}")
}

/// The project in the key of something that a project has.
pub(crate) fn project_of(key: &str) -> &str {
    key.rsplit('/').nth(1).unwrap_or_default()
}

/// The last part of a key, if that is an id.
pub(crate) fn id_of(key: &str) -> Option<Uuid> {
    key.rsplit('/').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_machines_work_by_is_read_back_from_its_key() {
        let id = Uuid::now_v7();
        for (key, expected) in [
            (object(Kind::Instance, "shop", id), Some(Place::Instance(id))),
            (object(Kind::Volume, "shop", id), Some(Place::Volume(id))),
            (object(Kind::Snapshot, "shop", id), Some(Place::Snapshot(id))),
            (object(Kind::Image, "shop", id), Some(Place::Image(id))),
            (object(Kind::Template, "shop", id), Some(Place::Template(id))),
            (object(Kind::KeyPair, "shop", id), None),
            (object(Kind::Group, "shop", id), None),
            (name(Kind::Instance, "shop", &id.to_string()), None),
            (guest("host-1", id), None),
            (deletion("host-1", id), None),
            (lease("host-1"), None),
            (home(id), None),
            (project("shop"), None),
        ] {
            assert_eq!(place(&key), expected, "{key}");
        }
        let key = object(Kind::Volume, "shop", id);
        assert_eq!((project_of(&key), id_of(&key)), ("shop", Some(id)));
    }
}
