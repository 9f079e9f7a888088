//! Validation of header rules and path prefixes.

use fiberlb_proto::v1::{HeaderRule, Rewrite};

use super::{InvalidField, TEXT_BYTES_MAX, handling::is_token, quoted};
use crate::{
    handling::rewrite::{is_same_header, override_rules},
    metadata::handling::{HeaderRuleRecord, RewriteRecord},
};

const RULES_MAX: usize = 32;
const VALUE_BYTES_MAX: usize = 4 << 10;
const TOTAL_BYTES_MAX: usize = 8 << 10;
/// Changing these would desynchronize the connection.
pub(super) const RESERVED: [&str; 8] = [
    "connection",
    "content-length",
    "expect",
    "keep-alive",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];

/// Merges a specification into the existing rewrite.
pub(super) fn rewrite(
    spec: Option<&Rewrite>,
    should_clear: bool,
    current: RewriteRecord,
) -> Result<RewriteRecord, InvalidField> {
    let current = if should_clear { RewriteRecord::default() } else { current };
    let Some(spec) = spec else { return Ok(current) };
    Ok(RewriteRecord {
        request_headers: merge_rules("request_headers", &spec.request_headers, &current.request_headers)?,
        response_headers: merge_rules("response_headers", &spec.response_headers, &current.response_headers)?,
        strip_path_prefix: spec
            .strip_path_prefix
            .as_deref()
            .map_or(Ok(current.strip_path_prefix), validate_prefix)?,
    })
}

fn merge_rules(
    field: &str,
    specs: &[HeaderRule],
    current: &[HeaderRuleRecord],
) -> Result<Vec<HeaderRuleRecord>, InvalidField> {
    let mut new_rules: Vec<HeaderRuleRecord> = Vec::new();
    for spec in specs.iter().take(RULES_MAX + 1) {
        if new_rules.iter().any(|rule| is_same_header(rule.name.as_bytes(), &spec.name)) {
            return Err(InvalidField::new(field, quoted(&spec.name), "one rule per header"));
        }
        new_rules.push(validate_rule(field, spec)?);
    }
    let rules = override_rules(current, &new_rules);
    let bytes: usize =
        rules.iter().map(|rule| rule.name.len() + rule.value.as_ref().map_or(0, String::len)).sum();
    if rules.len() > RULES_MAX || bytes > TOTAL_BYTES_MAX {
        return Err(InvalidField::new(
            field,
            "this list",
            format!("at most {RULES_MAX} rules and {TOTAL_BYTES_MAX} bytes"),
        ));
    }
    Ok(rules)
}

fn validate_rule(
    field: &str,
    HeaderRule { name, value }: &HeaderRule,
) -> Result<HeaderRuleRecord, InvalidField> {
    if name.len() > TEXT_BYTES_MAX || !is_token(name) {
        return Err(InvalidField::new(field, quoted(name), "a header name, such as X-Frame-Options"));
    }
    if RESERVED.iter().any(|reserved| is_same_header(name.as_bytes(), reserved)) {
        return Err(InvalidField::new(
            field,
            quoted(name),
            format!("any header except {}", RESERVED.join(", ")),
        ));
    }
    let value = value.as_deref().map(str::trim);
    let text = value.unwrap_or_default();
    if text.len() > VALUE_BYTES_MAX || text.contains(char::is_control) {
        return Err(InvalidField::new(
            field,
            quoted(text),
            format!("at most {VALUE_BYTES_MAX} bytes, without control characters"),
        ));
    }
    if field == "request_headers" {
        validate_placeholders(field, text, &["{client_ip}", "{host}"])?;
    } else {
        validate_placeholders(field, text, &[])?;
    }
    if name.eq_ignore_ascii_case("host")
        && text.replace("{host}", "a").parse::<http::uri::Authority>().is_err()
    {
        return Err(InvalidField::new(field, quoted(text), "a host name for Host, which cannot be removed"));
    }
    Ok(HeaderRuleRecord { name: name.clone(), value: value.map(str::to_owned) })
}

/// Rejects placeholders that would be sent literally. Braces around anything but a name, as in JSON, are text.
pub(super) fn validate_placeholders(field: &str, text: &str, known: &[&str]) -> Result<(), InvalidField> {
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    for part in text.split('{').skip(1) {
        let Some((name, _)) = part.split_once('}') else { continue };
        let is_name = name.starts_with(char::is_alphabetic) && name.bytes().all(is_name_byte);
        let placeholder = format!("{{{name}}}");
        if is_name && name.parse::<uuid::Uuid>().is_err() && !known.contains(&placeholder.as_str()) {
            let accepted = match known {
                [] => "a value without placeholders".to_owned(),
                _ => format!("only the placeholders {}", known.join(" and ")),
            };
            return Err(InvalidField::new(field, quoted(&placeholder), accepted));
        }
    }
    Ok(())
}

fn validate_prefix(text: &str) -> Result<String, InvalidField> {
    let is_path =
        text.starts_with('/') && text.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#".contains(&byte));
    match text.is_empty() || (is_path && text.len() <= TEXT_BYTES_MAX) {
        true => Ok(text.trim_end_matches('/').to_owned()),
        false => Err(InvalidField::new(
            "strip_path_prefix",
            quoted(text),
            "a percent-encoded path of at most 255 bytes, such as /api",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_expanded_placeholders_are_accepted() {
        for (field, value, is_accepted) in [
            ("request_headers", "{host}:{client_ip}", true),
            ("request_headers", "id={request_id}", false),
            ("request_headers", "{http.request.host}", false),
            ("response_headers", "https://{host}", false),
            ("response_headers", r#"{"report_to":"default","max_age":1}"#, true),
        ] {
            let rule = HeaderRule { name: "X-Test".to_owned(), value: Some(value.to_owned()) };
            assert_eq!(validate_rule(field, &rule).is_ok(), is_accepted, "{field}: {value}");
        }
    }
}
