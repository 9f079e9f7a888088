//! Fuzz targets for our own parsers. `cargo xtask fuzz` runs them under libFuzzer, and the gate runs each on
//! its seeds.
//!
//! A target passes arbitrary bytes to a parser, and panics if the result breaks an invariant. Besides its
//! entry in [`TARGETS`], it has one in `Cargo.toml`, which xtask can read without building this crate.
//!
//! Parsers that are private to a server or the CLI are compiled from their source files, because
//! instrumenting those crates would take half an hour. Such a module gets the same path as in its own crate,
//! and stand-ins for the I/O around it. If it starts to import something else, add that here.
#![expect(clippy::unwrap_used, clippy::expect_used, reason = "a target reports a failure by panicking")]

mod bgp;
mod dns;
mod group;
mod http1;
mod input;
mod network_input;
mod operator_input;
mod proxy;
mod sigv4;
mod stand_ins;
mod vm;

#[path = "../../../fiberlb/fiberlb-server/src"]
#[allow(dead_code, reason = "the target uses only the parser")]
mod fiberlb {
    pub(crate) mod proxy_protocol;
}

#[path = "../../../flaredb/flaredb-client/src"]
#[allow(dead_code, unreachable_pub, unused_imports, reason = "the target uses only some of the exports")]
mod flaredb_client {
    pub(crate) mod snapshot_file;
}

// `headers` has submodules, which rustc finds only if the path names their directory.
#[path = "../../../plasmavmc/plasmavmc-server/src/images"]
#[allow(dead_code, reason = "the target uses only the parsers")]
mod images {
    mod archive;
    mod headers;
    mod invalid;
    #[path = "../../../../xtask/photon-fuzz/src/images/stand_ins.rs"]
    mod stand_ins;
    #[path = "../../../../xtask/photon-fuzz/src/images/target.rs"]
    pub(crate) mod target;
    mod truncation;

    use self::{
        invalid::InvalidImage,
        stand_ins::{ImageError, conversion, files, tools, writer},
    };
}

use self::{
    stand_ins::{EngineError, codec, deprecated, duration, handling},
    vm::failure,
};

/// A parser together with the invariants that it must keep.
#[derive(Debug)]
#[non_exhaustive]
pub struct Target {
    /// The name on the command line.
    pub name: &'static str,
    /// Parses an input, and panics if an invariant is broken. Returns whether the parser accepted it.
    pub check: fn(&[u8]) -> bool,
    /// Builds the valid inputs from which the fuzzer starts.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// All targets, sorted by name.
pub const TARGETS: &[Target] = &[
    Target { name: "bgp", check: bgp::check, seeds: bgp::seeds },
    Target { name: "dns-message", check: dns::message::check, seeds: dns::message::seeds },
    Target { name: "dns-zone-file", check: dns::zone_file::check, seeds: dns::zone_file::seeds },
    Target { name: "hpack", check: proxy::http2::check, seeds: proxy::http2::seeds },
    Target { name: "http1", check: http1::check, seeds: http1::seeds },
    Target { name: "image", check: images::target::check, seeds: images::target::seeds },
    Target { name: "network-input", check: network_input::check, seeds: network_input::seeds },
    Target { name: "operator-input", check: operator_input::check, seeds: operator_input::seeds },
    Target { name: "ova", check: vm::import::check_ova, seeds: vm::import::seeds::ova },
    Target { name: "proxy-protocol", check: proxy::header::check, seeds: proxy::header::seeds },
    Target { name: "sigv4", check: sigv4::check, seeds: sigv4::seeds::all },
    Target { name: "vma", check: vm::import::check_vma, seeds: vm::import::seeds::vma },
];
