//! Classifies a separately uploaded file: a certificate, a key, both, or revocation lists.

use super::{Files, Key, Pair, file::FileContents, pair::pem, trust::parse_crls};
use crate::spec::InvalidField;

const PAYLOAD: &str = "payload";
/// The size limit, needed because every node holds all records. It fits at least ten certificates.
const BYTES_MAX: usize = 64 << 10;

/// The content of one uploaded file, which may be combined with other parts later.
pub(crate) enum Part {
    /// A certificate together with its key.
    Complete(Pair),
    /// Certificates in PEM.
    Chain(String),
    Key(Key),
    /// Certificate revocation lists, in PEM.
    Crls(String),
}

impl Part {
    /// Parses a file. Fails if it is too large, has no certificate, key or CRL, or has a key that does not
    /// match its certificate.
    pub(crate) fn read(file: &[u8], now_unix_s: i64) -> Result<Self, InvalidField> {
        if let Some(crls) = parse_crls(PAYLOAD, file)? {
            return Ok(Self::Crls(crls));
        }
        if file.len() > BYTES_MAX {
            let found = format!("a file of {} bytes", file.len());
            return Err(InvalidField::new(PAYLOAD, found, format!("at most {BYTES_MAX} bytes")));
        }
        let mut contents = FileContents::default();
        contents.add(PAYLOAD, file)?;
        let FileContents { certificates, mut keys, unsupported } = contents;
        match (certificates.is_empty(), keys.pop()) {
            (false, Some(_)) => {
                let files = Files { certificate: Some(file), private_key: None };
                Pair::new(files, None, now_unix_s).map(Self::Complete)
            }
            (false, None) => Ok(Self::Chain(pem("CERTIFICATE", &certificates))),
            (true, Some(key)) => Ok(Self::Key(key)),
            (true, None) => {
                Err(unsupported
                    .map_or_else(unrecognized_content, |unsupported| unsupported.to_error(PAYLOAD)))
            }
        }
    }
}

fn unrecognized_content() -> InvalidField {
    let accepted =
        "a certificate, its private key, or both: PEM, DER, or PKCS#12 without a passphrase; or a CRL";
    InvalidField::new(PAYLOAD, "something else", accepted)
}
