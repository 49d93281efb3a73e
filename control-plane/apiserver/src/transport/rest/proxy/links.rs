//! Makes links of a proxied server lead through the proxy. Pure.

/// Attributes with links, by element, as in Kubernetes.
const ATTRIBUTES: &[(&str, &[&str])] = &[
    ("a", &["href"]),
    ("applet", &["codebase"]),
    ("area", &["href"]),
    ("audio", &["src"]),
    ("base", &["href"]),
    ("blockquote", &["cite"]),
    ("body", &["background"]),
    ("button", &["formaction"]),
    ("command", &["icon"]),
    ("del", &["cite"]),
    ("embed", &["src"]),
    ("form", &["action"]),
    ("frame", &["longdesc", "src"]),
    ("head", &["profile"]),
    ("html", &["manifest"]),
    ("iframe", &["longdesc", "src"]),
    ("img", &["longdesc", "src", "usemap"]),
    ("input", &["formaction", "src", "usemap"]),
    ("ins", &["cite"]),
    ("link", &["href"]),
    ("object", &["classid", "codebase", "data", "usemap"]),
    ("q", &["cite"]),
    ("script", &["src"]),
    ("source", &["src"]),
    ("video", &["poster", "src"]),
];

/// Rules for the links of one answer.
#[derive(Debug, Clone)]
pub(super) struct Links {
    /// Path at which the proxied server's root is reached.
    pub(super) prefix: String,
    /// Hosts under which the proxied server knows itself.
    pub(super) own_hosts: Vec<String>,
}

impl Links {
    /// Returns the new form of a link; `None` if it stays. Only absolute paths of the same server change.
    pub(super) fn rewritten(&self, link: &str) -> Option<String> {
        let path = if link.starts_with('/') && !link.starts_with("//") {
            link
        } else {
            let rest = link.split_once("//").filter(|(scheme, _)| {
                let scheme = scheme.to_ascii_lowercase();
                matches!(scheme.as_str(), "" | "http:" | "https:")
            })?;
            let end = rest.1.find(['/', '?', '#']).unwrap_or(rest.1.len());
            let (host, path) = rest.1.split_at(end);
            self.own_hosts.iter().any(|own| own == host).then_some(path)?
        };
        if path.starts_with(&self.prefix) {
            return (path != link).then(|| path.to_owned());
        }
        let slash = if path.starts_with('/') { "" } else { "/" };
        Some(format!("{}{slash}{path}", self.prefix))
    }

    /// Rewrites the links in a tag such as `<a href="/x">`. Returns `None` if it stays.
    pub(super) fn in_tag(&self, tag: &str) -> Option<String> {
        let (_, attributes) = ATTRIBUTES.iter().find(|(name, _)| *name == element(tag))?;
        let (mut result, mut copied) = (String::new(), 0);
        for (name, value) in Values::of(tag) {
            let is_link = attributes.iter().any(|link| link.eq_ignore_ascii_case(name));
            if let Some(link) = is_link.then(|| self.rewritten(tag[value.clone()].trim())).flatten() {
                result.push_str(&tag[copied..value.start]);
                result.push_str(&link);
                copied = value.end;
            }
        }
        (copied > 0).then(|| result + &tag[copied..])
    }
}

/// Returns the name of a tag's element in lower case; empty for an end tag.
pub(super) fn element(tag: &str) -> String {
    let name = tag.trim_start_matches('<');
    let end = name.find(|letter: char| !letter.is_ascii_alphanumeric());
    name[..end.unwrap_or(name.len())].to_ascii_lowercase()
}

/// Attributes of a tag: names, and the places of their values.
struct Values<'a> {
    tag: &'a str,
    at: usize,
}

impl<'a> Values<'a> {
    fn of(tag: &'a str) -> Self {
        let at = tag.find(|letter: char| letter.is_ascii_whitespace() || letter == '/');
        Self {
            tag,
            at: at.unwrap_or(tag.len()),
        }
    }

    /// Moves behind all characters that fit, and returns them.
    fn take(&mut self, fits: impl Fn(char) -> bool) -> &'a str {
        let rest = &self.tag[self.at..];
        let end = rest.find(|letter| !fits(letter)).unwrap_or(rest.len());
        self.at += end;
        &rest[..end]
    }
}

impl<'a> Iterator for Values<'a> {
    type Item = (&'a str, std::ops::Range<usize>);

    fn next(&mut self) -> Option<Self::Item> {
        let is_space = |letter: char| letter.is_ascii_whitespace();
        loop {
            self.take(|letter| is_space(letter) || letter == '/');
            let name = self.take(|letter| !is_space(letter) && !matches!(letter, '=' | '>' | '/'));
            self.take(is_space);
            if !self.tag[self.at..].starts_with('=') {
                if name.is_empty() {
                    return None;
                }
                continue;
            }
            self.at += 1;
            self.take(is_space);
            let quote = self.tag[self.at..]
                .chars()
                .next()
                .filter(|letter| matches!(letter, '"' | '\''));
            self.at += usize::from(quote.is_some());
            let start = self.at;
            match quote {
                Some(quote) => self.take(|letter| letter != quote),
                None => self.take(|letter| !is_space(letter) && letter != '>'),
            };
            let value = start..self.at;
            self.at = (self.at + usize::from(quote.is_some())).min(self.tag.len());
            return Some((name, value));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn links() -> Links {
        Links {
            prefix: "/api/v1/namespaces/a/pods/b/proxy".to_owned(),
            own_hosts: vec!["10.0.0.5:80".to_owned(), "localhost:8001".to_owned()],
        }
    }

    #[test]
    fn links_to_the_same_server_lead_through_the_proxy() {
        let proxy = "/api/v1/namespaces/a/pods/b/proxy";
        for (link, expected) in [
            ("/", Some("/")),
            ("/login?next=%2F", Some("/login?next=%2F")),
            ("http://10.0.0.5:80/x", Some("/x")),
            ("https://localhost:8001", Some("/")),
            ("//localhost:8001/x", Some("/x")),
            ("x/y", None),
            ("../x", None),
            ("?page=2", None),
            ("#top", None),
            ("", None),
            ("http://example.org/x", None),
            ("//cdn.example.org/x", None),
            ("mailto:a@example.org", None),
            ("javascript:go('//localhost:8001/')", None),
            ("/api/v1/namespaces/a/pods/b/proxy/x", None),
        ] {
            let rewritten = links().rewritten(link);
            assert_eq!(rewritten, expected.map(|rest| format!("{proxy}{rest}")), "{link}");
        }
    }

    #[test]
    fn attributes_are_found_in_every_spelling() {
        let links = Links {
            prefix: "/P".to_owned(),
            own_hosts: Vec::new(),
        };
        for (tag, expected) in [
            (r#"<a href="/x">"#, Some(r#"<a href="/P/x">"#)),
            ("<A class=b HREF = '/x' >", Some("<A class=b HREF = '/P/x' >")),
            ("<img src=/x/y.png alt>", Some("<img src=/P/x/y.png alt>")),
            ("<script async src=/x.js></", Some("<script async src=/P/x.js></")),
            (
                r#"<img src="/x"longdesc="/y"/>"#,
                Some(r#"<img src="/P/x"longdesc="/P/y"/>"#),
            ),
            (r#"<a title="é" href="/é">"#, Some(r#"<a title="é" href="/P/é">"#)),
            (r#"<a href="x">"#, None),
            (r#"<p title="/x">"#, None),
            (r#"<a data-href="/x" title='href="/x"'>"#, None),
            ("</a>", None),
            ("<a>", None),
            ("<a =>", None),
            ("<a href=", None),
            ("<a href=\"/x", Some("<a href=\"/P/x")),
        ] {
            assert_eq!(links.in_tag(tag).as_deref(), expected, "{tag}");
        }
    }
}
