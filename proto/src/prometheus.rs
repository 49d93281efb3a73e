//! Parts of Prometheus' text format that servers and agents share.

/// Content type of the text format.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Unit of processor time in `/proc`, per second.
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns labels as they stand between the braces of a sample, such as `verb="GET",code="200"`.
pub fn labels(list: &[(&str, &str)]) -> String {
    let mut text = String::new();
    push_labels(&mut text, list);
    text
}

/// Appends labels, separated by commas. Values can contain any character.
pub fn push_labels(text: &mut String, list: &[(&str, &str)]) {
    for (position, (name, value)) in list.iter().enumerate() {
        if position > 0 {
            text.push(',');
        }
        text.push_str(name);
        text.push_str("=\"");
        for character in value.chars() {
            match character {
                '\\' => text.push_str("\\\\"),
                '"' => text.push_str("\\\""),
                '\n' => text.push_str("\\n"),
                other => text.push(other),
            }
        }
        text.push('"');
    }
}

/// Returns the value of `process_resident_memory_bytes` from the content of `/proc/PID/status`.
pub fn resident_bytes(status: &str) -> f64 {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
    kilobytes.unwrap_or(0.0) * 1024.0
}

/// Returns the value of `process_cpu_seconds_total` from the content of `/proc/PID/stat`.
pub fn cpu_seconds(stat: &str) -> f64 {
    // The program's name in parentheses may contain anything. User and system time are the 12th and 13th field after
    // it.
    let Some((_, fields)) = stat.rsplit_once(')') else {
        return 0.0;
    };
    let ticks = fields.split_whitespace().skip(11).take(2);
    ticks.filter_map(|field| field.parse::<f64>().ok()).sum::<f64>() / TICKS_PER_SECOND
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_cannot_end_its_label_or_its_line() {
        assert_eq!(labels(&[("a", "1"), ("b", "\"} 1\n\\")]), r#"a="1",b="\"} 1\n\\""#);
        assert_eq!(labels(&[]), "");
    }

    #[test]
    fn reads_what_the_kernel_writes() {
        assert!((resident_bytes("Name:\tx\nVmRSS:\t  2048 kB\n") - 2_097_152.0).abs() < f64::EPSILON);
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 900 0 0 0 250 50 0 0 20 0 9 0 100 1 2 3";
        assert!((cpu_seconds(stat) - 3.0).abs() < f64::EPSILON);
        assert!(cpu_seconds("").abs() < f64::EPSILON);
    }
}
