//! Parses multipart form headers (RFC 7578 §4), including the variants of browsers and libraries. Pure.

use super::error::FormError;
use crate::s3::normalize::decode_path;

/// The maximum length of a boundary (RFC 2046 §5.1.1).
const BOUNDARY_BYTES_MAX: usize = 70;
/// The only escapes that browsers use in names, for characters that would end the name ("multipart/form-data"
/// in the HTML standard).
const ESCAPES: [(&str, &str); 3] = [("%22", "\""), ("%0D", "\r"), ("%0A", "\n")];

/// A part of a form.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) name: String,
    /// The file name without directories. Empty if the part has no file name.
    pub(super) file_name: String,
}

/// Extracts the multipart boundary from a `Content-Type`.
pub(super) fn boundary(content_type: &str) -> Result<String, FormError> {
    let boundary = parameters(content_type).into_iter().find(|(name, _)| name == "boundary");
    let boundary = boundary.map(|(_, boundary)| boundary).filter(|boundary| {
        (1..=BOUNDARY_BYTES_MAX).contains(&boundary.len()) && !boundary.ends_with([' ', '\t'])
    });
    boundary.ok_or(FormError::Boundary)
}

impl Part {
    pub(super) fn parse(head: &[u8]) -> Result<Self, FormError> {
        let head = std::str::from_utf8(head).map_err(|_bytes| FormError::NotUtf8)?;
        // Mail libraries fold long header lines.
        let head = head.replace("\r\n ", " ").replace("\r\n\t", " ");
        let mut lines = head.split("\r\n").filter_map(|line| line.split_once(':'));
        let disposition = lines.find(|(name, _)| name.trim().eq_ignore_ascii_case("content-disposition"));
        let parameters = disposition.map(|(_, value)| parameters(value)).unwrap_or_default();
        let find =
            |parameter: &str| parameters.iter().find(|(name, _)| name == parameter).map(|(_, value)| value);
        let name = find("name").map(|name| unescaped(name)).ok_or(FormError::PartHeaders)?;
        let extended = find("filename*").and_then(|name| decode_extended(name));
        let path = extended.or_else(|| find("filename").map(|name| unescaped(name))).unwrap_or_default();
        let file_name = path.rsplit(['/', '\\']).next().unwrap_or_default().to_owned();
        Ok(Self { name, file_name })
    }
}

fn unescaped(name: &str) -> String {
    ESCAPES.iter().fold(name.to_owned(), |name, (escape, character)| name.replace(*escape, character))
}

/// Decodes an extended value such as `utf-8'en'M%C3%BCller.txt` (RFC 8187 §3.2), which older libraries send.
fn decode_extended(value: &str) -> Option<String> {
    let (charset, rest) = value.split_once('\'')?;
    let (_language, name) = rest.split_once('\'')?;
    decode_path(name).ok().filter(|_| charset.eq_ignore_ascii_case("utf-8"))
}

/// Parses the parameters of a header such as `form-data; name="file"; filename="a;b.txt"`. Names are
/// lowercased.
fn parameters(header: &str) -> Vec<(String, String)> {
    let mut parsed = Vec::new();
    let mut rest = header;
    while let Some((before, after)) = rest.split_once('=') {
        let name = before.rsplit(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        let (value, after) = split_value(after.trim_start());
        parsed.push((name, value));
        rest = after;
    }
    parsed
}

/// Splits `text` into the leading parameter value and the remainder.
fn split_value(text: &str) -> (String, &str) {
    let Some(quoted) = text.strip_prefix('"') else {
        let (value, after) = text.split_at(text.find(';').unwrap_or(text.len()));
        return (value.trim_end().to_owned(), after);
    };
    // A backslash is literal unless it precedes a quote, because old browsers send full Windows paths.
    let mut quotes = quoted.match_indices('"').map(|(index, _)| index);
    let end = quotes.find(|index| !quoted[..*index].ends_with('\\')).unwrap_or(quoted.len());
    let (value, after) = quoted.split_at(end);
    (value.replace("\\\"", "\""), after.strip_prefix('"').unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_field_and_file_names() {
        for (parameters, name, file_name) in [
            ("name=\"file\"; filename=\"Müller.txt\"", "file", "Müller.txt"),
            ("name=file;filename=a.txt", "file", "a.txt"),
            ("filename=\"a;b=c.txt\" ; Name=\"File\"", "File", "a;b=c.txt"),
            ("name=\"file\"; filename=\"C:\\My Files\\a.txt\"", "file", "a.txt"),
            ("name=\"file\"; filename=\"a/b/../c\"", "file", "c"),
            ("name=\"file\"; filename=\"a%22b%41.txt\"", "file", "a\"b%41.txt"),
            ("name=\"file\"; filename=\"a\\\"b;.txt\"; x=y", "file", "a\"b;.txt"),
            ("name=\"file\"; filename*=utf-8''M%C3%BCller+1.txt", "file", "Müller+1.txt"),
            ("name=\"file\"; filename=\"a\"; filename*=UTF-8'de'%C3%A4", "file", "ä"),
            ("name=\"file\"; filename=\"a\"; filename*=latin1''%E4", "file", "a"),
            ("name=\"file\";\r\n filename=\"a.txt\"", "file", "a.txt"),
            ("name=\"file\"; filename=\"\"", "file", ""),
            ("name=\"x-amz-meta-größe\"", "x-amz-meta-größe", ""),
        ] {
            let head =
                format!("\r\nContent-Type: a/b; name=c\r\ncontent-disposition: form-data; {parameters}");
            let expected = Part { name: name.to_owned(), file_name: file_name.to_owned() };
            assert_eq!(Part::parse(head.as_bytes()).unwrap(), expected, "{parameters}");
        }
    }

    #[test]
    fn part_without_a_name_is_refused() {
        for head in ["", "Content-Disposition: form-data", "Content-Type: a/b; name=c"] {
            assert!(matches!(Part::parse(head.as_bytes()), Err(FormError::PartHeaders)), "{head}");
        }
        let in_latin1 = b"Content-Disposition: form-data; name=\"\xe4\"";
        assert!(matches!(Part::parse(in_latin1), Err(FormError::NotUtf8)));
    }

    #[test]
    fn boundary_parses_quoted_and_in_any_position() {
        for (content_type, expected) in [
            ("multipart/form-data; boundary=----WebKitFormBoundary7MA4", Some("----WebKitFormBoundary7MA4")),
            ("multipart/form-data; charset=UTF-8; boundary=\"a b;c\"", Some("a b;c")),
            ("multipart/form-data; Boundary=abc ; charset=UTF-8", Some("abc")),
            ("multipart/form-data", None),
            ("multipart/form-data; boundary=", None),
            ("multipart/form-data; boundary=\"a \"", None),
            (&format!("multipart/form-data; boundary={}", "b".repeat(71)), None),
        ] {
            assert_eq!(boundary(content_type).ok().as_deref(), expected, "{content_type}");
        }
    }
}
