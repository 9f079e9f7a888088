//! Tests `photon status` against a `photon-runtime` server with TLS and token authentication.

use crate::{
    flashdns,
    photon::{CommandOutput, Home},
};

async fn photon(home: Home, args: &'static [&'static str]) -> (Home, CommandOutput) {
    let task = tokio::task::spawn_blocking(move || {
        let output = home.photon(args);
        (home, output)
    });
    task.await.unwrap()
}

#[tokio::test]
async fn status_lists_processes_and_fails_if_any_is_not_ready() {
    let home = Home::new();
    let process = flashdns::start(&home).await;
    let dns = format!("https://{}", process.grpc_address());
    let set = ["context", "set", "test", "--ca", "pki/ca.crt", "--token-file", "pki/admin.token"];
    home.run_ok(&[&set[..], &["--flashdns-endpoint", &dns]].concat());

    let (home, output) = photon(home, &["status"]).await;
    assert_eq!((output.code, output.stderr.as_str()), (0, ""), "{}", output.stdout);
    assert!(output.stdout.contains("flashdns/1") && output.stdout.contains("ready"), "{}", output.stdout);

    process.health().condition("metadata").not_ready("no answer for 31 s");
    let unused_address = photon_testkit::free_address();
    let dead_endpoint = format!("https://{unused_address}");
    home.run_ok(&[&set[..], &["--flashdns-endpoint", &dns, "--flaredb-endpoint", &dead_endpoint]].concat());
    let (home, output) = photon(home, &["--output", "json", "status"]).await;
    assert_eq!(output.code, 5);
    expect_test::expect![[r#"
        error: 2 of 2 processes are not ready
    "#]]
    .assert_eq(&output.stderr);
    let normalized = output.stdout.replace(&dns, "https://dns").replace(&dead_endpoint, "https://gone");
    let normalized = normalized.replace(photon_runtime::version::NUMBER, "VERSION");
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
            "feature_level": 13,
            "applied": null,
            "lag": null,
            "why": "metadata: no answer for 31 s"
          }
        ]
    "#]]
    .assert_eq(&normalized);
    process.stop().await.unwrap();
    drop(home);
}
