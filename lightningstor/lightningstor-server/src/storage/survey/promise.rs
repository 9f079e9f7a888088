//! The record of the promise that a survey calls for, and the advice if a small disk stands in the way.

use lightningstor_proto::v1::PlacementFinding;

use super::Survey;
use crate::{
    metadata::records::PromiseRecord,
    storage::placement::{Limit, Preference, Tradeoff},
};

pub(crate) const COPIES_FINDING: &str = "storage-copies";

impl Survey {
    /// Returns a new record of the promise, if the disks or the stored data call for one.
    pub(crate) fn next_promise(&self) -> Option<PromiseRecord> {
        let Self { view, model, .. } = self;
        if view.ids.is_empty() || !view.is_upgraded() {
            return None;
        }
        let has_fallen = view.promise.as_ref().is_some_and(|record| {
            let promise = model.topology.promise();
            promise.copies < record.copies || promise.domains < record.domains
        });
        // The operator's choice of copies was about disks that are gone.
        let preference = match view.preference() {
            Preference::Copies if has_fallen => Preference::Automatic,
            preference => preference,
        };
        let record = view.promise_record(&model.next_promise(preference).topology, preference);
        Some(record).filter(|record| Some(record) != view.promise.as_ref())
    }

    /// Returns the choice between copies and space that the operator has yet to make.
    pub(crate) fn copies_advice(&self) -> Option<PlacementFinding> {
        Some(self.describe(self.model.tradeoff(self.view.preference())?))
    }

    /// Names the limiting disk, and the command for either choice.
    pub(crate) fn describe(&self, tradeoff: Tradeoff) -> PlacementFinding {
        let Tradeoff { disk, limit, copies_min, copies_max } = tradeoff;
        let name = format!("{} at {}", self.view.name(self.view.ids[disk]), self.view.address_of(disk));
        let more_copies = format!("photon storage copies --at-least {copies_min}");
        let more_space = format!("photon storage copies --at-most {copies_max}");
        let (problem, fix) = match limit {
            Limit::Copies { fits } => {
                let copies =
                    if copies_max == 1 { "1 copy".to_owned() } else { format!("{copies_max} copies") };
                let reason = if fits { "would leave too little space" } else { "does not fit" };
                let condition = if fits { "" } else { ", after you add a disk or delete objects" };
                (
                    format!("objects keep {copies}, because more redundancy {reason}: {name} is too small"),
                    format!("for more copies{condition}: `{more_copies}`; for more space: `{more_space}`"),
                )
            }
            Limit::Space => (
                format!("{name} is too small, and limits the space for {} copies", copies_max + 1),
                format!(
                    "add a disk; to keep the copies: `{more_copies}`; for more space: \
                     `photon storage copies --at-most {copies_max} --reduce-redundancy`"
                ),
            ),
        };
        PlacementFinding { kind: COPIES_FINDING.to_owned(), problem, fix, ..PlacementFinding::default() }
    }
}
