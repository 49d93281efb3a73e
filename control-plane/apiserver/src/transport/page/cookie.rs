//! The session cookie of the web page: the user's token, encrypted with a key that the page keeps. Pure.
//!
//! Browsers send a cookie to every port of a host, also to a pod behind a node port. The key is in the page's `localStorage`,
//! which belongs to one origin, and the page sends it with each request. Neither half is a credential alone, and a server keeps
//! nothing.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use trireme_base::{
    limits::{SESSION_COOKIE_MAX_BYTES, SESSION_COOKIES},
    status::ApiError,
};
use trireme_proto::PAGE_KEY_PROTOCOL;

use crate::transport::headers::text;

/// Start of the cookies' names, which end with their number.
const NAME: &str = "__Host-trireme-";
const KEY_HEADER: HeaderName = HeaderName::from_static("x-trireme-page");

/// Key of one browser's session.
pub(super) struct PageKey(LessSafeKey);

impl PageKey {
    /// Returns the key of a request, if it has a valid one.
    pub(super) fn of(headers: &HeaderMap) -> Option<Self> {
        let protocols = text(headers, header::SEC_WEBSOCKET_PROTOCOL);
        let encoded = match headers.get(KEY_HEADER) {
            Some(value) => value.to_str().ok()?,
            None => protocols
                .split(',')
                .find_map(|offer| offer.trim().strip_prefix(PAGE_KEY_PROTOCOL))?,
        };
        let key = UnboundKey::new(&AES_256_GCM, &URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()?;
        Some(Self(LessSafeKey::new(key)))
    }

    /// Returns the values of `Set-Cookie` that keep a token for some seconds.
    ///
    /// # Errors
    /// `RequestEntityTooLarge` if the token does not fit.
    pub(super) fn seal(&self, token: &str, nonce: [u8; NONCE_LEN], seconds: i64) -> Result<Vec<String>, ApiError> {
        let mut sealed = token.as_bytes().to_vec();
        self.0
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(NAME), &mut sealed)
            .map_err(|_| ApiError::internal("a token cannot be encrypted"))?;
        let encoded = URL_SAFE_NO_PAD.encode([&nonce[..], &sealed[..]].concat());
        if encoded.len() > SESSION_COOKIES * SESSION_COOKIE_MAX_BYTES {
            return Err(ApiError::too_large(format!(
                "the token has {} bytes, too many for the cookies of a browser; use `trireme ui`",
                token.len()
            )));
        }
        let mut parts = encoded.as_bytes().chunks(SESSION_COOKIE_MAX_BYTES);
        let cookies = (0..SESSION_COOKIES).map(|number| match parts.next() {
            Some(part) => set_cookie(number, &String::from_utf8_lossy(part), seconds),
            None => set_cookie(number, "", 0),
        });
        Ok(cookies.collect())
    }

    fn open(&self, encoded: &str) -> Option<String> {
        let mut bytes = URL_SAFE_NO_PAD.decode(encoded).ok()?;
        let (nonce, sealed) = bytes.split_at_mut_checked(NONCE_LEN)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        let token = self.0.open_in_place(nonce, Aad::from(NAME), sealed).ok()?;
        String::from_utf8(token.to_vec()).ok()
    }
}

fn set_cookie(number: usize, value: &str, seconds: i64) -> String {
    format!("{NAME}{number}={value}; Max-Age={seconds}; Path=/; Secure; HttpOnly; SameSite=Strict")
}

/// Returns the values of `Set-Cookie` that end a session.
pub(super) fn cleared() -> Vec<String> {
    (0..SESSION_COOKIES).map(|number| set_cookie(number, "", 0)).collect()
}

/// Returns each `name=value`. Other programs on this host can set cookies that are not text.
fn pairs(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let values = headers.get_all(header::COOKIE).into_iter();
    let pairs = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
    pairs.map(<[u8]>::trim_ascii)
}

pub(in crate::transport) fn is_present(headers: &HeaderMap) -> bool {
    pairs(headers).any(|pair| pair.starts_with(NAME.as_bytes()))
}

/// Returns the session's token, if the request has both cookie and key.
///
/// # Errors
/// `Unauthorized` if they do not belong together.
pub(in crate::transport) fn token(headers: &HeaderMap) -> Result<Option<String>, ApiError> {
    let Some(key) = is_present(headers).then(|| PageKey::of(headers)).flatten() else {
        return Ok(None);
    };
    let parts = (0..SESSION_COOKIES).filter_map(|number| {
        let start = format!("{NAME}{number}=");
        pairs(headers).find_map(|pair| pair.strip_prefix(start.as_bytes()))
    });
    let encoded: String = parts.map(String::from_utf8_lossy).collect();
    let token = key.open(&encoded);
    token
        .map(Some)
        .ok_or_else(|| ApiError::unauthorized("the session is not valid; sign in again"))
}

/// Removes cookie and key from a request, so that the target of a proxied request does not get them.
pub(in crate::transport) fn remove(headers: &mut HeaderMap) {
    headers.remove(KEY_HEADER);
    if !is_present(headers) {
        return;
    }
    let others: Vec<&[u8]> = pairs(headers)
        .filter(|pair| !pair.starts_with(NAME.as_bytes()))
        .collect();
    let others = others.join(&b"; "[..]);
    headers.remove(header::COOKIE);
    if let Ok(others) = HeaderValue::from_bytes(&others)
        && !others.is_empty()
    {
        headers.insert(header::COOKIE, others);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_key(byte: u8) -> HeaderMap {
        let key = HeaderValue::try_from(URL_SAFE_NO_PAD.encode([byte; 32])).expect("a value");
        HeaderMap::from_iter([(KEY_HEADER, key)])
    }

    /// Returns the headers of a request with the cookies of a token.
    fn signed_in(token: &str) -> Result<HeaderMap, ApiError> {
        let mut headers = with_key(1);
        headers.append(header::COOKIE, HeaderValue::from_bytes(b"other=\xff").expect("a value"));
        for cookie in PageKey::of(&headers).expect("a key").seal(token, [7; NONCE_LEN], 60)? {
            let (pair, _) = cookie.split_once(';').expect("attributes");
            assert!(pair.len() <= 4_096);
            headers.append(header::COOKIE, pair.parse().expect("a value"));
        }
        Ok(headers)
    }

    #[test]
    fn a_long_token_is_spread_over_cookies() {
        let longest = SESSION_COOKIES * SESSION_COOKIE_MAX_BYTES / 4 * 3 - NONCE_LEN - AES_256_GCM.tag_len();
        for length in [10, SESSION_COOKIE_MAX_BYTES, longest] {
            let sent = "t".repeat(length);
            let headers = signed_in(&sent).expect("it fits");
            assert_eq!(token(&headers).expect("valid"), Some(sent));
        }
        assert!(signed_in(&"t".repeat(longest + 1)).is_err());
    }

    #[test]
    fn neither_half_is_a_credential() {
        let mut headers = signed_in("secret").expect("it fits");
        headers.extend(with_key(2));
        assert!(token(&headers).is_err());
        headers.remove(KEY_HEADER);
        assert_eq!(token(&headers).expect("no session"), None);
        assert_eq!(token(&with_key(1)).expect("no session"), None);
    }

    #[test]
    fn other_cookies_stay() {
        let mut headers = signed_in("secret").expect("it fits");
        remove(&mut headers);
        assert_eq!(headers.len(), 1);
        assert_eq!(headers[header::COOKIE].as_bytes(), b"other=\xff");
    }

    #[test]
    fn the_page_has_the_same_subprotocol() {
        let page = include_str!("../../../../page/src/api/protocol.ts");
        assert!(page.contains(&format!("KEY_PROTOCOL = '{PAGE_KEY_PROTOCOL}';")));
    }
}
