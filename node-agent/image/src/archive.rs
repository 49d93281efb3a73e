//! Reads image archives: the images in a tar file, with their settings and layers.
//!
//! Every blob is checked against its digest before use. Sizes and counts are limited before anything is read into
//! memory (I9).

use super::ambiguity::{self, Keys};
use super::layer::{Content, Layer, decompressor, plain};
use super::{Attributes, ImageError};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use trireme_node_base::limits;

const LAYOUT: &str = "oci-layout";
const INDEX: &str = "index.json";
const DOCKER_LIST: &str = "manifest.json";

/// An open archive.
#[derive(Debug)]
pub struct Archive {
    path: PathBuf,
    entries: BTreeMap<String, Section>,
}

/// Position of an entry in the archive.
#[derive(Clone, Copy, Debug)]
struct Section {
    offset: u64,
    size: u64,
}

/// One image of an archive.
#[derive(Clone, Debug)]
pub struct ArchiveImage {
    /// Full names.
    pub names: Vec<String>,
    /// Name in an OCI index, if it is not a full one. containerd records it unchanged, and pods do not find it.
    pub short_name: Option<String>,
    /// Id: the hexadecimal SHA-256 of the configuration.
    pub id: String,
    /// Digest of its manifest or index, with `sha256:`. It covers all content. Archives of `docker save` can lack it.
    pub digest: Option<String>,
    /// Processor that it is for, such as `amd64`; empty if the image does not say.
    pub architecture: String,
    /// Settings for its containers.
    pub settings: ImageSettings,
    /// The whole configuration, in JSON.
    pub configuration: Vec<u8>,
    layers: Vec<ArchiveLayer>,
}

#[derive(Clone, Debug)]
struct ArchiveLayer {
    entry: String,
    digest: Option<String>,
}

/// Media types of an index, which lists one image for each platform.
const INDEX_TYPES: [&str; 2] = [
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
];
/// Largest depth of indexes in indexes.
const INDEX_DEPTH_MAX: usize = 3;

/// Default settings for containers of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, serde::Serialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageSettings {
    /// Program and leading arguments.
    pub entrypoint: Option<Vec<String>>,
    /// Arguments, or the whole command if there is no entry point.
    pub cmd: Option<Vec<String>>,
    /// `NAME=value` entries.
    pub env: Option<Vec<String>>,
    /// Directory to start in.
    pub working_dir: Option<String>,
    /// `user[:group]`.
    pub user: Option<String>,
}

#[derive(Deserialize)]
struct ConfigFile {
    #[serde(default)]
    architecture: String,
    #[serde(default)]
    config: Option<ImageSettings>,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    #[serde(default)]
    media_type: String,
    digest: String,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
    #[serde(default)]
    platform: Option<Platform>,
}

#[derive(Clone, Deserialize)]
struct Platform {
    #[serde(default)]
    architecture: String,
    #[serde(default)]
    os: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Layout {
    #[serde(default)]
    image_layout_version: String,
}

#[derive(Deserialize)]
struct Index<T = Descriptor> {
    manifests: Vec<T>,
}

#[derive(Deserialize)]
struct Manifest {
    config: Descriptor,
    layers: Vec<Descriptor>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifest {
    config: String,
    #[serde(default)]
    repo_tags: Option<Vec<String>>,
    layers: Vec<String>,
}

/// Counts the bytes that are read into memory. A small archive can name one large entry many times.
#[derive(Default)]
struct Budget {
    spent_bytes: u64,
}

impl Budget {
    fn spend(&mut self, bytes: u64) -> io::Result<()> {
        self.spent_bytes += bytes;
        if self.spent_bytes > limits::ARCHIVE_METADATA_MAX_BYTES {
            return Err(io::Error::other(format!(
                "the archive has more than {} bytes of metadata; save fewer images in one archive",
                limits::ARCHIVE_METADATA_MAX_BYTES
            )));
        }
        Ok(())
    }
}

/// Reader of an archive's headers. The crate `tar` reads names of any length into memory.
struct Headers(File, Budget);

impl Read for Headers {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.0.read(buffer)?;
        self.1.spend(length as u64).map(|()| length)
    }
}

impl Seek for Headers {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.0.seek(position)
    }
}

impl Archive {
    /// Opens an archive and lists its entries.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is not a tar file.
    pub fn open(path: &Path) -> Result<Self, ImageError> {
        let file = File::open(path).map_err(ImageError::io("open", path))?;
        if let Some(program) = decompressor(&file).map_err(ImageError::io("read", path))? {
            return Err(ImageError::Unsupported {
                detail: format!("the whole file is compressed; decompress it with `{program}`"),
            });
        }
        let mut tar = tar::Archive::new(Headers(file, Budget::default()));
        let mut entries = BTreeMap::new();
        for entry in tar.entries_with_seek().map_err(ImageError::io("read", path))? {
            let mut entry = entry.map_err(ImageError::io("read", path))?;
            let Some(name) = ambiguity::file_name(&mut entry)? else {
                continue;
            };
            if [LAYOUT, INDEX, DOCKER_LIST].contains(&name.as_str()) && entries.contains_key(&name) {
                return Err(ImageError::malformed(format!("it contains {name} twice")));
            }
            let (offset, size) = (entry.raw_file_position(), entry.size());
            entries.insert(name, Section { offset, size });
        }
        Ok(Self {
            path: path.to_owned(),
            entries,
        })
    }

    /// Returns the images of the archive.
    ///
    /// # Errors
    /// Fails if the file is not an image archive, or a blob does not match its digest.
    pub fn images(&self) -> Result<Vec<ArchiveImage>, ImageError> {
        let budget = &mut Budget::default();
        if self.is_oci(budget)? {
            let content = self.read_small(INDEX, budget)?;
            let index: Index = parse(INDEX, &content)?;
            ambiguity::check_keys(&[parse(INDEX, &content)?], &["manifests"])?;
            let listed: Index<Keys> = parse(INDEX, &content)?;
            ambiguity::check_keys(&listed.manifests, &["mediaType", "digest", "annotations"])?;
            index
                .manifests
                .iter()
                .map(|descriptor| self.oci_image(descriptor, budget))
                .collect()
        } else if self.entries.contains_key(DOCKER_LIST) {
            let content = self.read_small(DOCKER_LIST, budget)?;
            let manifests: Vec<DockerManifest> = parse(DOCKER_LIST, &content)?;
            let listed: Vec<Keys> = parse(DOCKER_LIST, &content)?;
            ambiguity::check_keys(&listed, &["Config", "RepoTags", "Layers"])?;
            manifests
                .iter()
                .map(|manifest| self.docker_image(manifest, budget))
                .collect()
        } else {
            Err(ImageError::malformed("index.json and manifest.json are missing"))
        }
    }

    /// Returns true if `index.json` lists the images. containerd prefers it only if `oci-layout` names a version.
    fn is_oci(&self, budget: &mut Budget) -> Result<bool, ImageError> {
        if !self.entries.contains_key(LAYOUT) {
            return Ok(self.entries.contains_key(INDEX) && !self.entries.contains_key(DOCKER_LIST));
        }
        let content = self.read_small(LAYOUT, budget)?;
        ambiguity::check_keys(&[parse(LAYOUT, &content)?], &["imageLayoutVersion"])?;
        Ok(!parse::<Layout>(LAYOUT, &content)?.image_layout_version.is_empty())
    }

    fn oci_image(&self, descriptor: &Descriptor, budget: &mut Budget) -> Result<ArchiveImage, ImageError> {
        let found = self.of_platform(descriptor, INDEX_DEPTH_MAX, budget)?;
        let manifest: Manifest = parse("manifest", &self.read_blob(&found.digest, budget)?)?;
        let configuration = self.read_blob(&manifest.config.digest, budget)?;
        let config: ConfigFile = parse("configuration", &configuration)?;
        check_layer_count(manifest.layers.len())?;
        let mut layers = Vec::with_capacity(manifest.layers.len());
        for layer in &manifest.layers {
            layers.push(ArchiveLayer {
                entry: blob_path(&layer.digest)?,
                digest: Some(layer.digest.clone()),
            });
        }
        let annotation = |key: &str| descriptor.annotations.get(key).cloned();
        // The second one is often only a tag.
        let reference = || annotation("org.opencontainers.image.ref.name").filter(|name| name.contains([':', '/']));
        let name = annotation("io.containerd.image.name").or_else(reference);
        let full_name = name.as_deref().map(super::runtime_name).transpose()?;
        Ok(ArchiveImage {
            short_name: name.filter(|name| Some(name) != full_name.as_ref()),
            names: Vec::from_iter(full_name),
            id: hex_of(&manifest.config.digest)?.to_owned(),
            digest: Some(descriptor.digest.clone()),
            architecture: config.architecture,
            settings: config.config.unwrap_or_default(),
            configuration,
            layers,
        })
    }

    /// Returns the manifest for this machine's platform, if `descriptor` is an index of several.
    fn of_platform(
        &self,
        descriptor: &Descriptor,
        depth: usize,
        budget: &mut Budget,
    ) -> Result<Descriptor, ImageError> {
        if !INDEX_TYPES.contains(&descriptor.media_type.as_str()) {
            return Ok(descriptor.clone());
        }
        let index: Index = parse("index", &self.read_blob(&descriptor.digest, budget)?)?;
        let own = super::oci_architecture();
        let mut others = Vec::new();
        for manifest in &index.manifests {
            match &manifest.platform {
                Some(platform) if platform.os != "linux" || platform.architecture != own => {
                    others.push(format!("{}/{}", platform.os, platform.architecture));
                }
                // An archive holds only the platforms that were saved.
                _ if self.entries.contains_key(&blob_path(&manifest.digest)?) => {
                    return match depth.checked_sub(1) {
                        Some(depth) => self.of_platform(manifest, depth, budget),
                        None => Err(ImageError::malformed("its indexes are too deep")),
                    };
                }
                _ => {}
            }
        }
        Err(ImageError::Unsupported {
            detail: format!("it has no image for linux/{own}, only for: {}", others.join(", ")),
        })
    }

    fn docker_image(&self, manifest: &DockerManifest, budget: &mut Budget) -> Result<ArchiveImage, ImageError> {
        let configuration = self.read_small(&manifest.config, budget)?;
        let config: ConfigFile = parse("configuration", &configuration)?;
        check_layer_count(manifest.layers.len())?;
        let names = manifest.repo_tags.iter().flatten();
        Ok(ArchiveImage {
            names: names.map(|name| super::runtime_name(name)).collect::<Result<_, _>>()?,
            id: hex::encode(Sha256::digest(&configuration)),
            short_name: None,
            digest: None,
            architecture: config.architecture,
            settings: config.config.unwrap_or_default(),
            configuration,
            layers: manifest
                .layers
                .iter()
                .map(|entry| ArchiveLayer {
                    entry: entry.clone(),
                    digest: None,
                })
                .collect(),
        })
    }

    /// Returns the layers of an image, to make them part of another one.
    pub fn layers(&self, image: &ArchiveImage) -> Result<Vec<Layer>, ImageError> {
        let mut layers = Vec::with_capacity(image.layers.len());
        for layer in &image.layers {
            let section = self.section(&layer.entry)?;
            let content = Content::File {
                path: self.path.clone(),
                offset: section.offset,
            };
            let failed = ImageError::io("read", &self.path);
            let read = Layer::read(content, section.size).map_err(failed)?;
            if layer.digest.as_ref().is_some_and(|digest| *digest != read.digest) {
                return Err(ImageError::Digest { digest: read.digest });
            }
            layers.push(read);
        }
        Ok(layers)
    }

    /// Unpacks the layers of an image, lowest first, into an empty directory.
    ///
    /// # Errors
    /// Fails if a layer is missing, damaged or too large, or names a file outside the directory.
    pub fn unpack(&self, image: &ArchiveImage, directory: &Path) -> Result<(), ImageError> {
        let mut budget = limits::IMAGE_UNPACKED_MAX_BYTES;
        for layer in &image.layers {
            if let Some(digest) = &layer.digest {
                self.check_digest(&layer.entry, digest)?;
            }
            let content = plain(self.open_entry(&layer.entry)?).map_err(ImageError::io("read", &self.path))?;
            budget = super::unpack_layer(content, directory, budget, Attributes::Own)?;
        }
        Ok(())
    }

    fn section(&self, name: &str) -> Result<Section, ImageError> {
        let found = self.entries.get(name).copied();
        found.ok_or_else(|| ImageError::malformed(format!("{name} is missing")))
    }

    fn open_entry(&self, name: &str) -> Result<impl BufRead + use<>, ImageError> {
        let section = self.section(name)?;
        let mut file = File::open(&self.path).map_err(ImageError::io("open", &self.path))?;
        file.seek(SeekFrom::Start(section.offset))
            .map_err(ImageError::io("read", &self.path))?;
        Ok(io::BufReader::new(file.take(section.size)))
    }

    fn read_small(&self, name: &str, budget: &mut Budget) -> Result<Vec<u8>, ImageError> {
        let size = self.entries.get(name).map_or(0, |section| section.size);
        if size > limits::IMAGE_METADATA_MAX_BYTES {
            return Err(ImageError::TooLarge {
                detail: format!("{name} has {size} bytes"),
            });
        }
        budget.spend(size).map_err(ImageError::io("read", &self.path))?;
        let mut content = Vec::new();
        self.open_entry(name)?
            .read_to_end(&mut content)
            .map_err(ImageError::io("read", &self.path))?;
        Ok(content)
    }

    fn read_blob(&self, digest: &str, budget: &mut Budget) -> Result<Vec<u8>, ImageError> {
        let content = self.read_small(&blob_path(digest)?, budget)?;
        if hex::encode(Sha256::digest(&content)) == hex_of(digest)? {
            Ok(content)
        } else {
            Err(ImageError::Digest {
                digest: digest.to_owned(),
            })
        }
    }

    fn check_digest(&self, entry: &str, digest: &str) -> Result<(), ImageError> {
        let mut reader = self.open_entry(entry)?;
        let mut hasher = Sha256::new();
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let count = reader.read(&mut buffer).map_err(ImageError::io("read", &self.path))?;
            if count == 0 {
                break;
            }
            hasher.update(&buffer[..count]);
        }
        if hex::encode(hasher.finalize()) == hex_of(digest)? {
            Ok(())
        } else {
            Err(ImageError::Digest {
                digest: digest.to_owned(),
            })
        }
    }
}

fn check_layer_count(count: usize) -> Result<(), ImageError> {
    if count > limits::IMAGE_LAYERS_MAX {
        return Err(ImageError::TooLarge {
            detail: format!("{count} layers"),
        });
    }
    Ok(())
}

fn parse<'a, T: Deserialize<'a>>(what: &str, content: &'a [u8]) -> Result<T, ImageError> {
    serde_json::from_slice(content).map_err(|error| ImageError::malformed(format!("{what}: {error}")))
}

/// Returns the hexadecimal part of a `sha256:...` digest.
fn hex_of(digest: &str) -> Result<&str, ImageError> {
    digest
        .strip_prefix("sha256:")
        .filter(|hex| hex.len() == 64 && hex.bytes().all(|byte| byte.is_ascii_hexdigit()))
        .ok_or_else(|| ImageError::malformed(format!("{digest:?} is not a SHA-256 digest")))
}

fn blob_path(digest: &str) -> Result<String, ImageError> {
    Ok(format!("blobs/sha256/{}", hex_of(digest)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive(entries: &[(&str, &str)]) -> tempfile::NamedTempFile {
        let mut builder = tar::Builder::new(tempfile::NamedTempFile::new().unwrap());
        for (name, content) in entries {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            builder.append_data(&mut header, name, content.as_bytes()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    #[test]
    fn an_archive_hides_no_image_that_containerd_would_import() {
        let docker = (DOCKER_LIST, r#"[{"Config":"c","Layers":[],"RepoTags":["a"]}]"#);
        let hidden = (DOCKER_LIST, r#"[{"Config":"c","Layers":[],"repotag\u017f":["a"]}]"#);
        let layout = (LAYOUT, r#"{"imageLayoutVersion":"1.0.0"}"#);
        let undone = (LAYOUT, r#"{"imageLayoutVersion":"1.0.0","ImageLayoutVersion":""}"#);
        let index = (INDEX, r#"{"manifests":[]}"#);
        for (mut entries, expected) in [
            (vec![index, docker], Some(1)),
            (vec![index, docker, (LAYOUT, "{}")], Some(1)),
            (vec![index, docker, layout], Some(0)),
            (vec![index, docker, undone], None),
            (vec![docker, docker], None),
            (vec![hidden], None),
            (vec![layout, (INDEX, r#"{"manifests":[],"Manifests":[]}"#)], None),
        ] {
            entries.push(("c", "{}"));
            let file = archive(&entries);
            let images = Archive::open(file.path()).and_then(|archive| archive.images());
            assert_eq!(images.ok().map(|images| images.len()), expected, "{entries:?}");
        }
    }

    #[test]
    fn an_entry_counts_each_time_that_it_is_named() {
        let configuration = format!("{{}}{}", " ".repeat(1 << 20));
        for (count, expected) in [(2, true), (limits::ARCHIVE_METADATA_MAX_BYTES >> 20, false)] {
            let list = vec![r#"{"Config":"c","Layers":[]}"#; usize::try_from(count).unwrap()].join(",");
            let file = archive(&[("manifest.json", &format!("[{list}]")), ("c", &configuration)]);
            assert_eq!(Archive::open(file.path()).unwrap().images().is_ok(), expected);
        }
    }

    #[test]
    fn a_huge_name_is_refused_in_an_archive_and_in_a_layer() {
        let name = "n".repeat(usize::try_from(limits::ARCHIVE_METADATA_MAX_BYTES).unwrap());
        let (file, root) = (archive(&[(&name, "")]), tempfile::tempdir().unwrap());
        assert!(Archive::open(file.path()).is_err());
        let unpacked = crate::unpack_layer(file.reopen().unwrap(), root.path(), 0, Attributes::Own);
        assert!(trireme_node_base::message::error_chain(&unpacked.unwrap_err()).contains("headers"));
    }
}
