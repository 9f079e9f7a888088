//! Creates and lists API tokens and join tokens.

use std::{collections::HashMap, fs, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use photon_cluster::{
    JoinToken,
    cloud::{CreateJoinTokenRequest, CreateTokenRequest, CredentialOwner, JoinTokenDetails, TokenDetails},
    join_service_address,
};
use photon_projects::{
    DEFAULT_PROJECT, EditError, Editor, Grant, JoinTokenSpec, StoredToken, TokenCreator,
    ownership::OwnerState,
};
use photon_runtime::{CaPin, Token, UserRef, authority_sha256, pki::sha256_hex};

use crate::failure::Misuse;

/// The most nodes that one join token admits.
pub const JOIN_USES_MAX: u32 = 1_000;
/// The longest lifetime of a join token, which is one week.
pub const JOIN_MINUTES_MAX: u32 = 10_080;
/// The default lifetime of a join token.
pub const JOIN_MINUTES_DEFAULT: u32 = 60;

const NO_ADDRESS: &str =
    "this is a single-node cloud; to let other nodes join, stop it and run `photon up --address IP`";

/// Creates an API token, and returns it with the ID of its project, which is empty for the `admin` role. Before
/// passing a `lifetime`, the caller checks that all nodes understand expiry.
pub async fn create(
    editor: &Editor,
    request: CreateTokenRequest,
    lifetime: Option<Duration>,
) -> Result<(Token, String), EditError> {
    let CreateTokenRequest { name, role, project } = request;
    let grant = parse_grant(editor, &role, &project).await?;
    let project_id = grant.project().unwrap_or_default().to_owned();
    let token = editor.create_token_as(TokenCreator::OperatorToken, &name, grant, lifetime).await?;
    Ok((token, project_id))
}

/// Resolves the `role` and `project` fields of a request.
pub async fn parse_grant(editor: &Editor, role: &str, project_name: &str) -> Result<Grant, EditError> {
    let project =
        editor.project(if project_name.is_empty() { DEFAULT_PROJECT } else { project_name }).await?.id;
    match role.to_ascii_lowercase().as_str() {
        "viewer" => Ok(Grant::Viewer { project }),
        "editor" => Ok(Grant::Editor { project }),
        "admin" if project_name.is_empty() => Ok(Grant::Admin),
        _ => {
            let accepted = "viewer, editor, or admin without a project";
            Err(EditError::Invalid { field: "role", found: role.to_owned(), accepted })
        }
    }
}

/// Converts a token's record for the API. `uses` maps hashes to the time of their last use.
pub fn details(stored: StoredToken, state: Option<OwnerState>, uses: &HashMap<String, u64>) -> TokenDetails {
    let StoredToken { token, sha256, expires_unix_ms, owner, .. } = stored;
    TokenDetails {
        name: token.name,
        role: token.grant.role().to_owned(),
        project_id: token.grant.project().unwrap_or_default().to_owned(),
        created_unix_ms: token.created_unix_ms,
        expires_unix_ms: expires_unix_ms.unwrap_or_default(),
        last_used_unix_ms: uses.get(&sha256).copied().unwrap_or_default(),
        owner: owner.zip(state).map(|(owner, state)| CredentialOwner {
            user: owner.user_name,
            user_id: owner.user_id,
            state: state.name().to_owned(),
            credential_id: owner.credential_id,
        }),
    }
}

/// Creates a join token that pins the CA in `ca_file`. Fails in a single-node cloud that advertises no address.
pub async fn create_join_token(
    editor: &Editor,
    ca_file: &Path,
    request: CreateJoinTokenRequest,
    creator: Option<UserRef>,
) -> Result<JoinToken> {
    let spec = join_token_spec(request)?;
    let voters = editor.machines().await?.into_iter().filter(|node| node.voter);
    let addresses: Vec<_> = voters.map(|node| join_service_address(node.address)).collect();
    ensure!(!addresses.is_empty(), Misuse(NO_ADDRESS.to_owned()));
    let ca = fs::read(ca_file).with_context(|| format!("{} cannot be read", ca_file.display()))?;
    let fingerprint =
        authority_sha256(&ca).with_context(|| format!("{} holds no certificate", ca_file.display()))?;
    let token = JoinToken::generate(CaPin(fingerprint), &addresses);
    editor.create_join_token_as(creator, &sha256_hex(token.secret()), spec).await?;
    Ok(token)
}

fn join_token_spec(request: CreateJoinTokenRequest) -> Result<JoinTokenSpec, Misuse> {
    let CreateJoinTokenRequest { voter, uses, minutes } = request;
    for (field, value, limit) in [("uses", uses, JOIN_USES_MAX), ("minutes", minutes, JOIN_MINUTES_MAX)] {
        if value > limit {
            return Err(Misuse(format!("{field}: {value}, expected at most {limit}")));
        }
    }
    let minutes = if minutes == 0 { JOIN_MINUTES_DEFAULT } else { minutes };
    Ok(JoinTokenSpec { uses: uses.max(1), lifetime: Duration::from_secs(u64::from(minutes) * 60), voter })
}

/// Lists the join tokens that are still valid.
pub async fn join_tokens(editor: &Editor) -> Result<Vec<JoinTokenDetails>, EditError> {
    let to_proto = |(id, JoinTokenSpec { uses, lifetime, voter })| JoinTokenDetails {
        id,
        uses,
        minutes: lifetime.as_secs().div_ceil(60),
        voter,
    };
    Ok(editor.join_tokens().await?.into_iter().map(to_proto).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_token_has_defaults_and_limits() {
        let spec = |uses, minutes| join_token_spec(CreateJoinTokenRequest { voter: false, uses, minutes });

        assert_eq!(spec(0, 0).unwrap(), spec(1, 60).unwrap());
        assert_eq!(spec(1_000, 10_080).unwrap().lifetime.as_secs(), 7 * 86_400);
        assert_eq!(spec(1_001, 1).unwrap_err().0, "uses: 1001, expected at most 1000");
        assert_eq!(spec(1, 10_081).unwrap_err().0, "minutes: 10081, expected at most 10080");
    }
}
