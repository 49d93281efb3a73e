//! Reads request headers as text, and limits the work of parsing them. Pure.

use http::{HeaderMap, Uri, header::HeaderName};
use trireme_base::{limits::HEAD_DELIMITERS_MAX, status::ApiError};

/// Refuses a head with more than [`HEAD_DELIMITERS_MAX`] parts.
pub(super) fn check_delimiters(uri: &Uri, headers: &HeaderMap) -> Result<(), ApiError> {
    let lists = headers.values().flat_map(http::HeaderValue::as_bytes);
    let count = lists.filter(|byte| matches!(byte, b',' | b';')).count()
        + uri.path().bytes().filter(|byte| *byte == b'/').count()
        + uri
            .query()
            .unwrap_or_default()
            .bytes()
            .filter(|byte| *byte == b'&')
            .count();
    if count > HEAD_DELIMITERS_MAX {
        return Err(ApiError::bad_request(format!(
            "the request has {count} path segments, parameters and items of header lists; the limit is {HEAD_DELIMITERS_MAX}"
        )));
    }
    Ok(())
}

/// Returns all values of a header as text; empty if it is missing or not text.
pub(super) fn text(headers: &HeaderMap, name: HeaderName) -> String {
    let all: Vec<&str> = headers
        .get_all(name)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .collect();
    all.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_a_head_are_limited() {
        for count in [HEAD_DELIMITERS_MAX - 1, HEAD_DELIMITERS_MAX] {
            for parts in [["/", "", ""], ["", "&", ""], ["", "", ","], ["", "", ";"]] {
                let [path, query, list] = parts.map(|part| part.repeat(count));
                let headers = HeaderMap::from_iter([(http::header::ACCEPT, list.parse().unwrap())]);
                let checked = check_delimiters(&format!("/a{path}?{query}").parse().unwrap(), &headers);
                assert_eq!(checked.is_ok(), count < HEAD_DELIMITERS_MAX, "{parts:?}");
            }
        }
    }
}
