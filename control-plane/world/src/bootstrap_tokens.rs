//! Bootstrap tokens: credentials for new nodes and for scripts, kept as Secrets in `kube-system`.
//!
//! A token is `id.secret`. Its Secret has the name `bootstrap-token-ID`, and the keys and rules of Kubernetes.

use jiff::Timestamp;
use trireme_kinds::object::ObjectKey;
use trireme_proto::api::{authentication::v1::UserInfo, core::v1::Secret};

use crate::account_tokens::AUTHENTICATED;

/// Type of the Secrets.
const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";
/// Namespace of the Secrets.
pub const NAMESPACE: &str = "kube-system";
const NAME_PREFIX: &str = "bootstrap-token-";
const USER_PREFIX: &str = "system:bootstrap:";
/// Group of all users that authenticate with a bootstrap token.
pub const GROUP: &str = "system:bootstrappers";
const ID_BYTES: usize = 6;
const SECRET_BYTES: usize = 16;
/// Maximum bytes of a group's name after its prefix.
const GROUP_SUFFIX_BYTES: usize = 256;

/// A token as a client sends it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct BootstrapToken<'a> {
    id: &'a str,
    secret: &'a str,
}

/// Returns the time at which the token in a Secret expires, in seconds since 1970; `None` if it does not, or if the Secret is
/// another one.
pub fn expires_at(secret: &Secret) -> Option<i64> {
    let expiration = text_of(secret, "expiration");
    // A time that cannot be parsed is in the past.
    let parsed = expiration.parse().map_or(0, Timestamp::as_second);
    (secret.r#type == SECRET_TYPE && !expiration.is_empty()).then_some(parsed)
}

fn text_of<'a>(secret: &'a Secret, key: &str) -> &'a str {
    let value = secret.data.get(key).map_or(&[][..], |value| value);
    std::str::from_utf8(value).unwrap_or_default()
}

/// Reason why a bootstrap token is refused. Without its secret, a caller learns nothing about a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapTokenError {
    /// The token does not exist, or its secret is wrong.
    #[error("the bootstrap token is unknown")]
    Unknown,
    /// The token has expired.
    #[error("the bootstrap token has expired")]
    Expired,
    /// The token is for other purposes.
    #[error("the bootstrap token has no `usage-bootstrap-authentication: \"true\"`")]
    Unusable,
    /// A group in the Secret has another prefix.
    #[error("the bootstrap token has a group that does not begin with `{GROUP}:`")]
    Group,
}

impl<'a> BootstrapToken<'a> {
    /// Parses a token; `None` for tokens of other kinds.
    pub fn parse(token: &'a str) -> Option<Self> {
        let is_plain = |text: &str| {
            text.bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
        };
        let (id, secret) = token.split_once('.')?;
        let is_token = id.len() == ID_BYTES && secret.len() == SECRET_BYTES && is_plain(id) && is_plain(secret);
        is_token.then_some(Self { id, secret })
    }

    /// Returns the key of the token's Secret.
    pub fn key(self) -> ObjectKey {
        ObjectKey::new(NAMESPACE, format!("{NAME_PREFIX}{}", self.id))
    }

    /// Returns the user that the token identifies, and the time at which it expires in seconds since 1970.
    pub fn identify(self, stored: &Secret, now: i64) -> Result<(UserInfo, Option<i64>), BootstrapTokenError> {
        let text = |key: &str| text_of(stored, key);
        let is_deleted = stored
            .metadata
            .as_ref()
            .is_some_and(|meta| meta.deletion_timestamp.is_some());
        let is_known = stored.r#type == SECRET_TYPE && text("token-id") == self.id && !is_deleted;
        if !equal_in_constant_time(text("token-secret"), self.secret) || !is_known {
            return Err(BootstrapTokenError::Unknown);
        }
        let expires_at = expires_at(stored);
        if expires_at.is_some_and(|end| end <= now) {
            return Err(BootstrapTokenError::Expired);
        }
        if text("usage-bootstrap-authentication") != "true" {
            return Err(BootstrapTokenError::Unusable);
        }
        let mut groups = vec![GROUP.to_owned()];
        for group in text("auth-extra-groups").split(',').filter(|group| !group.is_empty()) {
            if !is_group(group) {
                return Err(BootstrapTokenError::Group);
            }
            groups.push(group.to_owned());
        }
        groups.push(AUTHENTICATED.to_owned());
        let user = UserInfo {
            username: format!("{USER_PREFIX}{}", self.id),
            groups,
            ..UserInfo::default()
        };
        Ok((user, expires_at))
    }
}

fn is_group(group: &str) -> bool {
    let suffix = group.strip_prefix(GROUP).and_then(|rest| rest.strip_prefix(':'));
    let is_end = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    suffix.is_some_and(|suffix| {
        suffix.len() <= GROUP_SUFFIX_BYTES
            && suffix.bytes().last().is_some_and(is_end)
            && suffix.bytes().all(|byte| is_end(byte) || matches!(byte, b':' | b'-'))
    })
}

/// Compares in a time that does not depend on the content.
fn equal_in_constant_time(one: &str, two: &str) -> bool {
    let differences = one
        .bytes()
        .zip(two.bytes())
        .fold(0_u8, |differences, (a, b)| differences | (a ^ b));
    one.len() == two.len() && std::hint::black_box(differences) == 0
}

#[cfg(test)]
mod tests {
    use trireme_proto::api::meta::v1::ObjectMeta;

    use super::*;

    const TOKEN: &str = "07401b.f395accd246ae52d";
    /// 2026-01-02T03:04:05Z.
    const NOW: i64 = 1_767_323_045;

    fn stored(changes: &[(&str, &str)]) -> Secret {
        let fields = [
            ("token-id", "07401b"),
            ("token-secret", "f395accd246ae52d"),
            ("expiration", "2026-01-02T04:00:00Z"),
            ("usage-bootstrap-authentication", "true"),
            (
                "auth-extra-groups",
                "system:bootstrappers:worker,system:bootstrappers:a:b",
            ),
        ];
        let fields = fields.iter().chain(changes);
        Secret {
            metadata: Some(ObjectMeta::default()),
            r#type: SECRET_TYPE.to_owned(),
            data: fields
                .map(|(key, value)| ((*key).to_owned(), value.as_bytes().to_vec().into()))
                .collect(),
            ..Secret::default()
        }
    }

    #[test]
    fn a_good_token_identifies_a_user() {
        let token = BootstrapToken::parse(TOKEN).expect("a token");
        assert_eq!(token.key(), ObjectKey::new("kube-system", "bootstrap-token-07401b"));
        let (user, expires_at) = token.identify(&stored(&[]), NOW).expect("a user");
        assert_eq!(user.username, "system:bootstrap:07401b");
        assert_eq!(
            user.groups,
            [
                "system:bootstrappers",
                "system:bootstrappers:worker",
                "system:bootstrappers:a:b",
                "system:authenticated"
            ]
        );
        assert_eq!(expires_at, Some(NOW + 3_355));
    }

    #[test]
    fn others_identify_nobody() {
        use BootstrapTokenError::{Expired, Group, Unknown, Unusable};
        let token = BootstrapToken::parse(TOKEN).expect("a token");
        for (change, expected) in [
            (("token-secret", "f395accd246ae52e"), Unknown),
            (("token-secret", ""), Unknown),
            (("token-id", "07401c"), Unknown),
            (("expiration", "2026-01-02T03:04:05Z"), Expired),
            (("expiration", "tomorrow"), Expired),
            (("usage-bootstrap-authentication", "false"), Unusable),
            (("auth-extra-groups", "system:masters"), Group),
            (("auth-extra-groups", "system:bootstrappers:"), Group),
        ] {
            assert_eq!(token.identify(&stored(&[change]), NOW), Err(expected), "{change:?}");
        }
        let mut other_type = stored(&[]);
        other_type.r#type = "Opaque".to_owned();
        assert_eq!(token.identify(&other_type, NOW), Err(Unknown));
        for text in ["07401b", "07401b.f395accd246ae52", "07401B.f395accd246ae52d", "a.b.c"] {
            assert!(BootstrapToken::parse(text).is_none(), "{text}");
        }
    }
}
