//! Exports the binary's `getrandom`, so that it overrides libc's even for lookups through `dlsym`.

fn main() {
    println!("cargo:rustc-link-arg-bins=-Wl,--export-dynamic-symbol=getrandom");
    println!("cargo:rerun-if-changed=build.rs");
}
