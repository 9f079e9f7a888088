//! Groups the commands in `photon --help` by task.

use clap::Command;

pub(super) const GROUPS: [(&str, &[&str]); 7] = [
    ("Setup", &["up", "down", "uninstall", "login", "logout", "whoami", "context", "console"]),
    ("Workload", &["vm", "image", "net", "lb", "dns", "storage", "db"]),
    ("Project file", &["diff", "apply", "export", "app"]),
    ("Access", &["project", "user", "role", "token", "session", "oidc", "audit"]),
    ("Monitoring", &["status", "doctor", "why", "silence", "logs", "notify", "cluster"]),
    ("Maintenance", &["node", "upgrade", "backup", "restore", "secret", "pki", "migrate"]),
    ("Shell", &["completions", "man"]),
];

/// clap has one heading for all subcommands, so each group is rendered as a command of its own.
pub(super) fn group_by_task(photon: Command) -> Command {
    let style = *photon.get_styles().get_header();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (task, names) in GROUPS {
        let mut group = Command::new("photon").disable_help_subcommand(true).help_template("{subcommands}");
        for name in names {
            let about = photon.find_subcommand(name).and_then(Command::get_about);
            group = group.subcommand(Command::new(*name).about(about.cloned().unwrap_or_default()));
        }
        template += &format!("{style}{task} commands:{style:#}\n{}\n", group.render_help().ansi());
    }
    template += &format!("{style}Options:{style:#}\n{{options}}{{after-help}}");
    photon.help_template(template)
}
