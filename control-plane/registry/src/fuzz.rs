//! Fuzzing of continue tokens.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;

use super::continue_token::ContinueToken;

/// Range in which tokens are decoded.
const RANGE: &[u8] = b"/registry/core/pods/shop/";

/// Decodes a token, encoded or not. An accepted token stays within its range and does not change when it is encoded
/// again.
pub fn continue_token(input: &[u8]) -> bool {
    let as_it_is = std::str::from_utf8(input).is_ok_and(accepted);
    // A fuzzer seldom finds valid content in base64.
    let within = accepted(&URL_SAFE_NO_PAD.encode(input));
    as_it_is || within
}

fn accepted(text: &str) -> bool {
    let Ok(token) = ContinueToken::decode(text, RANGE) else {
        return false;
    };
    assert!(token.start.len() > RANGE.len() && token.start.starts_with(RANGE));
    assert!(token.revision >= 0);
    let again = token.encode(RANGE).expect("it lies in its range");
    assert_eq!(ContinueToken::decode(&again, RANGE).ok(), Some(token));
    true
}

/// Returns valid tokens and their contents.
pub fn continue_token_seeds() -> Vec<Vec<u8>> {
    let token = |key: &str| {
        let token = ContinueToken {
            revision: 42,
            start: Bytes::from([RANGE, key.as_bytes()].concat()),
        };
        token.encode(RANGE).expect("it lies in its range").into_bytes()
    };
    vec![
        token("web\0"),
        token("web-7d4b\0"),
        br#"{"v":"meta.k8s.io/v1","rv":9007199254740993,"start":"web\u0000"}"#.to_vec(),
    ]
}
