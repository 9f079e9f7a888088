//! Tests that the state format is persisted, raised, carried in snapshots, and rejected if unsupported.

use bytes::Bytes;
use flaredb_engine::{Applied, EngineError, Entry, Region, Renewal, format};
use flaredb_proto::v1::{
    FlareRequest, FlareResponse, RestoreRecords, flare_request::Command, flare_response::Outcome,
};
use prost::Message as _;

use crate::store::{Store, open, put};

fn apply(region: &Region, command: &Bytes) -> Result<Vec<FlareResponse>, EngineError> {
    let Applied { index, host } = region.applied();
    region.apply(&[Entry { index: index + 1, command: Some(command) }], Applied { index: index + 1, host })
}

#[test]
fn format_is_persistent_and_never_lowered() {
    let store = Store::strong();
    assert_eq!(store.region.format(), format::FIRST);
    apply(&store.region, &format::raise(format::NEWEST)).unwrap();
    apply(&store.region, &format::raise(format::FIRST)).unwrap();
    assert_eq!(store.region.format(), format::NEWEST);
    let dir = store.dir;
    let hash = store.region.state_hash().unwrap();
    drop(store.region);
    let region = open(&dir);
    assert_eq!((region.format(), region.state_hash().unwrap()), (format::NEWEST, hash));
}

#[test]
fn install_adopts_snapshot_format_and_restore_keeps_cluster_format() {
    let mut source = Store::strong();
    source.apply(put("k", "v", 0));
    apply(&source.region, &format::raise(format::NEWEST)).unwrap();
    let snapshot = source.region.snapshot().unwrap();
    let rows = snapshot.read(&[], 1 << 20).unwrap().data;
    let target = Store::eventual();
    let mut install = target.region.install().unwrap();
    install.write(&rows).unwrap();
    install.finish(snapshot.applied().clone()).unwrap();
    assert_eq!(target.region.format(), format::NEWEST);
    for mut store in [Store::new(), Store::new().in_newest_format()] {
        let format = store.region.format();
        let mut restore = |rows| {
            let request = RestoreRecords { rows, last: true, first: true, ..RestoreRecords::default() };
            store.apply(Command::RestoreRecords(request))
        };
        let outcome = restore(rows.clone());
        assert!(matches!(outcome, Outcome::Refused(_)), "a format row must be rejected: {outcome:?}");
        assert_eq!(restore(Renewal::new(0, format, 0).rows(&rows).unwrap()), Outcome::Done(1));
        assert_eq!(store.get("k").map(|(value, _)| value), Some("v".to_owned()));
        assert_eq!(store.region.format(), format);
    }
}

#[test]
fn unknown_format_or_command_fails_without_changes() {
    let store = Store::strong();
    let initial_hash = store.region.state_hash().unwrap();
    let format_error = apply(&store.region, &format::raise(format::NEWEST + 1)).unwrap_err();
    assert!(matches!(format_error, EngineError::Format { .. }), "{format_error}");
    // Field 1000, with an empty message in it.
    let command_error = apply(&store.region, &Bytes::from_static(&[0xc2, 0x3e, 0x00])).unwrap_err();
    assert!(matches!(command_error, EngineError::UnknownCommand { .. }), "{command_error}");
    assert!(FlareRequest::decode(&[0xc2, 0x3e, 0x00][..]).unwrap().command.is_none());
    assert_eq!(store.region.state_hash().unwrap(), initial_hash);
}
