//! Evaluates a bucket's CORS rules. Pure.

use http::{HeaderMap, HeaderName, HeaderValue, header};
use serde::{Deserialize, Serialize};

/// Rules of a bucket, as with AWS.
pub(crate) const RULES_MAX: usize = 100;

/// Who may do what, from which pages. Origins and headers may have one `*` each, which stands for anything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CorsRule {
    pub(crate) id: Option<String>,
    pub(crate) origins: Vec<String>,
    pub(crate) methods: Vec<String>,
    pub(crate) headers: Vec<String>,
    pub(crate) exposed_headers: Vec<String>,
    pub(crate) max_age_s: Option<i32>,
}

/// A preflight request: the page's origin, and what the page wants to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Asked {
    pub(crate) origin: String,
    pub(crate) method: String,
    /// Names of headers that it wants to send, in lower case.
    pub(crate) headers: Vec<String>,
    /// It asks before it does it.
    pub(crate) is_preflight: bool,
}

fn text(headers: &HeaderMap, name: HeaderName) -> Option<String> {
    headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned)
}

impl Asked {
    /// Reads it from a request; `None`: it comes from no page.
    pub(crate) fn of(method: &http::Method, headers: &HeaderMap) -> Option<Self> {
        let origin = text(headers, header::ORIGIN)?;
        let wanted =
            text(headers, header::ACCESS_CONTROL_REQUEST_METHOD).filter(|_| method == http::Method::OPTIONS);
        let names = text(headers, header::ACCESS_CONTROL_REQUEST_HEADERS).unwrap_or_default();
        let names =
            names.split(',').map(|name| name.trim().to_ascii_lowercase()).filter(|name| !name.is_empty());
        let is_preflight = wanted.is_some();
        let headers = if is_preflight { names.collect() } else { Vec::new() };
        Some(Self {
            origin,
            method: wanted.unwrap_or_else(|| method.as_str().to_owned()),
            headers,
            is_preflight,
        })
    }
}

/// What the browser is answered, if a rule allows it.
pub(crate) fn answer(rules: &[CorsRule], asked: &Asked) -> Option<HeaderMap> {
    let rule = rules.iter().find(|rule| rule.allows(asked))?;
    let is_for_all = rule.origins.iter().any(|origin| origin == "*");
    let origin = if is_for_all { "*" } else { asked.origin.as_str() };
    let max_age = rule.max_age_s.map(|seconds| seconds.to_string()).filter(|_| asked.is_preflight);
    let list = |items: &[String]| Some(items.join(", ")).filter(|list| !list.is_empty());
    let fields = [
        (header::ACCESS_CONTROL_ALLOW_ORIGIN, Some(origin.to_owned())),
        (header::ACCESS_CONTROL_ALLOW_METHODS, list(&rule.methods)),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, list(&asked.headers)),
        (header::ACCESS_CONTROL_EXPOSE_HEADERS, list(&rule.exposed_headers)),
        (header::ACCESS_CONTROL_MAX_AGE, max_age),
        (header::ACCESS_CONTROL_ALLOW_CREDENTIALS, (!is_for_all).then(|| "true".to_owned())),
        (
            header::VARY,
            Some("Origin, Access-Control-Request-Headers, Access-Control-Request-Method".to_owned()),
        ),
    ];
    let fields =
        fields.into_iter().filter_map(|(name, value)| Some((name, HeaderValue::from_str(&value?).ok()?)));
    Some(fields.collect())
}

impl CorsRule {
    fn allows(&self, asked: &Asked) -> bool {
        let is_allowed =
            |name: &String| self.headers.iter().any(|pattern| matches(&pattern.to_ascii_lowercase(), name));
        self.methods.contains(&asked.method)
            && self.origins.iter().any(|pattern| matches(pattern, &asked.origin))
            && asked.headers.iter().all(is_allowed)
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

    fn asked(origin: &str, method: &str, headers: &[&str]) -> Asked {
        let headers = headers.iter().map(|name| (*name).to_owned()).collect();
        Asked { origin: origin.to_owned(), method: method.to_owned(), headers, is_preflight: true }
    }

    #[test]
    fn page_may_do_what_the_first_rule_for_it_says() {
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
        let origin = |asked: &Asked| {
            let answer = answer(&rules, asked)?;
            Some(answer[header::ACCESS_CONTROL_ALLOW_ORIGIN].to_str().unwrap().to_owned())
        };
        let site = "https://a.example.com";
        for (asked, wanted) in [
            (asked(site, "PUT", &["x-amz-date", "content-type"]), Some(site)),
            (asked(site, "PUT", &["x-other"]), None),
            (asked(site, "DELETE", &[]), None),
            (asked("https://example.com", "PUT", &[]), None),
            (asked("https://elsewhere.org", "GET", &[]), Some("*")),
            (asked("https://elsewhere.org", "GET", &["x-amz-date"]), None),
        ] {
            assert_eq!(origin(&asked).as_deref(), wanted, "{asked:?}");
        }
        let told = answer(&rules, &asked(site, "GET", &["x-amz-date"])).unwrap();
        assert_eq!(told[header::ACCESS_CONTROL_MAX_AGE], "60");
        assert_eq!(told[header::ACCESS_CONTROL_EXPOSE_HEADERS], "ETag");
        assert_eq!(told[header::ACCESS_CONTROL_ALLOW_HEADERS], "x-amz-date");
    }
}
