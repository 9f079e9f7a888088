//! Options for session persistence, allowlists and rate limits.

use clap::Args;
use fiberlb_proto::v1::{
    Cidrs, InsertHeaders, ListenerSpec, SessionPersistence, SessionPersistenceType as Type,
};

/// How clients come back to their member, as `--persistence` takes it.
///
/// # Errors
/// When it is no such way.
pub(super) fn persistence(text: &str) -> Result<SessionPersistence, &'static str> {
    let (kind, cookie) = text.split_once(':').map_or((text, ""), |(kind, cookie)| (kind, cookie));
    let kind = match kind.to_ascii_lowercase().replace('_', "-").as_str() {
        "none" => Type::None,
        "source-ip" => Type::SourceIp,
        "http-cookie" | "cookie" => Type::HttpCookie,
        "app-cookie" if !cookie.is_empty() => Type::AppCookie,
        _ => {
            return Err(
                "expected cookie, app-cookie: and its name, such as app-cookie:JSESSIONID, source-ip or none",
            );
        }
    };
    if kind != Type::AppCookie && !cookie.is_empty() {
        return Err("only the application's cookie has a name: app-cookie:NAME");
    }
    Ok(SessionPersistence { r#type: kind.into(), cookie_name: cookie.to_owned() })
}

/// The same as it can be typed.
pub(super) fn words(persistence: &SessionPersistence) -> String {
    match persistence.r#type() {
        Type::Unspecified | Type::None => "none".to_owned(),
        Type::SourceIp => "source-ip".to_owned(),
        Type::HttpCookie => "cookie".to_owned(),
        Type::AppCookie => format!("app-cookie:{}", persistence.cookie_name),
    }
}

/// Client allowlist, rate limits and forwarded headers.
#[derive(Debug, Args)]
pub(super) struct Treatment {
    /// Allow only clients in this CIDR, e.g. 10.0.0.0/8. Repeatable; an empty string allows all.
    #[arg(long = "allow", value_name = "CIDR", value_delimiter = ',')]
    allowed: Vec<String>,
    /// Maximum requests per second per client on each node; 0: unlimited. Excess requests get 429. Default: 0.
    #[arg(long, value_name = "COUNT")]
    client_request_limit: Option<u32>,
    /// Maximum concurrent connections per client on each node; 0: unlimited. Excess connections get 429. Default: 0.
    #[arg(long, value_name = "COUNT")]
    client_connection_limit: Option<u32>,
    /// Send the client address to members in X-Forwarded-For. If false, the client's header is passed through, so the client must be a
    /// proxy. Default: true.
    #[arg(long, value_name = "true|false")]
    x_forwarded_for: Option<bool>,
    /// Like --x-forwarded-for, for the port the client connected to. Default: true.
    #[arg(long, value_name = "true|false")]
    x_forwarded_port: Option<bool>,
    /// Like --x-forwarded-for, for the client protocol (http or https). Default: true.
    #[arg(long, value_name = "true|false")]
    x_forwarded_proto: Option<bool>,
}

impl Treatment {
    /// Adds to the specification what was given.
    pub(super) fn apply(self, spec: &mut ListenerSpec) {
        if !self.allowed.is_empty() {
            let cidrs = self.allowed.into_iter().filter(|cidr| !cidr.is_empty()).collect();
            spec.allowed_cidrs = Some(Cidrs { cidrs });
        }
        spec.client_request_limit = self.client_request_limit;
        spec.client_connection_limit = self.client_connection_limit;
        spec.insert_headers = Some(InsertHeaders {
            x_forwarded_for: self.x_forwarded_for,
            x_forwarded_port: self.x_forwarded_port,
            x_forwarded_proto: self.x_forwarded_proto,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn persistence_is_a_word_or_a_cookie() {
        for text in ["none", "source-ip", "cookie", "app-cookie:JSESSIONID"] {
            assert_eq!(words(&persistence(text).unwrap()), text);
        }
        assert_eq!(words(&persistence("HTTP_COOKIE").unwrap()), "cookie");
        for wrong in ["", "app-cookie", "app-cookie:", "cookie:SID", "ip"] {
            assert!(persistence(wrong).is_err(), "{wrong}");
        }
    }
}
