//! CLI output: the row formats shared by all PhotonCloud binaries, and a text encoding for keys and values.

pub(crate) use flaredb_client::commands::{format_bytes, parse_bytes};
pub(crate) use photon_runtime::output::{Output, Row, remark};
