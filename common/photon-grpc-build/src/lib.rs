//! Rewrites the code that tonic generates, which has no options for these changes:
//!
//! - Unary methods share the call path in `photon-grpc`.
//! - Every client method asks `photon_grpc::dry_run` before it sends.
//! - New unary methods of server traits answer `UNIMPLEMENTED` by default.
//!
//! Only method bodies change. Signatures and the streaming methods of servers stay as generated.

mod defaults;
mod deprecated;
#[cfg(test)]
mod tests;

use std::{env, error::Error, fs};

use regex::Regex;

#[allow(deprecated, reason = "released names keep their paths")]
pub use crate::deprecated::share_unary_calls;

const UNKNOWN_FORM: &str = "tonic generated a method in an unknown form; update photon-grpc-build";

const CLIENT_BODY: &str = r"(?x)
    self \s* \.inner \s* \.ready\(\) [^;]* ; \s*
    let\ codec [^;]* ; \s*
    let\ path\ = (?<path> [^;]* ) ; \s*
    let\ mut\ req\ =\ request\.into_request\(\); \s*
    req\.extensions_mut\(\) \s* \.insert\( (?<method> [^;]* ) \); \s*
    self\.inner\.unary\(req,\ path,\ codec\)\.await";

const SHARED_CLIENT_BODY: &str = "\
    let request = request.into_request().map(photon_grpc::Outgoing::new);
    photon_grpc::decode_response(photon_grpc::call(&mut self.inner, request, $path, $method).await?)";

const SERVER_BODY: &str = r"(?x)
    let\ fut\ =\ async\ move\ \{ \s*
        let\ method\ = (?<method> [^;]* ) ; \s*
        let\ codec [^;]* ; \s*
        let\ mut\ grpc\ =\ tonic::server::Grpc::new\(codec\) (?<settings> [^;]* ) ; \s*
        let\ res\ =\ grpc\.unary\(method,\ req\)\.await; \s*
        Ok\(res\) \s*
    \}; \s*
    Box::pin\(fut\)";

const SHARED_SERVER_BODY: &str = "\
    let grpc = tonic::server::Grpc::new(photon_grpc::SharedCodec::default())$settings;
    photon_grpc::serve(grpc, $method, req)";

const STREAMING_CALL: &str = r"self\.inner\.(?<kind>[a-z_]*streaming)\(req, path, codec\)";

const CHECKED_STREAMING_CALL: &str = "\
    photon_grpc::dry_run::check_rpc(path.path())?;
    tonic::client::Grpc::$kind(&mut self.inner, req, path, codec)";

/// The calls of tonic that no rewritten file contains.
const REPLACED_CALLS: [&str; 4] =
    [".unary(", "inner.streaming(", "inner.client_streaming(", "inner.server_streaming("];

/// Rewrites all Rust files in `OUT_DIR`. A build script calls this after tonic has generated them.
///
/// # Errors
/// If a file cannot be rewritten, or a new version of tonic generates a method in another form.
pub fn rewrite_generated_code() -> Result<(), Box<dyn Error>> {
    for entry in fs::read_dir(env::var("OUT_DIR")?)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "rs") {
            let generated = fs::read_to_string(&path)?;
            fs::write(&path, rewrite(&generated)?)?;
        }
    }
    Ok(())
}

fn rewrite(generated: &str) -> Result<String, Box<dyn Error>> {
    let code = Regex::new(CLIENT_BODY)?.replace_all(generated, SHARED_CLIENT_BODY);
    let code = Regex::new(STREAMING_CALL)?.replace_all(&code, CHECKED_STREAMING_CALL);
    let code = Regex::new(SERVER_BODY)?.replace_all(&code, SHARED_SERVER_BODY);
    if REPLACED_CALLS.iter().any(|call| code.contains(call)) {
        return Err(UNKNOWN_FORM.into());
    }
    defaults::add(&code)
}
