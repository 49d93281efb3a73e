//! Removes credentials from the addresses of requests. Programs behind `proxy/` get theirs in parameters or paths.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;
use trireme_world::bootstrap_tokens::BootstrapToken;

/// Text in place of a credential.
const REMOVED: &str = "REMOVED";
/// Parts of the names of parameters with credentials.
const SECRET_NAMES: [&str; 7] = [
    "token",
    "secret",
    "password",
    "passwd",
    "credential",
    "signature",
    "authorization",
];
/// Begin of every JSON Web Token: `{"` in base64.
const JWT: &str = "eyJ";

/// Returns a path with parameters, in which nothing is left that proves an identity.
pub fn without_credentials(uri: &str) -> Cow<'_, str> {
    let is_word_end = |character: char| matches!(character, '/' | '?' | '&' | '=' | ';' | ',');
    let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
    let has_secret_name = query.split('&').any(|parameter| {
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        is_secret(name) && !value.is_empty()
    });
    if !has_secret_name && !uri.split(is_word_end).any(is_token) {
        return Cow::Borrowed(uri);
    }
    let mut kept = String::with_capacity(uri.len());
    let mut add_words = |text: &str| {
        for word in text.split_inclusive(is_word_end) {
            let plain = word.trim_end_matches(is_word_end);
            kept.push_str(if is_token(plain) { REMOVED } else { plain });
            kept.push_str(&word[plain.len()..]);
        }
    };
    add_words(path);
    for (index, parameter) in query.split('&').enumerate().filter(|_| uri.contains('?')) {
        add_words(if index == 0 { "?" } else { "&" });
        match parameter.split_once('=') {
            Some((name, value)) if is_secret(name) && !value.is_empty() => {
                add_words(name);
                add_words("=");
                add_words(REMOVED);
            }
            _ => add_words(parameter),
        }
    }
    Cow::Owned(kept)
}

/// True if the parameter has a credential. A name can be any if it has an invalid or double escape, or is not visible ASCII.
fn is_secret(name: &str) -> bool {
    let name = percent_decode_str(name).decode_utf8_lossy().to_ascii_lowercase();
    name.contains(|character: char| character == '%' || !character.is_ascii_graphic())
        || SECRET_NAMES.iter().any(|part| name.contains(part))
}

fn is_token(word: &str) -> bool {
    (word.starts_with(JWT) && word.contains('.')) || BootstrapToken::parse(word).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_removed_and_everything_else_stays() {
        for same in [
            "/api/v1/pods",
            "/api/v1/pods?watch=1&labelSelector=app%3Dweb&continue=eyJ2IjoibWV0YSJ9",
            "/api/v1/namespaces/shop/pods/web/exec?command=ls&command=&stdin=true",
            "/api/v1/namespaces/shop/services/web/proxy/a.b.c?",
            "/x?token=",
            "/api/v1/namespaces/shop/pods/web/exec?%63ommand=rm&co%6D%6dand=-r",
        ] {
            assert_eq!(without_credentials(same), same);
            assert!(matches!(without_credentials(same), Cow::Borrowed(_)));
        }
        for (sent, expected) in [
            ("/x?a=1&access_token=abc&b=2", "/x?a=1&access_token=REMOVED&b=2"),
            ("/x?Client-Secret=a=b", "/x?Client-Secret=REMOVED"),
            ("/x?acces%73_tok%65n=abc", "/x?acces%73_tok%65n=REMOVED"),
            ("/x/eyJhbGciOiJ9.e30.sig/login?next=/y", "/x/REMOVED/login?next=/y"),
            ("/x?tok%2565n=abc&a%=b", "/x?tok%2565n=REMOVED&a%=REMOVED"),
            ("/x?to%00ken=a&%ff=b", "/x?to%00ken=REMOVED&%ff=REMOVED"),
            ("/x?id=eyJhbGciOiJ9.e30.sig", "/x?id=REMOVED"),
            ("/x/07401b.f395accd246ae52d", "/x/REMOVED"),
        ] {
            assert_eq!(without_credentials(sent), expected);
        }
    }
}
