//! Parses multipart form headers (RFC 7578 §4), including the variants of browsers and libraries. Pure.

use super::error::FormError;
use crate::s3::normalize::decoded;

/// Of a boundary (RFC 2046 §5.1.1).
const BOUNDARY_BYTES_MAX: usize = 70;
/// What browsers write for characters that would end a name, and nothing else ("multipart/form-data" in the HTML standard).
const ESCAPES: [(&str, &str); 3] = [("%22", "\""), ("%0D", "\r"), ("%0A", "\n")];

/// A part of a form.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) name: String,
    /// Without its folders; empty if there is none.
    pub(super) file_name: String,
}

/// What stands between the parts.
pub(super) fn boundary(content_type: &str) -> Result<String, FormError> {
    let boundary = parameters(content_type).into_iter().find(|(name, _)| name == "boundary");
    let boundary = boundary.map(|(_, boundary)| boundary).filter(|boundary| {
        (1..=BOUNDARY_BYTES_MAX).contains(&boundary.len()) && !boundary.ends_with([' ', '\t'])
    });
    boundary.ok_or(FormError::Boundary)
}

impl Part {
    pub(super) fn parse(head: &[u8]) -> Result<Self, FormError> {
        let head = std::str::from_utf8(head).map_err(|_bytes| FormError::Text)?;
        // Libraries for mail break long lines.
        let head = head.replace("\r\n ", " ").replace("\r\n\t", " ");
        let mut lines = head.split("\r\n").filter_map(|line| line.split_once(':'));
        let disposition = lines.find(|(name, _)| name.trim().eq_ignore_ascii_case("content-disposition"));
        let parameters = disposition.map(|(_, value)| parameters(value)).unwrap_or_default();
        let find = |wanted: &str| parameters.iter().find(|(name, _)| name == wanted).map(|(_, value)| value);
        let name = find("name").map(|name| unescaped(name)).ok_or(FormError::Head)?;
        let extended = find("filename*").and_then(|name| extended(name));
        let path = extended.or_else(|| find("filename").map(|name| unescaped(name))).unwrap_or_default();
        let file_name = path.rsplit(['/', '\\']).next().unwrap_or_default().to_owned();
        Ok(Self { name, file_name })
    }
}

fn unescaped(name: &str) -> String {
    ESCAPES.iter().fold(name.to_owned(), |name, (escape, character)| name.replace(*escape, character))
}

/// `utf-8'en'M%C3%BCller.txt` (RFC 8187 §3.2), which older libraries send.
fn extended(value: &str) -> Option<String> {
    let (charset, rest) = value.split_once('\'')?;
    let (_language, name) = rest.split_once('\'')?;
    decoded(name).ok().filter(|_| charset.eq_ignore_ascii_case("utf-8"))
}

/// The parameters of a header, such as `form-data; name="file"; filename="a;b.txt"`. Names are told in lower case.
fn parameters(header: &str) -> Vec<(String, String)> {
    let (mut found, mut rest) = (Vec::new(), header);
    while let Some((before, behind)) = rest.split_once('=') {
        let name = before.rsplit(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        let (value, behind) = value(behind.trim_start());
        found.push((name, value));
        rest = behind;
    }
    found
}

/// A value, and what stands behind it.
fn value(text: &str) -> (String, &str) {
    let Some(quoted) = text.strip_prefix('"') else {
        let (value, behind) = text.split_at(text.find(';').unwrap_or(text.len()));
        return (value.trim_end().to_owned(), behind);
    };
    // In front of anything but a quotation mark, a backslash is one: old browsers send whole paths of Windows.
    let mut marks = quoted.match_indices('"').map(|(at, _)| at);
    let end = marks.find(|at| !quoted[..*at].ends_with('\\')).unwrap_or(quoted.len());
    let (value, behind) = quoted.split_at(end);
    (value.replace("\\\"", "\""), behind.strip_prefix('"').unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_called_as_its_sender_calls_it() {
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
            let wanted = Part { name: name.to_owned(), file_name: file_name.to_owned() };
            assert_eq!(Part::parse(head.as_bytes()).unwrap(), wanted, "{parameters}");
        }
    }

    #[test]
    fn part_without_a_name_is_refused() {
        for head in ["", "Content-Disposition: form-data", "Content-Type: a/b; name=c"] {
            assert!(matches!(Part::parse(head.as_bytes()), Err(FormError::Head)), "{head}");
        }
        let in_latin1 = b"Content-Disposition: form-data; name=\"\xe4\"";
        assert!(matches!(Part::parse(in_latin1), Err(FormError::Text)));
    }

    #[test]
    fn boundary_may_stand_in_quotes_and_anywhere() {
        for (content_type, wanted) in [
            ("multipart/form-data; boundary=----WebKitFormBoundary7MA4", Some("----WebKitFormBoundary7MA4")),
            ("multipart/form-data; charset=UTF-8; boundary=\"a b;c\"", Some("a b;c")),
            ("multipart/form-data; Boundary=abc ; charset=UTF-8", Some("abc")),
            ("multipart/form-data", None),
            ("multipart/form-data; boundary=", None),
            ("multipart/form-data; boundary=\"a \"", None),
            (&format!("multipart/form-data; boundary={}", "b".repeat(71)), None),
        ] {
            assert_eq!(boundary(content_type).ok().as_deref(), wanted, "{content_type}");
        }
    }
}
