//! Parts of URLs that the control plane calls.

/// Parts of a URL. A missing part is empty.
#[derive(Debug, PartialEq)]
pub struct UrlParts<'a> {
    /// Part before `://`.
    pub scheme: &'a str,
    /// User name and password.
    pub user: &'a str,
    /// Host, with its port.
    pub host: &'a str,
    /// Part after `?`.
    pub query: &'a str,
    /// Part after `#`.
    pub fragment: &'a str,
}

impl<'a> UrlParts<'a> {
    /// Splits a URL.
    pub fn of(url: &'a str) -> Self {
        let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
        let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
        let (authority, path) = rest.split_at(end);
        let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (path, fragment) = path.split_once('#').unwrap_or((path, ""));
        let query = path.split_once('?').map_or("", |(_, query)| query);
        Self {
            scheme,
            user,
            host,
            query,
            fragment,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_split() {
        let url = UrlParts::of("https://ann:x@example.com:99/a/b?c=d#e");
        let expected = UrlParts {
            scheme: "https",
            user: "ann:x",
            host: "example.com:99",
            query: "c=d",
            fragment: "e",
        };
        assert_eq!(url, expected);
        assert_eq!(UrlParts::of("example.com?a").query, "a");
    }
}
