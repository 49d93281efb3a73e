//! Signs requests to S3 with AWS Signature Version 4. Pure.

use jiff::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::hmac;
use sha2::{Digest, Sha256};
use trireme_proto::v1::BackupCredentials;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The parts of a request that its signature covers.
pub(super) struct Unsigned<'r> {
    pub(super) method: &'r str,
    pub(super) host: &'r str,
    /// It needs no escapes.
    pub(super) path: &'r str,
    /// Result of [`query`].
    pub(super) query: &'r str,
    pub(super) range: Option<&'r str>,
    pub(super) body: &'r [u8],
}

/// Returns a query in canonical form.
pub(super) fn query(parameters: &[(&str, &str)]) -> String {
    let mut sorted = parameters.to_vec();
    sorted.sort_unstable();
    let pair = |(name, value): (&str, &str)| format!("{name}={}", utf8_percent_encode(value, RESERVED));
    sorted.into_iter().map(pair).collect::<Vec<_>>().join("&")
}

/// Returns all headers of a signed request. The service checks the body against the digest in them.
pub(super) fn headers(
    request: &Unsigned<'_>,
    credentials: &BackupCredentials,
    region: &str,
    now: Timestamp,
) -> Vec<(&'static str, String)> {
    let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
    let digest = hex::encode(Sha256::digest(request.body));
    // The names must be sorted.
    let mut headers = vec![("host", request.host.to_owned())];
    headers.extend(request.range.map(|range| ("range", range.to_owned())));
    headers.push(("x-amz-content-sha256", digest.clone()));
    headers.push(("x-amz-date", time.clone()));
    if !credentials.session_token.is_empty() {
        headers.push(("x-amz-security-token", credentials.session_token.clone()));
    }
    let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
    let lines: Vec<String> = headers.iter().map(|(name, value)| format!("{name}:{value}")).collect();
    let Unsigned {
        method, path, query, ..
    } = request;
    let canonical = format!("{method}\n{path}\n{query}\n{}\n\n{names}\n{digest}", lines.join("\n"));

    let scope = format!("{}/{region}/s3/aws4_request", &time[..8]);
    let canonical_digest = hex::encode(Sha256::digest(canonical.as_bytes()));
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{canonical_digest}");
    let secret = format!("AWS4{}", credentials.secret_access_key).into_bytes();
    let signature = scope.split('/').chain([text.as_str()]).fold(secret, |key, part| {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
        hmac::sign(&key, part.as_bytes()).as_ref().to_vec()
    });
    let (id, signature) = (&credentials.access_key_id, hex::encode(signature));
    let authorization =
        format!("AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}");
    headers.push(("authorization", authorization));
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The requests and signatures are examples in the reference of Amazon S3.
    #[test]
    fn the_examples_of_the_specification_have_their_signatures() {
        let credentials = BackupCredentials {
            access_key_id: "example".to_owned(),
            secret_access_key: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".to_owned(),
            session_token: String::new(),
        };
        let listing = query(&[("prefix", "J"), ("max-keys", "2")]);
        for (path, query, range, signature) in [
            (
                "/test.txt",
                "",
                Some("bytes=0-9"),
                "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41",
            ),
            (
                "/",
                listing.as_str(),
                None,
                "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7",
            ),
        ] {
            let request = Unsigned {
                method: "GET",
                host: "examplebucket.s3.amazonaws.com",
                path,
                query,
                range,
                body: b"",
            };
            let now = "2013-05-24T00:00:00Z".parse().unwrap();
            let (_, authorization) = headers(&request, &credentials, "us-east-1", now).pop().unwrap();
            assert!(authorization.ends_with(signature), "{authorization}");
        }
    }

    #[test]
    fn values_in_a_query_are_escaped() {
        assert_eq!(
            query(&[("uploads", ""), ("prefix", "a/b-c +")]),
            "prefix=a%2Fb-c%20%2B&uploads="
        );
    }
}
