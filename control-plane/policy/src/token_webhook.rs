//! Messages to and from a webhook that identifies the callers of tokens (`TokenReview`).

use std::str::FromStr;

use serde_json::json;
use trireme_proto::{
    api::authentication::v1::{TokenReview, UserInfo},
    json,
};
use trireme_world::account_tokens::AUTHENTICATED;

const GROUP: &str = "authentication.k8s.io";
const KIND: &str = "TokenReview";

/// API version of the messages. Their fields are the same.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TokenReviewVersion {
    /// `v1`
    V1,
    /// `v1beta1`, which Kubernetes uses by default.
    #[default]
    V1Beta1,
}

/// User that the webhook has identified.
#[derive(Debug, Clone, PartialEq)]
pub struct ReviewedUser {
    /// The user.
    pub user: UserInfo,
    /// Audiences that the token is for, of those that were asked for.
    pub audiences: Vec<String>,
}

/// Reason why a response identifies no user.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenReviewError {
    /// The webhook does not know the token.
    #[error("the token webhook does not know it")]
    Unknown,
    /// The webhook gives a reason.
    #[error("the token webhook says: {0}")]
    Refused(String),
    /// The response is none to a review.
    #[error("the token webhook does not answer with a TokenReview of {expected}: {why}")]
    Malformed {
        /// Expected API version.
        expected: String,
        /// Difference.
        why: String,
    },
}

impl FromStr for TokenReviewVersion {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        [Self::V1, Self::V1Beta1]
            .into_iter()
            .find(|version| version.as_str() == text)
            .ok_or_else(|| "write v1 or v1beta1".to_owned())
    }
}

impl TokenReviewVersion {
    /// Returns the name.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::V1 => "v1",
            Self::V1Beta1 => "v1beta1",
        }
    }

    /// Returns the question who the caller with a token is.
    #[must_use]
    pub fn request(self, token: &str, audiences: &[String]) -> Vec<u8> {
        let request = json!({
            "apiVersion": self.api_version(),
            "kind": KIND,
            "metadata": {"creationTimestamp": null},
            "spec": {"token": token, "audiences": audiences},
            "status": {"user": {}},
        });
        request.to_string().into_bytes()
    }

    /// Reads the response. `audiences` were asked for, and `own` are those of the API server. An old webhook does not look at them:
    /// its tokens are for the API server.
    pub fn read(self, text: &[u8], audiences: &[String], own: &[String]) -> Result<ReviewedUser, TokenReviewError> {
        let malformed = |why: String| TokenReviewError::Malformed {
            expected: self.api_version(),
            why,
        };
        let head = json::TypeMeta::peek(text).map_err(|error| malformed(error.to_string()))?;
        if (head.api_version.as_str(), head.kind.as_str()) != (&*self.api_version(), KIND) {
            return Err(malformed(format!("it is a {:?} of {:?}", head.kind, head.api_version)));
        }
        let review = json::decode::<TokenReview>(text).map_err(|error| malformed(error.to_string()))?;
        let status = review.value.status.unwrap_or_default();
        if !status.authenticated {
            return Err(match status.error {
                why if why.is_empty() => TokenReviewError::Unknown,
                why => TokenReviewError::Refused(why),
            });
        }
        let found = if status.audiences.is_empty() {
            own
        } else {
            &status.audiences
        };
        let audiences: Vec<_> = audiences.iter().filter(|name| found.contains(name)).cloned().collect();
        let mut user = status.user.unwrap_or_default();
        if audiences.is_empty() || user.username.is_empty() {
            return Err(TokenReviewError::Unknown);
        }
        if !user.groups.iter().any(|group| group == AUTHENTICATED) {
            user.groups.push(AUTHENTICATED.to_owned());
        }
        Ok(ReviewedUser { user, audiences })
    }
}

impl TokenReviewVersion {
    fn api_version(self) -> String {
        format!("{GROUP}/{}", self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn texts(list: &[&str]) -> Vec<String> {
        list.iter().map(|text| (*text).to_owned()).collect()
    }

    fn read(status: &Value) -> Result<ReviewedUser, TokenReviewError> {
        let text = json!({"apiVersion": "authentication.k8s.io/v1", "kind": KIND, "status": status}).to_string();
        TokenReviewVersion::V1.read(text.as_bytes(), &texts(&["api", "other"]), &texts(&["api"]))
    }

    #[test]
    fn webhooks_say_who_the_caller_is() {
        let user = json!({"username": "ann", "uid": "7", "groups": ["dev"], "extra": {"a": ["b"]}});
        let found = read(&json!({"authenticated": true, "user": user})).expect("a user");
        assert_eq!((found.user.username.as_str(), found.user.uid.as_str()), ("ann", "7"));
        assert_eq!(found.user.groups, ["dev", "system:authenticated"]);
        assert_eq!(found.user.extra["a"].items, ["b"]);
        assert_eq!(found.audiences, ["api"], "an old webhook looks at no audiences");
        let audiences = json!({"authenticated": true, "user": user, "audiences": ["other", "third"]});
        assert_eq!(read(&audiences).expect("a user").audiences, ["other"]);
        for (status, why) in [
            (json!({}), "does not know it"),
            (json!({"authenticated": false, "user": user}), "does not know it"),
            (json!({"authenticated": false, "error": "expired"}), "says: expired"),
            (json!({"authenticated": true}), "does not know it"),
            (
                json!({"authenticated": true, "user": user, "audiences": ["third"]}),
                "does not know it",
            ),
            (json!({"authenticated": "yes"}), "does not answer with a TokenReview"),
        ] {
            let error = read(&status).expect_err("nobody").to_string();
            assert!(error.contains(why), "{status}: {error}");
        }
    }

    #[test]
    fn versions_do_not_mix() {
        for (name, other) in [("v1", "v1beta1"), ("v1beta1", "v1")] {
            let version: TokenReviewVersion = name.parse().expect("a version");
            let request = version.request("secret", &texts(&["api"]));
            let request: Value = serde_json::from_slice(&request).expect("JSON");
            assert_eq!(request["apiVersion"], format!("authentication.k8s.io/{name}"));
            assert_eq!(request["spec"], json!({"token": "secret", "audiences": ["api"]}));
            let answer = |version: &str| {
                json!({
                    "apiVersion": format!("authentication.k8s.io/{version}"), "kind": KIND,
                    "status": {"authenticated": true, "user": {"username": "ann"}},
                })
                .to_string()
            };
            let own = texts(&["api"]);
            assert!(version.read(answer(name).as_bytes(), &own, &own).is_ok());
            let error = version
                .read(answer(other).as_bytes(), &own, &own)
                .expect_err("another version");
            assert!(error.to_string().contains("it is a \"TokenReview\" of"), "{error}");
        }
        assert!("v2".parse::<TokenReviewVersion>().is_err());
    }
}
