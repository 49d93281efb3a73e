//! Names of field managers: given by the request, or derived from its user agent.

use trireme_admission::apply::UNKNOWN_MANAGER;
use trireme_apimachinery::{field_error::FieldErrors, limits::FIELD_MANAGER_BYTES};
use trireme_base::status::ApiError;

/// Query parameter that names the field manager.
const OPTION: &str = "fieldManager";

/// Name of a field manager.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldManager {
    name: String,
    is_named: bool,
}

impl FieldManager {
    /// Returns the field manager that the request names, or the program in its user agent.
    ///
    /// # Errors
    /// `Invalid` for a name that is too long or not printable.
    pub fn of_request(field_manager: &str, user_agent: &str) -> Result<Self, ApiError> {
        if field_manager.is_empty() {
            return Ok(Self {
                name: program_of(user_agent),
                is_named: false,
            });
        }
        check_option(OPTION, |errors| Self::check(field_manager, errors))?;
        Ok(Self {
            name: field_manager.to_owned(),
            is_named: true,
        })
    }

    /// Checks a name that a request gives.
    pub fn check(name: &str, errors: &mut FieldErrors) {
        if name.len() > FIELD_MANAGER_BYTES {
            return errors.too_long(FIELD_MANAGER_BYTES);
        }
        let mut letters = name.char_indices();
        if let Some((position, letter)) = letters.find(|(_, letter)| letter.is_control()) {
            let code = u32::from(letter);
            errors.invalid(
                name,
                format_args!("invalid character U+{code:04X} (at position {position})"),
            );
        }
    }

    /// Returns the name that owns fields in `managedFields`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the name of the field manager that applies.
    ///
    /// # Errors
    /// `Invalid` if the request names none.
    pub fn applier(manager: Option<&Self>) -> Result<&str, ApiError> {
        let given = manager.filter(|manager| manager.is_named).map_or("", Self::name);
        check_option(OPTION, |errors| {
            if given.is_empty() {
                errors.required("is required for apply patch");
            }
        })?;
        Ok(given)
    }
}

/// Refuses `force` for patches other than apply.
///
/// # Errors
/// `Invalid` if `force` is set.
pub fn refuse_force(force: bool) -> Result<(), ApiError> {
    check_option("force", |errors| {
        if force {
            errors.forbidden("may not be specified for non-apply patch");
        }
    })
}

/// Refuses a patch with an invalid option.
fn check_option(option: &str, check: impl FnOnce(&mut FieldErrors)) -> Result<(), ApiError> {
    let mut errors = FieldErrors::default();
    errors.field(option, check);
    let errors = errors.into_errors();
    if errors.is_empty() {
        Ok(())
    } else {
        Err(ApiError::invalid_options("PatchOptions", &errors))
    }
}

/// Returns the program in a user agent: `kubectl` for `kubectl/v1.36 (linux/amd64)`.
fn program_of(user_agent: &str) -> String {
    let program = user_agent.split('/').next().unwrap_or_default();
    let mut name = String::new();
    for letter in program.chars().filter(|letter| !letter.is_control()) {
        if name.len() + letter.len_utf8() > FIELD_MANAGER_BYTES {
            break;
        }
        name.push(letter);
    }
    if name.is_empty() {
        name.push_str(UNKNOWN_MANAGER);
    }
    name
}

#[cfg(test)]
mod tests {
    use trireme_base::status::Reason;

    use super::*;

    #[test]
    fn a_manager_is_named_or_a_program() {
        let long_agent = format!("{}/1", "ü".repeat(100));
        let longest = "m".repeat(FIELD_MANAGER_BYTES);
        for (field_manager, user_agent, expected) in [
            ("me", "kubectl/v1.36", "me"),
            ("", "kubectl/v1.36 (linux/amd64)", "kubectl"),
            ("", "curl", "curl"),
            ("", "", "unknown"),
            ("", "/1", "unknown"),
            ("", "a\u{7}b/1", "ab"),
            ("", &long_agent, &"ü".repeat(64)),
            (&longest, "", &longest),
        ] {
            let manager = FieldManager::of_request(field_manager, user_agent).expect("good");
            assert_eq!(manager.name(), expected);
            let applier = FieldManager::applier(Some(&manager));
            assert_eq!(
                applier.is_ok(),
                !field_manager.is_empty(),
                "{field_manager} {user_agent}"
            );
        }
    }

    #[test]
    fn bad_names_are_refused() {
        let error = FieldManager::of_request(&"m".repeat(FIELD_MANAGER_BYTES + 1), "").expect_err("too long");
        assert_eq!(error.reason(), Reason::Invalid);
        assert_eq!(
            error.message(),
            "PatchOptions.meta.k8s.io \"\" is invalid: fieldManager: Too long: may not be more than 128 bytes"
        );
        // Bytes count, not letters.
        assert!(FieldManager::of_request(&"ü".repeat(FIELD_MANAGER_BYTES / 2 + 1), "").is_err());
        let error = FieldManager::of_request("a\nb", "").expect_err("not printable");
        assert!(
            error.message().ends_with("invalid character U+000A (at position 1)"),
            "{error}"
        );
        let error = FieldManager::applier(None).expect_err("none");
        assert_eq!(
            error.message(),
            "PatchOptions.meta.k8s.io \"\" is invalid: fieldManager: Required value: is required for apply patch"
        );
        assert_eq!(error.causes()[0].field, "fieldManager");
        assert!(refuse_force(false).is_ok() && refuse_force(true).is_err());
    }
}
