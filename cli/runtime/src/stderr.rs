//! Messages for the user on standard error.
//!
//! The macros of the standard library panic if the reader has gone (`2>&1 | head`), which would stop a command halfway.

/// Writes text to standard error, if that is possible.
#[macro_export]
macro_rules! tell_part {
    ($($text:tt)*) => {{
        let _ = std::io::Write::write_fmt(&mut std::io::stderr(), format_args!($($text)*));
    }};
}

/// Writes a line to standard error, if that is possible. It can quote a tenant's text.
#[macro_export]
macro_rules! tell {
    ($($text:tt)+) => {
        $crate::tell_part!("{}\n", $crate::stderr::printable(format_args!($($text)+)))
    };
}

/// Removes the control characters that a terminal would interpret. Lines and tabs stay.
pub fn printable(message: std::fmt::Arguments<'_>) -> String {
    let mut text = message.to_string();
    text.retain(|c| !c.is_control() || matches!(c, '\n' | '\t'));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_cannot_control_the_terminal() {
        assert_eq!(printable(format_args!("a\u{1b}[2J\u{9b}\r\n\tb")), "a[2J\n\tb");
    }
}
