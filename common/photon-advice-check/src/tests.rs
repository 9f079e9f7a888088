//! Plants wrong advice in a small workspace.

use std::fs;

use clap::{CommandFactory as _, Parser, Subcommand};

use crate::{Checker, EXCEPTIONS};

#[derive(Parser)]
#[command(name = "photon")]
enum Cli {
    #[command(subcommand)]
    Net(Net),
}

#[derive(Subcommand)]
enum Net {
    Create {
        name: String,
        #[arg(long)]
        mtu: Option<u16>,
    },
    Delete {
        name: String,
        #[arg(long)]
        force: bool,
    },
}

const CLI: &str = "photon/photon-cli/src/lib.rs";
const NET: &str = "photon/photon-cli/src/net.rs";
const SERVER: &str = "prismnet/prismnet-server/src/api.rs";
const PAGE: &str = "photon/photon-console/web/page.js";

const DISPATCH: &str = "
    #[derive(Subcommand)] enum Command { Net(Net) }
    #[derive(Subcommand)] enum Net { Create(Create), Delete { name: String } }
    fn main() {
        match command {
            Command::Net(Net::Create(args)) => args.run(),
            Command::Net(Net::Delete { name }) => { net::delete(name) }
        }
    }";

fn check(files: &[(&str, &str)]) -> Vec<String> {
    let root = tempfile::tempdir().unwrap();
    let defaults = [(CLI, DISPATCH), (PAGE, ""), ("docs/guides/console.md", ""), (EXCEPTIONS, "")];
    for (path, text) in defaults.iter().chain(files) {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    Checker::new(Cli::command()).check_workspace(root.path())
}

#[track_caller]
fn assert_finds(files: &[(&str, &str)], expected: &[&str]) {
    let problems = check(files);
    assert_eq!(problems.len(), expected.len(), "{problems:#?}");
    for fragment in expected {
        assert!(problems.iter().any(|problem| problem.contains(fragment)), "{fragment}: {problems:#?}");
    }
}

#[test]
fn placeholders_mentions_and_prose_are_accepted() {
    let mut checker = Checker::new(Cli::command());
    for message in [
        "run: photon net create {name:?} --mtu BYTES",
        "see `photon net create`, or photon net delete --force.",
        "run photon net delete shop again (photon net create --help)",
        "photon net {verb} {name} --force; photon net create shop --m{rest} 1400",
        "photon net create … --mtu 1400",
        "Examples:\n  photon net create 'a b' \\\n      --mtu 1400 > out",
        "the unit photon-join failed in /etc/photon again",
    ] {
        assert_eq!(checker.check_message(message), [""; 0], "{message}");
    }
}

#[test]
fn wrong_commands_are_refused() {
    let mut checker = Checker::new(Cli::command());
    for message in [
        "run photon install",
        "see `photon net paint`",
        "run: photon net create {name} --force",
        "run: photon net create --force",
        "run: photon net create shop --mtu large",
        "run: photon net create --mtu 1400",
        "run: photon net create shop office",
        "run: photon net {verb} {name} --now",
        "run: photon net create shop --dns-{kind} 1",
    ] {
        assert_eq!(checker.check_message(message).len(), 1, "{message}");
    }
}

#[test]
fn literals_outside_tests_and_comments_are_read() {
    let server = r##"
        // "photon net comment"
        const QUOTE: char = '"';
        fn a<'a>(text: &'a str) { error("run: photon net \
            continued"); error(r#"run "it": photon net raw"#); }
        #[cfg(test)]
        mod inline { const A: &str = "photon net inline"; }
        #[cfg(test)]
        mod fixtures;
        const LAST: &str = "photon net last";"##;
    let fixtures =
        ("prismnet/prismnet-server/src/api/fixtures.rs", r#"const A: &str = "photon net fixture";"#);

    assert_finds(&[(SERVER, server), fixtures], &["net continued", "net raw", "net last"]);
}

#[test]
fn word_lists_and_console_calls_are_read() {
    let net = r#"fn hints() {
        session.command(&["delete", &name, "--force"]);
        session.command(&["create", &name, "--force"]);
        let args = ["paint", &name];
        TRANSLATION.command(project, &args);
    }"#;
    let page = r#"photon("net create", [name], { mtu });
        photon("net delete", [name], { force, "dry-run": true });
        html`<code>photon net draw ${name}</code>`;"#;

    assert_finds(&[(NET, net), (PAGE, page)], &["create {} --force", "net paint", "--dry-run", "net draw"]);
}

#[test]
fn lone_option_must_exist_in_every_command_that_reaches_it() {
    let net = |create_body: &str| {
        format!(
            r#"const IN_USE: &str = "it is in use; add --force";
            fn explain() {{ remark("{{IN_USE}}") }}
            pub fn delete() {{ explain() }}
            impl Create {{ pub fn run(self) {{ {create_body} }} }}"#
        )
    };

    assert_finds(&[(NET, &net(r#"remark("raise --mtu")"#))], &[]);
    assert_finds(&[(NET, &net("explain()"))], &["--force is not an option of `photon net create`"]);
    assert_finds(
        &[(NET, r#"fn unused() { remark("raise --mtu") }"#)],
        &["no command was found that prints --mtu"],
    );
}

#[test]
fn server_must_name_the_command_of_an_option() {
    let server = r#"const A: [&str; 3] = [
        "it is in use; add --force",
        "raise it with: photon net create NAME --mtu BYTES",
        "repeat `photon net create` with a larger --mtu",
    ];"#;

    assert_finds(&[(SERVER, server)], &["--force needs its command"]);
}

#[test]
fn unused_exception_is_reported() {
    let server = (SERVER, r#"const A: &str = "with curl, use --json";"#);
    let exceptions =
        format!("[photon]\n# Reason: curl's.\n{SERVER}: --json\n{SERVER}: --yaml\n[flaredb]\n{NET}: *");

    assert_finds(&[server, (EXCEPTIONS, &exceptions)], &["remove the unused exception prismnet"]);
}
