//! Parses the headers that decide whether a response is compressed, and how. There is no I/O.

const TEXT_TYPES: [&str; 9] = [
    "application/javascript",
    "application/json",
    "application/wasm",
    "application/x-javascript",
    "application/x-ndjson",
    "application/xml",
    "font/otf",
    "font/ttf",
    "image/x-icon",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Coding {
    Gzip,
    Zstd,
}

/// The elements of all list headers with this name.
pub(super) fn elements<'a>(
    headers: impl Iterator<Item = (&'a str, &'a [u8])>,
    name: &'static str,
) -> impl Iterator<Item = &'a str> {
    let values = headers.filter(move |(other, _)| other.eq_ignore_ascii_case(name));
    values
        .filter_map(|(_, value)| str::from_utf8(value).ok())
        .flat_map(|value| value.split(','))
        .map(str::trim)
}

/// Selects the coding with the highest weight, and zstd if they are equal.
pub(super) fn preferred_coding<'a>(offers: impl Iterator<Item = &'a str>) -> Option<Coding> {
    let mut zstd = None;
    let mut gzip = None;
    let mut any = None;
    for offer in offers {
        let (name, parameter) = offer.split_once(';').unwrap_or((offer, "q=1"));
        let weight = parameter.split_once('=').and_then(|(_, weight)| weight.trim().parse::<f32>().ok());
        match name.trim_end() {
            name if name.eq_ignore_ascii_case("zstd") => zstd = weight,
            name if name.eq_ignore_ascii_case("gzip") => gzip = weight,
            "*" => any = weight,
            _ => {}
        }
    }
    let zstd = zstd.unwrap_or_default();
    let gzip = gzip.or(any).unwrap_or_default();
    if zstd > 0.0 && zstd >= gzip { Some(Coding::Zstd) } else { (gzip > 0.0).then_some(Coding::Gzip) }
}

pub(super) fn is_text(content_type: &str) -> bool {
    let essence = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    // An event stream would hold its encoder for hours.
    (essence.starts_with("text/") && essence != "text/event-stream")
        || essence.ends_with("+json")
        || essence.ends_with("+xml")
        || TEXT_TYPES.contains(&essence.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coding_follows_the_weights() {
        for (offers, expected) in [
            ("gzip, deflate, br, zstd", Some(Coding::Zstd)),
            ("GZIP", Some(Coding::Gzip)),
            ("zstd;q=0.5, gzip", Some(Coding::Gzip)),
            ("zstd; q=0, gzip;q=0.0, *", None),
            ("*", Some(Coding::Gzip)),
            ("identity, br", None),
            ("", None),
        ] {
            assert_eq!(preferred_coding(offers.split(',').map(str::trim)), expected, "{offers}");
        }
    }
}
