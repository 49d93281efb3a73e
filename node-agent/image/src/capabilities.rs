//! Capabilities of a program's file, as `setcap` sets them and layers store them (capabilities(7), "File capabilities").

use rustix::fs::XattrFlags;
use std::cell::RefCell;
use std::io::{self, Read, Write};
use std::path::Path;
use trireme_node_base::limits::IMAGE_METADATA_MAX_BYTES;

const ATTRIBUTE: &str = "security.capability";
/// Name of that attribute in the extended header of a tar entry.
const PAX_KEY: &str = "SCHILY.xattr.security.capability";
const TAR_BLOCK_BYTES: usize = 512;
const VERSION_2_BYTES: usize = 20;
/// Version 3 adds the root user of a user namespace, which means nothing on another machine.
const VERSION_3_BYTES: usize = 24;
/// Position of the byte with the version.
const VERSION_OFFSET: usize = 3;

/// Value of the attribute, in version 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileCapabilities([u8; VERSION_2_BYTES]);

impl FileCapabilities {
    pub(super) fn parse(value: &[u8]) -> Option<Self> {
        let mut bytes = *value.first_chunk::<VERSION_2_BYTES>()?;
        bytes[VERSION_OFFSET] = 2;
        Some(Self(bytes))
    }

    /// Reads the capabilities of a file. Does not follow a link.
    pub(super) fn of_file(path: &Path) -> Option<Self> {
        let mut value = [0; VERSION_3_BYTES];
        let length = rustix::fs::lgetxattr(path, ATTRIBUTE, &mut value[..]).ok()?;
        Self::parse(&value[..length])
    }

    /// Reads the capabilities in the header blocks of one tar entry. A record is `LENGTH KEY=VALUE` and a line feed.
    fn of_headers(blocks: &[u8]) -> Option<Self> {
        let mut archive = tar::Archive::new(blocks);
        let mut headers = archive.entries().ok()?.raw(true).map_while(Result::ok);
        let mut extended = headers.find(|entry| entry.header().entry_type().is_pax_local_extensions())?;
        let mut records = Vec::new();
        extended.read_to_end(&mut records).ok()?;
        let mut rest = records.as_slice();
        loop {
            let digits = rest.iter().position(|byte| *byte == b' ')?;
            let length = std::str::from_utf8(&rest[..digits]).ok()?.parse().ok()?;
            let (record, later) = rest.split_at_checked(length)?;
            if let Some([b'=', value @ .., b'\n']) = record.get(digits + 1..)?.strip_prefix(PAX_KEY.as_bytes()) {
                return Self::parse(value);
            }
            rest = later;
        }
    }

    #[cfg(test)]
    pub(super) fn of_entry(entry: &mut tar::Entry<'_, impl Read>) -> Option<Self> {
        let mut records = entry.pax_extensions().ok()??.flatten();
        let record = records.find(|record| record.key_bytes() == PAX_KEY.as_bytes())?;
        Self::parse(record.value_bytes())
    }

    /// Gives them to a file. This needs root, and a later change of the file's owner removes them.
    pub(super) fn set(self, path: &Path) -> io::Result<()> {
        Ok(rustix::fs::lsetxattr(path, ATTRIBUTE, &self.0, XattrFlags::empty())?)
    }

    /// Gives them to the next entry of an archive.
    pub(super) fn append_to(self, archive: &mut tar::Builder<impl Write>) -> io::Result<()> {
        archive.append_pax_extensions([(PAX_KEY, self.0.as_slice())])
    }
}

/// Reader of a layer that finds the capabilities of its entries. The crate `tar` ends an extended record at the first byte 10.
pub(super) struct LayerReader<R> {
    layer: RefCell<R>,
    /// Bytes since the end of the last entry. `None` within an entry.
    headers: RefCell<Option<Vec<u8>>>,
}

impl<R> LayerReader<R> {
    pub(super) fn new(layer: R) -> Self {
        Self {
            layer: RefCell::new(layer),
            headers: RefCell::new(Some(Vec::new())),
        }
    }

    /// Returns the capabilities of the entry whose headers were just read.
    pub(super) fn begin_entry(&self) -> Option<FileCapabilities> {
        let headers = self.headers.take()?;
        // The padding of the entry before comes first.
        FileCapabilities::of_headers(&headers[headers.len() % TAR_BLOCK_BYTES..])
    }

    /// Skips the rest of an entry.
    pub(super) fn end_entry(&self, entry: &mut impl Read) -> io::Result<()> {
        io::copy(entry, &mut io::sink())?;
        *self.headers.borrow_mut() = Some(Vec::new());
        Ok(())
    }
}

impl<R: Read> Read for &LayerReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.layer.borrow_mut().read(buffer)?;
        if let Some(headers) = self.headers.borrow_mut().as_mut() {
            headers.extend_from_slice(&buffer[..length]);
            if headers.len() as u64 > IMAGE_METADATA_MAX_BYTES {
                return Err(io::Error::other(format!(
                    "the headers of a file have more than {IMAGE_METADATA_MAX_BYTES} bytes"
                )));
            }
        }
        Ok(length)
    }
}
