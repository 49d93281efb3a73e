//! Huge pages: those that the machine has set aside, and those that a pod and its volumes get.

use crate::convert::{bytes, quantity_value};
use crate::resources;
use crate::resources::MILLI_PER_UNIT;
use std::collections::BTreeMap;
use std::path::Path;
use trireme_proto::api::core::v1::PodSpec;
use trireme_proto::api::meta::v1::Quantity;

/// Prefix of the resources. The page size follows, as in `hugepages-2Mi`.
pub const RESOURCE_PREFIX: &str = "hugepages-";
/// Medium of an emptyDir volume. A dash and a page size can follow.
pub const MEDIUM: &str = "HugePages";
/// The kernel's directory with one entry for each page size.
pub const KERNEL_DIRECTORY: &str = "/sys/kernel/mm/hugepages";

/// Size of one page, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PageSize(pub i64);

/// Amounts in bytes.
pub type HugePages = BTreeMap<PageSize, i64>;

impl PageSize {
    /// Parses a quantity such as `2Mi`.
    fn parse(text: &str) -> Option<Self> {
        let milli = quantity_value(&Quantity {
            string: text.to_owned(),
        })?;
        i64::try_from(milli / MILLI_PER_UNIT).ok().map(Self)
    }

    /// Returns the name of the resource.
    pub fn resource(self) -> String {
        format!("{RESOURCE_PREFIX}{}", bytes(self.0))
    }

    /// Returns the name in the files of control groups, such as `2MB`.
    pub(crate) fn in_control_groups(self) -> String {
        match self.0 {
            size if size >= 1 << 30 => format!("{}GB", size >> 30),
            size if size >= 1 << 20 => format!("{}MB", size >> 20),
            size => format!("{}KB", size >> 10),
        }
    }
}

/// Reads the pages of each size that the kernel supports, from [`KERNEL_DIRECTORY`].
pub fn of_machine(directory: &Path) -> HugePages {
    let read = |entry: std::fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let kibibytes: i64 = name.strip_prefix("hugepages-")?.strip_suffix("kB")?.parse().ok()?;
        let count = std::fs::read_to_string(entry.path().join("nr_hugepages")).ok()?;
        let size = kibibytes.checked_mul(1024)?;
        Some((PageSize(size), size.checked_mul(count.trim().parse().ok()?)?))
    };
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(read).collect()
}

/// Returns the pages of a pod. Their requests and limits are always equal.
pub(crate) fn of_pod(spec: &PodSpec) -> HugePages {
    let pages = |(name, milli): (String, i128)| {
        let size = PageSize::parse(name.strip_prefix(RESOURCE_PREFIX)?)?;
        Some((size, i64::try_from(milli / MILLI_PER_UNIT).ok()?))
    };
    resources::requests(spec).into_iter().filter_map(pages).collect()
}

/// Returns page size and capacity in bytes of a volume whose medium begins with [`MEDIUM`].
pub fn of_volume(spec: &PodSpec, medium: &str) -> Result<(PageSize, i64), String> {
    let mut pages = of_pod(spec);
    if medium != MEDIUM {
        let named = medium.strip_prefix(MEDIUM).and_then(|rest| rest.strip_prefix('-'));
        let named = named.and_then(PageSize::parse);
        pages.retain(|size, _| Some(*size) == named);
    }
    match (pages.pop_first(), pages.is_empty()) {
        (Some(only), true) => Ok(only),
        (Some(_), false) => Err(format!(
            "the pod requests huge pages of several sizes; name one in the medium, such as {MEDIUM}-2Mi"
        )),
        (None, _) => Err(format!(
            "the medium {medium} needs huge pages of its size; add a limit such as {RESOURCE_PREFIX}2Mi to a container"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const SMALL: PageSize = PageSize(2 << 20);
    const LARGE: PageSize = PageSize(1 << 30);

    #[test]
    fn the_kernel_tells_the_pages_of_each_size() {
        let directory = tempfile::tempdir().unwrap();
        for (name, count) in [
            ("hugepages-2048kB", "8\n"),
            ("hugepages-1048576kB", "0\n"),
            ("other", "1"),
        ] {
            std::fs::create_dir(directory.path().join(name)).unwrap();
            std::fs::write(directory.path().join(name).join("nr_hugepages"), count).unwrap();
        }
        assert_eq!(of_machine(directory.path()), [(SMALL, 16 << 20), (LARGE, 0)].into());
        assert!(of_machine(&directory.path().join("missing")).is_empty());
        for (size, resource, in_groups) in [
            (PageSize(64 << 10), "hugepages-64Ki", "64KB"),
            (SMALL, "hugepages-2Mi", "2MB"),
            (LARGE, "hugepages-1Gi", "1GB"),
        ] {
            assert_eq!((&*size.resource(), &*size.in_control_groups()), (resource, in_groups));
        }
    }

    #[test]
    fn a_volume_gets_the_pods_pages_of_one_size() {
        let (one, two) = (json!({"hugepages-2Mi": "4Mi"}), json!({"hugepages-1Gi": "1Gi"}));
        for (limits, medium, expected) in [
            ([&one, &one], "HugePages", Some((SMALL, 8 << 20))),
            ([&one, &two], "HugePages-1Gi", Some((LARGE, 1 << 30))),
            ([&one, &two], "HugePages", None),
            ([&one, &one], "HugePages-1Gi", None),
            ([&one, &one], "HugePages-", None),
            ([&json!({}), &json!({})], "HugePages", None),
        ] {
            let containers = limits.map(|limits| json!({"resources": {"limits": limits}}));
            let spec = serde_json::from_value(json!({"containers": containers})).unwrap();
            assert_eq!(of_volume(&spec, medium).ok(), expected, "{medium} of {limits:?}");
        }
    }
}
