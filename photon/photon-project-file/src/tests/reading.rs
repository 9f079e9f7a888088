//! Parsing, variables and mistakes.

use std::{fs, path::Path};

use proptest::prelude::*;

use super::{file, try_file};
use crate::{
    parse,
    plan::{Options, Plan},
    print::print,
    report,
    resource::Id,
    state::State,
};

fn mistake(tables: &str) -> String {
    match try_file(tables, &[]) {
        Ok(file) => Plan::new(&file, &State::default(), &Options::default()).err().unwrap().0,
        Err(message) => message,
    }
}

#[test]
fn mistakes_give_the_line_and_the_nearest_name() {
    for (tables, line, expected) in [
        ("[instances.web]", 2, "did you mean \"instance\"?"),
        ("[instance.web]\n\nmemroy = '1G'", 4, "did you mean \"memory\"?"),
        ("[instance.web]\nuser_data = 'a'", 3, "did you mean \"user-data\"?"),
        ("[instance.web]\nfirmware = 'ufei'", 3, "did you mean \"uefi\"?"),
        ("[placement-group.web]\n[instance.a]\ngroup = 'wbe'", 4, "did you mean \"web\"?"),
        ("[var]\ndomain = 'a'\n[zone.'${var.domian}']", 4, "did you mean \"domain\"?"),
        ("[bucket.shop]\nlifecycle = [{ prefx = 'a', expire = '1d' }]", 3, "did you mean \"prefix\"?"),
        ("[zone.example.org]", 2, "needs quotes"),
        ("[zone.'a.org']\n[zone.'A.org.']", 3, "declared twice"),
        ("[zone.'a.org']\nretry = 60", 3, "has no unit"),
        ("[var]\nversion = 1.10", 3, "text in quotes"),
        ("[volume.a]\nsize = '1,5G'", 3, "expected a size"),
        ("[volume.a]\ndescription = '${env.HOME}'", 3, "only user data"),
        ("[volume.a]\nsize = 1G", 3, "not TOML"),
        ("[volume.a]\nsize =\u{a0}'1G'", 3, "replace U+00A0 with an ordinary space"),
        ("[volume.a]\nsize = “1G”", 3, "replace U+201C with a straight quote"),
    ] {
        let message = mistake(tables);
        assert!(
            message.starts_with(&format!("shop.toml:{line}: ")) && message.contains(expected),
            "{message}"
        );
    }
}

#[test]
fn mismatched_ports_and_certificate_name_keys_instead_of_options() {
    let without_certificate = mistake("[load-balancer.web]\nlisten = ['443/https']");
    let without_https = mistake("[load-balancer.web]\nlisten = ['80']\ncertificate = 'web'");

    assert!(without_certificate.contains("needs the key certificate"), "{without_certificate}");
    assert!(without_https.contains("an HTTPS port in the key listen"), "{without_https}");
}

#[test]
fn unknown_variable_is_refused() {
    let message = try_file("[var]\ndomain = 'a'", &[("domian", "b")]).err().unwrap();

    assert!(message.contains("did you mean \"domain\"?"), "{message}");
}

#[test]
fn content_is_never_printed() {
    let file =
        file("[instance.a]\nuser-data.text = '#!hunter2'\n[certificate.a]\ncertificate.text = 'hunter2'");
    let state = State::default();
    let plan = Plan::new(&file, &state, &Options::default()).unwrap();

    for output in [
        report::text(&plan, "", ""),
        report::json(&plan, "", true).to_string(),
        mistake("[instance.a]\nuser-data = '#!hunter2'"),
        mistake("[instance.a]\nuser-data.text = 'hunter2"),
    ] {
        assert!(!output.contains("hunter2"), "{output}");
    }
}

#[test]
fn shop_reads_alike_in_windows_encodings() {
    let example = Path::new("../../examples/shop");
    let text = fs::read_to_string(example.join("shop.toml")).unwrap();
    let script = fs::read_to_string(example.join("user-data.sh")).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let read = |encode: fn(&str) -> Vec<u8>| {
        fs::write(dir.path().join("shop.toml"), encode(&text)).unwrap();
        fs::write(dir.path().join("user-data.sh"), encode(&script)).unwrap();
        for name in ["cert.pem", "key.pem"] {
            fs::write(dir.path().join(name), name).unwrap();
        }
        let file = parse::read(&dir.path().join("shop.toml"), &[]).unwrap();
        assert!(file.resources.contains_key(&Id::new("access-key", "shop/web-2")));
        Plan::new(&file, &State::default(), &Options::default()).unwrap().fingerprint("")
    };

    let plain = read(|text| text.into());

    assert!(text.lines().count() <= 40);
    assert_eq!(read(|text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into()), plain);
    assert_eq!(
        read(|text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()),
        plain
    );
}

#[test]
fn carriage_returns_end_lines() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("shop.toml");
    fs::write(&path, "name = 'shop'\r[volume.a]\rszie = '1G'\r").unwrap();

    let message = parse::read(&path, &[]).err().unwrap().to_string();

    assert!(message.contains("shop.toml:3: ") && message.contains("did you mean \"size\"?"), "{message}");
}

proptest! {
    #[test]
    fn variables_stay_text_through_an_export(text in r#"(\$|\$\{var\.a\}|["'\\\n\x7f\[\]{}=#]|1\.10|true|é){0,8}"#) {
        let id = Id::new("volume", "a");
        let first = try_file("[volume.a]\ndescription = '${var.a}'", &[("a", text.as_str())]).unwrap();
        let second = parse::parse(&first.path, &print("shop", &first.resources).text, &[]).unwrap();

        prop_assert_eq!(second.resources[&id].values["description"].as_str(), Some(text.as_str()));
    }
}
