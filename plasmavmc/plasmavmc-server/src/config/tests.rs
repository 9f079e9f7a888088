//! Tests of configuration validation.

use super::*;

/// Returns the validation error for a modified `[node]` section.
fn node_error(change: fn(&mut NodeConfig)) -> String {
    let mut node = NodeConfig::default();
    change(&mut node);
    node.check(Path::new("/var/lib/plasmavmc")).unwrap_err().to_string()
}

#[test]
fn default_config_is_valid() {
    let config = Config { node: Some(NodeConfig::default()), ..Config::default() };
    config.check().unwrap();
    assert!(!config.node.unwrap().node_name().unwrap().is_empty());
}

#[test]
fn rejects_invalid_node_settings() {
    assert!(node_error(|node| node.name = "a/b".to_owned()).contains("node.name"));
    assert!(node_error(|node| node.zone = "a b".to_owned()).contains("node.zone"));
    assert!(node_error(|node| node.address = "0.0.0.0".parse().ok()).contains("node.address"));
    assert!(node_error(|node| node.cpus = Some(0)).contains("node.cpus"));
    assert!(node_error(|node| node.disk_gib = Some(0)).contains("node.disk_gib"));
    assert!(node_error(|node| node.fencing_time_s = 7).contains("8 to 600"));
    assert!(node_error(|node| node.fencing_time_s = 601).contains("node.fencing_time_s"));
    // Low UIDs belong to users and services.
    assert!(node_error(|node| node.first_user = 1_000).contains("node.first_user"));
    assert!(node_error(|node| node.first_user = u32::MAX).contains("node.first_user"));
    let message = NodeConfig::default().check(Path::new("data")).unwrap_err().to_string();
    assert!(message.contains("data_dir"), "{message}");
}

#[test]
fn rejects_invalid_image_settings() {
    let valid = ImagesConfig {
        access_key: "AKIA1".to_owned(),
        secret_key: Secret::new("hunter2"),
        ..ImagesConfig::default()
    };
    valid.check().unwrap();
    let error_of = |config: ImagesConfig| config.check().unwrap_err().to_string();
    assert!(error_of(ImagesConfig::default()).contains("images.access_key"));
    assert!(
        error_of(ImagesConfig { bucket: "Images".to_owned(), ..valid.clone() }).contains("images.bucket")
    );
    let message = error_of(ImagesConfig { endpoint: "10.0.0.5:9000".to_owned(), ..valid });
    assert!(message.contains("images.endpoint"), "{message}");
}
