//! Flags of commands that write objects.

use clap::{Args, ValueEnum};
use trireme_admission::apply::LAST_APPLIED;
use trireme_proto::v1::FieldValidation;

use crate::apply::annotate;
use crate::input::manifest::Document;
use crate::object::Object;
use crate::output::warn;
use crate::resources::{CHANGE_CAUSE, WriteOptions};

/// Treatment of unknown fields.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Validate {
    /// Refuse the object.
    #[default]
    #[value(alias = "true")]
    Strict,
    /// Warn and continue.
    Warn,
    /// Ignore them.
    #[value(alias = "false")]
    Ignore,
}

impl From<Validate> for FieldValidation {
    fn from(validate: Validate) -> Self {
        match validate {
            Validate::Strict => Self::Strict,
            Validate::Warn => Self::Warn,
            Validate::Ignore => Self::Ignore,
        }
    }
}

/// Dry run mode of a write.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum DryRun {
    /// Store them.
    #[default]
    None,
    /// Only read the manifests.
    Client,
    /// Let the server do everything except storing them.
    Server,
}

/// Flags of commands that write objects.
#[derive(Debug, Clone, Default, Args)]
pub struct WriteArgs {
    /// Treatment of unknown fields
    #[arg(long, value_enum, default_value_t, value_name = "HOW", num_args = 0..=1, require_equals = true, default_missing_value = "strict")]
    pub(crate) validate: Validate,
    /// Store nothing: only read the manifests, or let the server do everything else
    #[arg(long, value_enum, default_value_t, value_name = "WHERE", num_args = 0..=1, require_equals = true, default_missing_value = "client")]
    pub dry_run: DryRun,
    /// Name under which the changed fields are owned
    #[arg(long, value_name = "NAME", hide = true)]
    field_manager: Option<String>,
    /// Store the configuration in the object, for a later `apply`
    #[arg(long, hide = true)]
    pub save_config: bool,
    /// Store this command line in the object, as the cause of the change
    #[arg(long, hide = true)]
    record: bool,
}

impl WriteArgs {
    /// Lets the server do everything except storing the objects.
    pub fn server_dry_run(field_manager: Option<String>) -> Self {
        Self {
            dry_run: DryRun::Server,
            field_manager,
            ..Self::default()
        }
    }

    /// Options of the requests. Commands that need the server for a dry run on the client side store nothing, too.
    pub fn options(&self) -> WriteOptions {
        WriteOptions {
            dry_run: self.dry_run != DryRun::None,
            validation: self.validate.into(),
            field_manager: self.field_manager.clone(),
            change_cause: self.change_cause(),
        }
    }

    /// Returns the command line if it is to be stored in the changed objects.
    fn change_cause(&self) -> Option<String> {
        let words = || {
            std::env::args_os()
                .skip(1)
                .map(|word| word.to_string_lossy().into_owned())
        };
        self.record
            .then(|| format!("trireme {}", words().collect::<Vec<_>>().join(" ")))
    }

    /// Stores the command line in a new object if that is wanted.
    pub fn record(&self, object: &mut Object) {
        if let Some(cause) = self.change_cause() {
            object.set_annotation(CHANGE_CAUSE, &cause);
        }
    }

    /// Stores the configuration in a new object if that is wanted. An object that has one gets the new one.
    pub fn with_config(&self, object: Object) -> Object {
        let has_config = object.annotation(LAST_APPLIED).is_some_and(|config| !config.is_empty());
        if self.save_config || has_config {
            annotate(&object)
        } else {
            object
        }
    }

    /// Warns about keys that a document sets more than once. As in `kubectl`, the last value counts.
    pub fn check(&self, document: &Document) {
        if self.validate != Validate::Ignore {
            let all = document.duplicates.iter();
            all.for_each(|duplicate| warn(format!("{}: {duplicate}", document.place)));
        }
    }

    /// Suffix of a result line.
    pub fn suffix(&self) -> &'static str {
        self.dry_run.suffix()
    }
}

impl DryRun {
    /// Suffix of a result line.
    pub fn suffix(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Client => " (dry run)",
            Self::Server => " (server dry run)",
        }
    }
}
