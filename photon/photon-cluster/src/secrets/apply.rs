//! Writes a change to a node's credential files, in an order that leaves them usable after a crash.

use photon_runtime::{
    auth::remove_token,
    pki::{self, Issued},
};

use super::{
    Change, Grant, IMAGE_KEY_FILE, Kind, Material, OPERATOR, OPERATOR_TOKEN_FILE, Phase, Replacement,
    SecretError, TOKENS_FILE, sealing::SealingFile,
};
use crate::{
    CredentialStore, SERVICES,
    credentials::{CA_KEY_FILE, is_managed},
};

/// The names of the second operator token during a replacement.
const NEXT_OPERATOR: &str = "admin.next";
const PREVIOUS_OPERATOR: &str = "admin.previous";

impl CredentialStore {
    pub(super) fn apply(&self, change: &Change) -> Result<(), SecretError> {
        match change {
            Change::Token { name, grant } if name == OPERATOR => {
                self.set_tokens(&[(name, grant.clone()), (NEXT_OPERATOR, None), (PREVIOUS_OPERATOR, None)])
            }
            Change::Token { name, grant } => self.set_tokens(&[(name, grant.clone())]),
            Change::SealingKey { name, secret } => SealingFile::edit(self, |file| {
                file.add(name, &secret.shared);
                Ok(())
            }),
            Change::Replacement(replacement) => self.apply_replacement(replacement),
        }
    }

    fn apply_replacement(&self, replacement: &Replacement) -> Result<(), SecretError> {
        let is_voter = self.is_voter();
        if is_voter && replacement.lacks_private_part() {
            return Err(SecretError::Waiting("a voter's secrets"));
        }
        let active = replacement.active();
        match replacement.kind {
            Kind::OperatorToken => self.apply_operator_token(replacement, is_voter),
            Kind::SealingKey => {
                let standby = replacement.standby().map(Material::shared);
                SealingFile::edit(self, |file| file.select(&active.shared, standby))
            }
            Kind::GossipKey => Ok(self.write_gossip_keys(&replacement.accepted_text())?),
            Kind::ImageKey => Ok(self.write(IMAGE_KEY_FILE, active.shared.as_bytes())?),
            Kind::Ca => self.apply_authority(replacement, is_voter),
        }
    }

    fn apply_operator_token(&self, replacement: &Replacement, is_voter: bool) -> Result<(), SecretError> {
        let grant = |token: &Material| Grant { sha256: token.shared.clone(), role: "admin".to_owned() };
        let standby_in = |phase| replacement.standby().filter(|_| replacement.phase == phase).map(grant);
        self.set_tokens(&[
            (OPERATOR, Some(grant(replacement.active()))),
            (NEXT_OPERATOR, standby_in(Phase::Accept)),
            (PREVIOUS_OPERATOR, standby_in(Phase::Use)),
        ])?;
        if is_voter {
            self.write(OPERATOR_TOKEN_FILE, replacement.active().private.as_bytes())?;
        }
        Ok(())
    }

    /// Sets or removes entries of the tokens file, and leaves the rest of its text unchanged.
    fn set_tokens(&self, tokens: &[(&str, Option<Grant>)]) -> Result<(), SecretError> {
        let mut text = self.read_edited(TOKENS_FILE)?;
        let names = token_names(&text)?;
        for (name, _) in tokens.iter().filter(|(name, _)| names.iter().any(|existing| existing == name)) {
            text = remove_token(&text, name).map_err(|_detail| SecretError::Invalid(TOKENS_FILE))?;
        }
        for (name, grant) in tokens {
            let Some(Grant { sha256, role }) = grant else { continue };
            let [name, sha256, role] = [name, sha256.as_str(), role.as_str()].map(toml::Value::from);
            text = format!(
                "{}\n\n[[token]]\nname = {name}\nsha256 = {sha256}\nrole = {role}\n",
                text.trim_end()
            );
        }
        Ok(self.write(TOKENS_FILE, text.trim_start().as_bytes())?)
    }

    /// Returns the names in the tokens file, apart from those of the operator token.
    pub fn other_token_names(&self) -> Result<Vec<String>, SecretError> {
        let mut names = token_names(&self.read_edited(TOKENS_FILE)?)?;
        names.retain(|name| ![OPERATOR, NEXT_OPERATOR, PREVIOUS_OPERATOR].contains(&name.as_str()));
        Ok(names)
    }

    /// Drops a CA only after the node's own certificates no longer need it.
    fn apply_authority(&self, replacement: &Replacement, is_voter: bool) -> Result<(), SecretError> {
        let accepted = replacement.accepted_text();
        let mut trusted = pki::split_certificates(&accepted);
        for certificate in pki::split_certificates(&self.authority_pem()?) {
            if !trusted.contains(&certificate) {
                trusted.push(certificate);
            }
        }
        let bundle: String = trusted.iter().flat_map(|certificate| [certificate.trim(), "\n"]).collect();
        self.write_authority_pem(&bundle)?;
        if is_voter {
            self.write(CA_KEY_FILE, replacement.active().private.as_bytes())?;
        }
        for (name, certificate) in self.certificates()? {
            let is_early = replacement.phase == Phase::Prepared
                && !certificate.identity.as_ref().is_some_and(is_managed);
            let signer = if is_early { &replacement.new } else { replacement.active() };
            let file = format!("{name}.crt");
            let text = self.read_text(&file)?;
            let is_ours = trusted.iter().any(|authority| pki::is_signed_by(&text, authority));
            if !is_ours || pki::is_signed_by(&text, &signer.shared) {
                continue;
            }
            if is_voter {
                let authority = Issued { cert_pem: signer.shared.clone(), key_pem: signer.private.clone() };
                self.write(&file, pki::recertify(&authority, &text)?.as_bytes())?;
            } else if name.strip_suffix("-1").is_some_and(|service| SERVICES.contains(&service)) {
                return Err(SecretError::Waiting("its new certificates"));
            }
        }
        Ok(self.write_authority_pem(&accepted)?)
    }
}

fn token_names(text: &str) -> Result<Vec<String>, SecretError> {
    let file: toml::Table = text.parse().map_err(|_detail| SecretError::Invalid(TOKENS_FILE))?;
    let tokens = file.get("token").and_then(toml::Value::as_array).into_iter().flatten();
    Ok(tokens.filter_map(|token| Some(token.get("name")?.as_str()?.to_owned())).collect())
}
