//! Lets record data start with a dash, as one in 64 ACME challenge values does.
//!
//! clap either treats every argument after the first value as a value, including options, or rejects values
//! that start with a dash. So such values are prefixed with a space before parsing, and the server trims it.

use std::ffi::OsString;

/// Prefixes dash-leading values after `record create` or `record update` with a space.
pub(crate) fn escape_dash_values(args: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut args: Vec<OsString> = args.into_iter().collect();
    let is_record_write =
        |args: &[OsString]| args[0] == "record" && (args[1] == "create" || args[1] == "update");
    let Some(command_index) = args.windows(2).position(is_record_write) else { return args };
    for arg in args.iter_mut().skip(command_index + 2).take_while(|arg| *arg != "--") {
        if arg.to_str().is_some_and(is_data) {
            *arg = OsString::from_iter([" ".as_ref(), arg.as_os_str()]);
        }
    }
    args
}

/// Whether a dash-leading argument is a value. Options are lower case, so clap still reports a mistyped one,
/// while 43 random characters are almost never all lower case.
fn is_data(arg: &str) -> bool {
    let Some(rest) = arg.strip_prefix('-') else { return false };
    let name = rest.split('=').next().unwrap_or_default();
    !name.chars().all(|character| character.is_ascii_lowercase() || character == '-')
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::cli::Cli;

    /// Returns the parsed command line in `Debug` form, or the parser's error message.
    fn parse(line: &str) -> String {
        let args = line.split(' ').map(OsString::from);
        match Cli::try_parse_from(escape_dash_values(args)) {
            Ok(cli) => format!("{cli:?}"),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn dash_values_can_precede_options() {
        let line = "photon dns record update a.test _acme-challenge TXT -Zk3vQx0 --x_Y -1 --ttl-s 60 --comment -9 -o json";
        let parsed = parse(line);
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
    fn mistyped_option_is_rejected() {
        let create = "photon dns record create a.test www A 192.0.2.1";
        assert!(parse(&format!("{create} --tll-s 60")).contains("unexpected argument '--tll-s'"));
        assert!(parse(&format!("{create} --ttl-s=60")).contains("ttl_s: Some(60)"));
        let after = parse("photon dns record create a.test @ TXT -- -all -Zk");
        assert!(after.contains(r#"data: ["-all", "-Zk"]"#), "{after}");
    }

    #[test]
    fn other_commands_are_unchanged() {
        let args = ["photon", "dns", "zone", "show", "-X"].map(OsString::from);
        assert_eq!(escape_dash_values(args.clone()), args);
    }
}
