//! Gives the unary methods of server traits a default body, so that a released service can gain them.
//!
//! The methods of release 0.4.0 stay required, as they were released. Their list never changes: a later method
//! that lost its default would break the programs that were written before it.

use std::error::Error;

use regex::Regex;

/// The paths of the unary methods of release 0.4.0.
const REQUIRED_METHODS: &str = include_str!("required_methods.txt");

/// Precedes the trait and the server of each service.
const SERVER_MODULE: &str = "/// Generated server implementations.";

/// The arm of a server's `match` that routes one path to a method of the trait.
const ROUTE: &str = r#"(?x)
    "(?<path> /[A-Za-z0-9_.]+/[A-Za-z0-9_]+ )" \s* => \s* \{
    [^{]*? tonic::server::(?<kind> [A-Za-z]+ )Service<
    (?s: .*? ) <T \s+ as \s+ [A-Za-z0-9_]+ >::(?<name> [a-z0-9_\#]+ )\("#;

pub(crate) fn add(generated: &str) -> Result<String, Box<dyn Error>> {
    let route = Regex::new(ROUTE)?;
    let mut modules = Vec::new();
    for module in generated.split(SERVER_MODULE) {
        let mut code = module.to_owned();
        for method in route.captures_iter(module) {
            let path = &method["path"];
            if &method["kind"] == "Unary" && !REQUIRED_METHODS.lines().any(|required| required == path) {
                add_body(&mut code, &method["name"], path).ok_or(crate::UNKNOWN_FORM)?;
            }
        }
        modules.push(code);
    }
    Ok(modules.join(SERVER_MODULE))
}

/// The compiler emits the message only for a server that lacks the method. A test of the `photon` binary
/// searches for it.
fn add_body(module: &mut String, name: &str, path: &str) -> Option<()> {
    let start = module.find(&format!("async fn {name}("))?;
    let end = start + module[start..].find([';', '{'])?;
    // A build script that compiles several sets of files rewrites the first ones again.
    if module[end..].starts_with(';') {
        let message = format!("this server has no handler for {path:?}");
        module.replace_range(end..=end, &format!(" {{ Err(tonic::Status::unimplemented({message:?})) }}"));
    }
    Some(())
}
