//! Compiles the protobuf files in pure Rust (no `protoc`) and writes its descriptors for gRPC reflection.

use std::{env, error::Error, fs, path::PathBuf};

use prost::Message as _;

fn main() -> Result<(), Box<dyn Error>> {
    let files = [
        "photon/fiberlb/v1/fiberlb.proto",
        "photon/fiberlb/v1/requests.proto",
        "photon/fiberlb/v1/usage.proto",
    ];
    let descriptors = protox::compile(files, ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?).join("descriptors.bin");
    fs::write(out, descriptors.encode_to_vec())?;
    tonic_prost_build::configure().compile_fds(descriptors)?;
    photon_grpc_build::share_unary_calls()?;
    println!("cargo:rerun-if-changed=proto");
    Ok(())
}
