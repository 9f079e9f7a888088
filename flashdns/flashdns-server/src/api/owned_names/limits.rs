//! The limits on managed names.
//!
//! Counting them reads all their owners. A recent count is therefore reused while it is far from a limit, and each
//! admitted name is added to it.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tonic::Status;

use super::{Api, NAMES_MAX};

/// Members cannot add names beyond this, so that the rest is left for operators.
const MEMBER_NAMES_MAX: usize = 2_500;
pub(super) const PROJECT_NAMES_MAX: usize = 250;
const COUNT_LIFETIME: Duration = Duration::from_secs(30);
/// The allowance for names that other nodes have admitted since a count.
const MARGIN: usize = 50;

/// The latest count of members' names, by service.
#[derive(Debug, Clone, Default)]
pub(in crate::api) struct NameCounts(Arc<Mutex<BTreeMap<String, Count>>>);

#[derive(Debug)]
struct Count {
    counted_at: Instant,
    by_project: BTreeMap<String, usize>,
}

impl Count {
    /// Adds a name, unless it is within `margin` of a limit. `listed` is the number of operators' names.
    fn admit(&mut self, service: &str, project: &str, listed: usize, margin: usize) -> Result<(), Status> {
        let limit = if project.is_empty() { NAMES_MAX } else { MEMBER_NAMES_MAX };
        if listed + self.by_project.values().sum::<usize>() + margin >= limit {
            return Err(Status::resource_exhausted(format!(
                "{service} owns {limit} names, which is the limit"
            )));
        }
        if project.is_empty() {
            return Ok(());
        }
        let count = self.by_project.entry(project.to_owned()).or_default();
        if *count + margin >= PROJECT_NAMES_MAX {
            return Err(project_limit_error());
        }
        *count += 1;
        Ok(())
    }
}

impl Api {
    pub(super) async fn check_name_limits(
        &self,
        service: &str,
        project: &str,
        listed: usize,
    ) -> Result<(), Status> {
        let admits = |count: &mut Count| {
            count.counted_at.elapsed() < COUNT_LIFETIME
                && count.admit(service, project, listed, MARGIN).is_ok()
        };
        if self.name_counts.0.lock().get_mut(service).is_some_and(admits) {
            return Ok(());
        }
        let mut count = Count { counted_at: Instant::now(), by_project: BTreeMap::new() };
        for owner in self.names_of(service).await?.into_values().filter(|owner| !owner.project.is_empty()) {
            *count.by_project.entry(owner.project).or_default() += 1;
        }
        let result = count.admit(service, project, listed, 0);
        self.name_counts.0.lock().insert(service.to_owned(), count);
        result
    }
}

pub(super) fn project_limit_error() -> Status {
    Status::resource_exhausted(format!("a project's members can give {PROJECT_NAMES_MAX} DNS names"))
}
