//! TSIG keys, DNSSEC and ACME challenges through the API.

use domain::base::iana::Rcode;
use flashdns_proto::v1::{
    self, owned_names_client::OwnedNamesClient, zone_settings_client::ZoneSettingsClient,
};
use flashdns_server::Config;
use tonic::Code;

use crate::{
    dns::{self, Tcp},
    node::{Node, NodeEnv, set, wait_for},
    restart::without_database,
};

const ZONE: &str = "example.org";

fn enable() -> v1::EnableDnssecRequest {
    v1::EnableDnssecRequest { zone: ZONE.to_owned(), policy: None }
}

#[tokio::test(flavor = "multi_thread")]
async fn signatures_survive_a_restart_without_database_or_sealing_keys() {
    let node = Node::new().await;
    node.create_zone(ZONE).await;
    node.change(ZONE, vec![set("www", "A", &["192.0.2.1"])]).await.unwrap();
    ZoneSettingsClient::new(node.channel()).enable_dnssec(node.admin(enable())).await.unwrap();
    wait_for("signed", || node.dig("www.example.org", "RRSIG").len() == 2).await;
    let signatures = node.dig("www.example.org", "RRSIG");
    let mut env = node.stop().await;

    let config = without_database(&env);
    let node = env.start(config).await;
    assert_eq!(node.dig("www.example.org", "RRSIG"), signatures);
    env = node.stop().await;

    let config = Config { sealing_keys_file: None, ..env.config() };
    let node = env.start(config).await;
    node.ready().await;
    while !node.zone(ZONE).await.conditions[0].message.contains("sealing_keys_file") {}
    assert_eq!(node.dig("www.example.org", "RRSIG"), signatures);
    env = node.stop().await;

    std::fs::remove_file(env.checkpoint()).unwrap();
    let config = Config { sealing_keys_file: None, ..env.config() };
    let node = env.start(config).await;
    node.ready().await;
    assert_eq!(dns::udp(node.env.dns, "www.example.org", "A").rcode, Rcode::SERVFAIL);
    env = node.stop().await;

    let config = env.config();
    let node = env.start(config).await;
    node.ready().await;
    assert_eq!(node.dig("www.example.org", "RRSIG"), signatures);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_validated_hidden_and_deleted_with_their_zone() {
    let node = Node::new().await;
    let serial = node.create_zone(ZONE).await.serial;
    let mut api = ZoneSettingsClient::new(node.channel());
    let request = |edit: fn(&mut v1::TsigKey)| {
        let mut key = v1::TsigKey { name: "Key".into(), update: true, ..Default::default() };
        edit(&mut key);
        v1::CreateTsigKeyRequest { zone: ZONE.into(), key: Some(key) }
    };
    for invalid in [
        request(|key| key.name = "a\"b".into()),
        request(|key| key.algorithm = "hmac-md5".into()),
        request(|key| key.secret = "c2hvcnQ=".into()),
        request(|key| key.update = false),
        request(|key| key.names = vec!["other.".into()]),
        request(|key| key.names = vec!["a*".into()]),
        request(|key| key.types = vec!["AXFR".into()]),
    ] {
        assert_eq!(api.create_tsig_key(node.admin(invalid)).await.unwrap_err().code(), Code::InvalidArgument);
    }
    assert_eq!(
        api.create_tsig_key(node.viewer(request(|_| ()))).await.unwrap_err().code(),
        Code::PermissionDenied
    );
    assert_eq!(api.enable_dnssec(node.viewer(enable())).await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(node.zone(ZONE).await.serial, serial);

    let key = api.create_tsig_key(node.admin(request(|_| ()))).await.unwrap().into_inner();
    assert_eq!(
        api.create_tsig_key(node.admin(request(|key| key.name = "key.".into()))).await.unwrap_err().code(),
        Code::AlreadyExists
    );
    let list = || node.viewer(v1::ListTsigKeysRequest { zone: ZONE.into() });
    assert_eq!(
        api.list_tsig_keys(list()).await.unwrap().into_inner().keys,
        [v1::TsigKey { secret: String::new(), ..key }]
    );
    node.zones()
        .delete_zone(node.admin(v1::DeleteZoneRequest { name: ZONE.into(), ..Default::default() }))
        .await
        .unwrap();
    node.create_zone(ZONE).await;
    assert_eq!(api.list_tsig_keys(list()).await.unwrap().into_inner().keys, []);
    drop(api);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_acme_challenges_share_a_name() {
    let node = Node::new().await;
    let challenge = async |value: &str, remove| {
        let request = v1::SetAcmeChallengeRequest {
            owner: "fiberlb".into(),
            domain: ZONE.into(),
            value: value.into(),
            remove,
        };
        OwnedNamesClient::new(node.channel()).set_acme_challenge(node.admin(request)).await
    };
    let check = async || {
        let request = v1::CheckAcmeChallengeRequest { owner: "fiberlb".into(), domain: ZONE.into() };
        OwnedNamesClient::new(node.channel()).check_acme_challenge(node.admin(request)).await
    };
    assert_eq!(challenge("", false).await.unwrap_err().code(), Code::NotFound);
    assert_eq!(check().await.unwrap_err().code(), Code::NotFound);
    node.create_zone(ZONE).await;
    check().await.unwrap();
    futures::future::try_join_all(["a", "b", "c", "a"].map(|value| challenge(value, false))).await.unwrap();
    challenge("b", true).await.unwrap();
    wait_for("two values", || node.dig("_acme-challenge.example.org", "TXT") == ["\"a\"", "\"c\""]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn client_over_its_connection_limit_is_disconnected() {
    let env = NodeEnv::new();
    let mut config = env.config();
    config.dns.rate_limit_exempt = Vec::new();
    config.dns.tcp_connections_per_client_max = 1;
    config.dns.tcp_idle_timeout_ms = 60_000;
    let node = env.start(config).await;
    let mut first = Tcp::connect(node.env.dns);
    let reply = first.query(ZONE, "SOA");
    assert_eq!(Tcp::connect(node.env.dns).receive(), None);
    assert_eq!(first.query(ZONE, "SOA"), reply);
    node.stop().await;
}
