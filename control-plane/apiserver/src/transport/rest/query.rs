//! Parses query parameters to the registry's options. Pure.
//!
//! Refused combinations and their messages are those of Kubernetes.

mod deletion;
mod listing;
mod writing;

use std::{collections::BTreeMap, str::FromStr};

use percent_encoding::percent_decode_str;
use trireme_apimachinery::field_error::FieldErrors;
use trireme_base::{limits, status::ApiError};

pub(super) use self::{
    deletion::delete_options,
    listing::{ListOptions, WatchOptions, WatchStart},
    writing::{WriteOptions, WriteVerb},
};

/// The only valid value of `dryRun`.
const DRY_RUN_ALL: &str = "All";

/// Decoded parameters.
#[derive(Debug, Default, Clone)]
pub(in crate::transport) struct Query(BTreeMap<String, Vec<String>>);

impl Query {
    /// Parses a query.
    ///
    /// # Errors
    /// `BadRequest` for invalid text or too many parameters.
    pub(in crate::transport) fn parse(text: &str) -> Result<Self, ApiError> {
        let mut all: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (index, pair) in text.split('&').filter(|pair| !pair.is_empty()).enumerate() {
            if index >= limits::QUERY_PARAMETERS_MAX {
                let most = limits::QUERY_PARAMETERS_MAX;
                return Err(ApiError::bad_request(format!("there are more than {most} parameters")));
            }
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            all.entry(decoded(name)?).or_default().push(decoded(value)?);
        }
        Ok(Self(all))
    }

    /// Returns the first value; empty if there is none.
    pub(in crate::transport) fn get(&self, name: &str) -> &str {
        self.find(name).unwrap_or_default()
    }

    /// Returns the first value, if the parameter is present.
    pub(in crate::transport) fn find(&self, name: &str) -> Option<&str> {
        self.0.get(name).and_then(|values| values.first()).map(String::as_str)
    }

    /// Returns all values.
    pub(in crate::transport) fn all(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// As in Kubernetes, all values except `0` and `false` are true.
    pub(in crate::transport) fn boolean(&self, name: &str) -> Option<bool> {
        let value = self.find(name)?;
        Some(value != "0" && !value.eq_ignore_ascii_case("false"))
    }

    /// Returns a number, if the parameter is present.
    ///
    /// # Errors
    /// `BadRequest` if it is not a number.
    pub(super) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, ApiError> {
        match self.find(name) {
            None | Some("") => Ok(None),
            Some(text) => text
                .parse()
                .map(Some)
                .map_err(|_| ApiError::bad_request(format!("the parameter {name} is {text:?}, which is no number"))),
        }
    }

    /// Returns true for a dry run. Unknown values are errors.
    fn dry_run(&self, errors: &mut FieldErrors) -> bool {
        let values = self.all("dryRun");
        errors.field("dryRun", |errors| {
            for value in values.iter().filter(|value| *value != DRY_RUN_ALL) {
                errors.not_supported(value, &[DRY_RUN_ALL]);
            }
        });
        !values.is_empty()
    }
}

fn decoded(text: &str) -> Result<String, ApiError> {
    let text = text.replace('+', " ");
    let text = percent_decode_str(&text).decode_utf8();
    text.map(std::borrow::Cow::into_owned)
        .map_err(|_| ApiError::bad_request("the parameters are not UTF-8"))
}

/// Refuses invalid options.
fn refuse_if_any(kind: &str, errors: FieldErrors) -> Result<(), ApiError> {
    let errors = errors.into_errors();
    if errors.is_empty() {
        return Ok(());
    }
    Err(ApiError::invalid_options(kind, &errors))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_decoded() {
        let query = Query::parse("labelSelector=a%3Db%2Cc+in+(d)&watch&limit=5&limit=6&&x=").expect("read");
        assert_eq!(query.get("labelSelector"), "a=b,c in (d)");
        assert_eq!(query.boolean("watch"), Some(true));
        assert_eq!(query.number::<i64>("limit").expect("a number"), Some(5));
        assert_eq!(query.number::<i64>("x").expect("none"), None);
        assert_eq!(query.boolean("pretty"), None);
        assert!(query.number::<i64>("labelSelector").is_err());
        assert!(Query::parse("a=%ff").is_err());
    }

    #[test]
    fn booleans_are_as_kubernetes_reads_them() {
        for (text, expected) in [
            ("w=0", false),
            ("w=False", false),
            ("w=1", true),
            ("w=true", true),
            ("w=no", true),
        ] {
            assert_eq!(Query::parse(text).expect("read").boolean("w"), Some(expected), "{text}");
        }
    }

    #[test]
    fn there_is_a_bound() {
        let most = vec!["a=b"; limits::QUERY_PARAMETERS_MAX].join("&");
        assert!(Query::parse(&most).is_ok());
        let error = Query::parse(&format!("{most}&a=b")).expect_err("one too many");
        assert_eq!(error.reason(), trireme_base::status::Reason::BadRequest);
    }
}
