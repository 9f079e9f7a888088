//! Rewrites excerpts of tonic's output. The tests of the `photon` package run rewritten code.

use super::*;

/// Returns the trait and the routes of a FlareDB service. Each method is its name and its kind.
fn server(service: &str, methods: &[(&str, &str)]) -> String {
    let mut declarations = String::new();
    let mut routes = String::new();
    for (method, kind) in methods {
        let name = method.to_lowercase();
        declarations += &format!("async fn {name}(&self, request: Request<Key>) -> Result<Key>;\n");
        routes += &format!(
            r#""/photon.flaredb.v1.{service}/{method}" => {{
                struct {method}Svc<T: {service}>(pub Arc<T>);
                impl<T: {service}> tonic::server::{kind}Service<Key> for {method}Svc<T> {{
                    <T as {service}>::{name}(&inner, request).await
                }}
            }}"#
        );
    }
    format!("/// Generated server implementations.\n{declarations}{routes}")
}

/// Only `KvCas` has a released method `Get`.
fn servers() -> String {
    let methods = [("Get", "Unary"), ("Upload", "ClientStreaming"), ("Rename", "Unary")];
    server("KvCas", &methods) + &server("KvReads", &[("Follow", "Streaming"), ("Get", "Unary")])
}

#[test]
fn only_new_unary_methods_get_a_default() {
    let code = rewrite(&servers()).unwrap();

    let messages = code.split("no handler for \\\"").skip(1);
    let paths: Vec<_> = messages.filter_map(|message| message.split('\\').next()).collect();
    assert_eq!(paths, ["/photon.flaredb.v1.KvCas/Rename", "/photon.flaredb.v1.KvReads/Get"]);
}

#[test]
fn every_kind_of_stream_is_checked_for_dry_runs() {
    for kind in ["streaming", "client_streaming", "server_streaming"] {
        let code = rewrite(&format!("self.inner.{kind}(req, path, codec).await")).unwrap();

        assert!(code.starts_with("photon_grpc::dry_run::check_rpc("), "{code}");
        assert!(code.contains(&format!("::{kind}(")), "{code}");
    }
}

#[test]
fn second_rewrite_changes_nothing() {
    let code = rewrite(&(servers() + "self.inner.streaming(req, path, codec).await")).unwrap();

    assert_eq!(rewrite(&code).unwrap(), code);
}

#[test]
fn unknown_form_of_method_fails_the_build() {
    for code in ["self.inner.unary(request, path).await", "self.inner.streaming(request, path).await"] {
        let error = rewrite(code).unwrap_err();

        assert!(error.to_string().contains("unknown form"), "{code}");
    }
}
