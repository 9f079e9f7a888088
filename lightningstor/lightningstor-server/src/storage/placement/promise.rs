//! Decides how many copies are promised, and which disks they count on.
//!
//! A new disk is a standby until the promise admits it. The promise rises one step at a time, if the stored
//! data fits and the step leaves a fifth of the free space. Only lost disks and an operator lower it.
//!
//! A disk is admitted without a step if no block would then depend on it, or on its node, alone.

use std::collections::BTreeMap;

use super::{ErasureCode, Member, Model, Obstacle, Promise, Shortage, topology::count_distinct};

/// A step must leave the free space divided by this.
const FREE_SPACE_DIVISOR: u64 = 5;
/// Disks whose copies can use less than this percentage of their space count as unequal.
const EQUAL_PERCENT_MIN: u64 = 80;

/// The operator's choice between copies and space.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Preference {
    #[default]
    Automatic,
    /// The operator accepts the space that the promise leaves. It may still rise.
    Copies,
    /// The promise has at most this many copies, and then counts on all disks.
    Space { copies_max: usize },
}

/// A conflict between copies and space that an operator can decide.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tradeoff {
    /// The smallest disk of the smallest failure domain.
    pub(crate) disk: usize,
    pub(crate) limit: Limit,
    /// The argument of [`Model::prefer_copies`].
    pub(crate) copies_min: usize,
    /// The argument of [`Model::prefer_space`].
    pub(crate) copies_max: usize,
}

/// What a small disk limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limit {
    /// The promise does not rise. `fits`: the stored data would fit, but leave too little space.
    Copies { fits: bool },
    /// One copy fewer would leave several times the space.
    Space,
}

impl Preference {
    fn allows(self, promise: Promise) -> bool {
        !matches!(self, Self::Space { copies_max } if promise.copies > copies_max)
    }

    fn uses_all_disks(self, promise: Promise) -> bool {
        matches!(self, Self::Space { copies_max } if promise.copies >= copies_max)
    }
}

impl Model {
    /// Returns the cluster with the promise and the admitted disks that it should have now.
    pub(crate) fn next_promise(&self, preference: Preference) -> Self {
        let mut model = self.clone();
        loop {
            model = model.with_promise(model.promise(), |disk| model.admits(disk, preference));
            let is_due = |higher: &Self| preference.allows(higher.promise()) && model.affords(higher);
            match model.steps().into_iter().find(is_due) {
                Some(higher) => model = higher,
                None => return model,
            }
        }
    }

    /// Raises the promise until `copies_min` copies are in different nodes, or devices if there is one node.
    pub(crate) fn prefer_copies(&self, copies_min: usize) -> Result<Self, Shortage> {
        let mut model = self.next_promise(Preference::Copies);
        loop {
            let promise = model.promise();
            let step = model.steps().into_iter().next();
            let gains_nodes =
                step.as_ref().is_some_and(|step| step.promise().spans_nodes != promise.spans_nodes);
            let gains_domain = step.as_ref().is_some_and(|step| step.promise().domains > promise.domains);
            if promise.copies >= copies_min && !gains_nodes && !(gains_domain && promise.domains < copies_min)
            {
                return Ok(model);
            }
            model = match step {
                Some(step) if step.fits() => step,
                Some(_) => return Err(Shortage::Space),
                None if model.is_surveyed() => return Err(Shortage::Domains),
                None => return Err(Shortage::Availability),
            };
        }
    }

    /// Lowers the promise to at most `copies_max` copies. Fails if fewer copies would take more space.
    pub(crate) fn prefer_space(&self, copies_max: usize) -> Result<Self, Shortage> {
        let preference = Preference::Space { copies_max };
        if copies_max >= self.promise().copies {
            return Ok(self.next_promise(preference));
        }
        let lower = self.lowered(copies_max);
        if lower.spare_bytes() < self.spare_bytes() || lower.obstacle() == Some(Obstacle::Space) {
            return Err(Shortage::Space);
        }
        Ok(lower.next_promise(preference))
    }

    /// Returns the decision that the sizes of the disks leave to an operator, if any.
    pub(crate) fn tradeoff(&self, preference: Preference) -> Option<Tradeoff> {
        let model = self.next_promise(preference);
        let promise = model.promise();
        if preference.uses_all_disks(promise) {
            return None;
        }
        let tolerates_more = |step: &Self| {
            step.promise().domains > promise.domains || step.promise().spans_nodes != promise.spans_nodes
        };
        let Some(step) = model.steps().into_iter().find(tolerates_more) else {
            return model.space_tradeoff().filter(|_| preference == Preference::Automatic);
        };
        Some(Tradeoff {
            disk: step.limiting_disk()?,
            limit: Limit::Copies { fits: step.fits() },
            copies_min: step.promise().domains,
            copies_max: promise.copies,
        })
    }

    /// Returns a tradeoff if unequal disks leave less than a fifth of the space of one copy fewer.
    pub(crate) fn space_tradeoff(&self) -> Option<Tradeoff> {
        let Promise { copies, domains, .. } = self.promise();
        let raw_bytes: u64 = self.disks_in_service().map(|disk| self.upload_capacity(disk)).sum();
        let is_unequal = self.data_capacity() * (copies as u64) < raw_bytes / 100 * EQUAL_PERCENT_MIN;
        if domains < 2 || !is_unequal || !self.is_surveyed() || self.lowered(copies - 1).affords(self) {
            return None;
        }
        Some(Tradeoff {
            disk: self.limiting_disk()?,
            limit: Limit::Space,
            copies_min: domains,
            copies_max: copies - 1,
        })
    }

    fn promise(&self) -> Promise {
        self.topology.promise()
    }

    fn with_promise(&self, promise: Promise, admits: impl Fn(usize) -> bool) -> Self {
        self.with_topology(self.topology.with_promise(promise, admits))
    }

    fn counted_members(&self) -> impl Iterator<Item = &Member> {
        self.topology.members().iter().filter(|member| member.counts())
    }

    /// Whether the present promise can count on a standby.
    fn admits(&self, disk: usize, preference: Preference) -> bool {
        let promise = self.promise();
        let member = self.topology.members()[disk];
        let is_beside =
            |other: &Member| other.device == member.device || promise.copies > 1 && other.node == member.node;
        // A disk may return with data that the others have no space for.
        let is_needed = || {
            let spare_bytes = self.spare_bytes();
            self.disks[disk].used_bytes > 0
                && self.is_surveyed()
                && spare_bytes.is_none_or(|bytes| bytes < self.usable_bytes() / FREE_SPACE_DIVISOR)
        };
        promise.spans_nodes
            || preference.uses_all_disks(promise)
            || self.counted_members().any(is_beside)
            || is_needed()
    }

    /// Whether the size of the data and of all disks that count is known.
    fn is_surveyed(&self) -> bool {
        let mut disks = self.topology.members().iter().zip(&self.disks);
        !self.has_outdated_disks
            && disks.all(|(member, space)| member.is_standby || space.responds() && !space.is_unwritable)
    }

    /// The cluster with each promise that is one step higher. The most valuable comes first.
    fn steps(&self) -> Vec<Self> {
        if !self.is_surveyed() {
            return Vec::new();
        }
        let Promise { copies, domains, spans_nodes } = self.promise();
        let members = self.topology.members();
        let is_usable = |disk: usize| self.disks[disk].responds() && !self.disks[disk].is_unwritable;
        let is_on_counted_node =
            |disk: usize| self.counted_members().any(|other| other.node == members[disk].node);
        let mut steps = Vec::new();
        let mut add = |promise: Promise| {
            let admits = |disk| is_usable(disk) && (promise.spans_nodes || is_on_counted_node(disk));
            let step = self.with_promise(promise, admits);
            let devices = count_distinct(step.counted_members().map(|member| member.device));
            // A further copy on the same device would survive nothing more.
            if step.promise() == promise && (promise.copies == copies || promise.copies <= devices) {
                steps.push(step);
            }
        };
        if !spans_nodes {
            add(Promise { copies: copies.max(2), domains: 2, spans_nodes: true });
        }
        if domains < Promise::FULL.domains {
            add(Promise { copies: copies.max(domains + 1), domains: domains + 1, spans_nodes });
        }
        if spans_nodes && copies == 2 && self.topology.domains().len() == 2 {
            add(Promise { copies: 3, domains, spans_nodes });
        }
        steps
    }

    /// The cluster with fewer copies on all disks. They stay in different nodes if that leaves enough space.
    fn lowered(&self, copies: usize) -> Self {
        let on_devices = self.with_promise(Promise { copies, domains: copies, spans_nodes: false }, |_| true);
        let promise = self.promise();
        if copies == 1 || !promise.spans_nodes {
            return on_devices;
        }
        let on_nodes =
            self.with_promise(Promise { copies, domains: promise.domains.min(copies), ..promise }, |_| true);
        if on_devices.affords(&on_nodes) { on_nodes } else { on_devices }
    }

    fn affords(&self, higher: &Self) -> bool {
        let needed_bytes = self.spare_bytes().unwrap_or_default().div_ceil(FREE_SPACE_DIVISOR);
        higher.fits() && higher.spare_bytes() >= Some(needed_bytes)
    }

    /// Whether the stored data fits with the promised redundancy, also during its conversion.
    fn fits(&self) -> bool {
        self.spare_bytes().is_some() && self.obstacle() != Some(Obstacle::Space)
    }

    /// The space for uploads once all data has the promised redundancy. `None` if it does not fit.
    fn spare_bytes(&self) -> Option<u64> {
        self.data_capacity().checked_sub(self.stored_bytes())
    }

    /// How much data the disks hold in all.
    fn data_capacity(&self) -> u64 {
        let capacity = |code| self.storable_bytes(code, |disk| self.upload_capacity(disk));
        // Copies that wait for the operator's consent keep their size.
        let code = if self.obstacle().is_none() { self.target() } else { ErasureCode::Copies };
        capacity(code).max(capacity(ErasureCode::Copies))
    }

    fn upload_capacity(&self, disk: usize) -> u64 {
        self.disks[disk].used_bytes + self.disks[disk].upload_bytes()
    }

    fn limiting_disk(&self) -> Option<usize> {
        let mut domain_bytes = BTreeMap::<usize, u64>::new();
        for disk in self.disks_in_service() {
            *domain_bytes.entry(self.topology.domain(disk)).or_default() += self.disks[disk].capacity();
        }
        let size = |disk: &usize| (domain_bytes[&self.topology.domain(*disk)], self.disks[*disk].capacity());
        self.disks_in_service().min_by_key(size)
    }
}
