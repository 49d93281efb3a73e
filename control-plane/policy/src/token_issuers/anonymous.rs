//! Requests without credentials: where they are served.

use std::collections::BTreeSet;

use serde::Deserialize;
use trireme_apimachinery::field_error::FieldErrors;

/// Paths that callers without credentials may use, as far as roles permit it. All others get the answer 401.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum AnonymousAccess {
    /// All paths.
    #[default]
    Everywhere,
    /// Exactly these paths.
    Paths(BTreeSet<String>),
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(super) struct SentAnonymous {
    enabled: bool,
    conditions: Vec<SentCondition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct SentCondition {
    path: String,
}

impl AnonymousAccess {
    /// Returns true if callers without credentials may use the path.
    #[must_use]
    pub fn allows(&self, path: &str) -> bool {
        match self {
            Self::Everywhere => true,
            Self::Paths(paths) => paths.contains(path),
        }
    }

    pub(super) fn of(sent: Option<SentAnonymous>, errors: &mut FieldErrors) -> Self {
        let Some(SentAnonymous { enabled, conditions }) = sent else {
            return Self::Everywhere;
        };
        errors.field("conditions", |errors| {
            if !enabled && !conditions.is_empty() {
                errors.invalid_unshown("enabled should be set to true when conditions are defined");
            }
            if conditions.iter().any(|condition| !condition.path.starts_with('/')) {
                errors.invalid_unshown("each needs a `path` that begins with /");
            }
        });
        if enabled && conditions.is_empty() {
            Self::Everywhere
        } else {
            Self::Paths(conditions.into_iter().map(|condition| condition.path).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::AuthenticationSettings;

    fn parsed(anonymous: &str) -> Result<super::AnonymousAccess, String> {
        let text = format!(
            "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\nanonymous: {anonymous}\n"
        );
        let settings = AuthenticationSettings::parse(&text).map_err(|error| error.to_string())?;
        assert!(settings.issuers.is_empty());
        Ok(settings.anonymous)
    }

    #[test]
    fn strangers_get_the_paths_that_the_file_names() {
        for (sent, live, pods) in [
            ("null", true, true),
            ("{enabled: true}", true, true),
            ("{enabled: false}", false, false),
            (
                "{enabled: true, conditions: [{path: /livez}, {path: /readyz}]}",
                true,
                false,
            ),
        ] {
            let access = parsed(sent).expect(sent);
            assert_eq!(
                (access.allows("/livez"), access.allows("/api/v1/pods")),
                (live, pods),
                "{sent}"
            );
            assert_eq!(access.allows("/livez/ping"), pods, "paths match as a whole");
        }
        for (sent, why) in [
            (
                "{enabled: false, conditions: [{path: /livez}]}",
                "enabled should be set to true",
            ),
            ("{enabled: true, conditions: [{path: livez}]}", "begins with /"),
            ("{enabled: true, conditions: [{prefix: /livez}]}", "unknown field"),
        ] {
            let error = parsed(sent).expect_err(sent);
            assert!(error.contains(why), "{error}");
        }
    }
}
