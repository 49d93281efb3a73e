//! Refuses parts of an image archive that containerd would read differently.
//!
//! containerd imports the same file with Go's parsers for tar and JSON. A difference could hide an image's name from the checks.

use super::ImageError;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::io::{self, Read};

/// Keys of a JSON object.
pub(super) type Keys = BTreeMap<String, IgnoredAny>;

/// Refuses other spellings of `fields`. Go ignores the case of keys.
pub(super) fn check_keys(objects: &[Keys], fields: &[&str]) -> Result<(), ImageError> {
    for key in objects.iter().flat_map(Keys::keys) {
        let upper = key.to_uppercase();
        if let Some(field) = fields
            .iter()
            .find(|field| *field != key && field.eq_ignore_ascii_case(&upper))
        {
            return Err(ImageError::malformed(format!(
                "the key {key:?} must be spelled {field:?}"
            )));
        }
    }
    Ok(())
}

/// Returns the name of a regular file, and `None` for other entries.
pub(super) fn file_name(entry: &mut tar::Entry<'_, impl Read>) -> Result<Option<String>, ImageError> {
    let kind = entry.header().entry_type();
    let path = entry.path_bytes().into_owned();
    let name = String::from_utf8_lossy(&path).trim_start_matches("./").to_owned();
    let is_plain = if kind.is_file() {
        !name.contains('\0') && name.split('/').all(|part| !matches!(part, "" | "." | ".."))
    } else {
        // Go reads the content of a directory or link as further entries.
        entry.size() == 0 || kind.is_pax_global_extensions()
    };
    if !is_plain || !headers_agree(entry, &path).unwrap_or(false) {
        return Err(ImageError::malformed(format!(
            "the entry at byte {} has an ambiguous name or size; save the image again",
            entry.raw_header_position()
        )));
    }
    Ok(kind.is_file().then_some(name))
}

/// Returns true if no header gives the entry another path or size.
fn headers_agree(entry: &mut tar::Entry<'_, impl Read>, path: &[u8]) -> io::Result<bool> {
    let size = entry.size().to_string();
    for record in entry.pax_extensions()?.into_iter().flatten() {
        let record = record?;
        let agrees = match record.key_bytes() {
            b"path" => record.value_bytes() == path,
            b"size" => record.value_bytes() == size.as_bytes(),
            key => !key.starts_with(b"GNU.sparse."),
        };
        if !agrees {
            return Ok(false);
        }
    }
    Ok(match entry.header().as_gnu() {
        // Go takes invalid times for a prefix of the path.
        Some(gnu) => gnu
            .atime
            .iter()
            .chain(&gnu.ctime)
            .all(|byte| matches!(byte, 0 | b'0'..=b'7')),
        None => entry.header().as_ustar().is_some(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tar::EntryType::{Directory, Regular};

    #[test]
    fn an_entry_has_one_plain_name() {
        for (kind, records, is_accepted) in [
            (Regular, vec![("path", "./index.json"), ("mtime", "1.5")], true),
            (Regular, vec![("path", "a/../index.json")], false),
            (Regular, vec![("path", "a"), ("path", "index.json")], false),
            (Regular, vec![("size", "1"), ("size", "0")], false),
            (Regular, vec![("GNU.sparse.name", "index.json")], false),
            (Directory, vec![], false),
        ] {
            let (mut builder, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_ustar());
            let pax = records.iter().map(|(key, value)| (*key, value.as_bytes()));
            builder.append_pax_extensions(pax).unwrap();
            header.set_entry_type(kind);
            header.set_size(1);
            builder.append_data(&mut header, "a", &b"x"[..]).unwrap();
            let mut archive = tar::Archive::new(io::Cursor::new(builder.into_inner().unwrap()));
            let mut entry = archive.entries().unwrap().next().unwrap().unwrap();
            assert_eq!(file_name(&mut entry).is_ok(), is_accepted, "{records:?}");
        }
    }
}
