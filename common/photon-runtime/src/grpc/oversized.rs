//! Translates tonic's error for an oversized message into grpc-go's.
//!
//! tonic returns OUT_OF_RANGE, but gRPC's list of status codes specifies RESOURCE_EXHAUSTED. Clients of Go
//! servers such as etcd also match on the error text.

use http::Response;
use tonic::{Code, Status, body::Body};

const TONIC_ERROR_PREFIX: &str = "Error, decoded message length too large";

/// Replaces tonic's error for an oversized message. Returns any other response unchanged.
pub(super) fn translate_oversized_error(response: Response<Body>) -> Response<Body> {
    let status = Status::from_header_map(response.headers());
    let is_oversized = |status: &Status| {
        status.code() == Code::OutOfRange && status.message().starts_with(TONIC_ERROR_PREFIX)
    };
    match status.filter(is_oversized) {
        None => response,
        Some(status) => grpc_go_status(status.message()).into_http(),
    }
}

fn grpc_go_status(message: &str) -> Status {
    let numbers = message.split(|letter: char| !letter.is_ascii_digit()).filter(|digits| !digits.is_empty());
    let numbers: Vec<_> = numbers.collect();
    Status::resource_exhausted(format!("grpc: received message larger than max ({})", numbers.join(" vs. ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn translates_only_oversized_message_errors() {
        let message = format!("{TONIC_ERROR_PREFIX}: found 9 bytes, the limit is: 8 bytes");
        let response = translate_oversized_error(Status::out_of_range(message).into_http());
        let status = Status::from_header_map(response.headers()).unwrap();
        let expected = (Code::ResourceExhausted, "grpc: received message larger than max (9 vs. 8)");
        assert_eq!((status.code(), status.message()), expected);
        let other = translate_oversized_error(
            Status::out_of_range("required revision has been compacted").into_http(),
        );
        assert_eq!(Status::from_header_map(other.headers()).unwrap().code(), Code::OutOfRange);
    }
}
