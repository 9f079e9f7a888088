//! Compiles the protobuf files in pure Rust (no `protoc`) and writes their descriptors for gRPC reflection.

use std::{env, error::Error, fs, path::PathBuf};

use prost::Message as _;

fn main() -> Result<(), Box<dyn Error>> {
    let files = [
        "photon/lightningstor/v1/lightningstor.proto",
        "photon/lightningstor/v1/bucket_requests.proto",
        "photon/lightningstor/v1/isolation.proto",
        "photon/lightningstor/v1/peers.proto",
        "photon/lightningstor/v1/placement.proto",
        "photon/lightningstor/v1/protection.proto",
        "photon/lightningstor/v1/recovery.proto",
        "photon/lightningstor/v1/replication.proto",
        "photon/lightningstor/v1/site_objects.proto",
        "photon/lightningstor/v1/webhooks.proto",
    ];
    let descriptors = protox::compile(files, ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?).join("descriptors.bin");
    fs::write(out, descriptors.encode_to_vec())?;
    tonic_prost_build::configure().bytes(".").compile_fds(descriptors)?;
    photon_grpc_build::rewrite_generated_code()?;
    for file in files {
        println!("cargo:rerun-if-changed=proto/{file}");
    }
    Ok(())
}
