//! Formats the output of `photon dns`: times, warnings and sorted record sets.

use std::io::{self, IsTerminal as _, Write as _};

use flashdns_proto::v1;

use crate::output::remark;

/// Tells on stderr what is odd but was done all the same.
pub(super) fn notes(notes: &[String]) {
    notes.iter().for_each(|note| remark(&format!("note: {note}")));
}

/// Seconds and above of a time in UTC: `2026-12-18 05:20:54`.
pub(crate) fn utc(unix_ms: i64) -> String {
    let seconds = unix_ms.div_euclid(1000);
    let (days, second) = (seconds.div_euclid(86_400), seconds.rem_euclid(86_400));
    // Years begin in March here, so that a leap day is the last of its year; 400 years have 146,097 days.
    let since = days + 719_468;
    let (era, day) = (since.div_euclid(146_097), since.rem_euclid(146_097));
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day = day - (153 * month + 2) / 5 + 1;
    let (month, next) = if month < 10 { (month + 3, 0) } else { (month - 9, 1) };
    let year = year + era * 400 + next;
    let (hour, minute, second) = (second / 3600, second / 60 % 60, second % 60);
    format!("{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}")
}

/// Where a record set stands in a list: what is above comes first, and the zone's own SOA and NS records before all.
pub(super) fn place(set: &v1::RecordSet) -> (Vec<String>, u8, String) {
    let rank = match set.r#type.as_str() {
        "SOA" => 0,
        "NS" => 1,
        _ => 2,
    };
    (labels(&set.name), rank, set.r#type.clone())
}

/// The labels of a name from the last to the first, in lower case.
fn labels(name: &str) -> Vec<String> {
    let (mut labels, mut escaped) = (vec![String::new()], false);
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

/// Whether a person is there to be asked; a script goes on without a question.
pub(super) fn is_watched() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks a person.
///
/// # Errors
/// When the terminal is gone.
pub(super) fn confirmed(question: &str) -> io::Result<bool> {
    write!(io::stderr(), "{question} [y/N] ")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_as_people_read_them() {
        for (unix_ms, text) in [
            (0, "1970-01-01 00:00:00"),
            (951_782_399_999, "2000-02-28 23:59:59"),
            (951_782_400_000, "2000-02-29 00:00:00"),
            (951_868_800_000, "2000-03-01 00:00:00"),
            (1_797_562_238_281, "2026-12-18 02:50:38"),
            (4_107_542_400_000, "2100-03-01 00:00:00"),
            (-1, "1969-12-31 23:59:59"),
        ] {
            assert_eq!(utc(unix_ms), text);
        }
    }

    #[test]
    fn zone_itself_comes_first_in_a_list() {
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
        sets.sort_by_cached_key(place);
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
