//! Fills the additional section: addresses that save the client a query, and glue for delegations.
//!
//! Only addresses from the same zone are added. Glue for name servers at or below the delegation is
//! mandatory: the reply is truncated if it does not fit (RFC 9471 §3.1). Other addresses are added while
//! space remains.

use std::ops::Range;

use super::{
    reply::{Full, Section},
    resolve::Step,
};
use crate::{
    labels::Labels,
    rdata, rtype,
    zone::{blob::Blob, node::Node},
};

/// Maximum number of target names that get addresses. This bounds the work per query, and more would not fit.
const TARGETS_MAX: usize = 16;

/// Appends the addresses of the target names in an answer's record set.
pub(crate) fn append_for_answer(step: &mut Step<'_, '_, '_>, rtype: u16, set: Blob<'_>, start: usize) {
    if !rdata::has_target(rtype) {
        return;
    }
    let mut seen = [0; TARGETS_MAX];
    for (index, (data, end)) in set.data_ranges().take(TARGETS_MAX).enumerate() {
        let target =
            target_offset(step, rtype, start + data..start + end).and_then(|at| in_zone_target(step, at));
        let Some(target) = target else { continue };
        let hash = target.hash_at(target.depth());
        let repeated = seen[..index].contains(&hash);
        seen[index] = hash;
        if !repeated
            && (rtype == rtype::NS || is_authoritative(step, &target))
            && let Some(node) = find_address_node(step, &target)
            && append_addresses(step, &target, node).is_err()
        {
            return;
        }
    }
}

/// Appends the glue for a delegation at depth `cut`, mandatory glue first.
pub(crate) fn append_for_referral(
    step: &mut Step<'_, '_, '_>,
    cut: usize,
    set: Blob<'_>,
    start: usize,
) -> Result<(), Full> {
    for mandatory in [true, false] {
        for (data, _) in set.data_ranges() {
            let Some(target) = in_zone_target(step, start + data) else { continue };
            if target.is_within(step.name, cut) != mandatory {
                continue;
            }
            let Some(node) = find_address_node(step, &target) else { continue };
            match append_addresses(step, &target, node) {
                Err(Full) if mandatory => return Err(Full),
                Err(Full) => return Ok(()),
                Ok(()) => (),
            }
        }
    }
    Ok(())
}

/// Returns the reply offset of the target name in the RDATA at `rdata_range`. In service mode, an SVCB or
/// HTTPS target of `.` means the owner name (RFC 9460 §2.5.2).
fn target_offset(step: &Step<'_, '_, '_>, rtype: u16, rdata_range: Range<usize>) -> Option<usize> {
    let data = step.reply.written().get(rdata_range.clone())?;
    let offset = rdata::target_offset(rtype, data)?;
    let is_service = matches!(rtype, rtype::SVCB | rtype::HTTPS) && !data.starts_with(&[0, 0]);
    if is_service && data.get(offset) == Some(&0) {
        return Some(usize::from(step.name.offset_at(step.name.depth())));
    }
    Some(rdata_range.start + offset)
}

/// Parses the name at `offset` in the reply. Returns `None` if it is outside the zone.
fn in_zone_target(step: &Step<'_, '_, '_>, offset: usize) -> Option<Labels> {
    let target = Labels::from_message(step.reply.written(), offset)?;
    target.is_within(step.name, step.zone.depth()).then_some(target)
}

/// Finds the node with the target's addresses: the exact match, or else the matching wildcard.
fn find_address_node<'a>(step: &Step<'a, '_, '_>, target: &Labels) -> Option<Node<'a>> {
    let zone = step.zone;
    // A signed wildcard would need a proof in the authority section, which is already written.
    zone.find(target, target.depth()).or_else(|| zone.wildcard_for(target).filter(|_| !step.is_signed()))
}

/// Whether `target` is not occluded by a delegation or a DNAME.
fn is_authoritative(step: &Step<'_, '_, '_>, target: &Labels) -> bool {
    let occludes = |depth| {
        let node = step.zone.find(target, depth);
        node.is_some_and(|node| node.is_cut() || (node.is_dname() && depth < target.depth()))
    };
    !(step.zone.depth()..=target.depth())
        .any(|depth| step.zone.may_have_cut_or_dname(depth) && occludes(depth))
}

fn append_addresses(step: &mut Step<'_, '_, '_>, target: &Labels, node: Node<'_>) -> Result<(), Full> {
    for rtype in [rtype::A, rtype::AAAA] {
        if let Some(set) = node.set(rtype) {
            step.reply.put(Section::Additional, target, target.depth(), set)?;
            if step.is_signed() {
                for rrsig in node.signatures(rtype) {
                    step.reply.put_record(
                        Section::Additional,
                        (&[], target, target.depth()),
                        rrsig,
                        set.ttl(),
                    )?;
                }
            }
        }
    }
    Ok(())
}
