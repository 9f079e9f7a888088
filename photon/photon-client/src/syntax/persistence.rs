//! Session persistence of pools.

use fiberlb_proto::v1::{SessionPersistence, SessionPersistenceType as Type};

/// Parses the value of `--persistence`.
pub fn persistence(text: &str) -> Result<SessionPersistence, &'static str> {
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

/// Formats session persistence in the syntax of `--persistence`.
pub fn format_persistence(persistence: &SessionPersistence) -> String {
    match persistence.r#type() {
        Type::Unspecified | Type::None => "none".to_owned(),
        Type::SourceIp => "source-ip".to_owned(),
        Type::HttpCookie => "cookie".to_owned(),
        Type::AppCookie => format!("app-cookie:{}", persistence.cookie_name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn persistence_round_trips_and_rejects_invalid_input() {
        for text in ["none", "source-ip", "cookie", "app-cookie:JSESSIONID"] {
            assert_eq!(format_persistence(&persistence(text).unwrap()), text);
        }
        assert_eq!(format_persistence(&persistence("HTTP_COOKIE").unwrap()), "cookie");
        for invalid in ["", "app-cookie", "app-cookie:", "cookie:SID", "ip"] {
            assert!(persistence(invalid).is_err(), "{invalid}");
        }
    }
}
