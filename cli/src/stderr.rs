//! Messages for the user on standard error.
//!
//! The macros of the standard library panic if the reader has gone (`2>&1 | head`), which would stop a command halfway.

/// Writes text to standard error, if that is possible.
macro_rules! tell_part {
    ($($text:tt)*) => {{
        let _ = std::io::Write::write_fmt(&mut std::io::stderr(), format_args!($($text)*));
    }};
}

/// Writes a line to standard error, if that is possible.
macro_rules! tell {
    ($($text:tt)+) => {
        tell_part!("{}\n", format_args!($($text)+))
    };
}
