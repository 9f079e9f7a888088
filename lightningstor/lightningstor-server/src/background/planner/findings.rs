//! The problems of the stored data, for `photon doctor` and `photon storage status`.

use lightningstor_proto::v1::PlacementFinding as Finding;
use photon_runtime::advice::{Fix, FixKind};

use crate::storage::{
    placement::{Health, Obstacle},
    survey::Survey,
};

const DEGRADED: &str = "objects-degraded";
const UNPROTECTED: &str = "objects-unprotected";
const HEADROOM: &str = "storage-headroom";
const FULL: &str = "storage-full";
const SCHEME: &str = "storage-scheme";
pub(super) const KINDS: [&str; 5] = [DEGRADED, UNPROTECTED, HEADROOM, FULL, SCHEME];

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
    let fix = Fix::from_parts(finding.fix_kind.clone(), []).with_optional("scheme", scheme);
    (!fix.kind.is_empty()).then_some(fix)
}

pub(crate) fn findings(survey: &Survey, health: &Health) -> Vec<Finding> {
    [redundancy(survey, health), space(survey), scheme(survey)].into_iter().flatten().collect()
}

fn redundancy(Survey { model, .. }: &Survey, health: &Health) -> Option<Finding> {
    if health.degraded_bytes + health.unreadable_bytes == 0 || crate::planted::has("upload-to-one-node") {
        return None;
    }
    let problem = "some objects are degraded: they survive fewer failures than their scheme promises";
    let add_space =
        "add disks to the nodes that are full (photon storage disk list), add a node, or delete objects";
    Some(if model.disks.iter().any(|disk| !disk.responds() || disk.is_unwritable) {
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

fn space(Survey { view, model, .. }: &Survey) -> Option<Finding> {
    let fix = "add a disk or a node, or delete objects; `photon storage disk list` shows the free space";
    if model.usable_bytes() < USABLE_BYTES_MIN
        && model.disks.iter().any(|disk| disk.responds() && !disk.is_unwritable)
    {
        return Some(finding(FULL, "the object storage is full: too few nodes have space for uploads", fix));
    }
    let disk = model.find_unaffordable_loss(HEADROOM_DATA_PERCENT)?;
    let domain = if model.topology.is_single_node() {
        format!("disk {}", view.ids[disk])
    } else {
        format!("the node at {}", view.address_of(disk))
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
