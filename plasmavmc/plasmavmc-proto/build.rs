//! Compiles the protobuf files in pure Rust (no `protoc`) and writes their descriptors for gRPC reflection.

use std::{env, error::Error, fs, path::PathBuf};

use prost::Message as _;

fn main() -> Result<(), Box<dyn Error>> {
    let files = [
        "plasmavmc",
        "archives",
        "catalog",
        "clones",
        "copies",
        "failover",
        "guests",
        "imports",
        "references",
        "usage",
    ]
    .map(|name| format!("photon/plasmavmc/v1/{name}.proto"));
    let descriptors = protox::compile(files, ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?).join("descriptors.bin");
    fs::write(out, descriptors.encode_to_vec())?;
    // `Machine` was released with these traits, but prost omits them once a message has a list of messages.
    tonic_prost_build::configure()
        .message_attribute(".photon.plasmavmc.v1.Machine", "#[derive(Eq, Hash)]")
        .compile_fds(descriptors)?;
    photon_grpc_build::rewrite_generated_code()?;
    println!("cargo:rerun-if-changed=proto");
    Ok(())
}
