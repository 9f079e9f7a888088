//! URL query strings.

/// The query parameters of a URL, in order. A name may be repeated.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Parses a query string without its leading `?`.
    pub fn new(query: &str) -> Self {
        let pairs = query.split('&').filter(|pair| !pair.is_empty());
        let pair = |pair: &str| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (percent_decode(name), percent_decode(value))
        };
        Self(pairs.map(pair).collect())
    }

    /// The first value of a parameter.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// Whether a parameter is `true`, ignoring case.
    pub fn is(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// All parameters, with their values.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// All values of a parameter.
    pub fn all<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Returns the values of a parameter that may be repeated or comma-separated.
    pub(super) fn split_values<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        self.all(name).flat_map(|values| values.split(',')).filter(|value| !value.is_empty())
    }

    /// Encodes all parameters except `names` as a query string, with `&` after each one.
    pub fn without(&self, names: &[&str]) -> String {
        let remaining = self.0.iter().filter(|(name, _)| !names.contains(&name.as_str()));
        remaining
            .map(|(name, value)| format!("{}={}&", percent_encode(name), percent_encode(value)))
            .collect()
    }
}

/// Decodes a query component. Invalid percent escapes are left unchanged.
fn percent_decode(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, tail @ ..] = rest {
        let digits = tail.get(..2).filter(|digits| digits.iter().all(u8::is_ascii_hexdigit));
        let code = digits.and_then(|code| std::str::from_utf8(code).ok());
        let code = code.and_then(|code| u8::from_str_radix(code, 16).ok()).filter(|_| *first == b'%');
        bytes.push(code.unwrap_or(if *first == b'+' { b' ' } else { *first }));
        rest = if code.is_some() { &tail[2..] } else { tail };
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn percent_encode(text: &str) -> String {
    let is_plain =
        |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~' | b':');
    let byte = |byte: u8| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    text.bytes().map(byte).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_decoded_and_reencoded() {
        let query = Query::new("name=c%20d&name=e+f&limit=2&router%3Aexternal=True&odd=%zz&alone");
        assert_eq!(query.all("name").collect::<Vec<_>>(), ["c d", "e f"]);
        assert!(query.is("router:external") && !query.is("alone"));
        assert_eq!((query.get("odd"), query.get("alone"), query.get("none")), (Some("%zz"), Some(""), None));
        assert_eq!(query.without(&["name", "odd", "alone"]), "limit=2&router:external=True&");
    }

    #[test]
    fn sign_is_not_part_of_an_escape() {
        assert_eq!(percent_decode("%+5"), "% 5");
    }
}
