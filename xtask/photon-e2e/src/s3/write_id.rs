//! Self-verifying test objects. Both the user metadata and the body carry a write ID, so a reader can check
//! that they are complete and come from the same write.

use anyhow::{Context as _, Result, ensure};

use super::HttpResponse;

/// The user metadata header that holds the write ID.
pub(crate) const WRITE_ID_HEADER: &str = "x-amz-meta-written";
/// Enough repetitions to exceed the 8 KiB inline limit, so that the body is stored on disk.
const REPETITIONS: usize = 4_000;

/// The body for a write ID. One in five is too large to be stored inline.
pub(crate) fn data(write_id: &str) -> Vec<u8> {
    let repetitions = if write_id.ends_with(['0', '5']) { REPETITIONS } else { 1 };
    format!("{write_id};").repeat(repetitions).into_bytes()
}

/// Returns an object's write ID after checking that its body matches.
pub(crate) fn verified_write_id(object: &HttpResponse) -> Result<String> {
    let write_id = object.header(WRITE_ID_HEADER).context("the object has lost its user metadata")?;
    let bytes = object.data.len();
    ensure!(
        object.data == data(write_id),
        "the object of {write_id} has {bytes} bytes that do not match its write ID"
    );
    Ok(write_id.to_owned())
}

/// Parses a list response into keys and ETags. Fails if the list is truncated.
pub(crate) fn parse_listing(list: &HttpResponse) -> Result<Vec<(String, String)>> {
    let text = std::str::from_utf8(&list.data)?;
    ensure!(text.contains("<IsTruncated>false</IsTruncated>"), "incomplete list: {text}");
    let objects = text.split("<Contents>").skip(1);
    let key_and_etag =
        |object| Some((element(object, "Key")?, element(object, "ETag")?.replace("&quot;", "\"")));
    objects.map(|object| key_and_etag(object).context("an object of a list has no name")).collect()
}

/// The text of the first XML element with this name.
pub(super) fn element(text: &str, name: &str) -> Option<String> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    Some(rest.split_once("</")?.0.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(write_id: &str, data: Vec<u8>) -> HttpResponse {
        HttpResponse { status: 200, head: format!("HTTP/1.1 200 OK\r\n{WRITE_ID_HEADER}: {write_id}"), data }
    }

    #[test]
    fn body_must_match_write_id() {
        assert!(data("3-7").len() < 8 << 10 && data("3-5").len() > 8 << 10);
        assert_eq!(verified_write_id(&response("3-17", data("3-17"))).unwrap(), "3-17");
        verified_write_id(&response("3-17", data("3-18"))).unwrap_err();
        verified_write_id(&response("3-15", data("3-15")[1..].to_vec())).unwrap_err();
    }

    #[test]
    fn keys_are_read_from_a_list() {
        let list = "<ListBucketResult><IsTruncated>false</IsTruncated><Contents><ETag>&quot;a1&quot;</ETag>\
                    <Key>pair/1</Key></Contents><Contents><ETag>\"a2\"</ETag><Key>pair/2</Key></Contents>\
                    </ListBucketResult>";
        let entries = parse_listing(&response("", list.into())).unwrap();
        let entries: Vec<_> = entries.iter().map(|(key, etag)| (key.as_str(), etag.as_str())).collect();
        assert_eq!(entries, [("pair/1", "\"a1\""), ("pair/2", "\"a2\"")]);
        parse_listing(&response("", list.replace("false", "true").into())).unwrap_err();
    }
}
