//! Tests of entries, the spool and the field scanner.

use std::{fs, time::Duration};

use proptest::prelude::*;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::DescriptorPool;
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto, MethodDescriptorProto,
    ServiceDescriptorProto,
    field_descriptor_proto::{Label, Type},
};
use tonic::Code;

use super::{fields::Scanner, policy::Policy, *};
use crate::{MemberRole, Token};

fn open(dir: &Path, health: &Health) -> AuditLog {
    let log = AuditLog::new("test", health.clone());
    log.open(dir);
    log
}

fn begin(log: &AuditLog, project: &str) -> Call {
    let call = log.begin("grpc", "DeleteThing", Some([192, 0, 2, 1].into()));
    let name = "ada".to_owned();
    call.set_caller(&Principal::Member { name, project: project.to_owned(), role: MemberRole::Editor }, None);
    call
}

fn read(dir: &Path) -> Vec<Entry> {
    let files = fs::read_dir(dir.join(SPOOL_DIR)).into_iter().flatten();
    let mut files: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    files.sort();
    let text: String = files.iter().map(|file| fs::read_to_string(file).unwrap()).collect();
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    lines.map(|line| serde_json::from_str(line).unwrap()).collect()
}

async fn wait_for(condition: impl Fn() -> bool) {
    let poll = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), poll).await.unwrap();
}

#[tokio::test]
async fn dropped_call_has_unknown_outcome() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path(), &Health::default());
    let call = begin(&log, "shop");
    call.add_resource("name", "a b=\"c");
    call.set_project("other");
    call.announce();
    drop(call);
    wait_for(|| read(dir.path()).len() == 2).await;

    let [announced, last] = read(dir.path()).try_into().unwrap();
    assert_eq!(last, Entry { code: "canceled".to_owned(), ..announced });
    assert_eq!((last.outcome, &*last.project), (Outcome::Unknown, "shop"));
    assert_eq!(last.resource, r#"name="a b=\"c""#);
}

#[tokio::test]
async fn flood_of_refusals_is_counted_and_spares_others() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path(), &Health::default());
    for _ in 0..3_000 {
        drop(begin(&log, "noisy").finish(Code::NotFound));
    }
    begin(&log, "noisy").finish(Code::Ok).await;
    begin(&log, "quiet").finish(Code::PermissionDenied).await;
    let refusals =
        |entry: &Entry| entry.resource.strip_prefix("count=").map_or(1, |count| count.parse().unwrap());
    wait_for(|| read(dir.path()).iter().map(refusals).sum::<u32>() == 3_002).await;

    let entries = read(dir.path());
    assert!(entries.len() < 2_000);
    assert!(entries.iter().any(|entry| entry.outcome == Outcome::Ok));
    assert!(entries.iter().any(|entry| entry.project == "quiet" && entry.outcome == Outcome::Denied));
}

#[tokio::test]
async fn failing_disk_warns_and_keeps_entries() {
    let dir = tempfile::tempdir().unwrap();
    let health = Health::default();
    let log = open(dir.path(), &health);
    let reason = || health.readiness().conditions.get("audit").and_then(|state| state.reason.clone());
    fs::write(dir.path().join(SPOOL_DIR), "not a directory").unwrap();

    begin(&log, "shop").finish(Code::Ok).await;
    wait_for(|| reason().is_some()).await;
    assert!(health.readiness().is_ready());

    fs::remove_file(dir.path().join(SPOOL_DIR)).unwrap();
    wait_for(|| reason().is_none()).await;
    assert_eq!(read(dir.path()).len(), 1);
}

#[tokio::test]
async fn oldest_segments_are_deleted() {
    let dir = tempfile::tempdir().unwrap();
    for _ in 0..spool::SEGMENTS_MAX + 3 {
        begin(&open(dir.path(), &Health::default()), "shop").finish(Code::Ok).await;
    }
    let files = fs::read_dir(dir.path().join(SPOOL_DIR)).unwrap();
    let numbers = files.map(|file| segment_number(file.unwrap().file_name().to_str().unwrap()).unwrap());
    assert_eq!(numbers.min(), Some(4));
}

#[test]
fn secrets_given_as_names_are_redacted() {
    let token = Token::generate();
    let kept =
        "path=/v2/lbaas/pools/0190a3c2-7b1e-7c3d-8e4f-5a6b7c8d9e0f id=0123456789abcdef0123456789abcdef";
    let resource = format!("name={} id=wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY {kept}", token.expose());
    let mut entry = Entry { resource, user: "a\u{1b}[2J\tb\u{202e}".to_owned(), ..Entry::default() };
    entry.sanitize();
    assert!(!entry.resource.contains(&token.expose()[8..16]), "{}", entry.resource);
    assert!(entry.resource.ends_with(&format!(" id=wJal… {kept}")), "{}", entry.resource);
    assert_eq!(entry.user, "a\u{fffd}[2J\u{fffd}b\u{fffd}");
}

#[test]
fn new_rpcs_are_audited_unless_named_as_reads() {
    let is_audited = |method| Policy::for_rpc("photon.new.v1.Things", method) == Policy::Always;
    assert!(["Frobnicate", "Status", "Listen", "ReadyThing"].into_iter().all(is_audited));
    assert!(!["Get", "ListThings"].into_iter().any(is_audited));
    assert_eq!(Policy::for_rpc("etcdserverpb.KV", "Put"), Policy::Never);
}

/// Describes the RPC `Change` of `{ instance = 1; secret_key = 2; spec = 3 { name = 1; novel = 2 };
/// repeated Spec rules = 4; repeated uint32 ports = 5 }`.
fn descriptors() -> DescriptorPool {
    let field = |name: &str, number, kind: Type| FieldDescriptorProto {
        name: Some(name.to_owned()),
        number: Some(number),
        label: Some(if number > 3 { Label::Repeated } else { Label::Optional }.into()),
        r#type: Some(kind.into()),
        type_name: (kind == Type::Message).then(|| ".Spec".to_owned()),
        ..Default::default()
    };
    let message =
        |name: &str, field| DescriptorProto { name: Some(name.to_owned()), field, ..Default::default() };
    let request = vec![
        field("instance", 1, Type::String),
        field("secret_key", 2, Type::String),
        field("spec", 3, Type::Message),
        field("rules", 4, Type::Message),
        field("ports", 5, Type::Uint32),
    ];
    let spec = vec![field("name", 1, Type::String), field("novel", 2, Type::String)];
    let method = vec![MethodDescriptorProto {
        name: Some("Change".to_owned()),
        input_type: Some(".Request".to_owned()),
        output_type: Some(".Spec".to_owned()),
        ..Default::default()
    }];
    let file = FileDescriptorProto {
        name: Some("test.proto".to_owned()),
        message_type: vec![message("Request", request), message("Spec", spec)],
        service: vec![ServiceDescriptorProto { name: Some("Things".to_owned()), method, options: None }],
        ..Default::default()
    };
    let mut pool = DescriptorPool::new();
    pool.add_file_descriptor_proto(file).unwrap();
    pool
}

fn scanner() -> Scanner {
    Scanner::for_request(descriptors().get_message_by_name("Request").unwrap())
}

fn pairs(scanner: &Scanner) -> String {
    let pairs: Vec<_> = scanner.values().iter().map(|(label, value)| format!("{label}={value}")).collect();
    pairs.join(" ")
}

#[test]
fn unlisted_text_field_is_reported() {
    let fields = unclassified_fields(&descriptors().encode_to_vec()).unwrap();
    assert_eq!(Vec::from_iter(fields), ["Spec.novel"]);
}

#[test]
fn lists_are_recorded_and_urls_are_not() {
    let rule = |name: &[u8]| delimited(4, &delimited(1, name));
    let fields = [rule(b"a"), rule(b"https://ada:hunter2@example.org"), delimited(5, &[22, 0xbb, 3])];
    let mut scanner = scanner();

    assert!(scanner.push(&framed(&fields.concat())));

    assert_eq!(pairs(&scanner), "rules.name=a rules.name=(secret) ports=22,443");
}

#[test]
fn long_list_is_counted_and_displaces_no_other_field() {
    let rules = delimited(4, &delimited(1, b"abc")).repeat(1_000);
    let mut scanner = scanner();

    assert!(scanner.push(&framed(&[rules, delimited(1, b"web")].concat())));

    assert_eq!(pairs(&scanner), format!("instance=web {}omitted=901", "rules.name=abc ".repeat(99)));
}

fn delimited(number: u32, bytes: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    encode_key(number, WireType::LengthDelimited, &mut encoded);
    encode_varint(bytes.len() as u64, &mut encoded);
    [&encoded, bytes].concat()
}

fn framed(message: &[u8]) -> Vec<u8> {
    [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), message].concat()
}

proptest! {
    #[test]
    fn scanner_reads_last_public_values(
        instance in "[^:]{0,40}",
        name in "[^:]{0,40}",
        padding in prop::collection::vec(any::<u8>(), 0..2_000),
        chunk_bytes in 1..300_usize,
    ) {
        let spec = [delimited(2, b"secret"), delimited(1, name.as_bytes())].concat();
        // Field 9 is a group, whose contents a decoder skips.
        let group = [vec![9 << 3 | 3], delimited(1, b"decoy"), vec![9 << 3 | 4]].concat();
        let fields =
            [delimited(1, b"decoy"), delimited(2, &padding), delimited(3, &spec), delimited(1, instance.as_bytes()), group];
        let stream = [framed(&fields.concat()), framed(&delimited(1, b"second"))].concat();
        let mut scanner = scanner();
        prop_assert!(stream.chunks(chunk_bytes).any(|chunk| scanner.push(chunk)));
        prop_assert_eq!(pairs(&scanner), format!("secret_key=(secret) novel=(secret) name={name} instance={instance}"));
    }

    #[test]
    fn scanner_ends_with_any_message(message in prop::collection::vec(prop_oneof![0..32_u8, any::<u8>()], 0..64)) {
        prop_assert!(scanner().push(&framed(&message)));
    }
}
