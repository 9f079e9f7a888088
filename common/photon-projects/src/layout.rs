//! The keys of the records that the whole cloud shares, and what a restore does to each.

metadata_store::declare_records! {
    namespace "photon";

    /// `<id>`: a project.
    PROJECTS = "projects/", RollBack, Restore;
    /// `<name>`: the project that has this name now.
    PROJECT_NAMES = "project-names/", RollBack, Restore;
    /// `<number>`: the project of an account. It is never deleted, to prevent reuse.
    ACCOUNTS = "accounts/", Union, Restore;
    /// The number of projects.
    PROJECT_COUNT = "counts/projects", RollBack, Restore;
    /// `<SHA-256>`: a token's name and permissions. One that was revoked after the backup stays revoked.
    TOKENS = "tokens/", Edit, Restore;
    /// `<name>`, or `<project id>/<name>` for a member's token: the hash of the token with this name.
    TOKEN_NAMES = "token-names/", Edit, Restore;
    /// The number of tokens.
    TOKEN_COUNT = "counts/tokens", Edit, Restore;
    /// All domain grants.
    DOMAINS = "domains", RollBack, Restore;
    /// `<project id>`: a project's budget in FlareDB. A restore in place keeps it, like the project's namespaces.
    DATABASE_BUDGETS = "database-budgets/", Keep, Restore;
    /// `<project id>`: the project files that created the namespaces in FlareDB.
    DATABASE_DECLARATIONS = "database-declarations/", Keep, Restore;
    /// `<SHA-256>`: a join token's limits and permissions.
    JOIN_TOKENS = "join-tokens/", Keep, Discard;
    /// `<number>`: a node. Numbers are never reused. A new host removes the lost nodes, and joins.
    NODES = "machines/", Keep, Edit;
    /// The last assigned node number. Every node change rewrites it, which serializes those changes.
    NODE_COUNTER = "counts/joined", Keep, Edit;
    /// The records of [`crate::users`].
    IDENTITY = "identity/", Keep, Restore;
    /// `<id>`: a user, with roles and sessions. A new host ends the sessions.
    USERS = "identity/users/", Keep, Edit;
    /// `<SHA-256>`: the user of a session.
    SESSIONS = "identity/sessions/", Keep, Discard;
    /// `<credential id>`: a user's credential now belongs to its project.
    HANDOVERS = "identity/handovers/", Keep, Restore;
    /// The number of handovers.
    HANDOVER_COUNT = "identity/handover-count", Keep, Restore;
}

/// The keys of [`crate::token_uses`].
pub mod token_uses {
    metadata_store::declare_records! {
        namespace "token-uses";

        /// `<SHA-256>`: when a token or session was last used.
        USES = "", Union, Restore;
    }
}

/// The keys of the control component. A restore in place also keeps those that a later release adds.
pub mod control {
    metadata_store::declare_records! {
        namespace "control";

        /// The records of backups.
        BACKUPS = "backups/", Keep, Restore;
        /// Targets, schedules and the current run. A new host pauses the schedules.
        BACKUP_STATE = "backups/state", Keep, Edit;
        /// The secrets of logins.
        IDENTITY = "identity/", Keep, Restore;
        /// `<user id>`: an Argon2id hash.
        PASSWORDS = "identity/passwords/", Keep, Restore;
        /// `<user id>`: a sealed TOTP secret and the hashes of the recovery codes.
        SECOND_FACTORS = "identity/second-factors/", Keep, Restore;
        /// Whether all users with a password need a second factor.
        LOGIN_POLICY = "identity/policy", Keep, Restore;
        /// The OIDC provider, with its sealed client secret.
        PROVIDER = "identity/provider", Keep, Restore;
        /// The nodes that are in maintenance or being removed.
        MAINTENANCE = "maintenance/nodes", Keep, Discard;
        /// The problems that an operator has accepted or silenced. A new host reports them again.
        SILENCES = "problems/silences", Keep, Discard;
        /// The notification channels.
        CHANNELS = "notifications/channels", Keep, Restore;
        /// The problems that were notified.
        LEDGER = "notifications/ledger", Keep, Restore;
        /// The heartbeats that this cloud may call. A copy on a new host must not report the original as alive.
        ACTIVE_HEARTBEATS = "notifications/active-heartbeats", Keep, Discard;
        /// `<record key>`: a token or access key that a restore removed, but that was not revoked.
        ROLLED_BACK = "restores/rolled-back/", Keep, Restore;
    }
}
