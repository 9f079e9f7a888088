//! Parses and formats signature timestamps (`20130524T000000Z`) and the other dates in requests.

use time::{
    Date, Month, OffsetDateTime, Time, UtcOffset,
    format_description::well_known::{Rfc2822, Rfc3339},
};

/// Accepts only the form `20130524T000000Z`, and no other ISO 8601 variant.
pub(crate) fn parse(text: &str) -> Option<OffsetDateTime> {
    let is_well_formed = text.bytes().enumerate().all(|(index, byte)| match index {
        8 => byte == b'T',
        15 => byte == b'Z',
        _ => byte.is_ascii_digit(),
    });
    if !is_well_formed || text.len() != 16 {
        return None;
    }
    let number = |from: usize| text.get(from..from + 2)?.parse::<u8>().ok();
    let month = Month::try_from(number(4)?).ok()?;
    let date = Date::from_calendar_date(text.get(..4)?.parse().ok()?, month, number(6)?).ok()?;
    let time = Time::from_hms(number(9)?, number(11)?, number(13)?).ok()?;
    Some(OffsetDateTime::new_utc(date, time))
}

/// The inverse of [`parse`].
pub(crate) fn print(at: OffsetDateTime) -> String {
    let at = at.checked_to_offset(UtcOffset::UTC).unwrap_or(at);
    let (hour, minute, second) = at.to_hms();
    let mut text = print_date(at);
    text.push('T');
    text.extend(digits::<6>((u32::from(hour) * 100 + u32::from(minute)) * 100 + u32::from(second)));
    text.push('Z');
    text
}

/// Formats the date for a credential scope: `20130524`.
pub(crate) fn print_date(at: OffsetDateTime) -> String {
    let at = at.checked_to_offset(UtcOffset::UTC).unwrap_or(at);
    let (year, month, day) = at.to_calendar_date();
    let month = u32::from(u8::from(month));
    let mut text = String::with_capacity("20130524T000000Z".len());
    text.extend(digits::<8>((year.unsigned_abs() * 100 + month) * 100 + u32::from(day)));
    text
}

/// The last `N` decimal digits of a number. Each request formats several timestamps, and `format!` is slow.
fn digits<const N: usize>(mut number: u32) -> [char; N] {
    let mut digits = ['0'; N];
    for digit in digits.iter_mut().rev() {
        *digit = char::from_digit(number % 10, 10).unwrap_or('0');
        number /= 10;
    }
    digits
}

/// Parses a `Date` header: `Fri, 24 May 2013 00:00:00 GMT` (RFC 9110 §5.6.7), or the format of [`parse`].
pub(crate) fn parse_http(text: &str) -> Option<OffsetDateTime> {
    let http = || OffsetDateTime::parse(text, &Rfc2822).ok().filter(|_| text.ends_with(" GMT"));
    parse(text).or_else(http)
}

/// Parses a POST policy's expiration: `2015-12-30T12:00:00.000Z`. S3 rejects other offsets, and a space
/// instead of the `T`.
pub(crate) fn parse_expiration(text: &str) -> Option<OffsetDateTime> {
    let exact = text.ends_with('Z') && text.get(10..11) == Some("T");
    OffsetDateTime::parse(text, &Rfc3339).ok().filter(|_| exact)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_round_trips_and_rejects_other_formats() {
        let text = "20130524T235960Z";
        assert_eq!(parse(text), None, "no leap seconds");
        let at = parse("20240229T235959Z").unwrap();
        assert_eq!(print(at), "20240229T235959Z");
        assert_eq!(print(at.to_offset(UtcOffset::from_hms(9, 0, 0).unwrap())), "20240229T235959Z");
        assert_eq!(print_date(at), "20240229");
        assert_eq!(print(OffsetDateTime::UNIX_EPOCH), "19700101T000000Z");
        for other in [
            "",
            "20230229T000000Z",
            "20240229T000000",
            "20240229T000000z",
            "2024-02-29T00:00Z",
            "+0240229T000000Z",
        ] {
            assert_eq!(parse(other), None, "{other}");
        }
    }

    #[test]
    fn header_and_policy_dates_must_be_utc() {
        let at = parse("20130524T000000Z");
        assert_eq!(parse_http("Fri, 24 May 2013 00:00:00 GMT"), at);
        assert_eq!(parse_http("20130524T000000Z"), at);
        assert_eq!(parse_http("Fri, 24 May 2013 00:00:00 +0000"), None);
        assert_eq!(parse_expiration("2013-05-24T00:00:00.000Z"), at);
        assert_eq!(parse_expiration("2013-05-24T00:00:00Z"), at);
        for other in ["2013-05-24 00:00:00Z", "2013-05-24T00:00:00+00:00", "2013-05-24", "20130524T000000Z"] {
            assert_eq!(parse_expiration(other), None, "{other}");
        }
    }
}
