"""Reads the objects in a folder of manifests, and compares objects."""

import pathlib

import yaml


class Loader(getattr(yaml, "CSafeLoader", yaml.SafeLoader)):
    """Leaves dates and the sign `=` as text, as kubectl does."""


for tag in ("timestamp", "value"):
    Loader.add_constructor(f"tag:yaml.org,2002:{tag}", Loader.construct_yaml_str)


def read(folder):
    """Returns (file, object) for all named objects. Skips files that are no YAML, such as templates."""
    found = []
    for path in sorted(pathlib.Path(folder).rglob("*")):
        if path.suffix not in (".yaml", ".yml", ".json") or not path.is_file():
            continue
        try:
            documents = [one for one in yaml.load_all(path.read_bytes(), Loader) if isinstance(one, dict)]
        except yaml.YAMLError:
            continue
        for document in documents:
            items = document.get("items") if str(document.get("kind")).endswith("List") else None
            found += [(str(path.relative_to(folder)), one) for one in items or [document] if is_object(one)]
    return found


def is_object(value):
    """True if the value has a version, a kind and a name."""
    if not isinstance(value, dict) or not isinstance(value.get("metadata"), dict):
        return False
    return all(isinstance(text, str) for text in (value.get("apiVersion"), value.get("kind"), value["metadata"].get("name")))


def differences(one, other, path=""):
    """Yields (path, one's value, other's value) wherever two JSON values differ."""
    if one == other:
        return
    if isinstance(one, dict) and isinstance(other, dict):
        for key in sorted(one.keys() | other.keys()):
            yield from differences(one.get(key), other.get(key), f"{path}.{key}")
    elif isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
        for left, right in zip(one, other):
            yield from differences(left, right, f"{path}[]")
    else:
        yield path, one, other
