//! Tests which callers can get signing keys, and that deleting an access key revokes them.

use lightningstor_sigv4::{Endpoint, Request as SigV4Request, Signer, SigningKey, authenticate_whole};
use time::OffsetDateTime;
use tokio::time::timeout;

use super::*;

impl Node {
    /// Requests today's signing key for an access key.
    async fn signing_key(
        &self,
        token: &photon_runtime::Token,
        (id, service): (&str, &str),
    ) -> Result<GetSigningKeyResponse, Status> {
        let (year, month, day) = OffsetDateTime::now_utc().to_calendar_date();
        let request = GetSigningKeyRequest {
            id: id.to_owned(),
            date: format!("{year:04}{:02}{day:02}", u8::from(month)),
            region: "us-east-1".to_owned(),
            service: service.to_owned(),
        };
        Ok(self.keys().get_signing_key(with_token(token, request)).await?.into_inner())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn signing_keys_are_only_for_plasmavmc_and_ec2() {
    let node = Node::start().await;
    let [(viewer, _), (editor, _), _] = &*MEMBERS;
    let (plasmavmc, _) = &*PLASMAVMC;
    let credentials =
        node.keys().create_access_key(with_token(editor, CreateAccessKeyRequest::default())).await.unwrap();
    let credentials = credentials.into_inner();
    let id = credentials.key.unwrap().id;
    for token in [viewer, editor, &node.admin] {
        let status = node.signing_key(token, (&id, "ec2")).await.unwrap_err();
        assert_eq!(status.code(), Code::PermissionDenied, "{status}");
    }
    let status = node.signing_key(plasmavmc, (&id, "s3")).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);

    let response = node.signing_key(plasmavmc, (&id, "ec2")).await.unwrap();
    assert_eq!((response.project.as_str(), response.is_read_only), ("default", false));
    let now = OffsetDateTime::now_utc();
    let body = b"Action=DescribeInstances";
    let endpoint = Endpoint { region: "us-east-1".to_owned(), service: "ec2".to_owned() };
    let signer = Signer {
        access_key: &id,
        secret_key: &credentials.secret_key,
        session_token: None,
        endpoint: &endpoint,
        now,
    };
    let request = SigV4Request { method: "POST", path: "/", query: "", headers: &[("host", b"ec2.example")] };
    let hash = lightningstor_sigv4::Digest::of(body).to_string();
    let auth_headers = signer.sign_headers(&request, &hash).unwrap();
    let auth_headers = auth_headers.iter().map(|(name, value)| (*name, value.as_bytes()));
    let headers: Vec<_> = request.headers.iter().copied().chain(auth_headers).collect();
    let request = SigV4Request { headers: &headers, ..request };
    let claim = authenticate_whole(&request, body, &endpoint, now).unwrap().unwrap();
    let signing_key = SigningKey::from_bytes(response.signing_key[..].try_into().unwrap());
    claim.verify(&signing_key).unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_key_has_no_signing_key() {
    let node = Node::start().await;
    let [_, (editor, _), _] = &*MEMBERS;
    let (plasmavmc, _) = &*PLASMAVMC;
    let reader = node.create_reader(editor).await.unwrap();
    assert!(node.signing_key(plasmavmc, (&reader.id, "ec2")).await.unwrap().is_read_only);
    let delete = DeleteAccessKeyRequest { id: reader.id.clone() };
    node.keys().delete_access_key(with_token(editor, delete)).await.unwrap();
    let first_error = async {
        loop {
            // The process's cache lags briefly.
            if let Err(status) = node.signing_key(plasmavmc, (&reader.id, "ec2")).await {
                return status.code();
            }
        }
    };
    assert_eq!(timeout(TIMEOUT, first_error).await.unwrap(), Code::NotFound);
    node.stop().await;
}
