//! Formats and truncates error messages for logs, events and statuses.

use crate::limits;

/// Formats an error with all its causes in one line.
pub fn error_chain(error: &dyn std::error::Error) -> String {
    let mut line = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        line.push_str(": ");
        line.push_str(&cause.to_string());
        source = cause.source();
    }
    line
}

/// Cuts a message off at [`limits::MESSAGE_MAX_BYTES`], and frees the rest.
pub fn shortened(mut message: String) -> String {
    message.truncate(message.floor_char_boundary(limits::MESSAGE_MAX_BYTES));
    message.shrink_to(limits::MESSAGE_MAX_BYTES);
    message
}
