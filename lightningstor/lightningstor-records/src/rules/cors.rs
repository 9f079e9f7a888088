//! Evaluates a bucket's CORS rules. Pure.

use http::{HeaderMap, HeaderName, HeaderValue, header};
use serde::{Deserialize, Serialize};

/// The maximum number of rules per bucket, as in AWS.
pub const RULES_MAX: usize = 100;

/// A CORS rule. Each origin and header may contain one `*` wildcard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorsRule {
    pub id: Option<String>,
    pub origins: Vec<String>,
    pub methods: Vec<String>,
    pub headers: Vec<String>,
    pub exposed_headers: Vec<String>,
    pub max_age_s: Option<i32>,
}

/// The CORS fields of a preflight or actual request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CorsRequest {
    pub origin: String,
    pub method: String,
    /// The names in `Access-Control-Request-Headers`, in lower case.
    pub headers: Vec<String>,
    pub is_preflight: bool,
}

fn text(headers: &HeaderMap, name: HeaderName) -> Option<String> {
    headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned)
}

impl CorsRequest {
    /// Returns `None` if the request has no `Origin` header.
    pub fn from_http(method: &http::Method, headers: &HeaderMap) -> Option<Self> {
        let origin = text(headers, header::ORIGIN)?;
        let requested_method =
            text(headers, header::ACCESS_CONTROL_REQUEST_METHOD).filter(|_| method == http::Method::OPTIONS);
        let names = text(headers, header::ACCESS_CONTROL_REQUEST_HEADERS).unwrap_or_default();
        let names =
            names.split(',').map(|name| name.trim().to_ascii_lowercase()).filter(|name| !name.is_empty());
        let is_preflight = requested_method.is_some();
        let headers = if is_preflight { names.collect() } else { Vec::new() };
        Some(Self {
            origin,
            method: requested_method.unwrap_or_else(|| method.as_str().to_owned()),
            headers,
            is_preflight,
        })
    }
}

/// Returns the CORS response headers of the first rule that allows the request.
pub fn response_headers(rules: &[CorsRule], request: &CorsRequest) -> Option<HeaderMap> {
    let rule = rules.iter().find(|rule| rule.allows(request))?;
    let allows_any_origin = rule.origins.iter().any(|origin| origin == "*");
    let origin = if allows_any_origin { "*" } else { request.origin.as_str() };
    let max_age = rule.max_age_s.map(|seconds| seconds.to_string()).filter(|_| request.is_preflight);
    let list = |items: &[String]| Some(items.join(", ")).filter(|list| !list.is_empty());
    let fields = [
        (header::ACCESS_CONTROL_ALLOW_ORIGIN, Some(origin.to_owned())),
        (header::ACCESS_CONTROL_ALLOW_METHODS, list(&rule.methods)),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, list(&request.headers)),
        (header::ACCESS_CONTROL_EXPOSE_HEADERS, list(&rule.exposed_headers)),
        (header::ACCESS_CONTROL_MAX_AGE, max_age),
        (header::ACCESS_CONTROL_ALLOW_CREDENTIALS, (!allows_any_origin).then(|| "true".to_owned())),
        (
            header::VARY,
            Some("Origin, Access-Control-Request-Headers, Access-Control-Request-Method".to_owned()),
        ),
    ];
    let fields = fields
        .into_iter()
        .filter_map(|(name, value)| Some((name, HeaderValue::from_bytes(value?.as_bytes()).ok()?)));
    Some(fields.collect())
}

impl CorsRule {
    fn allows(&self, request: &CorsRequest) -> bool {
        let is_allowed =
            |name: &String| self.headers.iter().any(|pattern| matches(&pattern.to_ascii_lowercase(), name));
        self.methods.contains(&request.method)
            && self.origins.iter().any(|pattern| matches(pattern, &request.origin))
            && request.headers.iter().all(is_allowed)
    }
}

/// Whether a text matches a pattern with at most one `*`.
fn matches(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == text,
        Some((start, end)) => {
            text.len() >= start.len() + end.len() && text.starts_with(start) && text.ends_with(end)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn preflight(origin: &str, method: &str, headers: &[&str]) -> CorsRequest {
        let headers = headers.iter().map(|name| (*name).to_owned()).collect();
        CorsRequest { origin: origin.to_owned(), method: method.to_owned(), headers, is_preflight: true }
    }

    #[test]
    fn first_matching_rule_applies() {
        let list = |items: &[&str]| items.iter().map(|item| (*item).to_owned()).collect::<Vec<_>>();
        let rules = [
            CorsRule {
                origins: list(&["https://*.example.com"]),
                methods: list(&["PUT", "GET"]),
                headers: list(&["X-Amz-*", "content-type"]),
                exposed_headers: list(&["ETag"]),
                max_age_s: Some(60),
                ..CorsRule::default()
            },
            CorsRule { origins: list(&["*"]), methods: list(&["GET"]), ..CorsRule::default() },
        ];
        let origin = |request: &CorsRequest| {
            let headers = response_headers(&rules, request)?;
            Some(headers[header::ACCESS_CONTROL_ALLOW_ORIGIN].to_str().unwrap().to_owned())
        };
        let site = "https://a.example.com";
        for (request, expected) in [
            (preflight(site, "PUT", &["x-amz-date", "content-type"]), Some(site)),
            (preflight(site, "PUT", &["x-other"]), None),
            (preflight(site, "DELETE", &[]), None),
            (preflight("https://example.com", "PUT", &[]), None),
            (preflight("https://elsewhere.org", "GET", &[]), Some("*")),
            (preflight("https://elsewhere.org", "GET", &["x-amz-date"]), None),
        ] {
            assert_eq!(origin(&request).as_deref(), expected, "{request:?}");
        }
        let headers = response_headers(&rules, &preflight(site, "GET", &["x-amz-date"])).unwrap();
        assert_eq!(headers[header::ACCESS_CONTROL_MAX_AGE], "60");
        assert_eq!(headers[header::ACCESS_CONTROL_EXPOSE_HEADERS], "ETag");
        assert_eq!(headers[header::ACCESS_CONTROL_ALLOW_HEADERS], "x-amz-date");
    }
}
