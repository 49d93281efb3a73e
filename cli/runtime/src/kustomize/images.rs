//! Changes the images of containers.

use serde_json::Value;

use super::fields::{Missing, visit};
use super::file::Image;

/// Fields with images outside of containers.
const VOLUMES: [&[&str]; 2] = [
    &["spec", "volumes[]", "image", "reference"],
    &["spec", "template", "spec", "volumes[]", "image", "reference"],
];

/// Changes the image wherever the object has containers.
pub(super) fn apply(object: &mut Value, image: &Image) {
    if object["kind"] == "CustomResourceDefinition" {
        return;
    }
    let set = &mut |place: &mut Value| {
        if let Some(new) = place.as_str().and_then(|old| changed(old, image)) {
            *place = Value::from(new);
        }
    };
    in_containers(object, set);
    for path in VOLUMES {
        visit(object, path, Missing::Skip, set);
    }
}

fn in_containers(value: &mut Value, set: &mut dyn FnMut(&mut Value)) {
    match value {
        Value::Object(map) => {
            for (key, inner) in map {
                in_containers(inner, set);
                if key == "containers" || key == "initContainers" {
                    let containers = inner.as_array_mut().into_iter().flatten();
                    containers
                        .filter_map(|container| container.get_mut("image"))
                        .for_each(&mut *set);
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| in_containers(item, set)),
        _ => {}
    }
}

/// Returns the new image if the name fits.
fn changed(old: &str, image: &Image) -> Option<String> {
    let (name, tag, digest) = split(old);
    if name != image.name {
        return None;
    }
    let name = if image.new_name.is_empty() {
        name
    } else {
        &image.new_name
    };
    let (tag, digest) = match (image.new_tag.as_str(), image.digest.as_str()) {
        ("", "") if !image.tag_suffix.is_empty() => (format!("{tag}{}", image.tag_suffix), ""),
        ("", "") => (tag.to_owned(), digest),
        (tag, digest) => (tag.to_owned(), digest),
    };
    let mut new = name.to_owned();
    for (sign, part) in [(':', tag.as_str()), ('@', digest)] {
        if !part.is_empty() {
            new.push(sign);
            new.push_str(part);
        }
    }
    Some(new)
}

/// Splits an image into name, tag and digest. A colon before the last slash belongs to the port of a registry.
fn split(image: &str) -> (&str, &str, &str) {
    let (image, digest) = image.split_once('@').unwrap_or((image, ""));
    let path = image.rfind('/').map_or(0, |slash| slash + 1);
    match image[path..].find(':') {
        Some(colon) => (&image[..path + colon], &image[path + colon + 1..], digest),
        None => (image, "", digest),
    }
}
