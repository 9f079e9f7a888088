//! PlasmaVMC's keys in the metadata store, and what a restore does to each.

metadata_store::declare_records! {
    namespace "plasmavmc";

    /// `<project>/<id>`: a virtual machine. A new host pauses its backups to outside targets.
    INSTANCES = "instances/", RollBack, Edit;
    /// `<project>/<id>`: a disk.
    VOLUMES = "volumes/", RollBack, Restore;
    /// `<project>/<id>`: a point-in-time copy of disks.
    SNAPSHOTS = "snapshots/", RollBack, Restore;
    /// `<project>/<id>`: a source image for disks.
    IMAGES = "images/", RollBack, Restore;
    /// `<project>/<id>`: an SSH public key.
    KEY_PAIRS = "key-pairs/", RollBack, Restore;
    /// `<project>/<id>`: an affinity or anti-affinity group.
    GROUPS = "groups/", RollBack, Restore;
    /// `<project>/<id>`: a booted guest's state, which instances resume from.
    TEMPLATES = "templates/", RollBack, Restore;
    /// `<id>`: the project that owns a resource.
    OWNERS = "homes/", RollBack, Restore;
    /// `<kind>/<project>/<name>`: the resources with this name.
    NAMES = "names/", RollBack, Restore;
    /// `<name>/<id>`: a public image.
    PUBLIC = "public/", RollBack, Restore;
    /// `<image>/<id>`: a volume or instance that uses an image.
    USES = "uses/", RollBack, Restore;
    /// `<project>/<id>`: a task in PrismNET or object storage. It is rolled back with the resource that caused it.
    CLEANUPS = "cleanups/", RollBack, Restore;
    /// `<project>/<digest>`: the instance created with an idempotency token.
    TOKENS = "tokens/", RollBack, Restore;
    /// `<id>`: a project's usage and quota.
    PROJECTS = "projects/", RollBack, Restore;
    /// `<node>`: the resources that a node's instances and volumes reserve.
    RESERVED = "reserved/", RollBack, Restore;
    /// `<node>/<id>`: an instance's status, as reported by its node. It names a generation of the instance's
    /// record, so both are rolled back together.
    GUESTS = "guests/", RollBack, Restore;
    /// `<node>/<id>`: a volume whose files the node must delete. A backup's request is never replayed,
    /// because the volume may have moved back since. Files that remain become orphans.
    DELETIONS = "deletions/", Keep, Discard;
    /// `<node>`: the lease that fences a node's recoverable instances.
    LEASES = "leases/", Keep, Restore;
    /// `<name>`: a destination of instance backups, with its credentials.
    BACKUP_TARGETS = "backup-targets/", Keep, Restore;
    /// `images`: the operator's changes to the catalog of images.
    CATALOG = "catalog/", Keep, Restore;
    /// `<name>`: a backup's hold on deleted volumes.
    BACKUP_HOLDS = "backups/", Keep, Restore;
    /// `<node>`: a node's capacity for instances.
    HOSTS = "hosts/", Keep, RemainingNodes;
    /// `<node>`: marks a node as unschedulable.
    CORDONS = "cordons/", Keep, RemainingNodes;
    /// `<node>`: the volumes that have files on a node, although no record places them there.
    ORPHANS = "orphans/", Keep, RemainingNodes;
    /// `<node>`: which records a node has applied.
    NODES = "machines/", Keep, RemainingNodes;
}
