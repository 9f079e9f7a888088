//! Reuse of an idempotency id, before and after the format that detects it.

use flaredb_engine::{Applied, Entry, REUSED_IDEMPOTENCY_ID, Renewal, format};
use flaredb_proto::v1::{RestoreRecords, flare_request::Command, flare_response::Outcome};

use crate::store::{Store, commit};

fn original() -> Command {
    commit(&[("a", 0)], &[("a", Some(""))], "id")
}

fn different() -> Command {
    commit(&[("b", 0)], &[("b", Some(""))], "id")
}

fn is_rejected(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Refused(refused) if refused.message == REUSED_IDEMPOTENCY_ID)
}

fn in_format_2(store: Store) -> Store {
    let index = store.region.applied().index + 1;
    let command = format::raise(2);
    let entry = Entry { index, command: Some(&command) };
    store.region.apply(&[entry], Applied { index, ..Applied::default() }).unwrap();
    Store::from_region(store.dir, store.region)
}

#[test]
fn different_request_is_rejected_and_changes_nothing() {
    let mut store = Store::strong().in_newest_format();
    let outcomes = store.apply_all(vec![original(), different()]);
    assert!(is_rejected(&outcomes[1]), "{outcomes:?}");
    let hash = store.region.state_hash().unwrap();

    for request in [
        different(),
        commit(&[("a", 0)], &[("a", Some("other"))], "id"),
        commit(&[("a", 0)], &[("a", None)], "id"),
        commit(&[("a", 1)], &[("a", Some(""))], "id"),
    ] {
        assert!(is_rejected(&store.apply(request)));
    }

    assert_eq!(store.apply(original()), Outcome::Done(1));
    assert_eq!(store.region.state_hash().unwrap(), hash);
}

#[test]
fn format_2_stores_no_digest() {
    let mut store = in_format_2(Store::strong());
    store.apply(original());
    assert_eq!(store.apply(different()), Outcome::Done(1));

    let mut store = store.in_newest_format();
    assert_eq!(store.apply(original()), Outcome::Done(1));
    assert_eq!(store.apply(different()), Outcome::Done(1));
}

#[test]
fn restored_digest_is_ignored_until_format_3() {
    let mut source = Store::strong().in_newest_format();
    source.apply(original());
    let saved = source.region.snapshot().unwrap().read(&[], 1 << 20).unwrap();
    let rows = Renewal::new(0, 2, 0).rows(&saved.data).unwrap();
    let restore = RestoreRecords { rows, first: true, last: true, ..RestoreRecords::default() };
    let mut store = in_format_2(Store::new());
    store.apply(Command::RestoreRecords(restore));
    assert_eq!(store.apply(different()), Outcome::Done(1));

    let mut store = store.in_newest_format();
    assert!(is_rejected(&store.apply(different())));
    assert_eq!(store.apply(original()), Outcome::Done(1));
}
