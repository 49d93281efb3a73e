//! Capabilities of a program's file, as `setcap` sets them and layers store them (capabilities(7), "File capabilities").

use rustix::fs::XattrFlags;
use std::io::{self, Read, Write};
use std::path::Path;

const ATTRIBUTE: &str = "security.capability";
/// Name of that attribute in the extended header of a tar entry.
const PAX_KEY: &str = "SCHILY.xattr.security.capability";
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
