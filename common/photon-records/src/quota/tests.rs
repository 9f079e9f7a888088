//! Quota tests with two example resource kinds: shelf spaces and memory.

use metadata_store::{decode, encode};

use super::*;

#[derive(Debug, Clone, Copy, PartialEq)]
enum TestKind {
    Shelf,
    Memory,
}

impl Countable for TestKind {
    fn name(self) -> &'static str {
        match self {
            Self::Shelf => "shelf_space",
            Self::Memory => "memory_mib",
        }
    }

    fn word(self) -> &'static str {
        match self {
            Self::Shelf => "space",
            Self::Memory => "MiB of memory",
        }
    }

    fn usual_max(self) -> u64 {
        match self {
            Self::Shelf => 3,
            Self::Memory => 4_096,
        }
    }

    fn is_unit(self) -> bool {
        self == Self::Memory
    }
}

type Usage = QuotaUsage<TestKind>;

#[test]
fn allocation_succeeds_up_to_limit() {
    let mut usage = Usage::default();
    usage.limit(TestKind::Shelf, 1);
    usage.allocate(TestKind::Shelf, 1).unwrap();
    let error = usage.allocate(TestKind::Shelf, 1).unwrap_err().to_string();
    assert_eq!(error, "the project may have 1 space, and has 1; delete some, or ask an operator for more");
    usage.release(TestKind::Shelf, 1);
    usage.allocate(TestKind::Shelf, 1).unwrap();
    usage.allocate(TestKind::Memory, 4_096).unwrap();
    assert_eq!(
        (usage.usage_and_limit(TestKind::Shelf), usage.usage_and_limit(TestKind::Memory)),
        ((1, 1), (4_096, 4_096))
    );
}

#[test]
fn rejected_allocation_leaves_usage_unchanged() {
    let mut usage = Usage::default();
    usage.allocate(TestKind::Memory, 3_000).unwrap();
    let error = usage.allocate(TestKind::Memory, 2_000).unwrap_err().to_string();
    let expected = "the project may have 4096 MiB of memory, has 3000, and would get 2000 more; ";
    assert!(error.starts_with(expected), "{error}");
    assert!(matches!(usage.allocate(TestKind::Memory, u64::MAX), Err(QuotaError::TooMany { .. })));
    assert_eq!(usage.usage_and_limit(TestKind::Memory), (3_000, 4_096));
}

#[test]
fn close_requires_no_blocking_usage_and_prevents_allocation() {
    let mut usage = Usage::default();
    usage.allocate(TestKind::Shelf, 2).unwrap();
    let error = usage.close(&[TestKind::Memory, TestKind::Shelf]).unwrap_err();
    assert_eq!(error.to_string(), "the project has 2 spaces, which must be deleted first");
    usage.close(&[TestKind::Memory]).unwrap();
    usage.close(&[TestKind::Memory]).unwrap();
    assert!(usage.is_closed());
    assert_eq!(usage.allocate(TestKind::Shelf, 1), Err(QuotaError::Closed));
}

#[test]
fn resource_being_deleted_rejects_additions() {
    let mut usage = Usage::default();
    let id = Uuid::now_v7();
    usage.begin_deletion(id);
    assert_eq!(usage.ensure_not_deleting(TestKind::Shelf, id), Err(QuotaError::Going(TestKind::Shelf)));
    usage.ensure_not_deleting(TestKind::Shelf, Uuid::now_v7()).unwrap();
    usage.finish_deletion(id);
    usage.ensure_not_deleting(TestKind::Shelf, id).unwrap();
}

/// The record must be rewritten, so that transactions that read it earlier conflict.
#[test]
fn net_zero_change_marks_record_dirty() {
    let before = Usage::default();
    let mut usage = before.clone();
    usage.allocate(TestKind::Shelf, 1).unwrap();
    usage.release(TestKind::Shelf, 1);
    assert_ne!(usage, before);
    assert_eq!(decode::<Usage>("/x", &encode(&usage).unwrap()).unwrap(), before);
    let mut usage = before.clone();
    usage.mark_dirty();
    assert_ne!(usage, before);
}

/// A newer version with more resource kinds may have written the record.
#[test]
fn unknown_kind_is_preserved() {
    let newer =
        r#"{"kind":"Project","schema":1,"record":{"stocks":{"memory_mib":{"count":2},"robot":{"count":1}}}}"#;
    let mut usage: Usage = decode("/x", newer.as_bytes()).unwrap();
    usage.release(TestKind::Memory, 1);
    let encoded = encode(&usage).unwrap();
    assert_eq!(String::from_utf8(encoded.to_vec()).unwrap(), newer.replace(r#""count":2"#, r#""count":1"#));
}
