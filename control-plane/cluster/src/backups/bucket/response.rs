//! Reads the few XML elements of S3's responses that backups need, and explains its errors. Pure.

use http::StatusCode;

/// Returns the content of each element of a name.
pub(super) fn elements<'x>(xml: &'x str, name: &str) -> Vec<&'x str> {
    let (open, close) = (format!("<{name}>"), format!("</{name}>"));
    let after_open = xml.split(open.as_str()).skip(1);
    after_open
        .filter_map(|rest| Some(rest.split_once(close.as_str())?.0))
        .collect()
}

/// Returns the text of the first element of a name; empty if there is none.
pub(super) fn text(xml: &str, name: &str) -> String {
    let found = elements(xml, name).first().copied().unwrap_or_default();
    let entities = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&amp;", "&")];
    let unescape = |text: String, (entity, character): (&str, &str)| text.replace(entity, character);
    entities.into_iter().fold(found.to_owned(), unescape)
}

/// Returns cause and remedy of a refusal. Only the error's code is repeated, because its text can contain credentials.
pub(super) fn explain(status: StatusCode, xml: &str) -> (String, &'static str) {
    let code = text(xml, "Code");
    let code: String = code.chars().filter(char::is_ascii_alphanumeric).take(64).collect();
    let remedy = match (code.as_str(), status.as_u16()) {
        ("NoSuchBucket", _) => "create the bucket, or correct its name",
        ("RequestTimeTooSkewed", _) => "set this machine's clock",
        ("AuthorizationHeaderMalformed", _) | (_, 301 | 307) => "pass the bucket's region with --s3-region",
        ("QuotaExceeded" | "XMinioStorageFull" | "XMinioAdminBucketQuotaExceeded", _) | (_, 507) => {
            "make room in the bucket, or keep fewer backups"
        }
        ("InvalidAccessKeyId" | "SignatureDoesNotMatch" | "ExpiredToken" | "InvalidToken", _) => {
            "pass valid credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
        }
        ("InvalidRequest", _) if xml.contains("Object Lock") => "use a bucket with versioning instead of Object Lock",
        (_, 401 | 403) => "allow this access key to list, read, write and delete objects in the bucket",
        _ => "check the bucket and its service",
    };
    let cause = format!("the service responds with {} {code}", status.as_u16());
    (cause.trim_end().to_owned(), remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_are_found() {
        let xml = "<R><C><Key>a&amp;lt;</Key></C><KeyCount>2</KeyCount><C><Key>b</Key></C><C>";
        let keys: Vec<String> = elements(xml, "C").iter().map(|entry| text(entry, "Key")).collect();
        assert_eq!(keys, ["a&lt;", "b"]);
        assert_eq!(text(xml, "Size"), "");
    }

    #[test]
    fn a_refusal_has_a_remedy_and_no_credentials() {
        let xml = "<Error><Code>InvalidAccessKeyId</Code><Message>KEY is unknown</Message></Error>";
        let (cause, remedy) = explain(StatusCode::FORBIDDEN, xml);
        assert_eq!(cause, "the service responds with 403 InvalidAccessKeyId");
        assert!(remedy.contains("AWS_ACCESS_KEY_ID"));
        assert!(explain(StatusCode::INSUFFICIENT_STORAGE, "").1.contains("make room"));
    }
}
