//! Invitations, and links between users and their identities at the OIDC provider.

use anyhow::Result;
use clap::Args;
use photon_client::translation::shell_quote;
use photon_cluster::cloud::{
    InviteUserRequest, LinkUserRequest, UserRequest, identities_client::IdentitiesClient,
};
use photon_runtime::operator::NonInteractive;

use super::{UserRow, Voter};
use crate::{
    outcome::report,
    output::{Output, remark},
    question::confirm,
};

/// A user, and the identity to link.
#[derive(Debug, Args)]
pub(crate) struct Link {
    /// User name or ID.
    user: String,
    /// Link the next new identity with this verified address. Default: the user's address.
    #[arg(long, value_name = "ADDRESS", group = "identity")]
    email: Option<String>,
    /// Link the provider's subject at once.
    #[arg(long, group = "identity")]
    subject: Option<String>,
    /// Link the identity of this second user of the same person, and delete that user.
    #[arg(long, value_name = "USER", group = "identity")]
    duplicate: Option<String>,
    /// Skip confirmation.
    #[arg(long)]
    yes: bool,
}

pub(super) async fn invite(voter: &Voter, email: String, output: Output) -> Result<()> {
    let request = voter.request(InviteUserRequest { email });
    let user =
        UserRow::from(IdentitiesClient::new(voter.channel.clone()).invite_user(request).await?.into_inner());
    output.row(&user)?;
    let name = shell_quote(&user.name);
    remark(&format!("Give the user a role with: photon role grant editor --user {name} --project NAME"));
    voter.remark_login_command("--oidc");
    Ok(())
}

pub(super) async fn link(voter: &Voter, arguments: Link) -> Result<()> {
    let Link { user, email, subject, duplicate, yes } = arguments;
    if let Some(duplicate) = &duplicate {
        let action = format!("This deletes the user {duplicate}, and suspends that user's credentials.");
        confirm(&action, yes, NonInteractive::Done)?;
    }
    let request = voter.request(LinkUserRequest {
        user,
        email: email.unwrap_or_default(),
        subject: subject.unwrap_or_default(),
        duplicate: duplicate.unwrap_or_default(),
    });
    let user = IdentitiesClient::new(voter.channel.clone()).link_user(request).await?.into_inner();
    let message = match user.invited_email.as_str() {
        "" => format!("{} now logs in at {}", user.name, user.issuer),
        email => format!("the next new identity with the verified address {email} becomes {}", user.name),
    };
    Ok(report(&message)?)
}

pub(super) async fn unlink(voter: &Voter, user: String) -> Result<()> {
    let request = voter.request(UserRequest { user });
    let name = IdentitiesClient::new(voter.channel.clone()).unlink_user(request).await?.into_inner().name;
    report(&format!("{name} has no identity or invitation"))?;
    remark(&format!("Give the user a password with: photon user reset-password {}", shell_quote(&name)));
    Ok(())
}
