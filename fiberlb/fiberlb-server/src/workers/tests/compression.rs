//! Tests of compressed responses.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};

use flate2::write::GzDecoder;

use super::fixture::{Member, Site};

const TEXT: &str = "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\n";

fn compressing_site(member: &Member) -> Site {
    Site::with(1, &[member], None, |listener| listener.handling.compresses = true)
}

fn request(coding: &str) -> String {
    format!("GET / HTTP/1.1\r\nHost: a\r\nAccept-Encoding: {coding}\r\n\r\n")
}

#[test]
fn each_part_of_a_stream_can_be_decoded_before_the_next_is_sent() {
    let member = Member::new();
    let site = compressing_site(&member);
    let mut client = site.client();
    client.send(request("gzip"));
    let mut upstream = member.accept();
    upstream.head();
    upstream.send(format!("{TEXT}ETag: \"1\"\r\nTransfer-Encoding: chunked\r\n\r\n"));
    let head = client.head();
    for header in ["Content-Encoding: gzip", "Vary: Accept-Encoding", "ETag: W/\"1\""] {
        assert!(head.contains(header), "{head}");
    }

    let mut body = BufReader::new(client.into_stream());
    let mut decoder = GzDecoder::new(Vec::new());
    let mut read_chunk = || {
        let mut line = String::new();
        body.read_line(&mut line).unwrap();
        let length = usize::from_str_radix(line.trim(), 16).unwrap();
        let mut chunk = vec![0; length + 2];
        body.read_exact(&mut chunk).unwrap();
        chunk.truncate(length);
        chunk
    };
    for part in ["one", "two"] {
        upstream.send(format!("3\r\n{part}\r\n"));
        while !decoder.get_ref().ends_with(part.as_bytes()) {
            decoder.write_all(&read_chunk()).unwrap();
            decoder.flush().unwrap();
        }
    }
    upstream.send("0\r\n\r\n");
    for chunk in std::iter::repeat_with(read_chunk).take_while(|chunk| !chunk.is_empty()) {
        decoder.write_all(&chunk).unwrap();
    }
    assert_eq!(decoder.finish().unwrap(), b"onetwo");
}

#[test]
fn encoded_partial_and_protected_bodies_are_unchanged() {
    let member = Member::new();
    let site = compressing_site(&member);
    let body = "a".repeat(1_000);
    for start in [
        format!("{TEXT}Content-Encoding: br\r\n"),
        format!("{TEXT}Cache-Control: public, no-transform\r\n"),
        "HTTP/1.1 206 Partial Content\r\nContent-Type: text/plain\r\n".to_owned(),
        "HTTP/1.1 200 OK\r\nContent-Type: image/png\r\n".to_owned(),
        "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n".to_owned(),
    ] {
        let mut client = site.client();
        client.send(request("zstd, gzip"));
        let mut upstream = member.accept();
        upstream.head();
        upstream.send(format!("{start}Connection: close\r\nContent-Length: 1000\r\n\r\n{body}"));

        let head = client.head();
        assert!(head.contains("Content-Length: 1000") && !head.contains("zstd"), "{head}");
        client.expect(&body);
    }
}
