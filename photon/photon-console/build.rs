//! Rebuilds the crate when a file is added to the embedded directory, which `include_dir!` cannot track.

fn main() {
    println!("cargo:rerun-if-changed=web");
}
