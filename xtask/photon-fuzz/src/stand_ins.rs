//! The items that the small parsers import from the roots of their own crates.
#![allow(dead_code, unreachable_pub, reason = "the targets use only the parsers")]

#[path = "../../../flaredb/flaredb-engine/src/codec.rs"]
pub(crate) mod codec;
#[path = "../../../common/photon-runtime/src/operator/duration.rs"]
pub(crate) mod duration;

#[derive(Debug)]
pub(crate) enum EngineError {
    Corrupt { what: &'static str },
}

pub(crate) mod deprecated {
    pub const BEATS: u16 = 0;
}

pub(crate) mod handling {
    pub(crate) const INDEX_PAGE: &str = "index.html";
}
