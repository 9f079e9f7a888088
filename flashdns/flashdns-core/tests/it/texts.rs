//! Parsing of user-supplied types, RDATA and zone files, and the error messages for invalid input.

use flashdns_core::{Name, present};

fn apex() -> Name {
    "example.org".parse().unwrap()
}

/// Parses and reformats `text`. Returns the error message if it is invalid.
fn reformat(rtype: &str, text: &str) -> String {
    let rtype = present::parse_type(rtype).unwrap();
    match present::parse_data(rtype, text, &apex()) {
        Ok(data) => present::data_text(rtype, &data),
        Err(error) => error.to_string(),
    }
}

#[test]
fn rdata_is_formatted_canonically() {
    for (rtype, text, expected) in [
        ("A", "192.0.2.1", "192.0.2.1"),
        ("A", r"\# 4 C0 00 0201", "192.0.2.1"),
        ("AAAA", "2001:DB8:0::1", "2001:db8::1"),
        ("CNAME", "www", "www.example.org."),
        ("CNAME", "www.example.net.", "www.example.net."),
        ("NS", "@", "example.org."),
        ("PTR", r"a\.b.\099\@.", r"a\.b.c\@."),
        ("DNAME", "Other", "Other.example.org."),
        ("MX", "  10\tmail ", "10 mail.example.org."),
        ("MX", "0 .", "0 ."),
        ("TXT", "plain words", r#""plain words""#),
        ("TXT", "v=spf1 mx -all", r#""v=spf1 mx -all""#),
        ("TXT", "v=DMARC1; p=none", r#""v=DMARC1; p=none""#),
        ("TXT", r"v=DKIM1\; k=rsa\; p=AA", r#""v=DKIM1; k=rsa; p=AA""#),
        ("TXT", "-Zk3vQx0", r#""-Zk3vQx0""#),
        ("TXT", r#"{"a": (1)}"#, r#""{\"a\": (1)}""#),
        ("HINFO", r#"say\"hi\" x"#, r#""say\"hi\"" "x""#),
        ("TXT", r#""one""two" three"#, r#""one" "two" "three""#),
        ("TXT", r"a\\b", r#""a\\b""#),
        ("TXT", "caf\u{e9}", r#""caf\195\169""#),
        ("TXT", r#""v=DMARC1; p=none" "a\"b\\c" """#, r#""v=DMARC1; p=none" "a\"b\\c" """#),
        ("TXT", r"caf\195\169", r#""caf\195\169""#),
        ("SOA", "ns host 1 2 3 4 5", "ns.example.org. host.example.org. 1 2 3 4 5"),
        ("SRV", "1 2 3 web", "1 2 3 web.example.org."),
        ("CAA", r#"0 issue "ca.example.net; account=1""#, r#"0 issue "ca.example.net; account=1""#),
        ("DS", "12345 13 2 49fd46e6", "12345 13 2 49FD46E6"),
        ("TYPE65534", r"\# 3 AB CDEF", r"\# 3 abcdef"),
        ("TYPE65534", r"\# 0", r"\# 0"),
        ("HTTPS", r#"1 . alpn="h2,h3""#, "1 . alpn=h2,h3"),
        ("HTTPS", "1 @ port=8443 alpn=h2", "1 example.org. alpn=h2 port=8443"),
        ("HTTPS", "1 . key65409=x no-default-alpn alpn=h3", r#"1 . alpn=h3 no-default-alpn key65409="x""#),
        ("MX", "10 mail.example.net", "10 mail.example.net."),
        ("CNAME", "shops.example.net", "shops.example.net."),
        ("SRV", "0 5 443 web.example.net", "0 5 443 web.example.net."),
        ("RP", "admin@example.net .", "admin.example.net. ."),
        (
            "SOA",
            "ns first.last@example.net 1 1h 2 3 1d",
            r"ns.example.org. first\.last.example.net. 1 3600 2 3 86400",
        ),
        ("CAA", "0 issue ca.example.net; account=1", r#"0 issue "ca.example.net; account=1""#),
        ("CAA", "0 issue ;", r#"0 issue ";""#),
        ("SPF", "v=spf1 -all", r#""v=spf1 -all""#),
        ("URI", "10 1 https://example.net/a;b", r#"10 1 "https://example.net/a;b""#),
        ("NAPTR", r#"100 10 "S" "SIP+D2U" "" _sip"#, r#"100 10 "S" "SIP+D2U" "" _sip.example.org."#),
    ] {
        assert_eq!(reformat(rtype, text), expected, "{rtype} {text}");
    }
}

#[test]
fn long_text_is_split_into_strings() {
    let long = "x".repeat(300);
    let full = "x".repeat(255);
    let expected = format!("\"{full}\" \"{}\"", "x".repeat(45));
    assert_eq!(reformat("TXT", &long), expected);
    assert_eq!(reformat("TXT", &format!("\"{long}\"")), expected);
    assert_eq!(reformat("TXT", &format!("\"{full}\"")), format!("\"{full}\""));
    let escaped = r"\200".repeat(256);
    assert_eq!(reformat("TXT", &escaped), format!("\"{}\" \"\\200\"", r"\200".repeat(255)));
}

#[test]
fn rdata_errors_state_expected_syntax() {
    for (rtype, text, message) in [
        (
            "A",
            "192.0.2",
            "A data \"192.0.2\": \"192.0.2\" is not an IPv4 address; expected an IPv4 address, as in 192.0.2.1",
        ),
        ("MX", "mail", "expected preference and host, as in 10 mail.example.org."),
        ("MX", "10", "a field is missing at the end"),
        ("MX", "10 a b", "unexpected trailing field \"b\""),
        ("MX", "70000 a", "is not a 16-bit number"),
        ("A", "192.0.2.1\nevil 1 A 192.0.2.2", "control characters"),
        ("TXT", "a\nb", "control characters"),
        ("TXT", r"C:\temp", r"a backslash is written as \\"),
        ("TXT", "\"open", "a quote is not closed"),
        ("TXT", "\"a\"b", "a space has to follow a closing quote"),
        ("TXT", "", "the data is empty"),
        ("TXT", "a\\", "ends with a backslash"),
        ("CNAME", "a..b", "has an empty label"),
        ("CNAME", r"\# 2 c000", "invalid data for this type"),
        ("A", r"\# 5 0102030405", "invalid data for this type"),
        ("CNAME", "(a)", "have to be inside quotes"),
        ("CNAME", "b\u{fc}cher.example", "xn--"),
        ("HTTPS", "1 . port=x", "\"port\" cannot have the value \"port=x\""),
        ("HTTPS", "1 . port=1 port=2", "appears twice"),
        ("TYPE65534", "abc", r"or \# LENGTH HEX (RFC 3597)"),
    ] {
        let actual = reformat(rtype, text);
        assert!(actual.contains(message), "{rtype} {text}: {actual}");
    }
}

#[test]
fn type_parses_from_mnemonic_or_number() {
    for (text, name) in
        [("a", "A"), ("Aaaa", "AAAA"), ("TYPE1", "A"), ("type65534", "TYPE65534"), ("HTTPS", "HTTPS")]
    {
        assert_eq!(present::type_name(present::parse_type(text).unwrap()), name);
    }
    for (text, message) in [
        ("", "unknown type"),
        ("FOO", "use a mnemonic such as AAAA, or a number such as TYPE123"),
        ("TYPE65536", "unknown type"),
        ("ANY", "cannot be in a zone"),
        ("AXFR", "cannot be in a zone"),
        ("ALIAS", "a provider-specific alias"),
        ("OPT", "cannot be in a zone"),
        ("TYPE0", "cannot be in a zone"),
    ] {
        let actual = present::parse_type(text).unwrap_err().to_string();
        assert!(actual.contains(message), "{text}: {actual}");
    }
}

/// Parses and re-exports a zone file. Returns the error message if it is invalid.
fn reformat_file(text: &str) -> String {
    match present::parse_file(text, &apex()) {
        Ok(file) => file.sets.iter().map(present::set_lines).collect::<String>().replace('\t', " "),
        Err(error) => error.to_string(),
    }
}

#[test]
fn zone_file_shorthands_are_parsed() {
    let text = "; a comment\n$TTL 60\n@ 3600 IN SOA ns host (\n 1 ; serial\n 2 3 4 5 )\n NS ns\nwww IN 30 A 192.0.2.1\n\
                $ORIGIN sub\n@ A 192.0.2.2\nx MX 10 @\ny.other.example.org. TXT a\\;b \"c;d\"";
    let expected = "example.org. 60 IN NS ns.example.org.\n\
                    example.org. 3600 IN SOA ns.example.org. host.example.org. 1 2 3 4 5\n\
                    y.other.example.org. 60 IN TXT \"a;b\" \"c;d\"\n\
                    sub.example.org. 60 IN A 192.0.2.2\n\
                    x.sub.example.org. 60 IN MX 10 sub.example.org.\n\
                    www.example.org. 30 IN A 192.0.2.1\n";
    assert_eq!(reformat_file(text), expected);
}

#[test]
fn duplicates_are_merged_and_lowest_ttl_wins() {
    let text = "a 30 CNAME X\nA 20 CNAME x\nb 9 A 192.0.2.1\nb 5 A 192.0.2.2\nB 7 A 192.0.2.1\n";
    let expected = "a.example.org. 20 IN CNAME X.example.org.\nb.example.org. 5 IN A 192.0.2.1\n\
                    b.example.org. 5 IN A 192.0.2.2\n";
    assert_eq!(reformat_file(text), expected);
    assert_eq!(present::parse_file(text, &apex()).unwrap().records, 3);
}

#[test]
fn zone_file_errors_state_line_and_expected_syntax() {
    for (text, message) in [
        ("a A 192.0.2.1\n$GENERATE 9-1 h$ A 192.0.2.$\n", "line 2: invalid range \"9-1\""),
        ("$GENERATE 1-300000 h$ A 192.0.2.1\n", "line 1: $GENERATE produces more than 262144 records"),
        ("\n\n$INCLUDE /etc/passwd\n", "line 3: $INCLUDE /etc/passwd: the file is not in the request"),
        ("$DATE now\n", "line 1: invalid directive $DATE; expected $ORIGIN NAME, $TTL TIME"),
        ("$TTL soon\n", "line 1: invalid TTL \"soon\""),
        ("a A 192.0.2.1\nb A 192.0.2\n", "line 2: b.example.org. A: \"192.0.2\" is not an IPv4 address"),
        ("a ALIAS b.example.net.\n", "line 1: ALIAS is a provider-specific alias, not a DNS type"),
        ("a 300 AWS ALIAS A lb.example.net. Z1 false\n", "line 1: AWS is a provider-specific alias"),
        ("a FOO x\n", "line 1: unknown type \"FOO\""),
        ("a CH A 192.0.2.1\n", "line 1: class CH; only class IN is supported"),
        ("a ANY x\n", "line 1:"),
        ("a TYPE255 \\# 0\n", "line 1: type ANY cannot be in a zone"),
        (
            "a LOC 1 2\n",
            "line 1: a.example.org. LOC: a field is missing at the end; expected coordinates, as in",
        ),
        ("x\ny\n", "line 1: a type is missing"),
        ("a.test. SOA ns h 1 2 3 4 5\n", "line 1: the file is for zone a.test., not example.org."),
        ("a\u{a0}A 192.0.2.1\n", "line 1: a no-break space"),
        ("a CNAME \\# 2 c000\n", "line 1: a.example.org. CNAME: invalid data for this type; expected a name"),
        ("a ( TXT\nb", "line 2: a parenthesis is not closed"),
        ("a TXT x )\n", "line 1: unmatched closing parenthesis"),
        ("a TXT \"x\ny\"\n", "line 1: a quote is not closed"),
        ("a TXT x\\\n", "line 1: a backslash ends the line"),
        (" A 192.0.2.1\n", "the first record has no owner name"),
    ] {
        let actual = reformat_file(text);
        assert!(actual.contains(message), "{text}: {actual}");
    }
}

#[test]
fn name_is_relative_to_its_origin_unless_it_ends_with_a_dot() {
    for (text, expected) in [
        ("www", Ok("www.example.org.")),
        ("www.", Ok("www.")),
        ("@", Ok("example.org.")),
        (".", Ok(".")),
        (r"a\.b", Ok(r"a\.b.example.org.")),
        (r"\097", Ok("a.example.org.")),
        ("*.x", Ok("*.x.example.org.")),
        ("", Err("empty name")),
        ("a..b", Err("empty label")),
        (r"a\300", Err("bad escape")),
        (r"a\", Err("bad escape")),
        ("a b", Err("must be written as an escape")),
        ("b\u{fc}cher", Err("xn--")),
    ] {
        let actual =
            Name::parse_in(text, &apex()).map(|name| name.to_string()).map_err(|error| error.to_string());
        match expected {
            Ok(name) => assert_eq!(actual.as_deref(), Ok(name)),
            Err(part) => assert!(actual.clone().unwrap_err().contains(part), "{text}: {actual:?}"),
        }
    }
    assert!(Name::parse(&"a".repeat(64)).is_err());
    assert!(Name::parse(&"a.".repeat(128)).is_err());
    assert!(Name::parse(&"a.".repeat(127)).is_ok());
}
