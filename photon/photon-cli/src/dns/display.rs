//! Formats the output of `photon dns`: times, warnings and sorted record sets.

use std::io::{self, Write as _};

use flashdns_proto::v1;

use crate::{output::remark, question::with_project, selection::hint};

/// Prints the server's non-fatal warnings to stderr.
pub(super) fn print_notes(notes: &[String]) {
    notes.iter().for_each(|note| remark(&format!("note: {}", hint::qualify(note))));
}

/// Formats a timestamp in UTC, to the second: `2026-12-18 05:20:54`.
pub(crate) fn format_utc(unix_ms: i64) -> String {
    let seconds = unix_ms.div_euclid(1000);
    let days = seconds.div_euclid(86_400);
    let second = seconds.rem_euclid(86_400);
    // Years begin in March here, so that a leap day is the last of its year; 400 years have 146,097 days.
    let days_since_year_zero = days + 719_468;
    let era = days_since_year_zero.div_euclid(146_097);
    let day = days_since_year_zero.rem_euclid(146_097);
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day = day - (153 * month + 2) / 5 + 1;
    let (month, year_carry) = if month < 10 { (month + 3, 0) } else { (month - 9, 1) };
    let year = year + era * 400 + year_carry;
    let hour = second / 3600;
    let minute = second / 60 % 60;
    let second = second % 60;
    format!("{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}")
}

/// Sorts parent names before their children, and within a name SOA and NS before other types.
pub(super) fn sort_key(set: &v1::RecordSet) -> (Vec<String>, u8, String) {
    let rank = match set.r#type.as_str() {
        "SOA" => 0,
        "NS" => 1,
        _ => 2,
    };
    (reversed_labels(&set.name), rank, set.r#type.clone())
}

/// The labels of a name from the last to the first, in lower case.
fn reversed_labels(name: &str) -> Vec<String> {
    let mut labels = vec![String::new()];
    let mut escaped = false;
    for character in name.chars() {
        if character == '.' && !escaped {
            labels.push(String::new());
        } else if let Some(label) = labels.last_mut() {
            label.push(character.to_ascii_lowercase());
        }
        escaped = character == '\\' && !escaped;
    }
    labels.retain(|label| !label.is_empty());
    labels.reverse();
    labels
}

/// Prompts with a yes/no question. The default is no.
pub(super) fn prompt_yes_no(question: &str) -> io::Result<bool> {
    write!(io::stderr(), "{} [y/N] ", with_project(question))?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_utc_timestamps() {
        for (unix_ms, text) in [
            (0, "1970-01-01 00:00:00"),
            (951_782_399_999, "2000-02-28 23:59:59"),
            (951_782_400_000, "2000-02-29 00:00:00"),
            (951_868_800_000, "2000-03-01 00:00:00"),
            (1_797_562_238_281, "2026-12-18 02:50:38"),
            (4_107_542_400_000, "2100-03-01 00:00:00"),
            (-1, "1969-12-31 23:59:59"),
        ] {
            assert_eq!(format_utc(unix_ms), text);
        }
    }

    #[test]
    fn apex_records_sort_first() {
        let set = |name: &str, rtype: &str| v1::RecordSet {
            name: name.to_owned(),
            r#type: rtype.to_owned(),
            ..Default::default()
        };
        let mut sets = [
            set("www.example.org.", "A"),
            set("b.a.example.org.", "A"),
            set("example.org.", "MX"),
            set("a.example.org.", "TXT"),
            set("Example.org.", "NS"),
            set(r"a\.b.example.org.", "A"),
            set("example.org.", "SOA"),
        ];
        sets.sort_by_cached_key(sort_key);
        let order: Vec<String> = sets.iter().map(|set| format!("{} {}", set.name, set.r#type)).collect();
        assert_eq!(
            order,
            [
                "example.org. SOA",
                "Example.org. NS",
                "example.org. MX",
                "a.example.org. TXT",
                "b.a.example.org. A",
                r"a\.b.example.org. A",
                "www.example.org. A",
            ]
        );
    }
}
