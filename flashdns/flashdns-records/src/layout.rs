//! FlashDNS's keys in the metadata store, and what a restore does to each.

use crate::zones::Id;

metadata_store::declare_records! {
    namespace "flashdns";

    /// `<zone>`: one zone, and the commit point of every change of it. A restore raises its serial.
    ZONES = "zones/", Edit, Edit;
    /// `<root>/<owner>/<TYPE>`: one record set. `root` names one generation of a zone's rows.
    RECORD_SETS = "rr/", RollBack, Restore;
    /// `<zone id>`: a zone's owner, TSIG keys, secondaries and DNSSEC keys. A restore in place rolls back
    /// only the owner.
    SETTINGS = "settings/", Edit, Edit;
    /// `<zone id>/<sequence>`: one change of a zone. `<zone id>/retained` lists the changes that a project's
    /// zone still has. A restore adds `<zone id>/restored`: the secondaries that may be ahead.
    LOG = "log/", Edit, Edit;
    /// `<zone id>/<child>`: the record sets that FlashDNS maintains for a child zone.
    DELEGATIONS = "delegations/", RollBack, Restore;
    /// `<process>`: a process's answer to the last poll.
    CLOCKS = "clocks/", RollBack, Restore;
    /// Asks the running processes for their time.
    CLOCK_POLL = "clocks/poll", RollBack, Restore;
    /// `<project id>`: a project's usage and limits.
    ACCOUNTS = "projects/", RollBack, Restore;
    /// `<project id>`: the host names of a project's load balancers.
    HOSTS = "hosts/", RollBack, Restore;
    /// `<hash>`: orders the first uses of overlapping names.
    FENCES = "fences/", RollBack, Restore;
    /// `<zone id>/<idempotency id>`: the stored response to a change, for idempotent retries.
    DONE = "done/", RollBack, Restore;
    /// `<service>`: the names whose address records another service manages.
    OWNED = "owned/", RollBack, Restore;
    /// `<zone id>/<name>`: the record sets at a name that a resource of another service owns.
    NAME_OWNERS = "name-owners/", RollBack, Restore;
    /// `<id>`: rows to be deleted unless an import claims them first.
    TRASH = "trash/", RollBack, Restore;
}

/// Key of a zone's settings.
pub fn settings(zone: Id) -> String {
    format!("{SETTINGS}{zone}")
}

/// Prefix of a generation's rows.
pub fn rows(root: Id) -> String {
    format!("{RECORD_SETS}{root}/")
}

/// Key of a zone's restore marker. It is under the log's prefix, so that it is collected with the log.
pub fn restored(zone: Id) -> String {
    format!("{LOG}{zone}/restored")
}

/// Prefix of the owners of a zone's names.
pub fn name_owners(zone: Id) -> String {
    format!("{NAME_OWNERS}{zone}/")
}
