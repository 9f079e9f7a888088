//! The words that may end a command, by their effect.

const READING: &str = "audit ca check completions credentials diff doctor export exposed flows get graph \
    history list logs man members names old-addresses plan pools presign scan schedules services show stats \
    status top trace usage watch whoami why";
const REMOVING: &str = "delete disallow discard end remove reset revoke uninstall unlink unschedule";
const CHANGING: &str = "acls add adopt all allow apply assign attach block capture change-password clone \
    close complete compose confirm-ds connect console copies copy cordon create defaults detach disable disconnect \
    down drain enable exec fetch forward grant hand-over import init invite issue launch limit link login \
    logout maintenance minio move name open pack passphrase pause plug private promote prune public put \
    rebuild recover rename replace require reset-password resize restart restore resume rollback rollover run \
    schedule scheme screen sealing-key set ssh start stop test token unassign unblock uncordon undo unplug up \
    update upgrade uplink use verify versioning";

/// The effect of a command on the cloud.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Reads,
    Changes,
    /// Such a command has `--yes`, and asks on a terminal.
    Removes,
}

/// Returns `None` for a word outside the convention.
pub(crate) fn effect(verb: &str) -> Option<Effect> {
    let classes = [(READING, Effect::Reads), (CHANGING, Effect::Changes), (REMOVING, Effect::Removes)];
    let class = classes.into_iter().find(|(verbs, _)| verbs.split(' ').any(|known| known == verb));
    class.map(|(_, effect)| effect)
}
