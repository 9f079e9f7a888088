//! Project members for API tests that have no project database.

use std::sync::LazyLock;

use photon_runtime::{MemberRole, Principal, Token, TokenSource, TokensUnread};

/// A viewer and an editor of the default project, and an editor of another project.
pub static MEMBERS: LazyLock<[(Token, Principal); 3]> = LazyLock::new(|| {
    let member = |name: &str, project: &str, role| {
        let name = name.to_owned();
        let project = project.to_owned();
        (Token::generate(), Principal::Member { name, project, role })
    };
    [
        member("vic", "default", MemberRole::Viewer),
        member("eve", "default", MemberRole::Editor),
        member("max", "other", MemberRole::Editor),
    ]
});

/// PlasmaVMC's identity. In production it authenticates with a certificate.
pub static PLASMAVMC: LazyLock<(Token, Principal)> = LazyLock::new(|| {
    let service = "plasmavmc".to_owned();
    let node = "1".to_owned();
    (Token::generate(), Principal::Service { service, node })
});

/// Authenticates [`MEMBERS`] and [`PLASMAVMC`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct MemberTokens;

impl TokenSource for MemberTokens {
    fn owner(&self, sha256_hex: &str) -> Result<Option<Principal>, TokensUnread> {
        let caller = MEMBERS.iter().chain([&*PLASMAVMC]).find(|(token, _)| token.sha256_hex() == sha256_hex);
        Ok(caller.map(|(_, principal)| principal.clone()))
    }
}
