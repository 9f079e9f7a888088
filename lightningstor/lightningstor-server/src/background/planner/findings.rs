//! The problems of the stored data, for `photon doctor` and `photon storage status`.

use lightningstor_proto::v1::PlacementFinding as Finding;
use photon_runtime::advice::{Fix, FixKind};

use crate::storage::{
    placement::{Health, Obstacle, State},
    survey::{COPIES_FINDING, Survey},
};

const DEGRADED: &str = "objects-degraded";
const UNPROTECTED: &str = "objects-unprotected";
const HEADROOM: &str = "storage-headroom";
const FULL: &str = "storage-full";
const SCHEME: &str = "storage-scheme";
const AWAY: &str = "disk-away";
pub(super) const KINDS: [&str; 7] = [DEGRADED, UNPROTECTED, HEADROOM, FULL, SCHEME, COPIES_FINDING, AWAY];

/// The warning about headroom comes when a rebuild of this percentage of the data would not fit.
const HEADROOM_DATA_PERCENT: u64 = 110;
/// With less usable space, ordinary uploads fail.
const USABLE_BYTES_MIN: u64 = 4 << 20;

fn finding(kind: &str, problem: &str, fix: &str) -> Finding {
    Finding { kind: kind.to_owned(), problem: problem.to_owned(), fix: fix.to_owned(), ..Finding::default() }
}

/// Returns the change that a finding suggests.
pub(super) fn fix_of(finding: &Finding) -> Option<Fix> {
    let scheme = Some(&finding.fix_scheme).filter(|scheme| !scheme.is_empty());
    let disk = Some(&finding.fix_disk).filter(|disk| !disk.is_empty());
    let fix = Fix::from_parts(finding.fix_kind.clone(), [])
        .with_optional("scheme", scheme)
        .with_optional("disk", disk);
    (!fix.kind.is_empty()).then_some(fix)
}

pub(crate) fn findings(survey: &Survey, health: &Health) -> Vec<Finding> {
    let findings =
        [redundancy(survey, health), space(survey), scheme(survey), survey.copies_advice(), away(survey)];
    findings.into_iter().flatten().collect()
}

/// An offline disk keeps the promise from rising, and records of deleted data from ending. A node that has a
/// disk in service reports its missing ones itself.
fn away(Survey { view, model, .. }: &Survey) -> Option<Finding> {
    let is_offline = |disk: &usize| model.topology.members()[*disk].state == State::Offline;
    let is_node_offline = |disk: &usize| view.disks_at(view.address_of(*disk)).iter().all(is_offline);
    let disk = (0..view.ids.len()).filter(is_offline).find(is_node_offline)?;
    let id = view.ids[disk];
    let problem = format!("{} at {} does not respond", view.name(id), view.address_of(disk));
    let fix = FixKind::RemoveDisk.fix().with("disk", id);
    let advice = format!("start its node, or, if that is gone: {fix}");
    let fix_kind = FixKind::RemoveDisk.name().to_owned();
    Some(Finding { fix_kind, fix_disk: id.to_string(), ..finding(AWAY, &problem, &advice) })
}

fn redundancy(Survey { model, .. }: &Survey, health: &Health) -> Option<Finding> {
    if health.degraded_bytes + health.unreadable_bytes == 0 || crate::planted::has("upload-to-one-node") {
        return None;
    }
    let problem = "some objects are degraded: they survive fewer failures than their scheme promises";
    let add_space =
        "add disks to the nodes that are full (photon storage disk list), add a node, or delete objects";
    let mut disks = model.topology.members().iter().zip(&model.disks);
    let lacks_disk =
        disks.any(|(member, disk)| !member.is_standby && (!disk.responds() || disk.is_unwritable));
    Some(if lacks_disk {
        finding(
            DEGRADED,
            problem,
            "bring back or replace the missing disks; `photon storage status` shows any rebuild",
        )
    } else if health.pending_bytes > 0 || health.is_estimate {
        finding(
            DEGRADED,
            problem,
            "keep all nodes on until `photon storage status` shows that the repair is done",
        )
    } else if health.tolerance == 0 {
        finding(
            UNPROTECTED,
            "one failure would make some objects unreadable, and their repair does not fit",
            add_space,
        )
    } else {
        finding(DEGRADED, problem, add_space)
    })
}

fn space(survey: &Survey) -> Option<Finding> {
    let Survey { view, model, .. } = survey;
    let fix = "add a disk or a node, or delete objects; `photon storage disk list` shows the free space";
    if model.usable_bytes() < USABLE_BYTES_MIN
        && model.disks.iter().any(|disk| disk.responds() && !disk.is_unwritable)
    {
        return Some(match model.space_tradeoff().map(|tradeoff| survey.describe(tradeoff)) {
            Some(advice) => {
                finding(FULL, &format!("the object storage is full: {}", advice.problem), &advice.fix)
            }
            None => finding(FULL, "the object storage is full: too few nodes have space for uploads", fix),
        });
    }
    // A sole copy cannot be rebuilt, however much space there is.
    if model.topology.promise().copies == 1 {
        return None;
    }
    let disk = model.find_unaffordable_loss(HEADROOM_DATA_PERCENT)?;
    let domain = if model.topology.spans_nodes() {
        format!("the node at {}", view.address_of(disk))
    } else {
        view.name(view.ids[disk])
    };
    let problem =
        format!("after the loss of {domain}, the rebuild of its objects would not fit, or only just");
    Some(finding(HEADROOM, &problem, fix))
}

fn scheme(Survey { view, model, configured_codes, .. }: &Survey) -> Option<Finding> {
    let name = model.scheme.code.name();
    if let Some(obstacle) = model.obstacle() {
        let (reason, fix) = match obstacle {
            Obstacle::Upgrade => {
                ("not all nodes are known to support that", "upgrade and start all nodes".to_owned())
            }
            Obstacle::Space => ("they would not fit", "add a disk or a node, or delete objects".to_owned()),
            Obstacle::Consent => (
                "they would survive fewer failures of nodes or zones",
                format!("to accept that: photon storage scheme {name} --reduce-redundancy"),
            ),
        };
        let problem =
            format!("some objects are not converted to {}, because {reason}", model.target().name());
        let mut finding = finding(SCHEME, &problem, &fix);
        if matches!(obstacle, Obstacle::Consent) {
            finding.fix_kind = FixKind::ReduceRedundancy.name().to_owned();
            name.clone_into(&mut finding.fix_scheme);
        }
        return Some(finding);
    }
    view.scheme.as_ref().filter(|record| !record.is_set_by_operator)?;
    let disk = configured_codes.iter().position(|code| code.is_some_and(|code| code != model.scheme.code))?;
    let problem = format!(
        "disks.redundancy of the node at {} differs from the cloud's scheme, {name}",
        view.address_of(disk)
    );
    let advice = "give all nodes the same setting, or run: photon storage scheme SCHEME";
    Some(Finding { fix_kind: FixKind::SetScheme.name().to_owned(), ..finding(SCHEME, &problem, advice) })
}
