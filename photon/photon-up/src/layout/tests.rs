//! Tests that the generated configuration files are consistent with each other.

use super::*;

fn layout(nodes: u16) -> Layout {
    let databases = (1..=nodes)
        .map(|number| Database { id: u64::from(number), port: 7000 + number, admin_port: 7100 + number })
        .collect();
    let members = (1..=nodes)
        .map(|number| Member {
            id: u64::from(number),
            port: 7400 + number,
            admin_port: 7500 + number,
            client_port: 2279 + 100 * number,
            gossip_port: 7600 + number,
        })
        .collect();
    Layout {
        members,
        databases,
        dns: Some(Dns { port: 7201, admin_port: 7301, dns_port: 5300, workers: 0 }),
        storage: vec![Storage { id: 1, port: 7202, admin_port: 7302, s3_port: 9000 }],
        balancers: vec![Balancer { id: 1, port: 7203, admin_port: 7303, octavia_port: 9876, workers: 0 }],
        ..Layout::empty(Path::new("/cloud \"x\""))
    }
}

fn config(layout: &Layout, process: &str) -> toml::Table {
    let configs = layout.configs();
    let (_, text) = configs.iter().find(|(file, _)| *file == layout.config(process)).unwrap();
    text.parse().unwrap()
}

#[test]
fn configs_are_valid_toml_with_quotes_in_path() {
    let layout = layout(3);
    let database = config(&layout, "flaredb-2");
    assert_eq!(database["cluster"]["initial_members"].as_array().unwrap().len(), 3);
    assert_eq!(database["node"]["data_dir"].as_str(), Some("/cloud \"x\"/flaredb-2"));
    let member = config(&layout, "chainfire-3");
    assert_eq!(member["client"]["listen"].as_str(), Some("127.0.0.1:2579"));
    assert_eq!(member["gossip"]["join"].as_array().unwrap().len(), 3);
    let dns = config(&layout, "flashdns");
    assert_eq!(dns["metadata"]["backend"].as_str(), Some("flaredb"));
    assert_eq!(config(&layout, "lightningstor")["metadata"], dns["metadata"]);
    let balancer = config(&layout, "fiberlb");
    assert_eq!(balancer["node"]["name"], balancer["registry"]["node"]);
}

#[test]
fn flaredb_is_discovered_through_chainfire_if_present() {
    let mut layout = layout(3);
    let parts = |layout: &Layout| {
        let database = config(layout, "flaredb-2");
        let dns = config(layout, "flashdns");
        (database.get("registry").cloned(), dns.get("registry").cloned(), dns["metadata"].clone())
    };
    let (database, dns, metadata) = parts(&layout);
    assert_eq!(database.unwrap()["node"].as_str(), Some("node-2"));
    assert_eq!(dns.unwrap()["endpoints"], metadata["registry"]);
    layout.members.clear();
    let (database, dns, metadata) = parts(&layout);
    assert!(database.is_none() && dns.is_none());
    assert_eq!(metadata["endpoints"].as_array().unwrap().len(), 3);
}

#[test]
fn flashdns_uses_embedded_backend_without_database() {
    let mut layout = layout(0);
    assert_eq!(config(&layout, "flashdns")["metadata"]["backend"].as_str(), Some("embedded"));
    layout.key_ports = vec![2379];
    let dns = config(&layout, "flashdns");
    assert_eq!(dns["metadata"]["endpoints"][0].as_str(), Some("https://127.0.0.1:2379"));
}

#[test]
fn each_process_has_its_own_identity_and_config() {
    let layout = layout(2);
    // Two nodes of each store, FlashDNS, LightningSTOR, FiberLB and the operator.
    assert_eq!(layout.identities().len(), 8);
    let processes = layout.processes();
    let configs = layout.configs();
    assert_eq!(processes.len(), configs.len());
    for (process, (file, _)) in processes.iter().zip(configs) {
        assert_eq!(process.arguments, ["serve", "--config", file.to_str().unwrap()]);
    }
}

#[test]
fn only_a_cloud_without_a_ca_or_other_voters_marks_its_clusters_as_new() {
    let is_marked = |prepare: fn(&mut Layout)| {
        let dir = tempfile::tempdir().unwrap();
        let mut layout = Layout { folder: dir.path().to_owned(), ..layout(1) };
        prepare(&mut layout);
        layout.mark_new_clusters().unwrap();
        ["flaredb-1", "chainfire-1"].map(|store| dir.path().join(store).join("new-cluster").exists())
    };
    let create_ca = |layout: &mut Layout| {
        std::fs::create_dir(layout.pki()).unwrap();
        std::fs::write(layout.ca(), "").unwrap();
    };

    assert_eq!(is_marked(|_| ()), [true; 2]);
    assert_eq!(is_marked(create_ca), [false; 2]);
    assert_eq!(is_marked(|layout| layout.joins = true), [false; 2]);
    assert_eq!(is_marked(|layout| layout.voters.push(layout.address)), [false; 2]);
}
