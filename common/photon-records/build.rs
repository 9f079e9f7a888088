//! Compiles the protobuf file and writes its descriptors for gRPC reflection.

use std::{env, error::Error, fs, path::PathBuf};

use prost::Message as _;

fn main() -> Result<(), Box<dyn Error>> {
    let descriptors = protox::compile(["photon/declarations/v1/declarations.proto"], ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?).join("descriptors.bin");
    fs::write(out, descriptors.encode_to_vec())?;
    tonic_prost_build::configure()
        .btree_map(".")
        .type_attribute(".", "#[non_exhaustive]")
        .compile_fds(descriptors)?;
    photon_grpc_build::rewrite_generated_code()?;
    println!("cargo:rerun-if-changed=proto");
    Ok(())
}
