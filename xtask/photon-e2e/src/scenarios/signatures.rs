//! Checks SigV4 verification against botocore, the signer behind boto3 and the AWS CLI.

use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use lightningstor_sigv4::{Caller, Endpoint, Request, SigningKey, authenticate};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde::Deserialize;
use time::OffsetDateTime;

use super::{
    Run,
    suites::{cached_dir, run_in_dir},
};

const BOTOCORE: &str = "botocore==1.45.6";
const SIGNER: &str = include_str!("signatures/signer.py");
const SECRET_KEY: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";

/// A request signed by botocore.
#[derive(Clone, Debug, Deserialize)]
struct SignedRequest {
    method: String,
    path: String,
    query: String,
    headers: Vec<(String, String)>,
    /// The body, in Base64.
    body: String,
}

/// Each request is accepted, and is rejected after a single change to a signed part.
pub(super) async fn requests_that_botocore_signs_are_accepted(run: Run) -> Result<()> {
    check(&run, 5_000)
}

pub(super) async fn hundred_thousand_requests_that_botocore_signs_are_accepted(run: Run) -> Result<()> {
    check(&run, 100_000)
}

fn check(run: &Run, count: u32) -> Result<()> {
    let dir = cached_dir(&BOTOCORE.replace("==", "-"), |dir| {
        run_in_dir(dir, Command::new("python3").args(["-m", "venv", "venv"]))?;
        run_in_dir(dir, Command::new(dir.join("venv/bin/pip")).args(["install", BOTOCORE])).map(drop)
    })?;
    let python = dir.join("venv/bin/python");
    let seed = run.seed.to_string();
    let count = count.to_string();
    let requests = run_in_dir(&run.dir, Command::new(python).args(["-c", SIGNER, &seed, &count]))?;
    ensure!(requests.lines().count().to_string() == count, "botocore has not signed {count} requests");
    let rng = &mut StdRng::seed_from_u64(run.seed);
    for line in requests.lines() {
        let request: SignedRequest = serde_json::from_str(line)?;
        request.verify().with_context(|| format!("refused {line}"))?;
        let (change, tampered) = request.tamper(rng);
        ensure!(tampered.verify().is_err(), "accepted although {change} changed: {line}");
    }
    Ok(())
}

impl SignedRequest {
    /// Verifies the signature and the body, as the server does.
    fn verify(&self) -> Result<()> {
        let headers: Vec<_> =
            self.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
        let Self { method, path, query, .. } = self;
        let request = Request { method, path, query, headers: &headers };
        let Caller::Signed(claim) =
            authenticate(&request, &Endpoint::s3("us-east-1"), OffsetDateTime::now_utc())?
        else {
            bail!("the request was treated as anonymous")
        };
        let mut body = claim.verify(&SigningKey::derive(SECRET_KEY, claim.scope()))?;
        let data = STANDARD.decode(&self.body)?;
        let mut rest = data.as_slice();
        while body.decode(&mut rest)?.is_some() {}
        body.finish()?;
        Ok(())
    }

    /// Changes one random signed part. Returns the part's name and the modified request.
    fn tamper(&self, rng: &mut StdRng) -> (&'static str, Self) {
        let mut request = self.clone();
        let is_signed =
            |(name, _): &&mut (String, String)| name == "host" || name.to_lowercase().starts_with("x-amz-");
        let change = match rng.random_range(0..5) {
            0 => {
                request.method = if self.method == "GET" { "PUT" } else { "GET" }.to_owned();
                "the method"
            }
            1 => {
                request.path.push('.');
                "the path"
            }
            2 => {
                request.query = format!("acl&{}", self.query);
                "the query"
            }
            3 => {
                request.headers.push(("x-amz-acl".to_owned(), "public-read".to_owned()));
                "the headers"
            }
            _ => {
                let signed_headers: Vec<_> = request.headers.iter_mut().filter(is_signed).collect();
                let index = rng.random_range(0..signed_headers.len());
                signed_headers.into_iter().nth(index).into_iter().for_each(|(_, value)| value.push('0'));
                "a header"
            }
        };
        (change, request)
    }
}
