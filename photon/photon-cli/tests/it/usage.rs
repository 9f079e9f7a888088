//! Tests usage and context errors. Each exits with code 64, names the problem and suggests a fix.

use std::{
    fs,
    process::{Command, Stdio},
};

use expect_test::{Expect, expect};

use crate::photon::Home;

fn assert_usage_error(args: &[&str], expected: Expect) {
    let home = Home::new();
    let output = home.photon(args);
    assert_eq!((output.code, output.stdout.as_str()), (64, ""), "{args:?}: {}", output.stderr);
    expected.assert_eq(&output.stderr);
}

#[test]
fn misspelled_subcommand_suggests_closest_match() {
    assert_usage_error(
        &["statsu"],
        expect![[r#"
        error: unrecognized subcommand 'statsu'

          tip: a similar subcommand exists: 'status'

        Usage: photon [OPTIONS] <COMMAND>

        For more information, try '--help'.
    "#]],
    );
    assert_usage_error(
        &["dns", "zone", "creat", "example.org"],
        expect![[r#"
        error: unrecognized subcommand 'creat'

          tip: a similar subcommand exists: 'create'

        Usage: photon dns zone [OPTIONS] <COMMAND>

        For more information, try '--help'.
    "#]],
    );
}

#[test]
fn error_names_missing_or_invalid_argument() {
    assert_usage_error(
        &["dns", "zone", "create"],
        expect![[r#"
        error: the following required arguments were not provided:
          <ZONE>

        Usage: photon dns zone create <ZONE>

        For more information, try '--help'.
    "#]],
    );
    assert_usage_error(
        &["dns", "record", "create", "example.org", "www", "A"],
        expect![[r#"
        error: the following required arguments were not provided:
          <DATA>...

        Usage: photon dns record create <ZONE> <NAME> <TYPE> <DATA>...

        For more information, try '--help'.
    "#]],
    );
    assert_usage_error(
        &["--timeout-s", "0", "status"],
        expect![[r#"
        error: invalid value '0' for '--request-timeout <DURATION>': expected 1s to 300s

        For more information, try '--help'.
    "#]],
    );
    assert_usage_error(
        &["--output", "xml", "status"],
        expect![[r#"
        error: invalid value 'xml' for '--output <OUTPUT>'
          [possible values: table, json]

        For more information, try '--help'.
    "#]],
    );
    assert_usage_error(
        &["pki", "issue", "--dir", "pki", "--service", "a/b", "--node", "1", "--address", "x"],
        expect![[r#"
            error: invalid value 'a/b' for '--service <NAME>': expected up to 63 letters, digits, '.', '_' and '-'

            For more information, try '--help'.
        "#]],
    );
    assert_usage_error(
        &["pki", "issue", "--dir", "pki", "--service", "a", "--node", "1", "--address", "https://db1:1"],
        expect![[r#"
            error: invalid value 'https://db1:1' for '--address <HOST>': expected a name or an IP address, without https:// and without a port

            For more information, try '--help'.
        "#]],
    );
}

#[test]
fn missing_context_error_explains_setup() {
    assert_usage_error(
        &["status"],
        expect![[r#"
            error: no context is set: `photon up` writes one, or photon context set NAME --flaredb-endpoint URL --flashdns-endpoint URL --ca FILE --token-file FILE; for a cloud that root has started, use sudo or `photon login`
        "#]],
    );
    assert_usage_error(
        &["context", "use", "work"],
        expect![[r#"
            error: context "work" is not in the context file; it has: none yet
        "#]],
    );
}

#[test]
fn non_utf8_context_file_is_rejected() {
    let home = Home::new();
    fs::write(home.path().join("contexts.toml"), b"# caf\xe9\n").unwrap();
    let output = home.photon(&["context", "list"]);
    assert_eq!(output.code, 64);
    expect![[r#"
        error: ~/contexts.toml cannot be used
          because: it is not UTF-8; save it as UTF-8
    "#]]
    .assert_eq(&output.stderr);
}

#[test]
fn context_error_names_missing_file() {
    let home = Home::new();
    home.run_ok(&[
        "context",
        "set",
        "work",
        "--flashdns-endpoint",
        "https://127.0.0.1:1",
        "--ca",
        "ca.crt",
        "--token-file",
        "t",
    ]);
    let output = home.photon(&["dns", "zone", "list"]);
    assert_eq!(output.code, 64);
    expect![[r#"
        error: the context cannot be used: cannot read ~/ca.crt: No such file or directory (os error 2)
    "#]]
    .assert_eq(&output.stderr);
}

#[test]
fn contexts_are_set_used_listed_and_shown() {
    let home = Home::new();
    for name in ["home", "work"] {
        home.run_ok(&["context", "set", name, "--ca", "/pki/ca.crt", "--token-file", "/pki/token"]);
    }
    home.run_ok(&["context", "use", "home"]);
    expect![[r#"
        CURRENT  NAME  FLAREDB  FLASHDNS  LIGHTNINGSTOR  FIBERLB  PRISMNET  PLASMAVMC  CHAINFIRE  CA           TOKEN FILE  PROJECT
        *        home                                                                             /pki/ca.crt  /pki/token
                 work                                                                             /pki/ca.crt  /pki/token
    "#]]
    .assert_eq(&home.run_ok(&["context", "list"]));
    expect![[r#"
        {
          "name": "home",
          "current": true,
          "selected_project": null,
          "flaredb_endpoints": [],
          "flashdns_endpoint": null,
          "lightningstor_endpoint": null,
          "fiberlb_endpoint": null,
          "prismnet_endpoint": null,
          "plasmavmc_endpoint": null,
          "chainfire_endpoints": [],
          "ca": "/pki/ca.crt",
          "token_file": "/pki/token",
          "cert": null,
          "key": null
        }
    "#]]
    .assert_eq(&home.run_ok(&["--output", "json", "context", "show"]));
    expect![[r#"
        {
          "name": "work",
          "current": false,
          "selected_project": null,
          "flaredb_endpoints": [],
          "flashdns_endpoint": null,
          "lightningstor_endpoint": null,
          "fiberlb_endpoint": null,
          "prismnet_endpoint": null,
          "plasmavmc_endpoint": null,
          "chainfire_endpoints": [],
          "ca": "/pki/ca.crt",
          "token_file": "/pki/token",
          "cert": null,
          "key": null
        }
    "#]]
    .assert_eq(&home.run_ok(&["--context", "work", "--output", "json", "context", "show"]));
}

#[test]
fn context_is_partially_updated_and_deleted() {
    let home = Home::new();
    let list_contexts = || home.run_ok(&["context", "list"]);
    let set = ["context", "set", "work", "--ca", "ca.crt", "--token-file", "t"];
    let output = home.photon(&[&set[..], &["--flaredb-endpoint", "https://db1:1,https://db2:1"]].concat());
    assert_eq!(output.code, 0);
    expect![[r#"
        warning: ~/ca.crt does not exist
        warning: ~/t does not exist
    "#]]
    .assert_eq(&output.stderr);
    let json = home.run_ok(&["--output", "json", "context", "show"]);
    assert!(json.contains("\"https://db1:1\"") && json.contains("\"https://db2:1\""), "{json}");
    let update =
        ["context", "update", "work", "--chainfire-endpoint", "https://cf1:1", "--ca", "/etc/passwd"];
    home.run_ok(&update);
    expect![[r#"
        CURRENT  NAME  FLAREDB                      FLASHDNS  LIGHTNINGSTOR  FIBERLB  PRISMNET  PLASMAVMC  CHAINFIRE      CA           TOKEN FILE         PROJECT
        *        work  https://db1:1,https://db2:1                                                         https://cf1:1  /etc/passwd  ~/t
    "#]]
    .assert_eq(&list_contexts());
    home.run_ok(&["context", "delete", "work"]);
    assert!(!list_contexts().contains("work"));
    assert_eq!(home.photon(&["context", "delete", "work"]).code, 64);
}

/// Returns a help page without the spaces with which clap pads empty lines.
fn help(args: &[&str]) -> String {
    Home::new().run_ok(args).lines().map(str::trim_end).collect::<Vec<_>>().join("\n")
}

#[test]
fn help_shows_examples() {
    expect![[r#"
        PhotonCloud's command line

        Usage: photon [OPTIONS] <COMMAND>

        Setup commands:
          up         Start and supervise all cloud services on this host
          down       Shut down this node's instances and stop its services
          uninstall  Stop this node and remove its systemd units and network state. Keeps data by default
          login      Log in to a cloud with a password, its OIDC provider or a token
          logout     End the session of the current context
          whoami     Show the current context's user, roles and project
          context    Manage contexts: saved endpoints, credentials and projects
          console    Print a one-time login link for the web console

        Workload commands:
          vm       Manage instances (virtual machines): launch, inspect, stop and delete
          image    Manage instance images
          net      Manage networks, subnets, routers and security groups
          lb       Manage load balancers, listeners, pools and members
          dns      Manage DNS zones and records
          storage  Manage object storage: buckets, objects, access keys and disks
          db       Manage key-value namespaces in FlareDB, and their records

        Project file commands:
          diff    Show what applying a project file would change, restart and destroy
          apply   Validate a project file, and change the project to match it
          export  Print the project as a project file, without secrets
          app     Manage the Compose applications of project files

        Access commands:
          project  Manage projects, each with its own buckets, load balancers, networks and instances
          user     Manage users and their passwords
          role     Manage the roles of users and OIDC groups
          token    Manage API tokens and node join tokens
          session  List and end the sessions of users
          oidc     Let users log in through an OpenID Connect provider
          audit    Show or export the log of changes and refused changes

        Monitoring commands:
          status   Show the role, health and readiness problems of every cloud process
          doctor   Check quorum, processes, clocks, disks, certificates, the overlay and backups, and
                   suggest fixes
          why      Follow a request from its DNS record to its instances, and name the first break and its
                   fix
          silence  Accept a warning, or silence a problem for a time
          logs     Show the logs of this node's services
          notify   Send a webhook or mail when a problem begins and ends
          cluster  Show ChainFire members and registered services

        Maintenance commands:
          node     Manage nodes: their state, usage, maintenance and removal
          upgrade  Install a package on all nodes, one at a time, through SSH
          backup   Back up the cloud, now or on a schedule
          restore  Restore the cloud from a backup, or rebuild it on a new host
          secret   Replace the operator token, the CA and the other secrets that the nodes share
          pki      Issue certificates and tokens with the cloud's own certificate authority
          migrate  Migrate service records from ChainFire to FlareDB online

        Shell commands:
          completions  Print a shell completion script, e.g. `photon completions bash >
                       /etc/bash_completion.d/photon`
          man          Write man pages to a directory, e.g. `photon man /usr/local/share/man/man1`

        Options:
              --all-projects
                  Ignore the selected project, and list all projects that you can see

              --context <NAME>
                  Context to use. Default: the current context

                  [env: PHOTON_CONTEXT=]

          -o, --output <OUTPUT>
                  Output format: table or JSON

                  Possible values:
                  - table: Aligned columns under a header
                  - json:  JSON

                  [env: PHOTON_OUTPUT=]
                  [default: table]

              --project <NAME>
                  Project name or ID. Default: PHOTON_PROJECT, else the context's project

              --request-timeout <DURATION>
                  Timeout of each request

                  [default: 10s]

          -h, --help
                  Print help (see a summary with '-h')

          -V, --version
                  Print version

        Examples:
          photon up
          photon status
          photon dns zone create example.org
          photon dns record create example.org www A 192.0.2.1
          photon --output json dns record list example.org"#]]
    .assert_eq(&help(&["--help"]));
}

#[test]
fn help_of_a_command_group_shows_examples() {
    expect![[r#"
        Issue certificates and tokens with the cloud's own certificate authority

        Usage: photon pki [OPTIONS] <COMMAND>

        Commands:
          init         Create a certificate authority, e.g. `photon pki init --dir pki --cluster photon`
          issue        Issue a certificate, e.g. `photon pki issue --dir pki --service flaredb --node 1
                       --address db1.example.org`
          token        Create a user token, e.g. `photon pki token --dir pki --name ada --role viewer`
          sealing-key  Create the key that services use to encrypt stored secrets from now on. Older keys
                       still decrypt
          revoke       Revoke a user token. A voter of `photon up` tells the other nodes; otherwise copy
                       tokens.toml to them
          help         Print this message or the help of the given subcommand(s)

        Options:
              --all-projects                Ignore the selected project, and list all projects that you can
                                            see
              --context <NAME>              Context to use. Default: the current context [env:
                                            PHOTON_CONTEXT=]
          -o, --output <OUTPUT>             Output format: table or JSON [env: PHOTON_OUTPUT=] [default:
                                            table] [possible values: table, json]
              --project <NAME>              Project name or ID. Default: PHOTON_PROJECT, else the context's
                                            project
              --request-timeout <DURATION>  Timeout of each request [default: 10s]
          -h, --help                        Print help (see more with '--help')

        Examples:
          photon pki init --dir pki --cluster photon
          photon pki issue --dir pki --service flaredb --node 1 --address db1.example.org --address
          192.0.2.1
          photon pki issue --dir pki --user ada
          photon pki token --dir pki --name ada --role viewer
          photon pki token --dir pki --name ada --role viewer --replace
          photon pki revoke --dir pki --name ada
          photon pki sealing-key --dir pki --name 2027"#]]
    .assert_eq(&help(&["pki", "-h"]));
}

#[test]
fn closed_stdout_pipe_is_not_an_error() {
    let mut photon = Command::new(env!("CARGO_BIN_EXE_photon-cli"));
    photon.args(["completions", "bash"]).env_clear().stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = photon.spawn().unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
}
