//! Trailers of a chunked payload: checksums and their signature.

use super::{BodyError, Chain};
use crate::{Algorithm, Checksum, Digest};

const SIGNATURE: &str = "x-amz-trailer-signature";

/// Parses `name:value` lines. They must be the declared trailers, and must be signed if the chunks are.
///
/// Bare `\n` line endings and empty lines are accepted, because clients interpret the `\n\r\n` in AWS's
/// documentation in different ways.
pub(super) fn read(
    text: &[u8],
    declared: &[Algorithm],
    chain: Option<&mut Chain>,
) -> Result<Vec<Checksum>, BodyError> {
    let text = std::str::from_utf8(text).ok().ok_or(BodyError::Trailers)?;
    let mut lines = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (name, value) = line.split_once(':').ok_or(BodyError::Trailers)?;
        lines.push((name.trim().to_ascii_lowercase(), value.trim()));
    }
    if let Some(chain) = chain.filter(|_| !declared.is_empty()) {
        let (_, signature) = lines.pop_if(|(name, _)| name == SIGNATURE).ok_or(BodyError::Trailers)?;
        let signature = Digest::parse(signature).ok_or(BodyError::Trailers)?;
        lines.sort_unstable();
        let signed: String = lines.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        chain.verify_trailers(&signed, signature)?;
    }
    let algorithms: Option<Vec<_>> = lines.iter().map(|(name, _)| Algorithm::of_header(name)).collect();
    let algorithms = algorithms.filter(|found| found.len() == declared.len()).ok_or(BodyError::Trailers)?;
    if !declared.iter().all(|algorithm| algorithms.contains(algorithm)) {
        return Err(BodyError::Trailers);
    }
    let values = algorithms.into_iter().zip(&lines).map(|(algorithm, (_, value))| {
        algorithm.parse(value).ok_or_else(|| BodyError::Checksum { name: algorithm.header() })
    });
    values.collect()
}
