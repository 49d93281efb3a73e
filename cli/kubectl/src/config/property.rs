//! Fields of a kubeconfig that `config set` and `config unset` name, such as `clusters.NAME.server`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use trireme_cli_runtime::exit::{Exit, Failure};

use super::file::{File, List};

/// Form of a field's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Text,
    Bool,
    Base64,
    /// Map with fields of its own.
    Map,
}

const LISTS: [List; 3] = [List::Clusters, List::Contexts, List::Users];

const CURRENT_CONTEXT: &str = "current-context";

/// Returns the fields of the entries in a list.
fn fields_of(list: List) -> &'static [(&'static str, Form)] {
    match list {
        List::Clusters => &[
            ("certificate-authority", Form::Text),
            ("certificate-authority-data", Form::Base64),
            ("disable-compression", Form::Bool),
            ("insecure-skip-tls-verify", Form::Bool),
            ("proxy-url", Form::Text),
            ("server", Form::Text),
            ("tls-server-name", Form::Text),
        ],
        List::Contexts => &[("cluster", Form::Text), ("namespace", Form::Text), ("user", Form::Text)],
        List::Users => &[
            ("as", Form::Text),
            ("as-uid", Form::Text),
            ("auth-provider", Form::Map),
            ("client-certificate", Form::Text),
            ("client-certificate-data", Form::Base64),
            ("client-key", Form::Text),
            ("client-key-data", Form::Base64),
            ("exec", Form::Map),
            ("password", Form::Text),
            ("token", Form::Text),
            ("tokenFile", Form::Text),
            ("username", Form::Text),
        ],
    }
}

/// An entry of a list, or a field of it.
#[derive(Debug, PartialEq, Eq)]
struct Property<'p> {
    list: List,
    name: String,
    /// Names of the fields on the way; empty for the whole entry.
    fields: Vec<&'p str>,
    form: Form,
}

/// Parses the name of an entry or a field. Names of entries may have dots, so they end before the first known field.
fn parse(text: &str) -> Result<Property<'_>, Failure> {
    let unknown = || {
        let failure = Failure::usage(format!("{text:?} is no field of a kubeconfig"));
        failure.help("write clusters.NAME.FIELD, contexts.NAME.FIELD, users.NAME.FIELD or current-context")
    };
    let mut parts = text.split('.');
    let first = parts.next().unwrap_or_default();
    let list = LISTS
        .into_iter()
        .find(|list| list.names().0 == first)
        .ok_or_else(unknown)?;
    let rest: Vec<&str> = parts.collect();
    if rest.iter().all(|part| part.is_empty()) {
        return Err(unknown());
    }
    let form_of = |field: &str| fields_of(list).iter().find(|(known, _)| *known == field);
    let end = (1..rest.len()).find(|position| form_of(rest[*position]).is_some());
    let (name, fields) = rest.split_at(end.unwrap_or(rest.len()));
    Ok(Property {
        list,
        name: name.join("."),
        fields: fields.to_vec(),
        form: fields
            .first()
            .and_then(|field| form_of(field))
            .map_or(Form::Map, |(_, form)| *form),
    })
}

/// Returns a value in the form of its field.
fn value_of(text: &str, form: Form, is_raw: bool) -> Result<Value, Failure> {
    match form {
        Form::Bool => match text.parse::<bool>() {
            Ok(value) => Ok(json!(value)),
            Err(_) => Err(Failure::usage(format!("{text:?} is neither true nor false"))),
        },
        Form::Base64 if is_raw => Ok(json!(STANDARD.encode(text))),
        Form::Base64 => match STANDARD.decode(text) {
            Ok(_) => Ok(json!(text)),
            Err(error) => {
                let failure = Failure::usage(format!("error decoding input value: {error}"));
                Err(failure.help("pass --set-raw-bytes if the value is no base64 yet"))
            }
        },
        Form::Text | Form::Map => Ok(json!(text)),
    }
}

/// Sets a field. Creates its entry if there is none.
pub(super) fn set(file: &mut File, property: &str, text: &str, is_raw: bool) -> Result<(), Failure> {
    if property == CURRENT_CONTEXT {
        file.value[CURRENT_CONTEXT] = json!(text);
        return Ok(());
    }
    let Property {
        list,
        name,
        fields,
        form,
    } = parse(property)?;
    if fields.is_empty() || (form == Form::Map && fields.len() == 1) {
        return Err(Failure::usage(format!("{property:?} has fields of its own")).help("name one of them"));
    }
    if form != Form::Map && fields.len() > 1 {
        return Err(Failure::usage(format!("{property:?} is no field of a kubeconfig")));
    }
    let value = value_of(text, form, is_raw)?;
    let mut place = file.entry_mut(list, &name);
    for field in fields {
        if !(place.is_null() || place.is_object()) {
            return Err(Failure::usage(format!("{property:?} is in a field that has no fields")));
        }
        place = &mut place[field];
    }
    *place = value;
    Ok(())
}

/// Removes a field, a whole entry or all entries of a list.
pub(super) fn unset(file: &mut File, property: &str) -> Result<(), Failure> {
    if property == CURRENT_CONTEXT {
        file.value[CURRENT_CONTEXT] = json!("");
        return Ok(());
    }
    if LISTS.into_iter().any(|list| list.names().0 == property) {
        file.value[property] = json!([]);
        return Ok(());
    }
    let Property { list, name, fields, .. } = parse(property)?;
    let Some((last, way)) = fields.split_last() else {
        // An entry that is missing is unset already.
        return match file.delete(list, &name) {
            Err(failure) if failure.exit != Exit::NotFound => Err(failure),
            _ => Ok(()),
        };
    };
    file.entry(list, &name)?;
    let place = way
        .iter()
        .try_fold(file.entry_mut(list, &name), |place, field| place.get_mut(*field));
    if let Some(map) = place.and_then(Value::as_object_mut) {
        map.remove(*last);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use std::path::PathBuf;

    use super::*;

    fn empty() -> File {
        File {
            path: PathBuf::from("config"),
            value: json!({}),
        }
    }

    #[test]
    fn fields_are_set_in_their_form() {
        let mut file = empty();
        for (property, value, is_raw) in [
            ("clusters.a.b.server", "https://c.example", false),
            ("clusters.a.b.insecure-skip-tls-verify", "true", false),
            ("clusters.a.b.certificate-authority-data", "x", true),
            ("users.ann.exec.command", "login", false),
            ("current-context", "one", false),
        ] {
            set(&mut file, property, value, is_raw).unwrap();
        }
        let expected = json!({
            "clusters": [{"name": "a.b", "cluster": {
                "server": "https://c.example", "insecure-skip-tls-verify": true, "certificate-authority-data": "eA==",
            }}],
            "users": [{"name": "ann", "user": {"exec": {"command": "login"}}}],
            "current-context": "one",
        });
        assert_eq!(file.value, expected);
        unset(&mut file, "clusters.a.b.server").unwrap();
        assert_eq!(file.entry(List::Clusters, "a.b").unwrap().get("server"), None);
        unset(&mut file, "clusters.a.b").unwrap();
        unset(&mut file, "clusters.none").unwrap();
        assert!(file.entries(List::Clusters).is_empty());
        unset(&mut file, "users").unwrap();
        assert!(file.entries(List::Users).is_empty());
    }

    #[test]
    fn mistakes_change_nothing() {
        for (property, value) in [
            ("colour", "red"),
            ("clusters", "x"),
            ("clusters.a", "x"),
            ("clusters.a.colour", "red"),
            ("clusters.a.insecure-skip-tls-verify", "maybe"),
            ("users.a.client-key-data", "!"),
            ("users.a.exec", "x"),
            ("users.a.token.x", "y"),
        ] {
            let mut file = empty();
            assert!(set(&mut file, property, value, false).is_err(), "{property}");
            assert_eq!(file.value, json!({}), "{property}");
        }
        assert!(unset(&mut empty(), "users.none.token").is_err());
        let mut file = empty();
        set(&mut file, "users.a.exec.command", "login", false).unwrap();
        assert!(set(&mut file, "users.a.exec.command.x", "y", false).is_err());
    }
}
