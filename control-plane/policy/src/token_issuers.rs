//! External issuers of tokens (`OpenID` Connect), and the users that their tokens identify.
//!
//! The file with the issuers has the format of Kubernetes (`AuthenticationConfiguration`). Its expressions are compiled when it is
//! read, so a server never starts with a rule that has no effect.

mod anonymous;
mod compile;
mod file;
mod mappings;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, fmt::Write};

use serde_json::Value;
use trireme_apimachinery::{
    configuration_file,
    field_error::{FieldError, FieldErrors},
    limits::TOKEN_ISSUERS,
};
use trireme_kinds::validation::urls::UrlParts;
use trireme_proto::api::authentication::v1::UserInfo;

pub use self::anonymous::AnonymousAccess;
use self::{
    file::{Document, SentAuthenticator, SentIssuer},
    mappings::{UserMappings, texts},
};

/// Supported API versions of the file.
pub const API_VERSIONS: [&str; 2] = ["apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1beta1"];
/// Allowed difference between the clocks of issuer and server, in seconds.
const LEEWAY_SECONDS: f64 = 300.0;

/// Content of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuthenticationSettings {
    /// External issuers whose tokens are accepted.
    pub issuers: Vec<TokenIssuer>,
    /// Paths that need no credentials.
    pub anonymous: AnonymousAccess,
}

/// An issuer whose tokens are accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenIssuer {
    /// URL that its tokens name.
    pub url: String,
    /// URL of its description.
    pub discovery_url: String,
    /// Certificate authorities of its server, in PEM; empty for those of the machine.
    pub certificate_authority: String,
    audiences: Vec<String>,
    mappings: UserMappings,
}

/// User that a token identifies.
#[derive(Debug, Clone, PartialEq)]
pub struct IssuedUser {
    /// The user.
    pub user: UserInfo,
    /// Time from which the token is invalid, in seconds since 1970.
    pub expires_at: i64,
}

/// Error in the file with the issuers.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenIssuerFileError {
    /// The file has another format.
    #[error("it is not an authentication configuration: {0}")]
    Syntax(String),
    /// The document has another type.
    #[error("it is a {kind:?} of {api_version:?}; write `apiVersion: {}` and `kind: AuthenticationConfiguration`", API_VERSIONS[0])]
    Kind {
        /// API version of the document.
        api_version: String,
        /// Kind of the document.
        kind: String,
    },
    /// Fields are invalid or not supported.
    #[error("{}", lines(.0))]
    Fields(Vec<FieldError>),
}

/// Reason why a token of a known issuer is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IssuedTokenError {
    /// The token has expired.
    #[error("it has expired")]
    Expired,
    /// The token is not valid yet.
    #[error("it is not valid yet")]
    TooEarly,
    /// The token is for others.
    #[error("it is for other audiences")]
    Audience,
    /// A claim is missing, or has another value than needed.
    #[error("its claim {name:?} {why}")]
    Claim {
        /// Name of the claim.
        name: String,
        /// Reason.
        why: &'static str,
    },
    /// Only the cluster itself gives the name of the user.
    #[error("it identifies {0:?}, and names that begin with `system:` are reserved for the cluster")]
    Reserved(String),
    /// An expression has no value for the token, or one of a wrong type.
    #[error("{0}")]
    Expression(String),
    /// The token does not meet a rule.
    #[error("{0}")]
    Rule(String),
}

impl AuthenticationSettings {
    /// Parses the file, which is YAML or JSON.
    pub fn parse(text: &str) -> Result<Self, TokenIssuerFileError> {
        let document: Document = configuration_file::read(text).map_err(TokenIssuerFileError::Syntax)?;
        if !API_VERSIONS.contains(&document.api_version.as_str()) || document.kind != "AuthenticationConfiguration" {
            return Err(TokenIssuerFileError::Kind {
                api_version: document.api_version,
                kind: document.kind,
            });
        }
        let mut errors = FieldErrors::default();
        let settings = Self {
            issuers: errors.field("jwt", |errors| issuers(document.jwt, errors)),
            anonymous: errors.field("anonymous", |errors| AnonymousAccess::of(document.anonymous, errors)),
        };
        if errors.is_empty() {
            Ok(settings)
        } else {
            Err(TokenIssuerFileError::Fields(errors.into_errors()))
        }
    }
}

fn issuers(sent: Vec<SentAuthenticator>, errors: &mut FieldErrors) -> Vec<TokenIssuer> {
    if sent.len() > TOKEN_ISSUERS {
        errors.too_many(sent.len(), TOKEN_ISSUERS);
        return Vec::new();
    }
    let (mut urls, mut discovery_urls) = (BTreeSet::new(), BTreeSet::new());
    let mut issuers = Vec::with_capacity(sent.len());
    for (index, sent) in sent.into_iter().enumerate() {
        errors.index(index, |errors| {
            let discovery_url = sent.issuer.discovery_url.clone();
            let issuer = TokenIssuer::of(sent, errors);
            errors.field("issuer", |errors| {
                if !urls.insert(issuer.url.clone()) {
                    errors.field("url", |errors| errors.duplicate(&issuer.url));
                }
                if !discovery_url.is_empty() && !discovery_urls.insert(discovery_url.clone()) {
                    errors.field("discoveryURL", |errors| errors.duplicate(&discovery_url));
                }
            });
            issuers.push(issuer);
        });
    }
    issuers
}

impl TokenIssuer {
    /// Returns the id of this cluster as a client of the issuer: the first audience.
    pub fn client_id(&self) -> &str {
        self.audiences.first().map_or("", String::as_str)
    }

    fn of(mut sent: SentAuthenticator, errors: &mut FieldErrors) -> Self {
        let issuer = std::mem::take(&mut sent.issuer);
        errors.field("issuer", |errors| check_issuer(&issuer, errors));
        let SentIssuer { url, discovery_url, .. } = issuer;
        Self {
            discovery_url: match discovery_url.as_str() {
                "" => format!("{}/.well-known/openid-configuration", url.trim_end_matches('/')),
                _ => discovery_url,
            },
            url,
            certificate_authority: issuer.certificate_authority,
            audiences: issuer.audiences,
            mappings: UserMappings::of(sent, errors),
        }
    }

    /// Returns the user that a token with these claims identifies. Its signature and its issuer were checked.
    pub fn user(&self, claims: &Value, now: i64) -> Result<IssuedUser, IssuedTokenError> {
        let number = |name: &str| claims.get(name).and_then(Value::as_f64);
        let expires_at = number("exp").ok_or_else(|| claim("exp", "is missing"))?;
        let seconds = now as f64;
        if expires_at <= seconds {
            return Err(IssuedTokenError::Expired);
        }
        if number("nbf").is_some_and(|start| start > seconds + LEEWAY_SECONDS) {
            return Err(IssuedTokenError::TooEarly);
        }
        let audiences = texts(claims.get("aud")).unwrap_or_default();
        let is_own = |audience: &&str| self.audiences.iter().any(|own| own == audience);
        if !audiences.iter().any(is_own) {
            return Err(IssuedTokenError::Audience);
        }
        Ok(IssuedUser {
            user: self.mappings.user(claims)?,
            expires_at: expires_at as i64,
        })
    }
}

fn check_issuer(issuer: &SentIssuer, errors: &mut FieldErrors) {
    let SentIssuer {
        url,
        discovery_url,
        audiences,
        audience_match_policy: policy,
        egress_selector_type,
        ..
    } = issuer;
    errors.field("url", |errors| {
        if url.is_empty() {
            return errors.required("");
        }
        check_url(url, errors);
    });
    if !discovery_url.is_empty() {
        errors.field("discoveryURL", |errors| {
            if url.trim_end_matches('/') == discovery_url.trim_end_matches('/') {
                errors.invalid(discovery_url, "discoveryURL must be different from URL");
            }
            check_url(discovery_url, errors);
        });
    }
    errors.field("audiences", |errors| {
        if audiences.is_empty() {
            errors.required("at least one audience is required");
        }
        for (index, audience) in audiences.iter().enumerate() {
            errors.index(index, |errors| {
                if audience.is_empty() {
                    errors.required("");
                } else if audiences[..index].contains(audience) {
                    errors.duplicate(audience);
                }
            });
        }
    });
    errors.field("audienceMatchPolicy", |errors| {
        match (policy.as_str(), audiences.len()) {
            ("MatchAny", _) | ("", 0 | 1) => {}
            (policy, 0 | 1) => errors.invalid(
                policy,
                "audienceMatchPolicy must be empty or MatchAny for single audience",
            ),
            (policy, _) => errors.invalid(policy, "audienceMatchPolicy must be MatchAny for multiple audiences"),
        }
    });
    if !egress_selector_type.is_empty() {
        errors.field("egressSelectorType", |errors| {
            errors.forbidden("it is not supported; remove it");
        });
    }
}

fn check_url(url: &str, errors: &mut FieldErrors) {
    let parts = UrlParts::of(url);
    if parts.scheme != "https" {
        errors.invalid(url, "URL scheme must be https");
    }
    for (part, why) in [
        (parts.user, "URL must not contain a username or password"),
        (parts.query, "URL must not contain a query"),
        (parts.fragment, "URL must not contain a fragment"),
    ] {
        if !part.is_empty() {
            errors.invalid(url, why);
        }
    }
}

fn claim(name: &str, why: &'static str) -> IssuedTokenError {
    IssuedTokenError::Claim {
        name: name.to_owned(),
        why,
    }
}

/// Returns one error as it is, and several with a line for each.
fn lines(errors: &[FieldError]) -> String {
    match errors {
        [error] => error.to_string(),
        errors => errors.iter().fold(String::new(), |mut text, error| {
            // Writing to a text cannot fail.
            let _ = write!(text, "\n  {error}");
            text
        }),
    }
}
