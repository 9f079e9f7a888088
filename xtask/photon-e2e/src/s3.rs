//! S3 over the wire: signed requests and whole answers, on connections that last as long as their user likes.
//!
//! Nothing is tried again, so whoever asks knows what came of each request.

mod connection;
mod written;

use std::{path::PathBuf, process::Command};

use anyhow::{Context as _, Result};
use lightningstor_sigv4::{Endpoint, Request, Signer};
use serde::Deserialize;
use time::OffsetDateTime;

pub(crate) use self::{
    connection::{Answer, Connection},
    written::{WRITTEN, data, listed, written},
};
use crate::{
    cloud::Cloud,
    scenarios::suites::{done, kept},
};

/// What is signed in place of the data's hash by those who do not know it yet.
pub(crate) const UNSIGNED: &str = "UNSIGNED-PAYLOAD";

/// An access key and where it is good, as `photon storage key create` prints them.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Key {
    /// `http://127.0.0.1:9000`
    pub(crate) endpoint: String,
    pub(crate) region: String,
    pub(crate) access_key: String,
    pub(crate) secret_key: String,
}

/// What is asked for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asked<'a> {
    pub(crate) method: &'a str,
    /// Encoded, as the query is.
    pub(crate) path: &'a str,
    pub(crate) query: &'a str,
    /// Names in lower case.
    pub(crate) headers: &'a [(&'a str, &'a str)],
    pub(crate) data: &'a [u8],
}

impl<'a> Asked<'a> {
    /// A request with nothing but a path.
    pub(crate) fn new(method: &'a str, path: &'a str) -> Self {
        Self { method, path, query: "", headers: &[], data: &[] }
    }
}

impl Key {
    /// A new one.
    ///
    /// # Errors
    /// When the cloud does not make it.
    pub(crate) fn create(cloud: &Cloud) -> Result<Self> {
        let created =
            cloud.photon(&["--output", "json", "storage", "key", "create", "--comment", "tests"])?;
        serde_json::from_str(&created).with_context(|| created.clone())
    }

    /// The same key at another process.
    pub(crate) fn at(&self, endpoint: String) -> Self {
        Self { endpoint, ..self.clone() }
    }

    /// Connects. Whoever cannot has asked for nothing yet.
    ///
    /// # Errors
    /// When nobody listens.
    pub(crate) async fn connect(&self) -> Result<Connection> {
        Connection::open(self.host()).await
    }

    /// Asks for one thing; the connection ends with the answer.
    ///
    /// # Errors
    /// When there is no whole answer. Then nobody knows what came of the request.
    pub(crate) async fn ask(&self, mut connection: Connection, asked: &Asked<'_>) -> Result<Answer> {
        connection.ask(self, asked).await
    }

    /// Everything of a request but its data, good for 15 minutes. `bytes` and `hash` are what it says of the data, whatever is
    /// sent then. All headers that are given are signed.
    ///
    /// # Errors
    /// When path or query are not encoded.
    pub(crate) fn sign(&self, asked: &Asked<'_>, bytes: usize, hash: &str) -> Result<String> {
        let Asked { method, path, query, headers, .. } = *asked;
        let (host, endpoint) = (self.host(), Endpoint::s3(&self.region));
        let signer = Signer {
            access_key: &self.access_key,
            secret_key: &self.secret_key,
            session_token: None,
            endpoint: &endpoint,
            now: OffsetDateTime::now_utc(),
        };
        let mut signed = vec![("host", host.as_bytes())];
        signed.extend(headers.iter().map(|(name, value)| (*name, value.as_bytes())));
        let added = signer.sign_headers(&Request { method, path, query, headers: &signed }, hash)?;
        let given = headers.iter().copied();
        let all = given.chain(added.iter().map(|(name, value)| (*name, value.as_str())));
        let all: String = all.map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let mark = if query.is_empty() { "" } else { "?" };
        Ok(format!(
            "{method} {path}{mark}{query} HTTP/1.1\r\nhost: {host}\r\ncontent-length: {bytes}\r\n{all}\r\n"
        ))
    }

    fn host(&self) -> &str {
        self.endpoint.trim_start_matches("http://")
    }
}

/// A folder whose `bin` has MinIO and SeaweedFS. They are fetched from conda-forge once.
pub(crate) fn other_stores() -> Result<PathBuf> {
    let create = "create --yes --quiet --prefix ./env --channel conda-forge minio-server=2025.01.20.14.49.07 seaweedfs=4.18";
    let fetched = kept("minio-2025.01.20-seaweedfs-4.18", |folder| {
        done(folder, Command::new("micromamba").args(create.split(' '))).map(drop)
    });
    Ok(fetched?.join("env"))
}

#[cfg(test)]
mod tests {
    use lightningstor_sigv4::{Caller, Digest, SigningKey, authenticate};

    use super::*;

    #[test]
    fn what_is_sent_is_what_was_signed() {
        let text = |text: &str| text.to_owned();
        let key = Key {
            endpoint: text("http://127.0.0.1:9000"),
            region: text("us-east-1"),
            access_key: text("AK"),
            secret_key: text("secret"),
        };
        let headers = [("if-none-match", "*"), (WRITTEN, "3-17")];
        let asked = Asked { query: "list-type=2", headers: &headers, ..Asked::new("PUT", "/b/k") };
        let head = key.sign(&asked, 1, &Digest::of(b"x").to_string()).unwrap();
        let mut lines = head.strip_suffix("\r\n\r\n").unwrap().split("\r\n");
        assert_eq!(lines.next(), Some("PUT /b/k?list-type=2 HTTP/1.1"));
        let headers: Vec<_> = lines.map(|line| line.split_once(": ").unwrap()).collect();
        let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_bytes())).collect();
        let request = Request { method: "PUT", path: "/b/k", query: "list-type=2", headers: &headers };
        let caller = authenticate(&request, &Endpoint::s3("us-east-1"), OffsetDateTime::now_utc()).unwrap();
        let Caller::Signed(claim) = caller else { panic!("taken for a request that nobody signed") };
        let mut body = claim.verify(&SigningKey::derive("secret", claim.scope())).unwrap();
        assert_eq!(body.decode(&mut &b"x"[..]).unwrap(), Some(&b"x"[..]));
        body.finish().unwrap();
    }
}
