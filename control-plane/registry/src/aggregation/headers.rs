//! Headers that tell an aggregated API server who the caller is. Pure.

use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use trireme_proto::api::authentication::v1::UserInfo;

const USER: HeaderName = HeaderName::from_static("x-remote-user");
const UID: HeaderName = HeaderName::from_static("x-remote-uid");
const GROUP: HeaderName = HeaderName::from_static("x-remote-group");
/// Beginning of the headers with further attributes.
const EXTRA: &str = "x-remote-extra-";

/// Characters that a header's name cannot have.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'!')
    .remove(b'#')
    .remove(b'$')
    .remove(b'&')
    .remove(b'\'')
    .remove(b'*')
    .remove(b'+')
    .remove(b'-')
    .remove(b'.')
    .remove(b'^')
    .remove(b'_')
    .remove(b'`')
    .remove(b'|')
    .remove(b'~');

/// Names the user of a request. Earlier headers of this kind are removed.
///
/// # Errors
/// Returns a message for users if a header cannot name the user.
pub(super) fn name_user(headers: &mut HeaderMap, user: &UserInfo) -> Result<(), String> {
    let is_known = |name: &HeaderName| [USER, UID, GROUP].contains(name) || name.as_str().starts_with(EXTRA);
    let earlier: Vec<HeaderName> = headers.keys().filter(|name| is_known(name)).cloned().collect();
    for name in earlier {
        headers.remove(name);
    }
    let mut add = |name: HeaderName, text: &str| {
        // Names can have any letters.
        let value = HeaderValue::from_bytes(text.as_bytes());
        let value = value.map_err(|_| format!("the header {name} cannot contain {text:?}"))?;
        headers.append(name, value);
        Ok::<_, String>(())
    };
    add(USER, &user.username)?;
    if !user.uid.is_empty() {
        add(UID, &user.uid)?;
    }
    for group in &user.groups {
        add(GROUP, group)?;
    }
    for (key, values) in &user.extra {
        let name = format!("{EXTRA}{}", utf8_percent_encode(key, ESCAPED));
        let name = HeaderName::try_from(name).map_err(|_| format!("a header cannot be named after {key:?}"))?;
        for value in &values.items {
            add(name.clone(), value)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn headers_name_the_user_and_nobody_else() {
        let user: UserInfo = serde_json::from_value(json!({
            "username": "Jörg", "groups": ["a", "b"],
            "extra": {"authentication.kubernetes.io/pod-name": ["web"], "Scopes%": ["x", "y"]},
        }))
        .expect("a user");
        let mut headers = HeaderMap::new();
        headers.insert(USER, HeaderValue::from_static("admin"));
        headers.insert(UID, HeaderValue::from_static("1"));
        headers.insert("x-remote-extra-role", HeaderValue::from_static("admin"));
        name_user(&mut headers, &user).expect("named");
        let mut all: Vec<(String, String)> = headers
            .iter()
            .map(|(name, value)| {
                (
                    name.to_string(),
                    String::from_utf8(value.as_bytes().to_vec()).expect("text"),
                )
            })
            .collect();
        all.sort();
        let expected = [
            ("x-remote-extra-authentication.kubernetes.io%2fpod-name", "web"),
            ("x-remote-extra-scopes%25", "x"),
            ("x-remote-extra-scopes%25", "y"),
            ("x-remote-group", "a"),
            ("x-remote-group", "b"),
            ("x-remote-user", "Jörg"),
        ];
        assert_eq!(all, expected.map(|(name, value)| (name.to_owned(), value.to_owned())));

        let liar = UserInfo {
            username: "ann\r\nX-Remote-Group: system:masters".to_owned(),
            ..UserInfo::default()
        };
        assert!(name_user(&mut headers, &liar).is_err());
    }
}
