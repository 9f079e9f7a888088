//! Rewrites the unary methods that tonic generates, so that they share the call path in `photon-grpc`.
//!
//! tonic has no option for this. Only method bodies change; signatures and streaming methods stay as
//! generated.

use std::{env, error::Error, fs};

use regex::Regex;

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

/// Rewrites all Rust files in `OUT_DIR`. A build script calls this after tonic has generated them.
///
/// # Errors
/// If a file cannot be rewritten, or a new version of tonic generates a unary method in another form.
pub fn share_unary_calls() -> Result<(), Box<dyn Error>> {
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
    let code = Regex::new(SERVER_BODY)?.replace_all(&code, SHARED_SERVER_BODY);
    if code.contains(".unary(") {
        return Err("tonic generated a unary method in an unknown form; update photon-grpc-build".into());
    }
    Ok(code.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_form_of_unary_method_fails_the_build() {
        let error = rewrite("self.inner.unary(request, path).await").unwrap_err();

        assert!(error.to_string().contains("unknown form"));
    }
}
