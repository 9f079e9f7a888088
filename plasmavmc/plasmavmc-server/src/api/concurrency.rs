//! Per-project limits on concurrent calls that take much of a node's memory.

use photon_runtime::{Budget, BudgetPermit};
use tonic::Status;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum CallKind {
    Import,
    DiskImport,
    Exec,
    Ec2,
}

/// The calls in progress at this process. Clones share the counts.
#[derive(Debug, Clone, Default)]
pub(crate) struct Concurrency(Budget<(CallKind, String)>);

impl Concurrency {
    pub(super) fn admit(
        &self,
        kind: CallKind,
        project: &str,
    ) -> Result<BudgetPermit<(CallKind, String)>, Status> {
        let (limit, noun) = match kind {
            CallKind::Import => (8, "image imports"),
            CallKind::DiskImport => (4, "imports of instances and volumes"),
            CallKind::Exec => (64, "exec calls"),
            CallKind::Ec2 => (128, "EC2 requests"),
        };
        self.0.try_acquire((kind, project.to_owned()), limit).ok_or_else(|| {
            Status::resource_exhausted(format!(
                "the project has {limit} {noun} in progress on this node; wait for one to finish"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn projects_and_kinds_are_counted_separately() {
        let calls = Concurrency::default();
        let mut permits = Vec::new();
        for (kind, limit) in
            [(CallKind::Import, 8), (CallKind::DiskImport, 4), (CallKind::Exec, 64), (CallKind::Ec2, 128)]
        {
            permits.extend((0..limit).map(|_| calls.admit(kind, "lab").unwrap()));
            assert!(calls.admit(kind, "lab").is_err());
            assert!(calls.admit(kind, "shop").is_ok());
            permits.pop();
            assert!(calls.admit(kind, "lab").is_ok());
        }
    }
}
