//! Reads a person's name, address and groups from the claims of an OIDC provider.

use photon_projects::users::OidcClaims;
use serde_json::{Map, Value};

/// The limit for the list of groups or claims in a refusal.
const LIST_CHARS_MAX: usize = 600;

pub(super) struct Claims(pub(super) Map<String, Value>);

impl Claims {
    /// Returns a claim by its name or by a path such as `realm_access.roles`, or null.
    pub(super) fn get(&self, path: &str) -> &Value {
        find(&self.0, path).unwrap_or(&Value::Null)
    }

    /// Adds the UserInfo claims that the ID token lacks. `email_verified` stays with its own address.
    pub(super) fn add(&mut self, user_info: Value) {
        let Value::Object(mut user_info) = user_info else { return };
        self.0.retain(|_, value| !value.is_null());
        if !self.0.contains_key("email") {
            self.0.remove("email_verified");
        } else if self.0.get("email") != user_info.get("email") {
            user_info.remove("email_verified");
        }
        for (name, value) in user_info {
            self.0.entry(name).or_insert(value);
        }
    }

    pub(super) fn person(&self, name_claim: &str, groups_claim: &str) -> OidcClaims {
        // An address that the provider calls unverified may be another person's.
        let is_usable = |claim: &&str| *claim != "email" || self.is_email_verified() != Some(false);
        let text = |claim| Some(claim).filter(is_usable).and_then(|claim| self.get(claim).as_str());
        let name = [name_claim, "preferred_username", "sub"].into_iter().find_map(text);
        let mut person = OidcClaims::default();
        person.name = name.unwrap_or_default().to_owned();
        person.groups = self.groups(groups_claim);
        person.email = text("email").map(str::to_owned);
        person.is_email_verified = self.is_email_verified() == Some(true);
        person
    }

    pub(super) fn explain_refusal(&self, groups_claim: &str) -> String {
        let (description, names) = match self.get(groups_claim) {
            Value::Null => ("is missing; the provider sent", self.0.keys().cloned().collect()),
            _ => ("lists", self.groups(groups_claim)),
        };
        let names: String = format!("{names:?}").chars().take(LIST_CHARS_MAX).collect();
        let address = match self.is_email_verified() {
            Some(true) => "",
            _ => "; your address does not count, because the provider does not call it verified",
        };
        format!(
            "none of your groups has a role in this cloud; the claim {groups_claim:?} {description} {names}{address}"
        )
    }

    fn is_email_verified(&self) -> Option<bool> {
        let claim = self.get("email_verified");
        claim.as_bool().or_else(|| claim.as_str()?.parse().ok())
    }

    /// Reads a list of groups, a single one, or Zitadel's map from roles to organizations.
    fn groups(&self, claim: &str) -> Vec<String> {
        match self.get(claim) {
            _ if claim == "email" && self.is_email_verified() != Some(true) => Vec::new(),
            Value::String(group) => vec![group.clone()],
            Value::Array(groups) => groups.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
            Value::Object(roles) => roles.keys().filter(|role| roles[*role].is_object()).cloned().collect(),
            _ => Vec::new(),
        }
    }
}

/// A name may itself have dots, such as Auth0's `https://example.org/roles`.
fn find<'a>(claims: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    let descend = |(dot, _): (usize, &str)| find(claims.get(&path[..dot])?.as_object()?, &path[dot + 1..]);
    claims.get(path).or_else(|| path.match_indices('.').find_map(descend))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn claims(value: Value) -> Claims {
        Claims(serde_json::from_value(value).unwrap())
    }

    #[test]
    fn unverified_email_is_not_a_name() {
        for (value, expected) in [
            (json!({"sub": "7", "email": "a@b"}), "a@b"),
            (
                json!({"sub": "7", "email": "a@b", "email_verified": false, "preferred_username": "ada"}),
                "ada",
            ),
            (json!({"sub": "7", "email": "a@b", "email_verified": "false"}), "7"),
            (json!({"sub": "7", "email": 3}), "7"),
        ] {
            assert_eq!(claims(value).person("email", "groups").name, expected);
        }
    }

    #[test]
    fn groups_are_read_in_each_providers_form() {
        for (value, claim, expected) in [
            (json!({"g": ["ops", 3, "dev"]}), "g", &["ops", "dev"][..]),
            (json!({"g": "ops, dev"}), "g", &["ops, dev"]),
            (json!({"g": {"ops": true}}), "g", &[]),
            (json!({"g": {"ops": {"26": "example.org"}}}), "g", &["ops"]),
            (
                json!({"access": {"cloud.example": {"roles": ["ops"]}}}),
                "access.cloud.example.roles",
                &["ops"],
            ),
            (json!({"https://example.org/roles": ["ops"]}), "https://example.org/roles", &["ops"]),
            (json!({"email": "a@b", "email_verified": "true"}), "email", &["a@b"]),
            (json!({"email": "a@b"}), "email", &[]),
        ] {
            assert_eq!(claims(value).groups(claim), expected, "{claim}");
        }
    }

    #[test]
    fn user_info_verifies_only_its_own_address() {
        for (email, expected) in [("a@b", Some(true)), ("other@b", None)] {
            let mut claims = claims(json!({"email": "a@b"}));
            claims.add(json!({"email": email, "email_verified": true}));
            assert_eq!(claims.is_email_verified(), expected);
        }
    }
}
