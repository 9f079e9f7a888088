//! Evaluates a transaction's comparisons (API reference, "Transaction").

use std::{cmp::Ordering, ops::ControlFlow};

use chainfire_proto::{
    etcdserverpb::{
        Compare,
        compare::{CompareResult, CompareTarget, TargetUnion},
    },
    mvccpb::KeyValue,
};

use crate::{
    StoreError,
    view::{self, View},
};

/// Whether the comparison holds for every key in its range. A value comparison against a missing key is
/// always false.
pub(crate) fn holds(view: &mut impl View, compare: &Compare) -> Result<bool, StoreError> {
    let mut found = false;
    let mut holds = true;
    view::records(view, &view::range_of(&compare.key, &compare.range_end), |kv, _| {
        found = true;
        holds = holds_for(compare, &kv);
        if holds { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    if found {
        return Ok(holds);
    }
    Ok(compare.target() != CompareTarget::Value && holds_for(compare, &KeyValue::default()))
}

fn holds_for(compare: &Compare, kv: &KeyValue) -> bool {
    let order = match compare.target() {
        CompareTarget::Version => kv.version.cmp(&operand(compare)),
        CompareTarget::Create => kv.create_revision.cmp(&operand(compare)),
        CompareTarget::Mod => kv.mod_revision.cmp(&operand(compare)),
        CompareTarget::Lease => kv.lease.cmp(&operand(compare)),
        CompareTarget::Value => match &compare.target_union {
            Some(TargetUnion::Value(value)) => kv.value.cmp(value),
            _ => kv.value[..].cmp(&[]),
        },
    };
    match compare.result() {
        CompareResult::Equal => order == Ordering::Equal,
        CompareResult::NotEqual => order != Ordering::Equal,
        CompareResult::Greater => order == Ordering::Greater,
        CompareResult::Less => order == Ordering::Less,
    }
}

/// The comparison's numeric operand, or 0 if its type does not match the target, as in etcd.
fn operand(compare: &Compare) -> i64 {
    match (compare.target(), &compare.target_union) {
        (CompareTarget::Version, Some(TargetUnion::Version(number)))
        | (CompareTarget::Create, Some(TargetUnion::CreateRevision(number)))
        | (CompareTarget::Mod, Some(TargetUnion::ModRevision(number)))
        | (CompareTarget::Lease, Some(TargetUnion::Lease(number))) => *number,
        _ => 0,
    }
}
