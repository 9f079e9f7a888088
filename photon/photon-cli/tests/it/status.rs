//! `photon status` against a real process of the runtime, behind TLS and a token as in a cloud.

use std::net::TcpListener;

use crate::{
    flashdns,
    photon::{Ended, Home},
};

async fn photon(home: Home, words: &'static [&'static str]) -> (Home, Ended) {
    let run = tokio::task::spawn_blocking(move || {
        let ended = home.photon(words);
        (home, ended)
    });
    run.await.unwrap()
}

#[tokio::test]
async fn every_process_is_shown_and_the_exit_code_tells_whether_all_are_ready() {
    let home = Home::new();
    let process = flashdns::start(&home).await;
    let dns = format!("https://{}", process.grpc_address());
    let set = ["context", "set", "test", "--ca", "pki/ca.crt", "--token-file", "pki/admin.token"];
    home.must(&[&set[..], &["--flashdns-endpoint", &dns]].concat());

    let (home, ended) = photon(home, &["status"]).await;
    assert_eq!((ended.code, ended.stderr.as_str()), (0, ""), "{}", ended.stdout);
    assert!(ended.stdout.contains("flashdns/1") && ended.stdout.contains("ready"), "{}", ended.stdout);

    process.health().condition("metadata").not_ready("no answer for 31 s");
    let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let gone = format!("https://{free}");
    home.must(&[&set[..], &["--flashdns-endpoint", &dns, "--flaredb-endpoint", &gone]].concat());
    let (home, ended) = photon(home, &["--output", "json", "status"]).await;
    assert_eq!(ended.code, 5);
    expect_test::expect![[r#"
        error: 2 of 2 processes are not ready
    "#]]
    .assert_eq(&ended.stderr);
    let shown = ended.stdout.replace(&dns, "https://dns").replace(&gone, "https://gone");
    let shown = shown.replace(photon_runtime::version::NUMBER, "VERSION");
    expect_test::expect![[r#"
        [
          {
            "process": "flaredb",
            "endpoint": "https://gone",
            "role": "database",
            "health": "no_answer",
            "version": "-",
            "commit": null,
            "feature_level": null,
            "applied": null,
            "lag": null,
            "why": "nothing is listening there (connection refused); the context names no other node to ask: add them all (photon context update)"
          },
          {
            "process": "flashdns/1",
            "endpoint": "https://dns",
            "role": "dns",
            "health": "not_ready",
            "version": "VERSION",
            "commit": null,
            "feature_level": 2,
            "applied": null,
            "lag": null,
            "why": "metadata: no answer for 31 s"
          }
        ]
    "#]]
    .assert_eq(&shown);
    process.stop().await.unwrap();
    drop(home);
}
