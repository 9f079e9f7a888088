//! Record data that begins with a dash, as one ACME value in 64 does, is data and no option.
//!
//! The parser of the command line takes either every word behind the first data for data, options too, or none that has
//! a dash. So such words get a space in front, which the server takes off, before the parser sees them.

use std::ffi::OsString;

/// The words of a command line, as the parser understands them.
pub(crate) fn behind_spaces(words: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut words: Vec<OsString> = words.into_iter().collect();
    let is_verb = |words: &[OsString]| words[0] == "record" && (words[1] == "create" || words[1] == "update");
    let Some(verb) = words.windows(2).position(is_verb) else { return words };
    for word in words.iter_mut().skip(verb + 2).take_while(|word| *word != "--") {
        if word.to_str().is_some_and(is_data) {
            *word = OsString::from_iter([" ".as_ref(), word.as_os_str()]);
        }
    }
    words
}

/// Options are written in lower case, so a mistyped one is still told; a value of 43 random characters hardly ever is.
fn is_data(word: &str) -> bool {
    let Some(rest) = word.strip_prefix('-') else { return false };
    let name = rest.split('=').next().unwrap_or_default();
    !name.chars().all(|character| character.is_ascii_lowercase() || character == '-')
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::cli::Cli;

    /// What the parser makes of a command line, or its message.
    fn parsed(line: &str) -> String {
        let words = line.split(' ').map(OsString::from);
        match Cli::try_parse_from(behind_spaces(words)) {
            Ok(cli) => format!("{cli:?}"),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn data_may_begin_with_a_dash_and_options_may_stand_behind_it() {
        let line = "photon dns record update a.test _acme-challenge TXT -Zk3vQx0 --x_Y -1 --ttl-s 60 --comment -9 -o json";
        let parsed = parsed(line);
        for part in [
            r#"data: [" -Zk3vQx0", " --x_Y", " -1"]"#,
            "ttl_s: Some(60)",
            r#"comment: " -9""#,
            "output: Json",
        ] {
            assert!(parsed.contains(part), "{part}: {parsed}");
        }
    }

    #[test]
    fn mistyped_option_is_no_data() {
        let create = "photon dns record create a.test www A 192.0.2.1";
        assert!(parsed(&format!("{create} --tll-s 60")).contains("unexpected argument '--tll-s'"));
        assert!(parsed(&format!("{create} --ttl-s=60")).contains("ttl_s: Some(60)"));
        let after = parsed("photon dns record create a.test @ TXT -- -all -Zk");
        assert!(after.contains(r#"data: ["-all", "-Zk"]"#), "{after}");
    }

    #[test]
    fn other_verbs_are_left_alone() {
        let words = ["photon", "dns", "zone", "show", "-X"].map(OsString::from);
        assert_eq!(behind_spaces(words.clone()), words);
    }
}
