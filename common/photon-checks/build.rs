//! Compiles the protobuf file and writes its descriptors for gRPC reflection.

use std::{env, error::Error, fs, path::PathBuf};

use prost::Message as _;

/// Released messages stay `Eq` and `Hash`, which prost does not derive for one that holds a `Fix`.
const HASHED_MESSAGES: [&str; 2] = ["Fix", "ResourceProblem"];

fn main() -> Result<(), Box<dyn Error>> {
    let descriptors = protox::compile(["photon/checks/v1/checks.proto"], ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?).join("descriptors.bin");
    fs::write(out, descriptors.encode_to_vec())?;
    let mut builder = tonic_prost_build::configure().btree_map(".photon.checks.v1.Fix");
    for message in HASHED_MESSAGES {
        builder = builder.message_attribute(format!(".photon.checks.v1.{message}"), "#[derive(Eq, Hash)]");
    }
    builder.type_attribute(".", "#[non_exhaustive]").compile_fds(descriptors)?;
    photon_grpc_build::rewrite_generated_code()?;
    println!("cargo:rerun-if-changed=proto");
    Ok(())
}
