//! The values that commands and project files share.
#![allow(dead_code, unreachable_pub, reason = "the target uses only some of the exports")]

#[path = "../../../../photon/photon-client/src/syntax/check.rs"]
mod check;
#[path = "../../../../photon/photon-client/src/syntax/duration.rs"]
mod duration;
#[path = "../../../../photon/photon-client/src/syntax/port.rs"]
mod port;
#[path = "../../../../photon/photon-client/src/syntax/target.rs"]
mod target;
#[path = "../../../../photon/photon-client/src/syntax/text_file.rs"]
mod text_file;

use self::target::Target;
use crate::group::text_seeds;

pub(super) fn check_duration(input: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(input) else { return false };
    let seconds = duration::seconds::<u64>(text).ok();
    let days = duration::days(text).ok();
    let bounded_days = duration::days_within(1..=30)(text).ok().map(u64::from);
    assert_eq!(bounded_days, days.filter(|days| (1..=30).contains(days)));
    if let Ok(seconds) = duration::seconds::<i64>(text) {
        assert_eq!(duration::seconds_or_off(text), Ok(seconds));
    }
    let Ok(ms) = duration::milliseconds(text) else { return false };
    assert_eq!(duration::milliseconds(&format!("{ms}ms")), Ok(ms));
    let is_bare = text.parse::<u64>().is_ok();
    for (count, unit_ms) in [(seconds, 1_000_u64), (days, 86_400_000)] {
        let expected = if is_bare { Some(ms) } else { ms.is_multiple_of(unit_ms).then_some(ms / unit_ms) };
        assert_eq!(count, expected, "a duration is never rounded");
    }
    true
}

pub(super) fn duration_seeds() -> Vec<Vec<u8>> {
    text_seeds(&["250ms", "30s", "10m", "48h", "4294967295d", "18446744073709551615"])
}

pub(super) fn check_member(input: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(input) else { return false };
    let Ok(target) = Target::parse(text) else { return false };
    let ports = [
        target.member().and_then(|member| member.protocol_port),
        target.group().map(|group| group.protocol_port),
        target.host().map(|host| host.protocol_port),
    ];
    assert!(!ports.contains(&Some(0)), "port 0 is refused");
    let message_count = ports.iter().flatten().count() + usize::from(target.bucket().is_some());
    assert_eq!(message_count, 1, "a member has exactly one form in the API");
    // A host with one of these names can only be written with its final dot, which is not kept.
    let is_keyword =
        target.host().is_some_and(|host| ["group", "instance", "port"].contains(&host.host.as_str()));
    if !is_keyword {
        assert_eq!(Target::parse(&target.to_string()).as_ref(), Ok(&target), "a member round-trips");
    }
    true
}

pub(super) fn member_seeds() -> Vec<Vec<u8>> {
    text_seeds(&[
        "10.0.0.5:80",
        "[fd00::5]:80@shop",
        "App.example.:8080",
        "instance:web:80",
        "app:blog:80",
        "port:a:b@c:1",
        "group:web:65535",
        "bucket:www",
        "bucket:80",
    ])
}

pub(super) fn check_monitor(input: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(input) else { return false };
    let Ok(monitor) = check::check(text) else { return false };
    let (_, path) = monitor.into_proto();
    assert_eq!(path.as_deref(), text.split_once(':').map(|(_, path)| path), "no text is ignored");
    assert!(path.is_none_or(|path| path.starts_with('/') && !path.starts_with("//")), "a path is no URL");
    true
}

pub(super) fn monitor_seeds() -> Vec<Vec<u8>> {
    text_seeds(&["TCP", "grpc", "https", "http:/health?full=1:2"])
}

pub(super) fn check_user_data(input: &[u8]) -> bool {
    let (user_data, is_known) = text_file::normalize_user_data(input.to_vec());
    if !text_file::omits_default_user(&user_data) {
        return is_known;
    }
    let text = String::from_utf8_lossy(&user_data);
    for addition in ["\nusers: [default]\n", "\nusers:\n  - 'default' # a comment\n"] {
        let corrected = text.replacen("\nusers:", addition, 1);
        assert!(!text_file::omits_default_user(corrected.as_bytes()), "the default user is found");
    }
    true
}

pub(super) fn user_data_seeds() -> Vec<Vec<u8>> {
    let mut seeds = text_seeds(&[
        "#cloud-config\nusers:\n  - name: ada # not default\ntimezone: default",
        "\u{feff}#cloud-config\r\nuser: ada\r\nusers: [\"default\", bob]",
    ]);
    seeds.push("\u{feff}#!/bin/sh\r\necho é\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect());
    seeds
}
