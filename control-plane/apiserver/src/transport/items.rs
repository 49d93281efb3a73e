//! Counts the items of a gRPC message while it arrives, before it is decoded (invariant I9). Pure.
//!
//! An empty item of a list has two bytes on the wire, so the size of a message says little about the memory that it needs.
//! Objects inside a message are bytes here; [`trireme_proto::wire`] counts what they contain.

use bytes::Buf;
use trireme_base::limits::MESSAGE_ITEMS_MAX;

/// The fields of a message that lead to further lists, by number.
#[derive(Debug, Clone, Copy)]
pub(super) struct Nesting(&'static [(u64, Nesting)]);

const FLAT: Nesting = Nesting(&[]);
/// `UsageReport.pods` has lists of containers.
const USAGE_REPORT: Nesting = Nesting(&[(2, FLAT)]);
const SESSION_REQUEST: Nesting = Nesting(&[(20, USAGE_REPORT), (21, FLAT)]);
/// `StreamTarget.exec` has the words of a command.
const STREAM_TARGET: Nesting = Nesting(&[(3, FLAT)]);
const STREAM_REQUEST: Nesting = Nesting(&[(4, STREAM_TARGET)]);
const STREAM_FRAME: Nesting = Nesting(&[(1, STREAM_TARGET), (2, STREAM_REQUEST)]);

impl Nesting {
    /// Returns the nesting of the messages of a call; `None` for calls that only servers make, and those of other APIs.
    pub(super) fn of_call(path: &str) -> Option<Self> {
        match path.strip_prefix("/trireme.v1.")? {
            "NodeAgent/Session" => Some(SESSION_REQUEST),
            "NodeAgent/ServeStream" | "Resources/OpenStream" => Some(STREAM_FRAME),
            method => (!method.starts_with("ServerInternal/")).then_some(FLAT),
        }
    }
}

/// The next thing on the wire.
#[derive(Debug, Clone, Copy)]
enum Next {
    Key,
    /// The value of an integer field.
    Integer,
    /// The length of the field with this number.
    Length(u64),
    /// This many bytes without items.
    Opaque(usize),
    /// Anything: the message has a group, or is invalid. Each further byte counts as an item.
    Unknown,
}

/// Counter for one message.
#[derive(Debug)]
pub(super) struct ItemCounter {
    /// The messages around the position, with the position of their ends. The outermost is the first.
    open: Vec<(usize, Nesting)>,
    position: usize,
    next: Next,
    /// Value of a started varint, and the number of its bits so far.
    varint: (u64, u32),
    items: usize,
}

impl ItemCounter {
    /// Returns `None` for a message whose `length` in bytes leaves no room for too many items.
    pub(super) fn new(nesting: Nesting, length: usize) -> Option<Self> {
        (length > 2 * MESSAGE_ITEMS_MAX).then(|| Self {
            open: vec![(length, nesting)],
            position: 0,
            next: Next::Key,
            varint: (0, 0),
            items: 0,
        })
    }

    /// Reads the next bytes of the message. Returns false if it has more than [`MESSAGE_ITEMS_MAX`] items.
    pub(super) fn accepts(&mut self, mut data: &[u8]) -> bool {
        while !data.is_empty() && self.items <= MESSAGE_ITEMS_MAX {
            match self.next {
                Next::Unknown => {
                    self.items += data.len();
                    break;
                }
                Next::Opaque(missing) => {
                    let here = data.len().min(missing);
                    data.advance(here);
                    self.position += here;
                    self.next = if here == missing {
                        Next::Key
                    } else {
                        Next::Opaque(missing - here)
                    };
                }
                Next::Key | Next::Integer | Next::Length(_) => self.read_varint_byte(data.get_u8()),
            }
        }
        self.items <= MESSAGE_ITEMS_MAX
    }

    fn read_varint_byte(&mut self, byte: u8) {
        let (low, bits) = std::mem::take(&mut self.varint);
        if bits >= u64::BITS {
            self.next = Next::Unknown;
            return;
        }
        if bits == 0 && matches!(self.next, Next::Key) {
            // Like the decoder, this reads a field to its end even if that is beyond the end of its message.
            while self.open.last().is_some_and(|(end, _)| *end <= self.position) {
                self.open.pop();
            }
        }
        self.position += 1;
        let value = low | (u64::from(byte & 0x7f) << bits);
        if byte >= 0x80 {
            self.varint = (value, bits + 7);
            return;
        }
        self.next = match self.next {
            // The last three bits of a key are the wire type.
            Next::Key => match value & 7 {
                0 => Next::Integer,
                1 => Next::Opaque(8),
                2 => Next::Length(value >> 3),
                5 => Next::Opaque(4),
                _ => Next::Unknown,
            },
            Next::Length(number) => self.begin_item(number, usize::try_from(value).unwrap_or(usize::MAX)),
            Next::Integer | Next::Opaque(_) | Next::Unknown => Next::Key,
        };
    }

    fn begin_item(&mut self, number: u64, length: usize) -> Next {
        self.items += 1;
        let Nesting(fields) = self.open.last().map_or(FLAT, |(_, nesting)| *nesting);
        let Some((_, inner)) = fields.iter().find(|(field, _)| *field == number) else {
            return Next::Opaque(length);
        };
        self.open.push((self.position.saturating_add(length), *inner));
        Next::Key
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use trireme_base::limits::USAGE_REPORT_PODS_MAX;
    use trireme_proto::v1::{
        ContainerUsage, ExecAction, PodStatusReport, PodUsage, ReportStatusRequest, ResourceUsage, SessionRequest,
        StreamFrame, StreamRequest, StreamTarget, UsageReport, session_request, stream_frame::Frame,
        stream_target::Action,
    };

    use super::*;

    /// Checks that the result does not depend on the pieces in which the message arrives.
    fn is_accepted(method: &str, message: &[u8]) -> bool {
        let nesting = Nesting::of_call(&format!("/trireme.v1.{method}")).expect("a counted call");
        let in_pieces = |size: usize| {
            ItemCounter::new(nesting, message.len())
                .is_none_or(|mut counter| message.chunks(size).all(|piece| counter.accepts(piece)))
        };
        assert_eq!(in_pieces(1), in_pieces(message.len()));
        in_pieces(1_000)
    }

    fn usage(pods: Vec<PodUsage>) -> Vec<u8> {
        let message = Some(session_request::Message::Usage(UsageReport { node: None, pods }));
        SessionRequest { message }.encode_to_vec()
    }

    fn statuses(pods: Vec<PodStatusReport>) -> Vec<u8> {
        let request = ReportStatusRequest {
            pods,
            ..ReportStatusRequest::default()
        };
        request.encode_to_vec()
    }

    #[test]
    fn the_reports_of_a_full_node_are_accepted() {
        let container = ContainerUsage {
            name: "web".to_owned(),
            usage: Some(ResourceUsage {
                memory_bytes: u64::MAX,
                ..ResourceUsage::default()
            }),
        };
        let pod = PodUsage {
            uid: "1".to_owned(),
            namespace: "shop".to_owned(),
            name: "web".to_owned(),
            containers: vec![container; 20],
        };
        assert!(is_accepted(
            "NodeAgent/Session",
            &usage(vec![pod; USAGE_REPORT_PODS_MAX])
        ));
        // These bytes look like items, but are not decoded with the request.
        let report = PodStatusReport {
            status: b"\x0a\x00".repeat(1_000).into(),
            ..PodStatusReport::default()
        };
        assert!(is_accepted("NodeAgent/ReportStatus", &statuses(vec![report; 500])));
    }

    #[test]
    fn too_many_items_are_refused_in_each_list() {
        let count = MESSAGE_ITEMS_MAX + 1;
        let pod = PodUsage {
            containers: vec![ContainerUsage::default(); count],
            ..PodUsage::default()
        };
        for pods in [vec![PodUsage::default(); count], vec![PodUsage::default(), pod]] {
            assert!(!is_accepted("NodeAgent/Session", &usage(pods)));
        }
        let reports = statuses(vec![PodStatusReport::default(); count]);
        assert!(!is_accepted("NodeAgent/ReportStatus", &reports));
        // The decoder skips a group, and goes on.
        let after_group = [b"\x13\x14".as_slice(), reports.as_slice()].concat();
        assert!(!is_accepted("NodeAgent/ReportStatus", &after_group));

        let target = StreamTarget {
            action: Some(Action::Exec(ExecAction {
                command: vec![String::new(); count],
                ..ExecAction::default()
            })),
            ..StreamTarget::default()
        };
        let request = StreamRequest {
            target: Some(target.clone()),
            ..StreamRequest::default()
        };
        for frame in [Frame::Target(target), Frame::Request(request)] {
            let message = StreamFrame { frame: Some(frame) }.encode_to_vec();
            assert!(!is_accepted("Resources/OpenStream", &message));
            assert!(!is_accepted("NodeAgent/ServeStream", &message));
        }
    }
}
