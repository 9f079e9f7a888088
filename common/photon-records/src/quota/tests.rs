//! Projects of a shop that has spaces on shelves, and memory.

use metadata_store::{decode, encode};

use super::*;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Good {
    Shelf,
    Memory,
}

impl Countable for Good {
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

type Held = QuotaUsage<Good>;

#[test]
fn project_gets_as_much_as_it_may_have() {
    let mut held = Held::default();
    held.limit(Good::Shelf, 1);
    held.gain(Good::Shelf, 1).unwrap();
    let refused = held.gain(Good::Shelf, 1).unwrap_err().to_string();
    assert_eq!(refused, "the project may have 1 space, and has 1; delete some, or ask an operator for more");
    held.lose(Good::Shelf, 1);
    held.gain(Good::Shelf, 1).unwrap();
    held.gain(Good::Memory, 4_096).unwrap();
    assert_eq!((held.of(Good::Shelf), held.of(Good::Memory)), ((1, 1), (4_096, 4_096)));
}

#[test]
fn too_much_at_once_changes_nothing() {
    let mut held = Held::default();
    held.gain(Good::Memory, 3_000).unwrap();
    let refused = held.gain(Good::Memory, 2_000).unwrap_err().to_string();
    let expected = "the project may have 4096 MiB of memory, has 3000, and would get 2000 more; ";
    assert!(refused.starts_with(expected), "{refused}");
    assert!(matches!(held.gain(Good::Memory, u64::MAX), Err(QuotaError::TooMany { .. })));
    assert_eq!(held.of(Good::Memory), (3_000, 4_096));
}

#[test]
fn closed_project_had_nothing_and_gets_nothing() {
    let mut held = Held::default();
    held.gain(Good::Shelf, 2).unwrap();
    let refused = held.close(&[Good::Memory, Good::Shelf]).unwrap_err();
    assert_eq!(refused.to_string(), "the project has 2 spaces, which must be deleted first");
    held.close(&[Good::Memory]).unwrap();
    held.close(&[Good::Memory]).unwrap();
    assert!(held.is_closed());
    assert_eq!(held.gain(Good::Shelf, 1), Err(QuotaError::Closed));
}

#[test]
fn nothing_comes_to_what_is_being_deleted() {
    let (mut held, id) = (Held::default(), Uuid::now_v7());
    held.begin_to_lose(id);
    assert_eq!(held.ensure_stays(Good::Shelf, id), Err(QuotaError::Going(Good::Shelf)));
    held.ensure_stays(Good::Shelf, Uuid::now_v7()).unwrap();
    held.has_lost(id);
    held.ensure_stays(Good::Shelf, id).unwrap();
}

/// Whoever has read it before something came and went has to decide again.
#[test]
fn what_came_and_went_is_written_down() {
    let before = Held::default();
    let mut held = before.clone();
    held.gain(Good::Shelf, 1).unwrap();
    held.lose(Good::Shelf, 1);
    assert_ne!(held, before);
    assert_eq!(decode::<Held>("/x", &encode(&held).unwrap()).unwrap(), before);
    let mut held = before.clone();
    held.tie();
    assert_ne!(held, before);
}

/// A process that knows another kind may have written the record.
#[test]
fn stock_of_an_unknown_kind_stays() {
    let newer =
        r#"{"kind":"Project","schema":1,"record":{"stocks":{"memory_mib":{"count":2},"robot":{"count":1}}}}"#;
    let mut held: Held = decode("/x", newer.as_bytes()).unwrap();
    held.lose(Good::Memory, 1);
    let written = encode(&held).unwrap();
    assert_eq!(String::from_utf8(written.to_vec()).unwrap(), newer.replace(r#""count":2"#, r#""count":1"#));
}
