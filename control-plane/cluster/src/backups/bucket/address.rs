//! Checks the settings of a bucket, and derives its address. Pure.

use http::Uri;
use trireme_base::limits::BUCKET_URL_MAX_BYTES;
use trireme_proto::v1::BackupBucket;

use crate::backups::{BackupProblem, ProblemKind};

/// Address of a bucket. No part needs escapes in a URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) is_encrypted: bool,
    /// Host, and the port unless it is the usual one.
    pub(super) host: String,
    /// `/BUCKET`; empty if the host names the bucket.
    pub(super) root: String,
    /// Beginning of all keys: empty, or with a slash at its end.
    pub(super) prefix: String,
}

fn is_word(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    text.chars().all(is_plain) && !matches!(text, "" | "." | "..")
}

impl Address {
    /// Errors do not repeat a URL, which may contain a password by mistake.
    pub(super) fn of(bucket: &BackupBucket) -> Result<Self, BackupProblem> {
        let invalid = |cause: &str, remedy: &str| BackupProblem::new(ProblemKind::Invalid, cause, remedy);
        let place = bucket.url.strip_prefix("s3://").unwrap_or_default();
        let place = place.trim_end_matches('/');
        if bucket.url.len() > BUCKET_URL_MAX_BYTES || !place.split('/').all(is_word) {
            let remedy = "write s3://BUCKET or s3://BUCKET/FOLDER, with letters, digits, dots, dashes and underscores";
            return Err(invalid("the URL of the bucket is invalid", remedy));
        }
        if !is_word(&bucket.region) {
            return Err(invalid("the region is invalid", "pass --s3-region, such as us-east-1"));
        }
        let (name, prefix) = match place.split_once('/') {
            Some((name, folder)) => (name, format!("{folder}/")),
            None => (place, String::new()),
        };
        let (is_encrypted, host, root) = if bucket.endpoint.is_empty() {
            let service = format!("s3.{}.amazonaws.com", bucket.region);
            // Amazon's certificate does not cover names with dots.
            if name.contains('.') {
                (true, service, format!("/{name}"))
            } else {
                (true, format!("{name}.{service}"), String::new())
            }
        } else {
            let remedy = "write https://HOST or http://HOST:PORT, without a user or a path";
            let service = service_of(&bucket.endpoint);
            let (is_encrypted, host) = service.ok_or_else(|| invalid("the S3 endpoint is invalid", remedy))?;
            (is_encrypted, host, format!("/{name}"))
        };
        Ok(Self {
            is_encrypted,
            host,
            root,
            prefix,
        })
    }
}

fn service_of(endpoint: &str) -> Option<(bool, String)> {
    let uri: Uri = endpoint.parse().ok()?;
    let (is_encrypted, usual_port) = match uri.scheme_str()? {
        "https" => (true, ":443"),
        "http" => (false, ":80"),
        _ => return None,
    };
    let host = uri.authority()?.as_str();
    let is_plain = !host.contains('@') && uri.path() == "/" && uri.query().is_none();
    let host = host.strip_suffix(usual_port).unwrap_or(host);
    (is_plain && endpoint.len() <= BUCKET_URL_MAX_BYTES).then(|| (is_encrypted, host.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(url: &str, endpoint: &str) -> Option<String> {
        let bucket = BackupBucket {
            url: url.to_owned(),
            endpoint: endpoint.to_owned(),
            region: "eu".to_owned(),
            ca_pem: String::new(),
        };
        let found = Address::of(&bucket).ok()?;
        Some(format!("{} {} {}", found.host, found.root, found.prefix))
    }

    #[test]
    fn addresses_are_derived_or_refused() {
        let longest = format!("s3://{}", "b".repeat(BUCKET_URL_MAX_BYTES - 5));
        assert!(address(&longest, "").is_some());
        assert_eq!(address(&format!("{longest}b"), ""), None);
        for (url, endpoint, expected) in [
            ("s3://b", "", Some("b.s3.eu.amazonaws.com  ")),
            ("s3://b.c/x/y/", "", Some("s3.eu.amazonaws.com /b.c x/y/")),
            ("s3://b/x", "https://store:443", Some("store /b x/")),
            ("s3://b", "http://[::1]:9000/", Some("[::1]:9000 /b ")),
            ("/backups", "", None),
            ("s3://", "", None),
            ("s3://b/../c", "", None),
            ("s3://key:secret@b", "", None),
            ("s3://b", "store:9000", None),
            ("s3://b", "https://key:secret@store", None),
            ("s3://b", "https://store/b", None),
        ] {
            assert_eq!(address(url, endpoint).as_deref(), expected, "{url} {endpoint}");
        }
    }
}
