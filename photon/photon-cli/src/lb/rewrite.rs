//! Header rules and path prefixes, as options and as output.

use clap::Args;
use fiberlb_proto::v1::{HeaderRule, Rewrite};
use serde::Serialize;

/// Changes to requests and responses.
#[derive(Debug, Args)]
pub(super) struct RewriteArgs {
    /// Set a request header, replacing the client's. `{client_ip}` and `{host}` are expanded. Repeatable.
    #[arg(long, value_name = "NAME: VALUE", value_parser = header)]
    set_request_header: Vec<HeaderRule>,
    /// Remove a request header. Repeatable.
    #[arg(long, value_name = "NAME")]
    remove_request_header: Vec<String>,
    /// Set a response header, replacing the member's. Repeatable.
    #[arg(long, value_name = "NAME: VALUE", value_parser = header)]
    set_response_header: Vec<HeaderRule>,
    /// Remove a response header. Repeatable.
    #[arg(long, value_name = "NAME")]
    remove_response_header: Vec<String>,
    /// Remove this prefix from request paths, e.g. /api. An empty string clears it.
    #[arg(long, value_name = "PATH")]
    strip_prefix: Option<String>,
    /// Delete the existing header rules and prefix first. By default, rules for other headers are kept.
    #[arg(long)]
    pub(super) clear_rewrite: bool,
}

fn header(text: &str) -> Result<HeaderRule, &'static str> {
    let (name, value) =
        text.split_once(':').ok_or("expected a name and a value, such as 'X-Frame-Options: DENY'")?;
    Ok(HeaderRule { name: name.trim().to_owned(), value: Some(value.to_owned()) })
}

impl RewriteArgs {
    pub(super) fn spec(self) -> Option<Rewrite> {
        let rules = |set: Vec<HeaderRule>, removed: Vec<String>| {
            set.into_iter().chain(removed.into_iter().map(|name| HeaderRule { name, value: None })).collect()
        };
        let rewrite = Rewrite {
            request_headers: rules(self.set_request_header, self.remove_request_header),
            response_headers: rules(self.set_response_header, self.remove_response_header),
            strip_path_prefix: self.strip_prefix,
        };
        (rewrite != Rewrite::default()).then_some(rewrite)
    }
}

#[derive(Debug, Serialize)]
pub(super) struct RewriteRow {
    request_headers: Vec<RuleRow>,
    response_headers: Vec<RuleRow>,
    strip_path_prefix: String,
}

#[derive(Debug, Serialize)]
struct RuleRow {
    name: String,
    value: Option<String>,
}

impl From<Rewrite> for RewriteRow {
    fn from(rewrite: Rewrite) -> Self {
        let rows = |rules: Vec<HeaderRule>| {
            rules.into_iter().map(|HeaderRule { name, value }| RuleRow { name, value }).collect()
        };
        Self {
            request_headers: rows(rewrite.request_headers),
            response_headers: rows(rewrite.response_headers),
            strip_path_prefix: rewrite.strip_path_prefix.unwrap_or_default(),
        }
    }
}

impl RewriteRow {
    /// A short phrase for each change.
    pub(super) fn summary(&self) -> impl Iterator<Item = String> {
        let strip = (!self.strip_path_prefix.is_empty()).then(|| format!("strip {}", self.strip_path_prefix));
        let rules = self.request_headers.iter().chain(&self.response_headers);
        let header_changes = rules.map(|rule| {
            let action = if rule.value.is_some() { "set" } else { "remove" };
            format!("{action} {}", rule.name)
        });
        strip.into_iter().chain(header_changes)
    }
}
