//! LightningSTOR's keys in the metadata store, and what a restore does to each.

metadata_store::declare_records! {
    namespace "lightningstor";

    /// The disks and the placement of data on them.
    CLUSTER = "cluster/", Keep, Restore;
    /// `<id>`: a disk of the cluster. A new host takes over the disks that it has, and forgets lost ones.
    DISKS = "cluster/disks/", Keep, Edit;
    /// `<id>`: a disk's directory and device, or the fact that an operator has removed it.
    FOLDERS = "cluster/folders/", Keep, Restore;
    /// The promised copies, and the disks that they count on. Lost disks lower them.
    PROMISE = "cluster/promise", Keep, Restore;
    /// The result of the last search for unreadable objects, while any are or a disk is absent.
    LOSSES = "cluster/losses", Keep, Discard;
    /// The map from placement groups to disks.
    PLACEMENT = "cluster/placement", Keep, Restore;
    /// The cloud's scheme. Reads do not depend on it.
    SCHEME = "cluster/scheme", Keep, Restore;
    /// The disks of the nodes in maintenance.
    MAINTENANCE = "cluster/maintenance", Keep, Discard;
    /// `<id>`: an access key. One that was revoked after the backup stays revoked.
    ACCESS_KEYS = "access-keys/", Edit, Restore;
    /// `<id>`: the project for which an imported key's ID is reserved. A reservation outlives its key.
    IMPORTED_KEYS = "imported-keys/", Union, Restore;
    /// `<id>`: a replaced key of the system project, which must not exist again.
    RETIRED_KEYS = "retired-keys/", Union, Restore;
    /// `<name>`: a bucket. Names are unique in the cloud.
    BUCKETS = "buckets/", RollBack, Restore;
    /// `<id>`: a project's counts and limits of access keys and buckets. Revoked keys do not count.
    PROJECTS = "projects/", Edit, Restore;
    /// `<bucket id>/<key>`: the head of a current object.
    OBJECTS = "objects/", RollBack, Restore;
    /// `<bucket id>/<key>…`: a noncurrent version or a delete marker.
    VERSIONS = "versions/", RollBack, Restore;
    /// `<bucket id>/<key>`: a pointer to the `null` version among the noncurrent ones.
    NULL_VERSIONS = "null-versions/", RollBack, Restore;
    /// `<bucket id>/<key>`: the key has versions, but not the one numbered 1.
    VERSION_GAPS = "version-gaps/", RollBack, Restore;
    /// `<bucket id>/<key>…`: a multipart upload in progress.
    UPLOADS = "uploads/", RollBack, Restore;
    /// `<upload id>/<number>`: a part, with a head like an object's.
    PARTS = "parts/", RollBack, Restore;
    /// `<upload id>`: an upload whose parts are to be cleaned up.
    ENDED_UPLOADS = "ended-uploads/", RollBack, Restore;
    /// `<id>/<row>`: a bucket's usage or the length of a webhook's queue, in per-process counter rows. The
    /// row `quota` has the limit.
    USAGE = "usage/", RollBack, Restore;
    /// `<first data id>`: the reference count of shared data.
    SHARES = "shares/", RollBack, Restore;
    /// `<first data id>/…`: a pending decrement of that count.
    RELEASED = "released/", RollBack, Restore;
    /// `<when>/<first data id>`: garbage, or the write intent of a running upload. A restore drops the
    /// intents.
    GARBAGE = "dead/", Edit, Edit;
    /// `<revision>/…`: data deleted at that revision that a backup still needs.
    RETAINED = "retained/", RollBack, Restore;
    /// Deleted data that an absent disk may still have.
    MISSED = "missed/", RollBack, Restore;
    /// `<name>`: a backup's hold on deleted data.
    BACKUP_HOLDS = "backups/", Keep, Restore;
    /// Written with each orphan that is recovered or discarded.
    ORPHANS = "orphans", RollBack, Restore;
    /// `<id>`: the combined quota of a project's buckets.
    PROJECT_QUOTAS = "project-quotas/", RollBack, Restore;
    /// `<id>`: the initial settings of a project's buckets.
    BUCKET_DEFAULTS = "bucket-defaults/", RollBack, Restore;
    /// `<id>`: a project's limits on metadata, retention and requests.
    PROJECT_BUDGETS = "project-budgets/", RollBack, Restore;
    /// All nodes were upgraded, so the default limits apply.
    BUDGETS_ACTIVE = "budgets-active", RollBack, Restore;
    /// `<id>`: the target and progress of a bucket's replication. A restore pauses it.
    REPLICATIONS = "replications/", Edit, Edit;
    /// `<id>/<key>`: an object whose last change has not reached the target. After a restore, a queued
    /// deletion may be older than the target's object, and resuming queues all objects again.
    REPLICATION_QUEUES = "replication-queues/", Discard, Discard;
    /// `<id>/<key>`: a deleted object whose last copy is at the target.
    REPLICATION_RETAINED = "replication-retained/", RollBack, Restore;
    /// Webhooks and their events.
    NOTIFICATIONS = "notifications/", RollBack, Restore;
    /// `<project>/<name>`: a webhook.
    WEBHOOKS = "notifications/webhooks/", RollBack, Restore;
    /// `<webhook id>/<id>`: an event that its receiver has not acknowledged.
    EVENTS = "notifications/events/", RollBack, Restore;
    /// `<webhook id>`: why deliveries fail.
    WEBHOOK_FAILURES = "webhook-failures/", RollBack, Restore;
}
