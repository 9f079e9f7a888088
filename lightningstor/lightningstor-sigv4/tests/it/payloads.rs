//! When the decoder releases payload data, and how much it buffers.

use lightningstor_sigv4::{Body, CHUNK_BYTES_MAX, Code, Digest};

use crate::{
    aws::{Aws, signature},
    helpers::{TestRequest, check, may_24, receive},
};

/// Builds an upload request and its signed chunks.
fn upload(data: &[&[u8]]) -> (TestRequest, Vec<Vec<u8>>) {
    let bytes: usize = data.iter().map(|data| data.len()).sum();
    let request = format!("PUT /photos/cat.jpg\nhost: s3.example\nx-amz-decoded-content-length: {bytes}");
    let request = TestRequest::parse(&request).signed("STREAMING-AWS4-HMAC-SHA256-PAYLOAD");
    let chunks = Aws::new(None).chunks(signature(&request), data, &[]);
    (request, chunks)
}

/// Feeds `input` to the decoder and returns all the data that it releases.
fn decode(body: &mut Body, mut input: &[u8]) -> Result<Vec<u8>, Code> {
    let mut data = Vec::new();
    while let Some(part) = body.decode(&mut input).map_err(|error| error.code())? {
        data.extend_from_slice(part);
    }
    Ok(data)
}

#[test]
fn signed_chunk_is_released_only_after_verification() {
    let (request, chunks) = upload(&[b"first", b"second"]);
    let mut body = check(&request, may_24()).unwrap();
    let (all_but_one, last) = chunks[0].split_at(chunks[0].len() - 3);
    assert_eq!(decode(&mut body, all_but_one), Ok(vec![]));
    assert_eq!(decode(&mut body, last), Ok(b"first".to_vec()));

    let tampered = [&chunks[1][..chunks[1].len() - 3], b"D\r\n"].concat();
    assert_eq!(decode(&mut body, &tampered), Err(Code::SignatureDoesNotMatch));
    assert_eq!(decode(&mut body, &chunks[1]), Err(Code::IncompleteBody), "decoding must stop after an error");
    assert!(body.finish().is_err());
}

#[test]
fn oversized_signed_chunk_is_rejected_at_its_header() {
    let largest = vec![7; CHUNK_BYTES_MAX];
    let (request, chunks) = upload(&[&largest]);
    let (data, _) = receive(&request, may_24(), &chunks.concat(), 10_000).unwrap();
    assert!(data == largest);

    let larger = vec![7; CHUNK_BYTES_MAX + 1];
    let (request, chunks) = upload(&[&larger]);
    let mut body = check(&request, may_24()).unwrap();
    assert_eq!(decode(&mut body, &chunks[0][..100]), Err(Code::InvalidChunkSizeError));
}

#[test]
fn unsigned_chunks_of_any_size_are_not_buffered() {
    let request = "PUT /photos/cat.jpg
                host: s3.example
                x-amz-decoded-content-length: 5000000000000
                x-amz-trailer: x-amz-checksum-crc32";
    let mut body =
        check(&TestRequest::parse(request).signed("STREAMING-UNSIGNED-PAYLOAD-TRAILER"), may_24()).unwrap();
    assert_eq!(decode(&mut body, b"48c27395000\r\nfirst"), Ok(b"first".to_vec()));
    assert_eq!(decode(&mut body, b" bytes"), Ok(b" bytes".to_vec()));
}

#[test]
fn anonymous_upload_supports_chunks_and_trailers() {
    let request = "PUT /public/cat.jpg
                host: s3.example
                x-amz-content-sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER
                x-amz-decoded-content-length: 9
                x-amz-trailer: x-amz-checksum-sha256,x-amz-checksum-crc32";
    let hash = "x-amz-checksum-sha256:FeKw08M4keuw8e9gnsQZQgwg4yDOlMZfvIwzEkSOsiU=";
    // Uses the line endings of MinIO's clients.
    let body =
        format!("4\r\n1234\r\n5\r\n56789\r\n0\r\nX-Amz-Checksum-Crc32: y/Q5Jg==\n\r\n{hash}\n\r\n\r\n");
    for piece_bytes in [1, 3, 1000] {
        let (data, received) =
            receive(&TestRequest::parse(request), may_24(), body.as_bytes(), piece_bytes).unwrap();
        assert_eq!(data, b"123456789");
        let checksums = format!("[x-amz-checksum-crc32:y/Q5Jg==, {hash}]");
        assert_eq!(format!("{:?}", received.checksums), checksums);
    }
}

#[test]
fn payload_hash_is_verified_at_finish() {
    let request =
        TestRequest::parse("PUT /photos/cat.jpg\nhost: s3.example").signed(&Digest::of(b"cat").to_string());
    let (data, received) = receive(&request, may_24(), b"cat", 1).unwrap();
    assert_eq!((data, received.sha256), (b"cat".to_vec(), Some(Digest::of(b"cat"))));
    for other in [&b""[..], b"ca", b"cats", b"dog"] {
        let rejection = receive(&request, may_24(), other, 1).unwrap_err();
        assert_eq!(rejection.code, Code::XAmzContentSha256Mismatch, "{rejection:?}");
    }
}
