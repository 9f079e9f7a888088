//! Random requests, signed by AWS's own signer. Each must be accepted in any equivalent encoding, and
//! rejected after any single change to its signed content.
//!
//! `LIGHTNINGSTOR_SIGV4_CASES` sets the number of cases, and `LIGHTNINGSTOR_SIGV4_SEED` the first seed. A
//! failing case prints its seed; a run with that seed starts with that case.

use std::time::Duration;

use lightningstor_sigv4::{Algorithm, Digest};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use crate::{
    aws::{Aws, signature},
    helpers::{TestRequest, check, may_24, receive},
};

const CASES: u64 = 3000;
const SEED: u64 = 0x5eed_0515;

/// The signature's location and the payload mode.
#[derive(Clone, Copy, Debug, PartialEq)]
enum SigningMode {
    Presigned,
    Unsigned,
    Hashed,
    Chunks,
    ChunksAndTrailer,
    UnsignedChunks,
}

const SIGNING_MODES: [SigningMode; 6] = [
    SigningMode::Presigned,
    SigningMode::Unsigned,
    SigningMode::Hashed,
    SigningMode::Chunks,
    SigningMode::ChunksAndTrailer,
    SigningMode::UnsignedChunks,
];

/// The ways of tampering with a signed request.
const CHANGES: [&str; 9] = [
    "method",
    "path",
    "bit of the path",
    "parameter",
    "value",
    "header",
    "new header",
    "no header",
    "payload",
];

/// A request in decoded form. Its encoding is randomized each time it is sent.
#[derive(Clone, Debug)]
struct LogicalRequest {
    method: String,
    path: Vec<u8>,
    parameters: Vec<(String, String)>,
    headers: Vec<(String, String)>,
    /// The payload. `body` holds it with its framing.
    data: Vec<u8>,
    body: Vec<u8>,
}

fn text(rng: &mut StdRng, length_max: usize) -> String {
    let length = rng.random_range(0..=length_max);
    let character = |rng: &mut StdRng| match rng.random_range(0..10) {
        0 => char::from(rng.random_range(0..128_u8)),
        1 => *[' ', '/', '+', '%', '=', '&', '~', '*'].choose(rng).unwrap(),
        2 => char::from_u32(rng.random_range(0x80..0xd7ff)).unwrap(),
        _ => char::from(rng.random_range(b'a'..=b'z')),
    };
    (0..length).map(|_| character(rng)).collect()
}

/// A header value, without control characters: line breaks are invalid, and clients disagree about tabs.
fn value(rng: &mut StdRng) -> String {
    text(rng, 12).chars().filter(|character| !character.is_control()).collect()
}

fn name(rng: &mut StdRng, prefix: &str) -> String {
    let letters: String = (0..6).map(|_| char::from(rng.random_range(b'a'..=b'z'))).collect();
    format!("{prefix}{letters}")
}

fn path(rng: &mut StdRng) -> Vec<u8> {
    let mut path = vec![b'/'];
    for _ in 0..rng.random_range(0..6) {
        match rng.random_range(0..6) {
            0 => path.push(rng.random()),
            1 => path.extend(["//", "/../", "/./", ".", "%2F", "+"].choose(rng).unwrap().bytes()),
            _ => path.extend(text(rng, 8).bytes()),
        }
    }
    path
}

/// Percent-encodes all reserved bytes except `literals`, and any other byte with the given probability.
fn encoded(rng: &mut StdRng, bytes: &[u8], literals: &[u8], probability: f64) -> String {
    let mut text = String::new();
    for byte in bytes {
        let plain = byte.is_ascii_alphanumeric() || b"-_.~".contains(byte) || literals.contains(byte);
        if plain && !rng.random_bool(probability) {
            text.push(char::from(*byte));
        } else if rng.random_bool(probability) {
            text.push_str(&format!("%{byte:02x}"));
        } else {
            text.push_str(&format!("%{byte:02X}"));
        }
    }
    text
}

impl LogicalRequest {
    fn random(rng: &mut StdRng) -> Self {
        let method = *["GET", "PUT", "POST", "DELETE", "HEAD"].choose(rng).unwrap();
        let mut parameters = Vec::new();
        for _ in 0..rng.random_range(0..4) {
            parameters.push((name(rng, "p") + &text(rng, 3), text(rng, 9)));
        }
        let mut headers = vec![("host".to_owned(), "s3.example:9000".to_owned())];
        for _ in 0..rng.random_range(0..4) {
            let prefix = *["x-amz-meta-", "x-amz-", "x-", "content-"].choose(rng).unwrap();
            headers.push((name(rng, prefix), value(rng)));
        }
        // Repeated header lines are joined. They are not allowed for `x-amz-*` headers.
        for _ in 0..rng.random_range(0..3) {
            headers.push(("cache-control".to_owned(), value(rng)));
        }
        let data: Vec<u8> = (0..rng.random_range(0..300)).map(|_| rng.random()).collect();
        Self { method: method.to_owned(), path: path(rng), parameters, headers, body: data.clone(), data }
    }

    /// With a probability of 0.0 the encoding is canonical, which AWS's signer signs unchanged.
    fn encode(&self, rng: &mut StdRng, probability: f64) -> TestRequest {
        let mut pairs = Vec::new();
        for (name, value) in &self.parameters {
            let name = encoded(rng, name.as_bytes(), b"", probability);
            pairs.push(format!("{name}={}", encoded(rng, value.as_bytes(), b"", probability)));
        }
        let path = encoded(rng, &self.path, b"/", probability);
        TestRequest {
            method: self.method.clone(),
            path,
            query: pairs.join("&"),
            headers: self.headers.clone(),
        }
    }

    /// An equivalent request with unnecessary escapes, reordered parameters and extra spaces.
    fn encode_noncanonical(&self, rng: &mut StdRng) -> TestRequest {
        let mut rotated = self.clone();
        let rotation = rng.random_range(0..=rotated.parameters.len());
        rotated.parameters.rotate_left(rotation);
        let mut request = rotated.encode(rng, 0.1);
        if rng.random_bool(0.5) {
            request.query = request.query.replace("%20", "+");
        }
        for (name, value) in &mut request.headers {
            if name != "authorization" {
                *value = format!("  {} ", value.replace(' ', "   "));
            }
            if rng.random_bool(0.5) {
                *name = name.to_uppercase();
            }
        }
        request
    }

    /// Signs the request with AWS's signer.
    fn sign(&mut self, rng: &mut StdRng, mode: SigningMode) {
        let aws = Aws::new(rng.random_bool(0.2).then(|| name(rng, "token")));
        if mode == SigningMode::Presigned {
            let lifetime = Duration::from_secs(rng.random_range(1..=604_800));
            let request = self.encode(rng, 0.0);
            self.parameters.extend(aws.sign_query(&request, lifetime));
            return;
        }
        let chunks =
            matches!(mode, SigningMode::Chunks | SigningMode::ChunksAndTrailer | SigningMode::UnsignedChunks);
        if chunks {
            self.headers.push(("x-amz-decoded-content-length".to_owned(), self.data.len().to_string()));
        }
        if chunks && mode != SigningMode::Chunks {
            self.headers.push(("x-amz-trailer".to_owned(), Algorithm::Sha256.header().to_owned()));
        }
        let hash = Digest::of(&self.data).to_string();
        let mut request = self.encode(rng, 0.0);
        let declared = match mode {
            SigningMode::Hashed => hash.as_str(),
            SigningMode::Chunks => "STREAMING-AWS4-HMAC-SHA256-PAYLOAD",
            SigningMode::ChunksAndTrailer => "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER",
            SigningMode::UnsignedChunks => "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
            SigningMode::Presigned | SigningMode::Unsigned => "UNSIGNED-PAYLOAD",
        };
        aws.sign_headers(&mut request, declared);
        if chunks {
            self.body = self.framed(rng, mode, &aws, signature(&request));
        }
        self.headers = request.headers;
    }

    fn framed(&self, rng: &mut StdRng, mode: SigningMode, aws: &Aws, seed: &str) -> Vec<u8> {
        let chunks: Vec<&[u8]> = self.data.chunks(rng.random_range(1..200)).collect();
        // Any value works, because the crate leaves the comparison to its caller.
        let trailer = (Algorithm::Sha256.header(), "47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=".to_owned());
        if mode != SigningMode::UnsignedChunks {
            let trailers = if mode == SigningMode::Chunks { vec![] } else { vec![trailer] };
            return aws.chunks(seed, &chunks, &trailers).concat();
        }
        let mut body = Vec::new();
        for data in chunks {
            body.extend([format!("{:x}\r\n", data.len()).as_bytes(), data, b"\r\n"].concat());
        }
        body.extend(format!("0\r\n{}:{}\r\n\r\n", trailer.0, trailer.1).bytes());
        body
    }

    /// Applies one of [`CHANGES`]. Returns false if it does not apply to this request.
    fn change(&mut self, rng: &mut StdRng, mode: SigningMode, change: &str) -> bool {
        match change {
            "method" => self.method = if self.method == "GET" { "PUT" } else { "GET" }.to_owned(),
            "path" => {
                let index = rng.random_range(0..=self.path.len());
                self.path.insert(index, *b"/.a".choose(rng).unwrap());
            }
            "bit of the path" => return flip(rng, &mut self.path),
            "parameter" => self.parameters.push((name(rng, "q"), text(rng, 3))),
            "value" => return lengthen(rng, &mut self.parameters),
            "header" => return lengthen(rng, &mut self.headers),
            "new header" => self.headers.push((name(rng, "x-amz-"), value(rng))),
            "no header" => {
                let index = rng.random_range(0..self.headers.len());
                // Without this header, the request would be a valid anonymous one.
                if self.headers[index].0 == "authorization" {
                    return false;
                }
                self.headers.remove(index);
            }
            _ => {
                let signed =
                    matches!(mode, SigningMode::Hashed | SigningMode::Chunks | SigningMode::ChunksAndTrailer);
                return signed && flip(rng, &mut self.body);
            }
        }
        true
    }
}

/// Changes one bit.
fn flip(rng: &mut StdRng, bytes: &mut [u8]) -> bool {
    let Some(last) = bytes.len().checked_sub(1) else { return false };
    bytes[rng.random_range(0..=last)] ^= 1 << rng.random_range(0..8);
    true
}

/// Makes one of the values longer.
fn lengthen(rng: &mut StdRng, pairs: &mut [(String, String)]) -> bool {
    let Some(last) = pairs.len().checked_sub(1) else { return false };
    pairs[rng.random_range(0..=last)].1.push('0');
    true
}

fn case(seed: u64) {
    let rng = &mut StdRng::seed_from_u64(seed);
    let mode = *SIGNING_MODES.choose(rng).unwrap();
    let mut original = LogicalRequest::random(rng);
    original.sign(rng, mode);
    let piece_bytes = rng.random_range(1..400);

    let request = original.encode_noncanonical(rng);
    let intact = receive(&request, may_24(), &original.body, piece_bytes);
    let is_accepted = intact.as_ref().is_ok_and(|(data, _)| *data == original.data);
    assert!(is_accepted, "seed {seed}, {mode:?}: {intact:?}\n{request:?}\n{original:?}");

    let mut tampered = original.clone();
    let mut change = *CHANGES.choose(rng).unwrap();
    while !tampered.change(rng, mode, change) {
        change = *CHANGES.choose(rng).unwrap();
    }
    let request = tampered.encode_noncanonical(rng);
    let tampered_result = receive(&request, may_24(), &tampered.body, piece_bytes);
    // Some bits of the framing are insignificant, such as the case of a chunk size's digits.
    let is_harmless = change == "payload" && tampered_result.as_ref().ok() == intact.as_ref().ok();
    assert!(
        tampered_result.is_err() || is_harmless,
        "seed {seed}, {mode:?}, {change}: {tampered_result:?}\n{request:?}\n{original:?}"
    );
}

#[test]
fn aws_signed_requests_verify_unless_tampered() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let cases = number("LIGHTNINGSTOR_SIGV4_CASES").unwrap_or(CASES);
    let seed = number("LIGHTNINGSTOR_SIGV4_SEED").unwrap_or(SEED);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for first in 0..threads {
            let seeds = (seed..seed + cases).skip(first).step_by(threads);
            scope.spawn(move || seeds.for_each(case));
        }
    });
}

/// AWS's signer reads tabs as spaces, and ours preserves them.
#[test]
fn header_with_tabs_is_accepted_from_both_kinds_of_signer() {
    let request = || TestRequest::parse("GET /a\nhost: s3.example\nx-amz-meta-a: b\t\tc");
    let mut of_aws = request();
    Aws::new(None).sign_headers(&mut of_aws, "UNSIGNED-PAYLOAD");
    let ours = request().signed("UNSIGNED-PAYLOAD");

    assert_ne!(of_aws.header("authorization"), ours.header("authorization"));
    assert!(check(&of_aws, may_24()).is_ok());
    assert!(check(&ours, may_24()).is_ok());
}
