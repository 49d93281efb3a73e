//! Regular expressions with the syntax of Go's package `regexp` (RE2).
//!
//! They run in linear time. The crate `regex` has nearly the same syntax; this module translates the differences and
//! reports errors as Go does.

use regex::{Regex, RegexBuilder};

use crate::limits::REGEX_BYTES;

/// Maximum number in a repetition such as `a{1000}`.
const REPETITIONS_MAX: u32 = 1_000;

/// Compiles a pattern.
///
/// # Errors
/// Returns Go's message for an invalid pattern.
pub fn compile(pattern: &str) -> Result<Regex, String> {
    compile_bounded(pattern, REGEX_BYTES)
}

/// Compiles a pattern to at most this number of bytes.
pub(crate) fn compile_bounded(pattern: &str, bytes_max: usize) -> Result<Regex, String> {
    let translated = translate(pattern).map_err(|error| format!("error parsing regexp: {error}"))?;
    let regex = RegexBuilder::new(&translated)
        .size_limit(bytes_max)
        .dfa_size_limit(bytes_max)
        .build();
    regex.map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => "error parsing regexp: expression too large".to_owned(),
        error => {
            // The last line has the reason; those before it show the translated pattern.
            let text = error.to_string();
            let reason = text.lines().last().unwrap_or_default().trim_start_matches("error: ");
            format!("error parsing regexp: {reason}: `{pattern}`")
        }
    })
}

/// Returns the pattern in the syntax of the crate `regex`.
fn translate(pattern: &str) -> Result<String, String> {
    let mut translator = Translator {
        pattern,
        rest: pattern,
        output: String::with_capacity(pattern.len() + 16),
        groups: 0,
        last_repetition: None,
    };
    while let Some(next) = translator.rest.chars().next() {
        translator.item(next)?;
    }
    if translator.groups > 0 {
        return Err(format!("missing closing ): `{pattern}`"));
    }
    Ok(translator.output)
}

struct Translator<'p> {
    pattern: &'p str,
    /// Part that is not translated yet.
    rest: &'p str,
    output: String,
    /// Number of open groups.
    groups: u32,
    /// Start of the repetition that ended just before `rest`.
    last_repetition: Option<usize>,
}

impl<'p> Translator<'p> {
    /// Takes a number of bytes of the pattern.
    fn take(&mut self, length: usize) -> &'p str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    fn item(&mut self, next: char) -> Result<(), String> {
        let repetition = match next {
            '*' | '+' | '?' => Some(1),
            '{' => repetition_length(self.rest)?,
            _ => None,
        };
        if let Some(length) = repetition {
            return self.repetition(length);
        }
        self.last_repetition = None;
        match next {
            '\\' => self.escape(false),
            '[' => self.class(),
            '(' => self.group(),
            ')' => {
                self.groups = self
                    .groups
                    .checked_sub(1)
                    .ok_or_else(|| format!("unexpected ): `{}`", self.pattern))?;
                let taken = self.take(1);
                self.output.push_str(taken);
                Ok(())
            }
            '{' | '}' => {
                self.take(1);
                self.output.extend(['\\', next]);
                Ok(())
            }
            _ => {
                let taken = self.take(next.len_utf8());
                self.output.push_str(taken);
                Ok(())
            }
        }
    }

    fn repetition(&mut self, length: usize) -> Result<(), String> {
        let start = self.pattern.len() - self.rest.len();
        let before = &self.pattern[..start];
        if before.is_empty() || (before.ends_with(['(', '|']) && !is_escaped(before)) {
            return Err(format!(
                "missing argument to repetition operator: `{}`",
                &self.rest[..length]
            ));
        }
        let lazy = usize::from(self.rest[length..].starts_with('?'));
        if let Some(previous) = self.last_repetition {
            let operators = &self.pattern[previous..start + length + lazy];
            return Err(format!("invalid nested repetition operator: `{operators}`"));
        }
        let taken = self.take(length + lazy);
        self.output.push_str(taken);
        self.last_repetition = Some(start);
        Ok(())
    }

    fn group(&mut self) -> Result<(), String> {
        self.groups += 1;
        let length = match self.rest.strip_prefix("(?") {
            None => 1,
            Some(tail) => {
                let is_name = tail.starts_with("P<")
                    || (tail.starts_with('<') && !tail.starts_with("<=") && !tail.starts_with("<!"));
                if is_name {
                    let end = self
                        .rest
                        .find('>')
                        .ok_or_else(|| format!("invalid named capture: `{}`", self.rest))?;
                    end + 1
                } else {
                    let end = tail.find(|c: char| !"imsU-".contains(c)).unwrap_or(tail.len());
                    match tail[end..].chars().next() {
                        Some(':') => end + 3,
                        Some(')') => {
                            // Flags for the rest of the enclosing group.
                            self.groups -= 1;
                            end + 3
                        }
                        next => {
                            let length = 2 + end + next.map_or(0, char::len_utf8);
                            return Err(format!(
                                "invalid or unsupported Perl syntax: `{}`",
                                &self.rest[..length]
                            ));
                        }
                    }
                }
            }
        };
        let taken = self.take(length);
        self.output.push_str(taken);
        Ok(())
    }

    /// Translates an escape sequence, in a character class or outside.
    fn escape(&mut self, is_in_class: bool) -> Result<(), String> {
        let Some(next) = self.rest[1..].chars().next() else {
            return Err("trailing backslash at end of expression: ``".to_owned());
        };
        let invalid = |sequence: &str| Err(format!("invalid escape sequence: `{sequence}`"));
        let output = match next {
            // Go's classes have ASCII characters only.
            'd' if is_in_class => "0-9",
            'w' if is_in_class => "0-9A-Za-z_",
            's' if is_in_class => r"\t\n\f\r ",
            'd' => "[0-9]",
            'w' => "[0-9A-Za-z_]",
            's' => r"[\t\n\f\r ]",
            'D' => "[^0-9]",
            'W' => "[^0-9A-Za-z_]",
            'S' => r"[^\t\n\f\r ]",
            'b' if !is_in_class => r"(?-u:\b)",
            'B' if !is_in_class => r"(?-u:\B)",
            'A' | 'z' if !is_in_class => &self.rest[..2],
            'a' | 'f' | 't' | 'n' | 'r' | 'v' => &self.rest[..2],
            'Q' if !is_in_class => return self.quoted(),
            'p' | 'P' => {
                let is_long = self.rest[2..].starts_with('{');
                let end = if is_long {
                    self.rest.find('}').map(|end| end + 1)
                } else {
                    self.rest[2..].chars().next().map(|c| 2 + c.len_utf8())
                };
                let Some(end) = end else {
                    return Err(format!("invalid character class range: `{}`", self.rest));
                };
                let taken = self.take(end);
                self.output.push_str(taken);
                return Ok(());
            }
            'x' => return self.hexadecimal(),
            '0'..='7' => return self.octal(),
            _ if next.is_ascii() && !next.is_ascii_alphanumeric() => {
                self.take(2);
                self.output.push_str(&regex::escape(next.encode_utf8(&mut [0; 4])));
                return Ok(());
            }
            _ => return invalid(&self.rest[..1 + next.len_utf8()]),
        };
        self.output.push_str(output);
        self.take(2);
        Ok(())
    }

    /// Translates `\Q...\E`, which is plain text.
    fn quoted(&mut self) -> Result<(), String> {
        self.take(2);
        let length = self.rest.find(r"\E");
        let text = self.take(length.unwrap_or(self.rest.len()));
        if length.is_some() {
            self.take(2);
        }
        self.output.push_str(&regex::escape(text));
        Ok(())
    }

    /// Translates `\x7f` and `\x{10ffff}`.
    fn hexadecimal(&mut self) -> Result<(), String> {
        let tail = &self.rest[2..];
        let (digits, length) = match tail.strip_prefix('{') {
            Some(inner) => {
                let end = inner.find('}').unwrap_or(inner.len());
                (&inner[..end], (end + 4).min(self.rest.len()))
            }
            None => {
                let end = tail.char_indices().nth(2).map_or(tail.len(), |(index, _)| index);
                (&tail[..end], end + 2)
            }
        };
        let taken = self.take(length);
        let is_valid = taken.len() > 3 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        match u32::from_str_radix(digits, 16)
            .ok()
            .and_then(char::from_u32)
            .filter(|_| is_valid)
        {
            Some(character) => {
                self.output.push_str(&format!(r"\x{{{:x}}}", u32::from(character)));
                Ok(())
            }
            None => Err(format!("invalid escape sequence: `{taken}`")),
        }
    }

    /// Translates an octal number. A single digit other than zero would refer to a group, which RE2 does not have.
    fn octal(&mut self) -> Result<(), String> {
        let digits = self.rest[1..]
            .bytes()
            .take(3)
            .take_while(|byte| (b'0'..=b'7').contains(byte))
            .count();
        let taken = self.take(1 + digits);
        if digits == 1 && taken != r"\0" {
            return Err(format!("invalid escape sequence: `{taken}`"));
        }
        let value = u32::from_str_radix(&taken[1..], 8).unwrap_or_default();
        self.output.push_str(&format!(r"\x{{{value:x}}}"));
        Ok(())
    }

    /// Translates a character class. A bracket, `&&`, `--` and `~~` have no meaning in Go's classes.
    fn class(&mut self) -> Result<(), String> {
        let whole = self.rest;
        let head = if self.rest.starts_with("[^") { 2 } else { 1 };
        let taken = self.take(head);
        self.output.push_str(taken);
        let mut is_first = true;
        loop {
            let Some(next) = self.rest.chars().next() else {
                return Err(format!("missing closing ]: `{whole}`"));
            };
            match next {
                ']' if !is_first => {
                    let taken = self.take(1);
                    self.output.push_str(taken);
                    return Ok(());
                }
                '\\' if self.is_at_set() => self.escape(true)?,
                '[' if self.rest.starts_with("[:") && self.rest.contains(":]") => {
                    let end = self.rest.find(":]").unwrap_or_default() + 2;
                    let taken = self.take(end);
                    self.output.push_str(taken);
                }
                _ => self.range()?,
            }
            is_first = false;
        }
    }

    /// Returns true before an escape sequence for many characters, such as `\w`.
    fn is_at_set(&self) -> bool {
        let tail = self.rest.strip_prefix('\\');
        tail.is_some_and(|tail| tail.starts_with(['d', 'D', 'w', 'W', 's', 'S', 'p', 'P']))
    }

    /// Translates a character of a class, or a range. A minus that does not follow a single character is one itself.
    fn range(&mut self) -> Result<(), String> {
        self.character()?;
        if self.rest.starts_with('-') && !self.rest.starts_with("-]") {
            let taken = self.take(1);
            self.output.push_str(taken);
            if self.is_at_set() {
                return Err(format!("invalid escape sequence: `{}`", &self.rest[..2]));
            }
            self.character()?;
        }
        Ok(())
    }

    fn character(&mut self) -> Result<(), String> {
        if self.rest.starts_with('\\') {
            return self.escape(true);
        }
        let taken = self.take(self.rest.chars().next().map_or(0, char::len_utf8));
        self.output.push_str(&regex::escape(taken));
        Ok(())
    }
}

/// Returns true if the last character follows an odd number of backslashes.
fn is_escaped(text: &str) -> bool {
    let mut characters = text.chars();
    characters.next_back();
    characters.rev().take_while(|character| *character == '\\').count() % 2 == 1
}

/// Returns the length of a repetition such as `{2,5}` at the beginning. Other braces are plain characters.
fn repetition_length(text: &str) -> Result<Option<usize>, String> {
    let Some(end) = text.find('}') else {
        return Ok(None);
    };
    let (low, high) = text[1..end].split_once(',').unwrap_or((&text[1..end], ""));
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number(low) || !(high.is_empty() || is_number(high)) {
        return Ok(None);
    }
    let number = |text: &str| text.parse::<u32>().unwrap_or(u32::MAX);
    let low = number(low);
    let high = if high.is_empty() { low } else { number(high) };
    if low > REPETITIONS_MAX || high > REPETITIONS_MAX || low > high {
        return Err(format!("invalid repeat count: `{}`", &text[..=end]));
    }
    Ok(Some(end + 1))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn matches_are_those_of_go() {
        for (pattern, text, expected) in [
            (r"^\d+$", "\u{663}", false),
            (r"^\w+$", "a_1", true),
            (r"^[\w.]+$", "a.b", true),
            (r"^[^\s]+$", "a b", false),
            (r"^[\D]$", "x", true),
            (r"^a{,2}$", "a{,2}", true),
            (r"^{}$", "{}", true),
            (r"^x{2}$", "xx", true),
            (r"^[[]$", "[", true),
            (r"^[]a]+$", "]a", true),
            (r"^[a&&b]+$", "a&b", true),
            (r"^[a-z--]+$", "a-", true),
            (r"^[-a]+$", "-a", true),
            (r"^[\w-.]+$", "a-b.c", true),
            (r"^[\w-z]+$", "`", false),
            (r"^[+--]+$", "+,-", true),
            (r"^[a-z-_]+$", "a-_", true),
            (r"^[\p{L}\p{Z}\p{N}_.:/=+\-@]{0,256}$", "a b", true),
            (r"^[a\-z]+$", "-", true),
            (r"^[[:alpha:]]+$", "ab", true),
            (r"^\Qa.b\E.$", "a.bc", true),
            (r"^\<a\>$", "<a>", true),
            (r"^\_\/\-$", "_/-", true),
            (r"^\x41\x{42}\101$", "ABA", true),
            (r"(?i)^abc$", "ABC", true),
            (r"^(?P<name>a)(?<other>b)(?:c)$", "abc", true),
            (r"^\p{Greek}\pL$", "\u{3b1}x", true),
            (r"\bfoo\b", "a foo b", true),
            (r"^a|b$", "xb", true),
        ] {
            let regex = compile(pattern).unwrap();
            assert_eq!(regex.is_match(text), expected, "{pattern}");
        }
    }

    #[test]
    fn errors_are_those_of_go() {
        for (pattern, message) in [
            ("[a", "missing closing ]: `[a`"),
            ("(a", "missing closing ): `(a`"),
            ("a)", "unexpected ): `a)`"),
            ("*a", "missing argument to repetition operator: `*`"),
            ("a**", "invalid nested repetition operator: `**`"),
            (r"\y", r"invalid escape sequence: `\y`"),
            (r"\1", r"invalid escape sequence: `\1`"),
            ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
            ("(?<!a)", "invalid or unsupported Perl syntax: `(?<`"),
            ("a{1001}", "invalid repeat count: `{1001}`"),
            ("a\\", "trailing backslash at end of expression: ``"),
        ] {
            assert_eq!(
                compile(pattern).unwrap_err(),
                format!("error parsing regexp: {message}")
            );
        }
    }

    #[test]
    fn large_expressions_are_refused() {
        let error = compile("((a{100}){100}){100}").unwrap_err();
        assert_eq!(error, "error parsing regexp: expression too large");
    }
}
