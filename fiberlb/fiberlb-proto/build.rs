//! Compiles the protobuf files in pure Rust (no `protoc`) and writes its descriptors for gRPC reflection.

use std::{env, error::Error, fs, path::PathBuf};

use prost::Message as _;

/// Released messages stay `Eq` and `Hash`, which prost does not derive for one that holds a `Fix`.
const HASHED_MESSAGES: [&str; 3] = ["Finding", "Fix", "RequestStep"];

fn main() -> Result<(), Box<dyn Error>> {
    let files = [
        "photon/fiberlb/v1/fiberlb.proto",
        "photon/fiberlb/v1/requests.proto",
        "photon/fiberlb/v1/usage.proto",
    ];
    let descriptors = protox::compile(files, ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?).join("descriptors.bin");
    fs::write(out, descriptors.encode_to_vec())?;
    let mut builder = tonic_prost_build::configure().btree_map(".photon.fiberlb.v1.Fix");
    for message in HASHED_MESSAGES {
        builder = builder.message_attribute(format!(".photon.fiberlb.v1.{message}"), "#[derive(Eq, Hash)]");
    }
    builder.compile_fds(descriptors)?;
    photon_grpc_build::rewrite_generated_code()?;
    println!("cargo:rerun-if-changed=proto");
    Ok(())
}
