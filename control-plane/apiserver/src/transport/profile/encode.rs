//! Encodes sampled stacks in pprof's format, or as folded lines. Pure.

use std::{collections::BTreeMap, time::Duration};

use prost::Message;
use trireme_base::limits::PROFILE_SAMPLES_PER_SECOND;

/// A place in a function.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Frame {
    pub(super) function: String,
    pub(super) file: String,
    pub(super) line: u32,
}

/// A stack, with the number of samples that found it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stack {
    pub(super) thread: String,
    /// The innermost frame is first.
    pub(super) frames: Vec<Frame>,
    pub(super) samples: i64,
}

/// Returns one line for each stack: `thread;outer;inner samples`.
pub(super) fn folded(stacks: &[Stack]) -> String {
    let mut samples: BTreeMap<String, i64> = BTreeMap::new();
    for stack in stacks {
        let mut line = stack.thread.clone();
        for frame in stack.frames.iter().rev() {
            line.push(';');
            // Types of arrays contain the separator.
            line.push_str(&frame.function.replace(';', ","));
        }
        *samples.entry(line).or_default() += stack.samples;
    }
    samples
        .iter()
        .map(|(line, count)| format!("{line} {count}\n"))
        .collect()
}

/// Returns a `perftools.profiles.Profile`, not compressed.
pub(super) fn pprof(stacks: &[Stack], duration: Duration) -> Vec<u8> {
    let period = 1_000_000_000 / i64::from(PROFILE_SAMPLES_PER_SECOND);
    let mut builder = Builder::default();
    // The format demands that the first string is empty.
    builder.string("");
    let cpu = builder.value_type("cpu", "nanoseconds");
    builder.profile.sample_type = vec![builder.value_type("samples", "count"), cpu.clone()];
    builder.profile.period_type = Some(cpu);
    builder.profile.period = period;
    builder.profile.duration_nanos = i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX);
    for stack in stacks {
        let sample = Sample {
            location_id: stack.frames.iter().map(|frame| builder.location(frame)).collect(),
            value: vec![stack.samples, stack.samples * period],
            label: vec![StringPair {
                first: builder.string("thread"),
                second: builder.string(&stack.thread),
            }],
        };
        builder.profile.sample.push(sample);
    }
    builder.profile.encode_to_vec()
}

/// Fills the tables of a profile, so that each string and each frame is in it once.
#[derive(Default)]
struct Builder {
    profile: Profile,
    strings: BTreeMap<String, u64>,
    locations: BTreeMap<Frame, u64>,
}

impl Builder {
    fn string(&mut self, text: &str) -> u64 {
        if let Some(index) = self.strings.get(text) {
            return *index;
        }
        let index = self.strings.len() as u64;
        self.strings.insert(text.to_owned(), index);
        self.profile.string_table.push(text.to_owned());
        index
    }

    fn value_type(&mut self, name: &str, unit: &str) -> StringPair {
        StringPair {
            first: self.string(name),
            second: self.string(unit),
        }
    }

    fn location(&mut self, frame: &Frame) -> u64 {
        if let Some(id) = self.locations.get(frame) {
            return *id;
        }
        let id = self.locations.len() as u64 + 1;
        self.locations.insert(frame.clone(), id);
        let (name, filename) = (self.string(&frame.function), self.string(&frame.file));
        self.profile.function.push(Function { id, name, filename });
        let line = vec![Line {
            function_id: id,
            line: u64::from(frame.line),
        }];
        self.profile.location.push(Location { id, line });
        id
    }
}

#[derive(Clone, PartialEq, Message)]
struct Profile {
    #[prost(message, repeated, tag = "1")]
    sample_type: Vec<StringPair>,
    #[prost(message, repeated, tag = "2")]
    sample: Vec<Sample>,
    #[prost(message, repeated, tag = "4")]
    location: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    function: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    string_table: Vec<String>,
    #[prost(int64, tag = "10")]
    duration_nanos: i64,
    #[prost(message, optional, tag = "11")]
    period_type: Option<StringPair>,
    #[prost(int64, tag = "12")]
    period: i64,
}

/// Two indexes into the string table: a `ValueType` (type, unit) or a `Label` (key, value).
#[derive(Clone, PartialEq, Message)]
struct StringPair {
    #[prost(uint64, tag = "1")]
    first: u64,
    #[prost(uint64, tag = "2")]
    second: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    location_id: Vec<u64>,
    #[prost(int64, repeated, tag = "2")]
    value: Vec<i64>,
    #[prost(message, repeated, tag = "3")]
    label: Vec<StringPair>,
}

#[derive(Clone, PartialEq, Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(message, repeated, tag = "4")]
    line: Vec<Line>,
}

#[derive(Clone, PartialEq, Message)]
struct Line {
    #[prost(uint64, tag = "1")]
    function_id: u64,
    #[prost(uint64, tag = "2")]
    line: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    name: u64,
    #[prost(uint64, tag = "4")]
    filename: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stack(functions: &[&str], samples: i64) -> Stack {
        let frame = |function: &&str| Frame {
            function: (*function).to_owned(),
            file: "main.rs".to_owned(),
            line: 1,
        };
        Stack {
            thread: "raft".to_owned(),
            frames: functions.iter().map(frame).collect(),
            samples,
        }
    }

    #[test]
    fn equal_stacks_are_one_line() {
        let stacks = [
            stack(&["f<[u8; 4]>", "main"], 2),
            stack(&["main"], 1),
            stack(&["main"], 4),
        ];
        assert_eq!(folded(&stacks), "raft;main 5\nraft;main;f<[u8, 4]> 2\n");
    }

    #[test]
    fn samples_name_their_functions() {
        let bytes = pprof(
            &[stack(&["sync", "main"], 2), stack(&["main"], 1)],
            Duration::from_secs(1),
        );
        let profile = Profile::decode(bytes.as_slice()).expect("a profile");
        assert_eq!((profile.string_table[0].as_str(), profile.location.len()), ("", 2));
        let name = |id: &u64| profile.string_table[profile.function[*id as usize - 1].name as usize].as_str();
        let names: Vec<&str> = profile.sample[0].location_id.iter().map(name).collect();
        assert_eq!(names, ["sync", "main"]);
        assert_eq!(profile.sample[0].value, [2, 2 * profile.period]);
    }
}
