//! The archive for finding a fault with the help of others: facts about the cluster and this machine, without secrets.

pub(crate) mod machine;
pub(crate) mod redact;

use std::collections::BTreeMap;
use std::io::{self, Write};

use flate2::Compression;
use flate2::write::GzEncoder;
use tar::{Builder, Header};
use trireme_cli_runtime::output::size;

/// Files of the archive, by name. A file that could not be made is an error, which the index lists.
#[derive(Debug, Default)]
pub(crate) struct Bundle {
    files: BTreeMap<String, Result<String, String>>,
}

impl Bundle {
    /// Adds a file. Secrets in it are hidden.
    pub(crate) fn add(&mut self, name: impl Into<String>, content: Result<String, String>) {
        self.files.insert(name.into(), content.map(|text| redact::text(&text)));
    }

    /// Lists all files with their sizes, or why they are missing.
    pub(crate) fn index(&self) -> String {
        let lines = self.files.iter().map(|(name, content)| match content {
            Ok(text) => format!("{name}: {}\n", size(text.len() as u64)),
            Err(reason) => format!("{name}: MISSING: {}\n", redact::text(reason)),
        });
        lines.collect()
    }

    /// Writes the archive. All its files are below one folder.
    pub(crate) fn write(&self, folder: &str, seconds: u64, out: impl Write) -> io::Result<()> {
        let mut archive = Builder::new(GzEncoder::new(out, Compression::default()));
        let index = self.index();
        let files = self
            .files
            .iter()
            .filter_map(|(name, content)| Some((name.as_str(), content.as_ref().ok()?)));
        for (name, content) in files.chain([("index.txt", &index)]) {
            let mut header = Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mode(0o600);
            header.set_mtime(seconds);
            archive.append_data(&mut header, format!("{folder}/{name}"), content.as_bytes())?;
        }
        archive.into_inner()?.finish()?.flush()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use std::io::Read;

    use flate2::read::GzDecoder;

    use super::*;

    #[test]
    fn what_is_missing_is_in_the_index() {
        let mut bundle = Bundle::default();
        bundle.add("status.json", Ok("password: abc".to_owned()));
        bundle.add("servers/a/metrics.txt", Err("connection refused".to_owned()));
        let mut bytes = Vec::new();
        bundle.write("support", 7, &mut bytes).unwrap();
        let mut archive = tar::Archive::new(GzDecoder::new(&bytes[..]));
        let read = |entry: io::Result<tar::Entry<'_, _>>| {
            let mut entry = entry.unwrap();
            let mut text = String::new();
            entry.read_to_string(&mut text).unwrap();
            (entry.path().unwrap().display().to_string(), text)
        };
        let files: Vec<(String, String)> = archive.entries().unwrap().map(read).collect();
        let index = "servers/a/metrics.txt: MISSING: connection refused\nstatus.json: 18 B\n";
        assert_eq!(
            files,
            [
                ("support/status.json".to_owned(), "password: <hidden>".to_owned()),
                ("support/index.txt".to_owned(), index.to_owned()),
            ]
        );
    }
}
