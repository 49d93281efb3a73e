//! Packs one program into an image archive, without a registry or other tools.
//!
//! The output is reproducible: no times, no user names, entries in a fixed order.

use super::ImageError;
use super::layer::{FileAttributes, LayerWriter, write_image};
use serde_json::json;
use std::path::Path;

/// Image of the example application.
pub const HELLO_IMAGE: &str = "trireme.local/hello:1";

/// Input of [`pack_image`].
#[derive(Clone, Copy, Debug)]
pub struct PackRequest<'a> {
    /// A static program.
    pub binary: &'a Path,
    /// The image's name, such as `trireme.local/hello:1`.
    pub name: &'a str,
    /// Absolute path of the program in the image, and its entry point.
    pub entrypoint: &'a str,
    /// Default arguments. A pod can replace them.
    pub arguments: &'a [String],
}

/// Writes an image archive (OCI layout in a tar file) to `output`.
///
/// # Errors
/// Fails if the program cannot be read, the name or the entry point is invalid, or the archive cannot be written.
pub fn pack_image(request: PackRequest<'_>, output: &Path) -> Result<(), ImageError> {
    let name = super::normalise(request.name)?;
    let inside = Path::new(request.entrypoint.trim_start_matches('/'));
    trireme_node_base::paths::join_relative(Path::new("/"), inside)?;
    if inside.as_os_str().is_empty() {
        return Err(ImageError::malformed("an image needs an entry point"));
    }
    let program = std::fs::read(request.binary).map_err(ImageError::io("read", request.binary))?;
    write_archive(&program, &name, inside, request.arguments, output)
}

pub(super) fn write_archive(
    program: &[u8],
    name: &str,
    inside: &Path,
    arguments: &[String],
    output: &Path,
) -> Result<(), ImageError> {
    let mut layer = LayerWriter::new(Vec::new());
    let attributes = FileAttributes::of_root(0o755);
    let packed = layer.file(inside, attributes, program.len() as u64, program);
    let layer = packed.and_then(|()| layer.into_memory());
    let layer = layer.map_err(ImageError::io("write", output))?;
    let configuration = json!({
        "architecture": super::oci_architecture(),
        "os": "linux",
        "config": {
            "Entrypoint": [Path::new("/").join(inside)],
            "Cmd": arguments,
            "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
            "WorkingDir": "/",
        },
        "rootfs": { "type": "layers", "diff_ids": [layer.diff_id] },
    });
    write_image(output, name, &configuration, &[layer]).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Archive;

    #[test]
    fn a_packed_image_unpacks_to_the_same_program() {
        let directory = tempfile::tempdir().unwrap();
        let binary = directory.path().join("program");
        std::fs::write(&binary, b"the program").unwrap();
        let output = directory.path().join("image.tar");
        let request = PackRequest {
            binary: &binary,
            name: "trireme.local/hello:1",
            entrypoint: "/bin/hello",
            arguments: &["serve".to_owned()],
        };
        pack_image(request, &output).unwrap();
        let first = std::fs::read(&output).unwrap();
        pack_image(request, &output).unwrap();
        assert_eq!(
            first,
            std::fs::read(&output).unwrap(),
            "packing twice gives the same bytes"
        );

        let archive = Archive::open(&output).unwrap();
        let images = archive.images().unwrap();
        assert_eq!(images[0].names, ["trireme.local/hello:1"]);
        assert_eq!(images[0].settings.entrypoint, Some(vec!["/bin/hello".to_owned()]));
        let root = directory.path().join("root");
        std::fs::create_dir(&root).unwrap();
        archive.unpack(&images[0], &root).unwrap();
        assert_eq!(std::fs::read(root.join("bin/hello")).unwrap(), b"the program");
    }

    #[test]
    fn a_damaged_blob_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let binary = directory.path().join("program");
        std::fs::write(&binary, b"the program").unwrap();
        let output = directory.path().join("image.tar");
        let request = PackRequest {
            binary: &binary,
            name: "a.b/c:1",
            entrypoint: "/c",
            arguments: &[],
        };
        pack_image(request, &output).unwrap();
        let mut bytes = std::fs::read(&output).unwrap();
        let at = bytes.windows(11).position(|window| window == b"the program").unwrap();
        bytes[at] ^= 1;
        std::fs::write(&output, bytes).unwrap();
        let archive = Archive::open(&output).unwrap();
        let images = archive.images().unwrap();
        let root = directory.path().join("root");
        std::fs::create_dir(&root).unwrap();
        assert!(matches!(
            archive.unpack(&images[0], &root),
            Err(ImageError::Digest { .. })
        ));
    }

    #[test]
    fn an_entry_point_outside_is_refused() {
        let request = PackRequest {
            binary: Path::new("/dev/null"),
            name: "a.b/c:1",
            entrypoint: "/../c",
            arguments: &[],
        };
        assert!(matches!(
            pack_image(request, Path::new("/nonexistent")),
            Err(ImageError::Outside(_))
        ));
    }
}
