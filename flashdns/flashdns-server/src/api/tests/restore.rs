//! Restoring one zone.

use flashdns_proto::v1::zone_restores_server::ZoneRestores as _;
use futures::TryStreamExt as _;

use super::*;
use crate::metadata::settings::{Owner, Secondary, Settings};

const ZONE: &str = "shop.a.example";

async fn restore(cloud: &Cloud, caller: &Principal, settings: &Settings) -> Code {
    let zone_file = "$TTL 60\n@ SOA ns1 h 1 2 3 4 5\n@ NS ns1\n".into();
    let zone = Some(v1::ImportZoneFileRequest { name: ZONE.to_owned(), zone_file, ..Default::default() });
    let message = v1::RestoreZoneRequest { zone, settings: metadata_store::encode(settings).unwrap() };
    match cloud.zones().restore_zone(request(caller, message)).await {
        Ok(response) => code(response.into_inner().try_collect::<Vec<_>>().await),
        Err(status) => status.code(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_never_takes_another_projects_name() {
    let cloud = Cloud::start().await;
    let Cloud { admin, a, b, .. } = &cloud;
    let owner = |is_approved| Some(Owner { project: id(a).to_owned(), is_approved });
    for owner in [None, owner(false), owner(true)] {
        let settings = Settings { owner, ..Settings::default() };
        assert_eq!(restore(&cloud, a, &settings).await, Code::PermissionDenied);
        for taken in [ZONE, "a.example"] {
            assert_eq!(cloud.create(b, taken).await, Code::Ok);
            let result = restore(&cloud, admin, &settings).await;
            assert!(matches!(result, Code::PermissionDenied | Code::AlreadyExists), "{result:?}");
            assert_eq!(cloud.delete(b, taken).await, Code::Ok);
        }
        for _ in 0..2 {
            assert_eq!(restore(&cloud, admin, &settings).await, Code::Ok);
        }
        let editor = &cloud.api.editor;
        let stored = editor.zone(&zone_name(ZONE).unwrap()).await.unwrap();
        assert_eq!(editor.settings(&stored).await.unwrap().0, settings);
        assert_eq!(editor.account(id(a)).await.unwrap().zones.len(), usize::from(settings.owner.is_some()));
        assert_eq!(cloud.delete(admin, ZONE).await, Code::Ok);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn secondary_raises_a_restored_serial_once() {
    let cloud = Cloud::start().await;
    let address = "127.0.0.1:5399".parse().unwrap();
    let settings = Settings { secondaries: vec![Secondary { address, key: None }], ..Settings::default() };
    assert_eq!(restore(&cloud, &cloud.admin, &settings).await, Code::Ok);
    let name = zone_name(ZONE).unwrap();
    for (served, expected) in [(1, 1), (1 << 31, 1), (7, 100_008), (200_000, 100_008)] {
        cloud.api.editor.overtake(&name, address, served).await.unwrap();
        assert_eq!(cloud.api.editor.zone(&name).await.unwrap().zone.serial, expected);
    }
}
