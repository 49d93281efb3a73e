//! Image names: converts short names to the full form.

use super::ImageError;

/// The longest image name, in bytes.
const NAME_MAX_BYTES: usize = 512;
/// Number of digits of an id that serve as a tag.
const TAG_DIGITS: usize = 12;

/// Returns the full name: `hello` becomes `docker.io/library/hello:latest`. A name with a host keeps it.
///
/// # Errors
/// Fails if the name is empty, too long, or contains invalid characters.
pub fn normalise(name: &str) -> Result<String, ImageError> {
    let refused = || ImageError::Name { name: name.to_owned() };
    let allowed = |character: char| character.is_ascii_alphanumeric() || "._-/:@+".contains(character);
    let segments_fine = name.split('/').all(|segment| !segment.is_empty());
    if name.is_empty() || name.len() > NAME_MAX_BYTES || !name.chars().all(allowed) || !segments_fine {
        return Err(refused());
    }
    let with_host = match name.split_once('/') {
        Some((host, _)) if host.contains(['.', ':']) || host == "localhost" => name.to_owned(),
        Some(_) => format!("docker.io/{name}"),
        None => format!("docker.io/library/{name}"),
    };
    let last = with_host.rsplit('/').next().unwrap_or_default();
    if last.contains('@') || last.contains(':') {
        Ok(with_host)
    } else {
        Ok(format!("{with_host}:latest"))
    }
}

/// Returns the full name under which the runtime stores an image. The default registry has several spellings, and a
/// digest replaces the tag.
///
/// # Errors
/// As [`normalise`].
pub fn runtime_name(image: &str) -> Result<String, ImageError> {
    let mut name = normalise(image)?;
    if let Some((_, digest)) = name.split_once('@') {
        name = format!("{}@{digest}", repository_of(&name));
    }
    Ok(match name.split_once('/') {
        Some(("docker.io" | "index.docker.io", path)) if path.contains('/') => format!("docker.io/{path}"),
        Some(("docker.io" | "index.docker.io", path)) => format!("docker.io/library/{path}"),
        _ => name,
    })
}

/// Returns the full name. Without a tag, it gets the first digits of the image's id.
pub(super) fn with_tag(name: &str, id: &str) -> Result<String, ImageError> {
    let last = name.rsplit('/').next().unwrap_or_default();
    if last.contains([':', '@']) {
        normalise(name)
    } else {
        normalise(&format!("{name}:{}", id.get(..TAG_DIGITS).unwrap_or(id)))
    }
}

/// Returns the name as people write it: without the default registry.
#[must_use]
pub fn short_name(name: &str) -> &str {
    let name = name.strip_prefix("docker.io/").unwrap_or(name);
    name.strip_prefix("library/").unwrap_or(name)
}

/// Returns a full image name without tag and digest.
pub fn repository_of(name: &str) -> &str {
    let name = name.split('@').next().unwrap_or(name);
    match name.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => repository,
        _ => name,
    }
}

/// Returns true if the tag is `latest`. The default pull policy is then to always pull.
#[must_use]
pub fn is_latest(name: &str) -> bool {
    let last = name.rsplit('/').next().unwrap_or_default();
    !last.contains('@') && last.rsplit_once(':').is_none_or(|(_, tag)| tag == "latest")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_completed() {
        for (given, full) in [
            ("hello", "docker.io/library/hello:latest"),
            ("hello:1", "docker.io/library/hello:1"),
            ("team/hello", "docker.io/team/hello:latest"),
            ("trireme.local/hello:1", "trireme.local/hello:1"),
            ("localhost:5000/a/b", "localhost:5000/a/b:latest"),
            ("a.b/c@sha256:00", "a.b/c@sha256:00"),
        ] {
            assert_eq!(normalise(given).unwrap(), full);
            assert_eq!(normalise(short_name(full)).unwrap(), full);
        }
        for bad in ["", "a//b", "a b", "/a", "a/", "a\nb"] {
            assert!(normalise(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn the_id_replaces_a_missing_tag() {
        let id = "0123456789abcdef";
        assert_eq!(with_tag("shop", id).unwrap(), "docker.io/library/shop:0123456789ab");
        assert_eq!(with_tag("a.b:5000/shop", id).unwrap(), "a.b:5000/shop:0123456789ab");
        assert_eq!(with_tag("shop:1", id).unwrap(), "docker.io/library/shop:1");
    }

    #[test]
    fn latest_is_recognised() {
        assert!(is_latest("hello") && is_latest("a.b:5000/hello:latest") && is_latest("a.b:5000/hello"));
        assert!(!is_latest("hello:1") && !is_latest("a/b@sha256:00"));
    }

    #[test]
    fn a_runtime_stores_a_pinned_image_without_its_tag() {
        assert_eq!(
            runtime_name("a.b:5000/web:1@sha256:1f").unwrap(),
            "a.b:5000/web@sha256:1f"
        );
    }
}
