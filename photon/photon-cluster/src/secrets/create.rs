//! Creates new secrets on a voter, and records the changes that `photon pki` makes.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use photon_runtime::{
    Role, Token, add_sealing_key,
    pki::{self, Validity},
};

use super::{
    Change, Grant, IMAGE_KEY_FILE, Kind, LockedLedger, Material, OPERATOR, OPERATOR_TOKEN_FILE, Phase,
    Replacement, SecretError, Version,
    sealing::{self, SealingFile},
};
use crate::{
    CredentialStore,
    credentials::{CA_CERT_FILE, CA_DAYS, CA_KEY_FILE},
};

const GOSSIP_KEY_BYTES: usize = 32;

impl CredentialStore {
    /// Whether this is a voter of a cloud that `photon up` has started, which distributes its changes.
    pub fn distributes_secrets(&self) -> bool {
        self.is_voter() && self.read_text(IMAGE_KEY_FILE).is_ok()
    }
}

impl LockedLedger<'_> {
    /// Starts to replace a secret. `image_key` is the new file for that kind, which LightningSTOR creates.
    /// `seen` is the latest version on any other node.
    pub fn begin(
        &mut self,
        kind: Kind,
        image_key: String,
        is_held: bool,
        seen: Option<Version>,
    ) -> Result<(), SecretError> {
        let store = self.store;
        let [old, new] = match kind {
            Kind::OperatorToken => {
                let old = store.read_edited(OPERATOR_TOKEN_FILE)?.trim().parse();
                let old = old.map_err(|_detail| SecretError::Invalid(OPERATOR_TOKEN_FILE))?;
                [&old, &Token::generate()].map(token_material)
            }
            Kind::SealingKey => {
                let name = format!("key-{}", rand::random::<u32>());
                let text = add_sealing_key(&store.read_edited(sealing::FILE)?, &name);
                self.record_sealing_keys(&text.map_err(|_detail| SecretError::Invalid(sealing::FILE))?)?
            }
            Kind::GossipKey => {
                let old = store.gossip_keys()?.lines().next().unwrap_or_default().to_owned();
                [old, STANDARD.encode(rand::random::<[u8; GOSSIP_KEY_BYTES]>())].map(Material::for_all)
            }
            Kind::ImageKey => [store.read_text(IMAGE_KEY_FILE)?, image_key].map(Material::for_all),
            Kind::Ca => {
                let key = store.read_text(CA_KEY_FILE)?;
                let certificate = pki::ca_for_key(&store.authority_pem()?, &key);
                let old =
                    Material { shared: certificate.ok_or(SecretError::Invalid(CA_CERT_FILE))?, private: key };
                let new = pki::create_next_ca(store.read_text("cluster")?.trim(), Validity::days(CA_DAYS)?)?;
                [old, Material { shared: new.cert_pem, private: new.key_pem }]
            }
        };
        let holders = store.peers().keys();
        let replacement = Replacement { kind, phase: Phase::Accept, is_held, old, new, holders };
        self.record(Change::Replacement(replacement), seen)?;
        self.save()
    }

    /// Records that the token `name` was created or replaced, or revoked if there is no `token`.
    pub fn record_token(&mut self, name: &str, token: Option<(&Token, Role)>) -> Result<(), SecretError> {
        let grant = |(token, role): (&Token, Role)| {
            let role = if role == Role::Admin { "admin" } else { "viewer" };
            Grant { sha256: token.sha256_hex(), role: role.to_owned() }
        };
        let change = match token {
            Some((token, Role::Admin)) if name == OPERATOR => {
                immediate(Kind::OperatorToken, Phase::Done, [Material::default(), token_material(token)])
            }
            _ => Change::Token { name: name.to_owned(), grant: token.map(grant) },
        };
        self.record(change, None)?;
        self.save()
    }

    /// Records that the first key of `text`, a new file of sealing keys, encrypts from now on.
    pub fn record_sealing_file(&mut self, text: &str) -> Result<(), SecretError> {
        let names = self.record_sealing_keys(text)?;
        self.record(immediate(Kind::SealingKey, Phase::Use, names), None)?;
        self.save()
    }

    /// Records all keys of a file that begins with a new one. Returns the names of the old and the new key.
    fn record_sealing_keys(&mut self, text: &str) -> Result<[Material; 2], SecretError> {
        let keys = SealingFile::parse(text)?.keys;
        for key in &keys {
            let change =
                Change::SealingKey { name: key.name.clone(), secret: Material::for_all(key.secret.clone()) };
            if !self.contains(&change) {
                self.record(change, None)?;
            }
        }
        let new = keys.first().ok_or(SecretError::Invalid(sealing::FILE))?;
        let old = keys.get(1).unwrap_or(new);
        Ok([old, new].map(|key| Material::for_all(key.name.clone())))
    }
}

fn immediate(kind: Kind, phase: Phase, [old, new]: [Material; 2]) -> Change {
    Change::Replacement(Replacement { kind, phase, is_held: false, old, new, holders: Vec::new() })
}

fn token_material(token: &Token) -> Material {
    Material { shared: token.sha256_hex(), private: format!("{}\n", token.expose()) }
}
