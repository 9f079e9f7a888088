//! A message that is larger than is read, in the words that clients of an older protocol know.
//!
//! gRPC's code for it is RESOURCE_EXHAUSTED (its list of status codes), and servers in Go, such as etcd, have words for it
//! that their clients compare. tonic says OUT_OF_RANGE.

use http::Response;
use tonic::{Code, Status, body::Body};

/// What tonic's words begin with.
const TONICS: &str = "Error, decoded message length too large";

/// The answer as it is, or that the request was too large.
pub(super) fn told_in_go(response: Response<Body>) -> Response<Body> {
    let status = Status::from_header_map(response.headers());
    let refused = |status: &Status| status.code() == Code::OutOfRange && status.message().starts_with(TONICS);
    match status.filter(refused) {
        None => response,
        Some(status) => in_go(status.message()).into_http(),
    }
}

fn in_go(words: &str) -> Status {
    let numbers = words.split(|letter: char| !letter.is_ascii_digit()).filter(|digits| !digits.is_empty());
    let numbers: Vec<_> = numbers.collect();
    Status::resource_exhausted(format!("grpc: received message larger than max ({})", numbers.join(" vs. ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_oversized_message_is_told_in_other_words() {
        let words = format!("{TONICS}: found 9 bytes, the limit is: 8 bytes");
        let told = told_in_go(Status::out_of_range(words).into_http());
        let told = Status::from_header_map(told.headers()).unwrap();
        let expected = (Code::ResourceExhausted, "grpc: received message larger than max (9 vs. 8)");
        assert_eq!((told.code(), told.message()), expected);
        let other = told_in_go(Status::out_of_range("required revision has been compacted").into_http());
        assert_eq!(Status::from_header_map(other.headers()).unwrap().code(), Code::OutOfRange);
    }
}
