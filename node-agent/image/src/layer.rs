//! Layers of images: writes them without times and user names, so that the same files give the same digest, and reads them.

use super::ImageError;
use super::capabilities::FileCapabilities;
use flate2::bufread::MultiGzDecoder;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read, Seek as _, SeekFrom, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use tar::EntryType;

const LAYER_TYPE: &str = "application/vnd.oci.image.layer.v1.tar";
const GZIP_LAYER_TYPE: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
const CONFIGURATION_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
/// First bytes of a gzip file.
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// First bytes of a zstd file.
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// First bytes of an xz file.
const XZ_MAGIC: [u8; 6] = [0xfd, 0x37, 0x7a, 0x58, 0x5a, 0x00];
/// Permissions of a file that an archive consists of.
const ARCHIVE_MODE: u32 = 0o644;

/// A finished layer.
#[derive(Clone, Debug)]
pub struct Layer {
    media_type: &'static str,
    /// Digest of the content as it is stored, with `sha256:`.
    pub digest: String,
    /// Digest of the uncompressed content.
    pub(crate) diff_id: String,
    pub size: u64,
    content: Content,
}

/// Place of a layer's content.
#[derive(Clone, Debug)]
pub enum Content {
    Memory(Vec<u8>),
    File { path: PathBuf, offset: u64 },
}

impl Content {
    fn open(&self, size: u64) -> io::Result<Box<dyn BufRead + '_>> {
        match self {
            Self::Memory(bytes) => Ok(Box::new(Cursor::new(bytes.as_slice()))),
            Self::File { path, offset } => {
                let mut file = File::open(path)?;
                file.seek(SeekFrom::Start(*offset))?;
                Ok(Box::new(BufReader::new(file.take(size))))
            }
        }
    }
}

impl Layer {
    /// Computes the digests of an existing layer.
    pub fn read(content: Content, size: u64) -> io::Result<Self> {
        let stored = digest_of(content.open(size)?)?;
        let is_compressed = content.open(size)?.fill_buf()?.starts_with(&GZIP_MAGIC);
        let diff_id = if is_compressed {
            digest_of(MultiGzDecoder::new(content.open(size)?))?
        } else {
            stored.clone()
        };
        Ok(Self {
            media_type: if is_compressed { GZIP_LAYER_TYPE } else { LAYER_TYPE },
            digest: stored,
            diff_id,
            size,
            content,
        })
    }

    /// Opens the layer as an uncompressed tar file.
    pub fn open(&self) -> io::Result<Box<dyn Read + '_>> {
        plain(self.content.open(self.size)?)
    }
}

/// Returns the uncompressed content of a layer.
pub(super) fn plain<'a>(mut content: impl BufRead + 'a) -> io::Result<Box<dyn Read + 'a>> {
    Ok(if content.fill_buf()?.starts_with(&GZIP_MAGIC) {
        Box::new(MultiGzDecoder::new(content))
    } else {
        Box::new(content)
    })
}

/// Returns the program that decompresses a file; `None` if the file is not compressed. Does not move the position in it.
pub(super) fn decompressor(file: &File) -> io::Result<Option<&'static str>> {
    let mut start = [0; XZ_MAGIC.len()];
    let length = file.read_at(&mut start, 0)?;
    let formats: [(&[u8], &'static str); 3] = [(&GZIP_MAGIC, "gunzip"), (&ZSTD_MAGIC, "unzstd"), (&XZ_MAGIC, "unxz")];
    let found = formats
        .into_iter()
        .find(|(magic, _)| start[..length].starts_with(magic));
    Ok(found.map(|(_, program)| program))
}

fn digest_of(mut content: impl Read) -> io::Result<String> {
    let mut hasher = Hashing::new(io::sink());
    io::copy(&mut content, &mut hasher)?;
    Ok(hasher.digest())
}

/// Writer that computes the digest of what passes through it.
struct Hashing<W> {
    output: W,
    hasher: Sha256,
    size: u64,
}

impl<W> Hashing<W> {
    fn new(output: W) -> Self {
        Self {
            output,
            hasher: Sha256::new(),
            size: 0,
        }
    }

    fn digest(&self) -> String {
        format!("sha256:{}", hex::encode(self.hasher.clone().finalize()))
    }
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.output.write(bytes)?;
        self.hasher.update(&bytes[..count]);
        self.size += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

/// Permissions and owner of a file in an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileAttributes {
    pub(crate) mode: u32,
    pub(crate) user: u64,
    pub(crate) group: u64,
    pub(crate) capabilities: Option<FileCapabilities>,
}

impl FileAttributes {
    /// Attributes of a file that belongs to root.
    pub(crate) fn of_root(mode: u32) -> Self {
        Self {
            mode,
            user: 0,
            group: 0,
            capabilities: None,
        }
    }

    fn header(self, kind: EntryType, size: u64) -> tar::Header {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(size);
        header.set_mode(self.mode);
        header.set_mtime(0);
        header.set_uid(self.user);
        header.set_gid(self.group);
        header
    }
}

/// Writes a layer. Paths are relative to the image's root.
pub(crate) struct LayerWriter<W: Write> {
    archive: tar::Builder<Hashing<W>>,
}

impl<W: Write> LayerWriter<W> {
    pub(crate) fn new(output: W) -> Self {
        Self {
            archive: tar::Builder::new(Hashing::new(output)),
        }
    }

    pub(crate) fn directory(&mut self, path: &Path, attributes: FileAttributes) -> io::Result<()> {
        let mut header = attributes.header(EntryType::Directory, 0);
        self.archive.append_data(&mut header, path, io::empty())
    }

    /// Writes a regular file of exactly `size` bytes.
    pub(crate) fn file(
        &mut self,
        path: &Path,
        attributes: FileAttributes,
        size: u64,
        content: impl Read,
    ) -> io::Result<()> {
        self.append_capabilities(attributes)?;
        let mut header = attributes.header(EntryType::Regular, size);
        let mut content = content.take(size);
        self.archive.append_data(&mut header, path, &mut content)?;
        if content.limit() == 0 {
            Ok(())
        } else {
            let message = format!("{} became shorter while it was read", path.display());
            Err(io::Error::new(io::ErrorKind::UnexpectedEof, message))
        }
    }

    pub(crate) fn symbolic_link(&mut self, path: &Path, target: &Path) -> io::Result<()> {
        let mut header = FileAttributes::of_root(0o777).header(EntryType::Symlink, 0);
        self.archive.append_link(&mut header, path, target)
    }

    /// Makes `path` another name of a file that the layer already has. containerd gives the file the link's `attributes`.
    pub(crate) fn hard_link(&mut self, path: &Path, attributes: FileAttributes, existing: &Path) -> io::Result<()> {
        self.append_capabilities(attributes)?;
        let mut header = attributes.header(EntryType::Link, 0);
        self.archive.append_link(&mut header, path, existing)
    }

    fn append_capabilities(&mut self, attributes: FileAttributes) -> io::Result<()> {
        attributes
            .capabilities
            .map_or(Ok(()), |found| found.append_to(&mut self.archive))
    }

    fn finish(self) -> io::Result<Hashing<W>> {
        let mut hashing = self.archive.into_inner()?;
        hashing.flush()?;
        Ok(hashing)
    }
}

impl LayerWriter<Vec<u8>> {
    /// Finishes a layer in memory.
    pub(crate) fn into_memory(self) -> io::Result<Layer> {
        let written = self.finish()?;
        let (digest, size) = (written.digest(), written.size);
        Ok(of_writer(digest, size, Content::Memory(written.output)))
    }
}

impl LayerWriter<io::BufWriter<File>> {
    /// Finishes a layer in the file `path`, to which it was written.
    pub(crate) fn into_file(self, path: &Path) -> io::Result<Layer> {
        let written = self.finish()?;
        let content = Content::File {
            path: path.to_owned(),
            offset: 0,
        };
        Ok(of_writer(written.digest(), written.size, content))
    }
}

fn of_writer(digest: String, size: u64, content: Content) -> Layer {
    Layer {
        media_type: LAYER_TYPE,
        diff_id: digest.clone(),
        digest,
        size,
        content,
    }
}

/// Writes an image archive. `configuration` is in JSON. If `name` has no tag, the tag is the beginning of the image's id.
/// Returns the full name and the id.
pub(crate) fn write_image(
    output: &Path,
    name: &str,
    configuration: &Value,
    layers: &[Layer],
) -> Result<(String, String), ImageError> {
    let configuration = configuration.to_string().into_bytes();
    let id = hex::encode(Sha256::digest(&configuration));
    let name = super::reference::with_tag(name, &id)?;
    let written = write_blobs(output, &name, &configuration, layers);
    written.map_err(ImageError::io("write", output))?;
    Ok((name, id))
}

fn write_blobs(output: &Path, name: &str, configuration: &[u8], layers: &[Layer]) -> io::Result<()> {
    let descriptors: Vec<Value> = layers
        .iter()
        .map(|layer| json!({ "mediaType": layer.media_type, "digest": layer.digest, "size": layer.size }))
        .collect();
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST_TYPE,
        "config": descriptor(CONFIGURATION_TYPE, configuration),
        "layers": descriptors,
    });
    let manifest = manifest.to_string().into_bytes();
    let mut entry = descriptor(MANIFEST_TYPE, &manifest);
    entry["annotations"] = json!({
        "io.containerd.image.name": name,
        "org.opencontainers.image.ref.name": name,
    });
    let index = json!({ "schemaVersion": 2, "manifests": [entry] }).to_string();

    let mut archive = tar::Builder::new(io::BufWriter::new(File::create(output)?));
    let mut append = |path: &str, size: u64, content: &mut dyn Read| {
        let mut header = FileAttributes::of_root(ARCHIVE_MODE).header(EntryType::Regular, size);
        archive.append_data(&mut header, path, content)
    };
    let mut append_small = |path: &str, mut content: &[u8]| append(path, content.len() as u64, &mut content);
    append_small("oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#)?;
    append_small("index.json", index.as_bytes())?;
    append_small(&blob_path(&digest_of(manifest.as_slice())?), &manifest)?;
    append_small(&blob_path(&digest_of(configuration)?), configuration)?;
    let mut written = Vec::new();
    for layer in layers {
        // Two equal layers have one blob.
        if !written.contains(&&layer.digest) {
            append(
                &blob_path(&layer.digest),
                layer.size,
                &mut layer.content.open(layer.size)?,
            )?;
            written.push(&layer.digest);
        }
    }
    archive.into_inner()?.flush()
}

fn blob_path(digest: &str) -> String {
    format!("blobs/{}", digest.replace(':', "/"))
}

fn descriptor(media_type: &str, content: &[u8]) -> Value {
    let digest = format!("sha256:{}", hex::encode(Sha256::digest(content)));
    json!({ "mediaType": media_type, "digest": digest, "size": content.len() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hard_link_has_the_attributes_of_its_file() {
        let attributes = FileAttributes {
            mode: 0o750,
            user: 7,
            group: 8,
            capabilities: None,
        };
        let mut writer = LayerWriter::new(Vec::new());
        writer.file(Path::new("a"), attributes, 0, io::empty()).unwrap();
        writer.hard_link(Path::new("b"), attributes, Path::new("a")).unwrap();
        let layer = writer.into_memory().unwrap();
        let mut archive = tar::Archive::new(layer.open().unwrap());
        let link = archive.entries().unwrap().nth(1).unwrap().unwrap();
        let header = link.header();
        assert!(header.entry_type().is_hard_link());
        assert_eq!(header.mode().unwrap(), 0o750);
        assert_eq!((header.uid().unwrap(), header.gid().unwrap()), (7, 8));
    }

    #[test]
    fn compressed_files_are_recognized() {
        let cases: [(&[u8], Option<&str>); 5] = [
            (b"\x1f\x8b\x08", Some("gunzip")),
            (b"\x28\xb5\x2f\xfd\x04", Some("unzstd")),
            (b"\xfd7zXZ\x00\x00", Some("unxz")),
            (b"\xfd7zXZ", None),
            (b"oci-layout", None),
        ];
        for (start, expected) in cases {
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(start).unwrap();
            assert_eq!(decompressor(&file).unwrap(), expected);
        }
    }
}
