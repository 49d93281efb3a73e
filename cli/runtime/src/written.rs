//! Reports the objects that a command wrote: a line for each, or the object in the requested format.

use anyhow::Result;
use clap::Args;

use crate::object::Object;
use crate::outcomes::Outcomes;
use crate::output::{Format, OutputArgs, Printer, print_objects, say};
use crate::write_args::WriteArgs;

/// Flags of commands that write objects and print them.
#[derive(Debug, Clone, Default, Args)]
pub struct WrittenArgs {
    /// Write flags.
    #[command(flatten)]
    pub write: WriteArgs,
    /// Output format flags.
    #[command(flatten)]
    pub output: OutputArgs,
}

impl WrittenArgs {
    /// Prints each object as soon as it was written.
    pub fn report(&self) -> Written {
        let printer = self.format().map(Printer::new);
        self.with(printer.map_or(Output::Lines, Output::Each))
    }

    /// Prints the objects at the end. Several become a list.
    pub fn report_as_list(&self) -> Written {
        self.with(self.format().map_or(Output::Lines, Output::AsList))
    }

    fn format(&self) -> Option<Format> {
        self.output.chosen().map(|format| match format {
            // The server's table needs another request, and its first column is the name.
            Format::Wide => Format::Name,
            format => format,
        })
    }

    fn with(&self, output: Output) -> Written {
        Written {
            output,
            suffix: self.write.suffix(),
            objects: Vec::new(),
        }
    }
}

/// Form of the report.
enum Output {
    /// A line for each object, with what was done to it.
    Lines,
    Each(Printer),
    AsList(Format),
}

/// The objects that a command has written so far.
pub struct Written {
    output: Output,
    suffix: &'static str,
    objects: Vec<Object>,
}

impl Written {
    /// Records an object. `done` is what was done to it, such as `created`.
    pub fn add(&mut self, object: Object, done: &str) -> Result<()> {
        match &mut self.output {
            Output::Lines => say(format!("{} {done}{}", object.title(), self.suffix))?,
            Output::Each(printer) => printer.print(&object)?,
            Output::AsList(_) => {}
        }
        self.objects.push(object);
        Ok(())
    }

    /// Returns the objects collected so far.
    pub fn objects(&self) -> &[Object] {
        &self.objects
    }

    /// Prints what is left to print, and returns the result of the command.
    pub fn finish(self, outcomes: Outcomes) -> Result<()> {
        if let Output::AsList(format) = &self.output
            && !self.objects.is_empty()
        {
            print_objects(format, &self.objects, self.objects.len() == 1)?;
        }
        outcomes.finish()
    }
}
