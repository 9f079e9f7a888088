//! A project's counts and limits for buckets and access keys. Pure.

use std::fmt;

use metadata_store::Entity;
use serde::{Deserialize, Serialize};

/// The default limit on a project's buckets, and on its access keys.
const DEFAULT_LIMIT: u64 = 1_000;
/// Viewers may use a tenth of a project's access keys, which leaves the rest for editors.
const VIEWER_SHARE_DIVISOR: u64 = 10;
/// Each webhook can add a write to every change of an object, and has a task on the leader.
const WEBHOOKS_MAX: u64 = 20;
/// A project may reserve this many imported IDs for each access key of its limit, or of the default if that
/// is larger.
const RESERVED_IDS_FACTOR: u64 = 2;

/// A counted resource type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Bucket,
    AccessKey,
    /// A read-only access key created by a viewer.
    ViewersKey,
}

/// A project's count and limit for one resource type.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KindUsage {
    pub count: u64,
    /// `None`: the default limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
}

/// A project's resource counts and limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectUsage {
    pub buckets: KindUsage,
    pub access_keys: KindUsage,
    /// The number of access keys created by viewers, or `None` if not counted yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub viewers_keys: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhooks: Option<u64>,
    /// The number of access key IDs that imports have reserved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserved_ids: Option<u64>,
    /// The project is being deleted, or is gone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_closed: bool,
}

impl Entity for ProjectUsage {
    const KIND: &'static str = "Project";
    const SCHEMA: u32 = 1;
}

/// An error while creating a project resource or closing a project.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QuotaError {
    #[error(
        "quota exceeded: the project may have {}, and has {count}; delete some, or ask an operator to raise it: photon project limit",
        kind.format_count(*limit)
    )]
    TooMany { kind: Kind, limit: u64, count: u64 },
    #[error(
        "viewers may have {limit} of the project's access keys, and have {count}; delete some, or ask an editor to: photon storage key \
         list"
    )]
    TooManyForViewers { limit: u64, count: u64 },
    #[error("quota exceeded: a project may have {WEBHOOKS_MAX} webhooks; see: photon storage webhook list")]
    TooManyWebhooks,
    #[error(
        "quota exceeded: the project may import {0} different access key IDs; reuse one, or create a key"
    )]
    TooManyImports(u64),
    #[error("the project is being deleted, and accepts no new resources")]
    Closed,
    #[error("{0} must be deleted first; to see them: photon storage usage, photon storage key list")]
    InUse(Box<ProjectUsage>),
}

impl Kind {
    /// Formats a count such as "2 buckets".
    fn format_count(self, count: u64) -> String {
        let name = match self {
            Self::Bucket => "bucket",
            Self::AccessKey | Self::ViewersKey => "access key",
        };
        format!("{count} {name}{}", if count == 1 { "" } else { "s" })
    }
}

impl KindUsage {
    /// The effective limit.
    pub fn limit(&self) -> u64 {
        self.limit.unwrap_or(DEFAULT_LIMIT)
    }
}

impl ProjectUsage {
    fn usage_mut(&mut self, kind: Kind) -> &mut KindUsage {
        match kind {
            Kind::Bucket => &mut self.buckets,
            Kind::AccessKey | Kind::ViewersKey => &mut self.access_keys,
        }
    }

    pub fn increment(&mut self, kind: Kind) -> Result<(), QuotaError> {
        if self.is_closed {
            return Err(QuotaError::Closed);
        }
        let usage = self.usage_mut(kind);
        let limit = usage.limit();
        let count = usage.count;
        if count >= limit {
            return Err(QuotaError::TooMany { kind, limit, count });
        }
        if kind == Kind::ViewersKey {
            let count = self.viewers_keys.unwrap_or_default();
            let limit = self.access_keys.limit().div_ceil(VIEWER_SHARE_DIVISOR);
            if count >= limit {
                return Err(QuotaError::TooManyForViewers { limit, count });
            }
            self.viewers_keys = Some(count + 1);
        }
        self.usage_mut(kind).count += 1;
        Ok(())
    }

    pub fn decrement(&mut self, kind: Kind) {
        let usage = self.usage_mut(kind);
        usage.count = usage.count.saturating_sub(1);
        if kind == Kind::ViewersKey {
            self.viewers_keys = self.viewers_keys.map(|count| count.saturating_sub(1));
        }
    }

    pub fn add_webhook(&mut self) -> Result<(), QuotaError> {
        if self.is_closed {
            return Err(QuotaError::Closed);
        }
        let count = self.webhooks.unwrap_or_default();
        if count >= WEBHOOKS_MAX {
            return Err(QuotaError::TooManyWebhooks);
        }
        self.webhooks = Some(count + 1);
        Ok(())
    }

    pub fn remove_webhook(&mut self) {
        self.webhooks = self.webhooks.map(|count| count.saturating_sub(1));
    }

    /// Counts the ID of an imported key. Such IDs are never released.
    pub fn reserve_id(&mut self) -> Result<(), QuotaError> {
        let limit = self.access_keys.limit().max(DEFAULT_LIMIT).saturating_mul(RESERVED_IDS_FACTOR);
        let count = self.reserved_ids.unwrap_or_default();
        if count >= limit {
            return Err(QuotaError::TooManyImports(limit));
        }
        self.reserved_ids = Some(count + 1);
        Ok(())
    }

    /// Closes the project if it is empty.
    pub fn close(&mut self) -> Result<(), QuotaError> {
        if self.buckets.count + self.access_keys.count > 0 {
            return Err(QuotaError::InUse(Box::new(*self)));
        }
        self.is_closed = true;
        Ok(())
    }
}

impl fmt::Display for ProjectUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let buckets = Kind::Bucket.format_count(self.buckets.count);
        write!(f, "{buckets} and {}", Kind::AccessKey.format_count(self.access_keys.count))
    }
}
