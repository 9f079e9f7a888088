//! Parses request deadlines: the `grpc-timeout` header (gRPC over HTTP/2, "Requests") or Connect's
//! (`Timeout-Milliseconds` in "Unary-Request").

use std::time::Duration;

use http::HeaderMap;
use tonic::Status;

const GRPC_HEADER: &str = "grpc-timeout";
const GRPC_DIGITS_MAX: usize = 8;
const CONNECT_HEADER: &str = "connect-timeout-ms";
const CONNECT_DIGITS_MAX: usize = 10;

/// Returns the caller's timeout, if it sent one. Fails with INVALID_ARGUMENT if the header is malformed.
pub(super) fn from_headers(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    if let Some(value) = headers.get(CONNECT_HEADER) {
        let timeout = parse_digits(value.as_bytes(), CONNECT_DIGITS_MAX).map(Duration::from_millis);
        let message = "connect-timeout-ms is not a number of up to 10 digits";
        return timeout.map(Some).ok_or_else(|| Status::invalid_argument(message));
    }
    let Some(value) = headers.get(GRPC_HEADER) else { return Ok(None) };
    match parse(value.as_bytes()) {
        Some(timeout) => Ok(Some(timeout)),
        None => {
            Err(Status::invalid_argument("grpc-timeout is not up to 8 digits and one of H, M, S, m, u, n"))
        }
    }
}

fn parse(value: &[u8]) -> Option<Duration> {
    let (unit, digits) = value.split_last()?;
    let number = parse_digits(digits, GRPC_DIGITS_MAX)?;
    Some(match unit {
        b'H' => Duration::from_secs(number * 3_600),
        b'M' => Duration::from_secs(number * 60),
        b'S' => Duration::from_secs(number),
        b'm' => Duration::from_millis(number),
        b'u' => Duration::from_micros(number),
        b'n' => Duration::from_nanos(number),
        _ => return None,
    })
}

fn parse_digits(digits: &[u8], digits_max: usize) -> Option<u64> {
    let is_number = (1..=digits_max).contains(&digits.len()) && digits.iter().all(u8::is_ascii_digit);
    is_number.then(|| digits.iter().fold(0, |number, digit| number * 10 + u64::from(digit - b'0')))
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, HeaderValue};
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_each_unit_and_rejects_malformed_timeouts() {
        for (text, expected) in [
            ("2H", Some(Duration::from_secs(7_200))),
            ("3M", Some(Duration::from_secs(180))),
            ("99999999S", Some(Duration::from_secs(99_999_999))),
            ("250m", Some(Duration::from_millis(250))),
            ("0u", Some(Duration::ZERO)),
            ("7n", Some(Duration::from_nanos(7))),
            ("999999999S", None),
            ("S", None),
            ("", None),
            ("1", None),
            ("-1S", None),
            ("1s", None),
        ] {
            assert_eq!(parse(text.as_bytes()), expected, "{text}");
        }
    }

    #[test]
    fn connect_timeout_is_in_milliseconds() {
        let parse_header = |text| {
            from_headers(&HeaderMap::from_iter([(
                HeaderName::from_static(CONNECT_HEADER),
                HeaderValue::from_static(text),
            )]))
        };
        assert_eq!(parse_header("250").unwrap(), Some(Duration::from_millis(250)));
        assert!(
            parse_header("12345678901").is_err() && parse_header("1s").is_err() && parse_header("").is_err()
        );
    }

    proptest! {
        #[test]
        fn arbitrary_header_is_bounded_or_rejected(value: Vec<u8>) {
            prop_assert!(parse(&value).is_none_or(|timeout| timeout <= Duration::from_secs(99_999_999 * 3_600)));
        }
    }
}
