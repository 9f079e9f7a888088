//! Declarations of a namespace's records: every key prefix, with what a restore does to it.
//!
//! The owner of a namespace lists its keys with [`declare_records!`](crate::declare_records), in a crate that
//! the restore links too. A debug build of a service refuses to write any other key
//! ([`LazyStore::declared`](crate::LazyStore::declared)), and a restore warns about such keys.

use crate::{Commit, MetadataStore, Namespace, Scan, StoreError, Write, prefix_end};

/// ChainFire's markers of applied commits, followed by `<service>/<idempotency id>`. They expire.
pub(crate) const COMMIT_MARKERS: Declaration =
    Declaration::new("/metadata-commits/", InPlace::Keep, NewHost::Restore);
/// ChainFire's state of migrations, followed by `<service>/<name>`.
pub(crate) const MIGRATIONS: Declaration =
    Declaration::new("/metadata-moves/", InPlace::Keep, NewHost::Restore);
/// The keys that this crate writes within every namespace, without the namespace's prefix.
const OWN_KEYS: [Declaration; 2] = [
    // Redirects from ChainFire to another store. A restore never undoes a migration.
    Declaration::new(chainfire_proto::GATE, InPlace::Keep, NewHost::Restore),
    // Identifies the database. A restore marks it as restored.
    Declaration::new("cluster/identity", InPlace::Edit, NewHost::Edit),
];

/// What a restore into the running cloud does to records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum InPlace {
    /// The backup's records replace the current ones. For resources, and their indexes and quotas.
    RollBack,
    /// The current records stay. For nodes, disks and other state that is not rolled back.
    Keep,
    /// The current records stay, and the backup adds those that are missing. For reservations.
    Union,
    /// Neither the backup's nor the current records remain.
    Discard,
    /// Like [`Self::RollBack`], but a step of the restore edits or omits some records.
    Edit,
}

/// What a restore on a new host does to the backup's records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum NewHost {
    /// They are restored unchanged.
    Restore,
    /// The last segment of the key is a node's name. The records of lost nodes are deleted.
    RemainingNodes,
    /// They are deleted.
    Discard,
    /// Like [`Self::Restore`], but a step of the restore edits or omits some records.
    Edit,
}

/// A group of records and its restore policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Declaration {
    /// A key prefix that ends with `/`, or one key.
    pub path: &'static str,
    /// The policy of a restore in place.
    pub in_place: InPlace,
    /// The policy of a restore on a new host.
    pub new_host: NewHost,
}

impl Declaration {
    /// Declares the records at `path`.
    pub const fn new(path: &'static str, in_place: InPlace, new_host: NewHost) -> Self {
        Self { path, in_place, new_host }
    }
}

/// Whether `key` is under `path`, which is a key prefix that ends with `/`, or one key.
pub fn covers(path: &str, key: &str) -> bool {
    if path.ends_with('/') { key.starts_with(path) } else { key == path }
}

/// All records of one namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Layout {
    /// The namespace.
    pub namespace: Namespace,
    /// A declaration within another one has the same [`InPlace`] policy.
    pub declarations: &'static [Declaration],
}

impl Layout {
    /// Creates a layout. [`declare_records!`](crate::declare_records) calls this.
    pub const fn new(namespace: Namespace, declarations: &'static [Declaration]) -> Self {
        Self { namespace, declarations }
    }

    /// Returns the innermost declaration that covers `key`.
    pub fn find(&self, key: &str) -> Option<&'static Declaration> {
        let covering = self.declarations.iter().filter(|declaration| covers(declaration.path, key));
        covering.max_by_key(|declaration| declaration.path.len())
    }

    /// Returns the first stored key that has no declaration. Reads one key of each declared prefix.
    pub async fn first_undeclared(&self, store: &dyn MetadataStore) -> Result<Option<String>, StoreError> {
        let mut scan = Scan { limit: 1, value_bytes_max: Some(0), ..Scan::under(self.namespace.prefix) };
        loop {
            let page = store.page(&scan, None).await?;
            let record = page.records.into_iter().next();
            if let Some(record) = record.as_ref().filter(|record| !self.declares(&record.key)) {
                return Ok(Some(record.key.clone()));
            }
            let Some(next) = page.next else { return Ok(None) };
            let path = record.and_then(|record| self.find(&record.key)).map(|declaration| declaration.path);
            let end = path.filter(|path| path.ends_with('/')).and_then(|path| prefix_end(path.as_bytes()));
            scan.from = end.unwrap_or(next.start).into();
        }
    }

    /// Rejects a commit that stores an undeclared key.
    pub(crate) fn check(&self, commit: &Commit) -> Result<(), StoreError> {
        let mut puts = commit.writes.iter().filter(|write| matches!(write, Write::Put { .. }));
        let Some(write) = puts.find(|write| !self.declares(write.key())) else { return Ok(()) };
        let accepted = "a key whose restore policy is declared; add its prefix to `declare_records!`";
        Err(StoreError::invalid("key", format!("{:?}", write.key()), accepted))
    }

    fn declares(&self, key: &str) -> bool {
        let relative_key = key.strip_prefix(self.namespace.prefix).unwrap_or(key);
        self.find(key).is_some() || OWN_KEYS.iter().any(|own| covers(own.path, relative_key))
    }
}

/// Declares a namespace's records.
///
/// Each line has a key prefix or key, its [`InPlace`] policy and its [`NewHost`] policy, and becomes a constant
/// with the full path. The macro also defines `PREFIX`, `NAMESPACE` and `LAYOUT`.
///
/// ```text
/// declare_records! {
///     namespace "shop";
///     /// `<project>/<id>`: an item.
///     ITEMS = "items/", RollBack, Restore;
/// }
/// ```
#[macro_export]
macro_rules! declare_records {
    (
        namespace $namespace:literal;
        $($(#[$doc:meta])+ $name:ident = $path:literal, $in_place:ident, $new_host:ident;)+
    ) => {
        /// The prefix of all keys of the namespace.
        pub const PREFIX: &str = concat!("/", $namespace, "/");
        /// The namespace of the records.
        pub const NAMESPACE: $crate::Namespace = $crate::Namespace { name: $namespace, prefix: PREFIX };
        $($(#[$doc])+ pub const $name: &str = concat!("/", $namespace, "/", $path);)+
        /// All records of the namespace, with their restore policies.
        pub const LAYOUT: $crate::layout::Layout = $crate::layout::Layout::new(
            NAMESPACE,
            &[$($crate::layout::Declaration::new(
                $name,
                $crate::layout::InPlace::$in_place,
                $crate::layout::NewHost::$new_host,
            )),+],
        );
    };
}
