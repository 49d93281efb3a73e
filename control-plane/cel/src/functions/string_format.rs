//! The method `format`: texts with clauses such as `%s` and `%.2f`.

use std::fmt::Write;
use std::iter::Peekable;
use std::str::Chars;

use super::conversions::to_string;
use crate::library::Definition;
use crate::value::{EvaluationError, List, Map, Outcome, Value, quote};
use crate::work::Work;

pub(super) const FUNCTIONS: &[Definition] = &[Definition(
    "format",
    format,
    &["string_format string.(list(dyn)) string"],
)];

/// Digits after the point, unless the clause says otherwise.
const PRECISION: usize = 6;
/// Maximum number of digits after the point. A floating-point number does not have more.
const PRECISION_MAX: usize = 1_100;

/// Part of a format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Character(char),
    /// Clause with its letter.
    Clause(char, usize),
}

/// Splits a format into characters and clauses.
pub(crate) struct Parts<'f>(Peekable<Chars<'f>>);

impl<'f> Parts<'f> {
    pub(crate) fn new(format: &'f str) -> Self {
        Self(format.chars().peekable())
    }

    fn clause(&mut self) -> Result<Part, String> {
        if self.0.peek().is_none() {
            return Err("unexpected end of string".to_owned());
        }
        let failed = |reason: &str| Err(format!("could not parse formatting clause: {reason}"));
        let mut precision = PRECISION;
        if self.0.next_if_eq(&'.').is_some() {
            let mut digits = String::new();
            while let Some(digit) = self.0.next_if(char::is_ascii_digit) {
                digits.push(digit);
            }
            if self.0.peek().is_none() {
                return failed("error while parsing precision: could not find end of precision specifier");
            }
            let Ok(number) = digits.parse() else {
                let reason = format!("strconv.Atoi: parsing {}: invalid syntax", quote(&digits));
                return failed(&format!(
                    "error while parsing precision: error while converting precision to integer: {reason}"
                ));
            };
            precision = number;
        }
        match self.0.next() {
            Some(letter @ ('s' | 'd' | 'f' | 'e' | 'b' | 'x' | 'X' | 'o')) => Ok(Part::Clause(letter, precision)),
            Some(other) => failed(&format!("unrecognized formatting clause \"{other}\"")),
            None => Err("unexpected end of string".to_owned()),
        }
    }
}

impl Iterator for Parts<'_> {
    type Item = Result<Part, String>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.0.next()?;
        if next != '%' || self.0.next_if_eq(&'%').is_some() {
            return Some(Ok(Part::Character(next)));
        }
        Some(self.clause())
    }
}

/// Returns the types that a clause accepts, in the words of its error message.
pub(crate) fn complaint(letter: char, type_name: &str) -> String {
    let rule = match letter {
        'd' => "decimal clause can only be used on integers",
        'f' => "fixed-point clause can only be used on doubles",
        'e' => "scientific clause can only be used on doubles",
        'b' => "only integers and bools can be formatted as binary",
        'x' | 'X' => "only integers, byte buffers, and strings can be formatted as hex",
        'o' => "octal clause can only be used on integers",
        _ => {
            "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, types, durations, and \
             timestamps"
        }
    };
    format!("{rule}, was given {type_name}")
}

fn format<'a>(arguments: &[Value<'a>], work: &Work) -> Outcome<'a> {
    let [Value::String(format), Value::List(list)] = arguments else {
        return Err(EvaluationError::no_such_overload());
    };
    let mut text = String::new();
    let mut index = 0;
    for part in Parts::new(format) {
        // As in Kubernetes, a missing argument is reported before an invalid clause.
        let is_clause = !matches!(part, Ok(Part::Character(_)));
        let argument = if is_clause { list.get(index) } else { None };
        if is_clause && argument.is_none() {
            return Err(EvaluationError::failed(format!("index {index} out of range")));
        }
        match (part.map_err(EvaluationError::Failed)?, argument) {
            (Part::Clause(letter, precision), Some(argument)) => {
                let before = text.len();
                clause(&mut text, letter, precision, &argument?, work).map_err(|error| match error {
                    EvaluationError::Failed(reason) => {
                        EvaluationError::Failed(format!("error during formatting: {reason}"))
                    }
                    other => other,
                })?;
                work.create((text.len() - before) as u64)?;
                index += 1;
            }
            (Part::Character(character), _) => text.push(character),
            (Part::Clause(..), None) => {}
        }
    }
    Ok(Value::text(text))
}

/// Appends a value as a clause describes it.
fn clause(
    text: &mut String,
    letter: char,
    precision: usize,
    value: &Value<'_>,
    work: &Work,
) -> Result<(), EvaluationError> {
    let precision = precision.min(PRECISION_MAX);
    let written = match (letter, value) {
        ('s', _) => return plain(text, value, work),
        ('d', Value::Int(number)) => write!(text, "{number}"),
        ('d', Value::Uint(number)) => write!(text, "{number}"),
        ('f' | 'e', Value::String(special)) if matches!(&**special, "NaN" | "Infinity" | "-Infinity") => {
            text.push_str(&special.replace("Infinity", "\u{221e}"));
            Ok(())
        }
        ('f', Value::Double(number)) => {
            fixed(text, *number, precision);
            Ok(())
        }
        ('e', Value::Double(number)) => {
            scientific(text, *number, precision);
            Ok(())
        }
        ('b', Value::Bool(value)) => write!(text, "{}", u8::from(*value)),
        ('b' | 'x' | 'X' | 'o', Value::Int(number)) => {
            if *number < 0 {
                text.push('-');
            }
            radix(text, letter, number.unsigned_abs())
        }
        ('b' | 'x' | 'X' | 'o', Value::Uint(number)) => radix(text, letter, *number),
        ('x' | 'X', Value::String(bytes)) => hexadecimal(text, letter, bytes.as_bytes()),
        ('x' | 'X', Value::Bytes(bytes)) => hexadecimal(text, letter, bytes),
        _ => return Err(EvaluationError::Failed(complaint(letter, &value.type_name()))),
    };
    written.map_err(|_| EvaluationError::no_such_overload())
}

fn radix(text: &mut String, letter: char, number: u64) -> std::fmt::Result {
    match letter {
        'b' => write!(text, "{number:b}"),
        'x' => write!(text, "{number:x}"),
        'X' => write!(text, "{number:X}"),
        _ => write!(text, "{number:o}"),
    }
}

fn hexadecimal(text: &mut String, letter: char, bytes: &[u8]) -> std::fmt::Result {
    let is_upper = letter == 'X';
    bytes.iter().try_for_each(|byte| {
        if is_upper {
            write!(text, "{byte:02X}")
        } else {
            write!(text, "{byte:02x}")
        }
    })
}

/// Appends a number with a fixed number of digits, and commas between thousands.
fn fixed(text: &mut String, number: f64, precision: usize) {
    if !number.is_finite() {
        text.push_str(if number.is_nan() {
            "NaN"
        } else if number > 0.0 {
            "\u{221e}"
        } else {
            "-\u{221e}"
        });
        return;
    }
    let digits = format!("{number:.precision$}");
    let (sign, digits) = digits
        .strip_prefix('-')
        .map_or(("", digits.as_str()), |digits| ("-", digits));
    let whole = digits.find('.').unwrap_or(digits.len());
    text.push_str(sign);
    for (index, digit) in digits[..whole].char_indices() {
        if index > 0 && (whole - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text.push_str(&digits[whole..]);
}

/// Appends a number between 1 and 10 with a power of ten.
fn scientific(text: &mut String, number: f64, precision: usize) {
    if !number.is_finite() {
        return fixed(text, number, precision);
    }
    let digits = format!("{number:.precision$e}");
    let (mantissa, exponent) = digits.split_once('e').unwrap_or((&digits, "0"));
    text.push_str(mantissa);
    text.push_str("\u{d7}10");
    let (sign, exponent) = exponent
        .strip_prefix('-')
        .map_or(("", exponent), |exponent| ("\u{207b}", exponent));
    text.push_str(sign);
    for digit in format!("{exponent:0>2}").chars() {
        let superscripts = [
            '\u{2070}', '\u{b9}', '\u{b2}', '\u{b3}', '\u{2074}', '\u{2075}', '\u{2076}', '\u{2077}', '\u{2078}',
            '\u{2079}',
        ];
        text.push(superscripts[digit.to_digit(10).unwrap_or(0) as usize]);
    }
}

/// Appends a value as `%s` writes it.
fn plain(text: &mut String, value: &Value<'_>, work: &Work) -> Result<(), EvaluationError> {
    match value {
        Value::Null => text.push_str("null"),
        Value::List(items) => list(text, items, work)?,
        Value::Map(entries) if !matches!(entries, Map::Struct { .. }) => map(text, entries, work)?,
        Value::Optional(_) | Value::Library(_) | Value::Map(_) => {
            return Err(EvaluationError::Failed(complaint('s', &value.type_name())));
        }
        _ => match to_string(std::slice::from_ref(value), work)? {
            Value::String(plain) => text.push_str(&plain),
            _ => return Err(EvaluationError::no_such_overload()),
        },
    }
    Ok(())
}

/// Appends a value inside a list or map. It has the form of a literal.
fn literal(text: &mut String, value: &Value<'_>, work: &Work) -> Result<(), EvaluationError> {
    let mut inner = String::new();
    match value {
        Value::Double(number) if number.is_finite() => {
            let _ = write!(text, "{number:.PRECISION$}");
            return Ok(());
        }
        Value::Optional(_) | Value::Library(_) => {
            return Err(EvaluationError::failed(format!(
                "no formatting function for {}",
                &*value.type_name()
            )));
        }
        _ => plain(&mut inner, value, work)?,
    }
    work.create(inner.len() as u64)?;
    match value {
        Value::String(_) | Value::Double(_) => text.push_str(&quote(&inner)),
        Value::Bytes(_) => text.extend(["b", &quote(&inner)]),
        Value::Timestamp(_) => text.extend(["timestamp(", &quote(&inner), ")"]),
        Value::Duration(_) => text.extend(["duration(", &quote(&inner), ")"]),
        _ => text.push_str(&inner),
    }
    Ok(())
}

fn list(text: &mut String, items: &List<'_>, work: &Work) -> Result<(), EvaluationError> {
    text.push('[');
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            text.push_str(", ");
        }
        literal(text, &item?, work)?;
        work.spend(1)?;
    }
    text.push(']');
    Ok(())
}

fn map(text: &mut String, entries: &Map<'_>, work: &Work) -> Result<(), EvaluationError> {
    let mut pairs = Vec::new();
    for key in entries.keys() {
        let value = entries
            .get(&key)
            .unwrap_or_else(|| Err(EvaluationError::no_such_overload()))?;
        let (mut key_text, mut value_text) = (String::new(), String::new());
        literal(&mut key_text, &key, work)?;
        literal(&mut value_text, &value, work)?;
        work.spend(1)?;
        pairs.push((key_text, value_text));
    }
    pairs.sort();
    let pairs: Vec<String> = pairs.into_iter().map(|(key, value)| format!("{key}:{value}")).collect();
    text.extend(["{", &pairs.join(", "), "}"]);
    Ok(())
}
