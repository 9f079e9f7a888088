//! Who gets what signatures are checked with, and for how long it counts.

use lightningstor_sigv4::{Endpoint, Request as Sent, Signer, SigningKey, authenticate_whole};
use time::OffsetDateTime;

use super::*;

impl Node {
    /// What signatures by an access key are checked with today.
    async fn signing_key(
        &self,
        token: &photon_runtime::Token,
        (id, service): (&str, &str),
    ) -> Result<GetSigningKeyResponse, Status> {
        let (year, month, day) = OffsetDateTime::now_utc().to_calendar_date();
        let wanted = GetSigningKeyRequest {
            id: id.to_owned(),
            date: format!("{year:04}{:02}{day:02}", u8::from(month)),
            region: "us-east-1".to_owned(),
            service: service.to_owned(),
        };
        Ok(self.keys().get_signing_key(by(token, wanted)).await?.into_inner())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plasmavmc_alone_checks_signatures_and_none_of_s3() {
    let node = Node::start().await;
    let [(viewer, _), (editor, _), _] = &*MEMBERS;
    let (machines, _) = &*MACHINES;
    let made = node.keys().create_access_key(by(editor, CreateAccessKeyRequest::default())).await.unwrap();
    let made = made.into_inner();
    let id = made.key.unwrap().id;
    for token in [viewer, editor, &node.admin] {
        let refused = node.signing_key(token, (&id, "ec2")).await.unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    }
    let refused = node.signing_key(machines, (&id, "s3")).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);

    let known = node.signing_key(machines, (&id, "ec2")).await.unwrap();
    assert_eq!((known.project.as_str(), known.is_read_only), ("default", false));
    let (now, call) = (OffsetDateTime::now_utc(), b"Action=DescribeInstances");
    let endpoint = Endpoint { region: "us-east-1".to_owned(), service: "ec2".to_owned() };
    let signer = Signer {
        access_key: &id,
        secret_key: &made.secret_key,
        session_token: None,
        endpoint: &endpoint,
        now,
    };
    let sent = Sent { method: "POST", path: "/", query: "", headers: &[("host", b"ec2.example")] };
    let hash = lightningstor_sigv4::Digest::of(call).to_string();
    let signed = signer.sign_headers(&sent, &hash).unwrap();
    let signed = signed.iter().map(|(name, value)| (*name, value.as_bytes()));
    let headers: Vec<_> = sent.headers.iter().copied().chain(signed).collect();
    let sent = Sent { headers: &headers, ..sent };
    let claim = authenticate_whole(&sent, call, &endpoint, now).unwrap().unwrap();
    let signing_key = SigningKey::from_bytes(known.signing_key[..].try_into().unwrap());
    claim.verify(&signing_key).unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_key_signs_nothing_more() {
    let node = Node::start().await;
    let [_, (editor, _), _] = &*MEMBERS;
    let (machines, _) = &*MACHINES;
    let reader = node.create_reader(editor).await.unwrap();
    assert!(node.signing_key(machines, (&reader.id, "ec2")).await.unwrap().is_read_only);
    let delete = DeleteAccessKeyRequest { id: reader.id.clone() };
    node.keys().delete_access_key(by(editor, delete)).await.unwrap();
    let refused = async {
        loop {
            // The copy of this process is behind for a moment.
            if let Err(refused) = node.signing_key(machines, (&reader.id, "ec2")).await {
                return refused.code();
            }
        }
    };
    assert_eq!(timeout(TIMEOUT, refused).await.unwrap(), Code::NotFound);
    node.stop().await;
}
