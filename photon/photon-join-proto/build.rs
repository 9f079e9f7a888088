//! Compiles the protobuf files in pure Rust (no `protoc`) and writes their descriptors for gRPC reflection.

use std::{env, error::Error, fs, path::PathBuf};

use prost::Message as _;

/// Messages that the control component stores as JSON, so their field names are permanent.
const STORED_MESSAGES: [&str; 8] = [
    "BackupCheck",
    "BackupResult",
    "BackupRetention",
    "BackupSchedule",
    "BackupTarget",
    "BeginBackupRunRequest",
    "PutBackupScheduleRequest",
    "Silence",
];

/// Messages that the CLI prints as JSON.
const PRINTED_MESSAGES: [&str; 3] = ["Impact", "KindImpact", "NodeCheck"];

/// Released messages stay `Eq` and `Hash`, which prost does not derive for one that holds a `Fix`.
const HASHED_MESSAGES: [&str; 2] = ["Fix", "Problem"];

fn main() -> Result<(), Box<dyn Error>> {
    // The last file names the OpenAPI document.
    let files = [
        "photon/join/v1/join.proto",
        "photon/login/v1/login.proto",
        "photon/cloud/v1/cloud.proto",
        "photon/cloud/v1/users.proto",
        "photon/cloud/v1/access.proto",
        "photon/cloud/v1/audit.proto",
        "photon/cloud/v1/backups.proto",
        "photon/cloud/v1/notifications.proto",
        "photon/cloud/v1/operations.proto",
        "photon/cloud/v1/secrets.proto",
        "photon/cloud/v1/problems.proto",
        "photon/cloud/v1/checks.proto",
    ];
    let descriptors = protox::compile(files, ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?).join("descriptors.bin");
    fs::write(out, descriptors.encode_to_vec())?;
    let mut builder = tonic_prost_build::configure().bytes(".").btree_map(".photon.cloud.v1.Fix");
    for message in HASHED_MESSAGES {
        builder = builder.message_attribute(format!(".photon.cloud.v1.{message}"), "#[derive(Eq, Hash)]");
    }
    for message in STORED_MESSAGES {
        let attributes = "#[derive(serde::Serialize, serde::Deserialize)] #[serde(default)]";
        builder = builder.message_attribute(format!(".photon.cloud.v1.{message}"), attributes);
    }
    for message in PRINTED_MESSAGES {
        builder =
            builder.message_attribute(format!(".photon.cloud.v1.{message}"), "#[derive(serde::Serialize)]");
    }
    builder.compile_fds(descriptors)?;
    photon_grpc_build::rewrite_generated_code()?;
    for file in files {
        println!("cargo:rerun-if-changed=proto/{file}");
    }
    Ok(())
}
