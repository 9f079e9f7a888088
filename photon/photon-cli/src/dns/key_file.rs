//! TSIG key files in BIND's format, which `tsig-keygen` writes and `nsupdate -k` and `dig -k` read. Knot's
//! formats are read too.

use std::path::Path;

use anyhow::{Context as _, Result};
use flashdns_proto::v1::TsigKey;

use crate::failure::Misuse;

pub(super) fn format(key: &TsigKey) -> String {
    format!("key \"{}\" {{\n\talgorithm {};\n\tsecret \"{}\";\n}};", key.name, key.algorithm, key.secret)
}

/// Reads name, algorithm and secret. Errors do not quote the file.
pub(super) fn read(path: &Path) -> Result<TsigKey> {
    let text =
        photon_runtime::read_text(path).with_context(|| format!("could not read {}", path.display()))?;
    let expected = r#"expected one key: key "NAME" { algorithm hmac-sha256; secret "BASE64"; }; or the output of keymgr -t"#;
    Ok(parse(&text).ok_or_else(|| Misuse(format!("{}: {expected}", path.display())))?)
}

fn parse(text: &str) -> Option<TsigKey> {
    // Base64 can contain "//", so a comment has to begin a word. Knot does not quote its secrets.
    let words = text.lines().flat_map(|line| {
        let is_knot_secret = line.trim_start().starts_with("secret:");
        line.split_whitespace()
            .take_while(move |word| !word.starts_with('#') && (is_knot_secret || !word.starts_with("//")))
    });
    let tokens = words.flat_map(|word| word.split(['"', '{', '}', ';', ':']));
    let tokens: Vec<&str> = tokens.filter(|token| !token.is_empty()).collect();
    // BIND's configuration, Knot's configuration, and the single line of `kdig -k`.
    let (["key", name, "algorithm", algorithm, "secret", secret]
    | ["key", name, "secret", secret, "algorithm", algorithm]
    | ["key", "-", "id", name, "algorithm", algorithm, "secret", secret]
    | ["key", "-", "id", name, "secret", secret, "algorithm", algorithm]
    | [algorithm, name, secret]) = tokens[..]
    else {
        return None;
    };
    Some(TsigKey {
        name: name.into(),
        algorithm: algorithm.into(),
        secret: secret.into(),
        ..TsigKey::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_key_is_read_despite_comments_and_crlf() {
        let key = parse("# a\r\nkey k{secret \"//8=\"; // b\r\nalgorithm hmac-sha1;};\r\n").unwrap();
        assert_eq!([&key.name, &key.algorithm, &key.secret], ["k", "hmac-sha1", "//8="]);
        assert_eq!(parse(&format(&key).repeat(2)), None);
        let keymgr = "# hmac-sha1:k://8=\nkey:\n  - id: k\n    algorithm: hmac-sha1\n    secret: //8=\n";
        for text in [&format(&key), keymgr, "hmac-sha1:k://8=\n"] {
            assert_eq!(parse(text).as_ref(), Some(&key), "{text}");
        }
    }
}
