//! Estimates the memory that the HPACK table of an HTTP/2 connection keeps (invariant I9).
//!
//! The table has 4 KiB, but the HTTP/2 library does not copy pseudo-headers into it. Each keeps the whole buffer that it arrived in,
//! or that it was decoded into. The library does not enforce a smaller table.

use std::{collections::VecDeque, mem::take};

use trireme_base::limits;

use super::authority::{integer, string};

/// Size of the table in bytes. This is the default of HTTP/2.
const TABLE_BYTES: usize = 4 << 10;
/// Size that HPACK adds to the text of each entry, in bytes.
const ENTRY_BYTES: usize = 32;
/// Upper bound of the size of one character in Huffman's code, in bytes.
const CODE_BYTES_MAX: usize = 4;
/// Largest buffer that the library takes for small frames or strings, in bytes.
const SMALL_BUFFER_BYTES: usize = 8 << 10;

/// Estimated size of a buffer of the library that no entry has counted yet, in bytes.
#[derive(Debug, Default)]
struct Buffer(usize);

impl Buffer {
    /// Adds a frame or a string. Only a large one makes a large buffer.
    fn fill(&mut self, bytes: usize) {
        let bytes = bytes * limits::HEAD_BYTES_A_BYTE;
        self.0 = (self.0 + bytes).min(self.0.max(bytes).max(SMALL_BUFFER_BYTES));
    }
}

#[derive(Debug)]
struct Entry {
    /// Lower bound of the entry's size in HPACK. So the library evicts each entry no later than this model does.
    size: usize,
    kept_bytes: usize,
}

/// Model of the library's table. Pure.
#[derive(Debug, Default)]
pub(super) struct HeaderTable {
    entries: VecDeque<Entry>,
    size: usize,
    kept_bytes: usize,
    /// Plain strings keep this buffer.
    input: Buffer,
    /// Huffman-coded strings keep this buffer.
    decoded: Buffer,
}

impl HeaderTable {
    /// Returns the estimated size of the buffers that the entries keep.
    pub(super) fn kept_bytes(&self) -> usize {
        self.kept_bytes
    }

    /// Notes a frame that has no headers.
    pub(super) fn skip_frame(&mut self, bytes: usize) {
        self.input.fill(bytes);
    }

    /// Notes a complete header block. Returns `None` if it is malformed, because the library's table is then unknown.
    pub(super) fn follow(&mut self, block: &[u8]) -> Option<()> {
        let (mut at, mut counted) = (0, 0);
        while let Some(&first) = block.get(at) {
            // Indexed field, literal with indexing, table size update, other literals.
            let (bits, is_literal, is_inserted) = match first {
                0x80.. => (7, false, false),
                0x40.. => (6, true, true),
                0x20.. => (5, false, false),
                _ => (4, true, false),
            };
            let name = integer(block, &mut at, bits)?;
            if !is_literal {
                continue;
            }
            // The library can continue after an empty name, without an entry for it.
            if name == 0 && self.string(block, &mut at)?.1 == 0 {
                return None;
            }
            let (is_huffman, bytes) = self.string(block, &mut at)?;
            if !is_inserted {
                continue;
            }
            // These names of the static table are not pseudo-headers. Any other name can be one.
            let kept_bytes = if (15..=61).contains(&name) {
                0
            } else if is_huffman {
                take(&mut self.decoded).0
            } else {
                self.input.fill(at - counted);
                counted = at;
                take(&mut self.input).0
            };
            let size = ENTRY_BYTES + if is_huffman { bytes / CODE_BYTES_MAX } else { bytes };
            self.insert(Entry { size, kept_bytes });
        }
        self.input.fill(at - counted);
        Some(())
    }

    /// Skips a string. Returns true if it is Huffman-coded, and its encoded size.
    fn string(&mut self, block: &[u8], at: &mut usize) -> Option<(bool, usize)> {
        let (is_huffman, start, end) = string(block, at)?;
        if is_huffman {
            self.decoded.fill(end - start);
        }
        Some((is_huffman, end - start))
    }

    fn insert(&mut self, entry: Entry) {
        self.size += entry.size;
        self.kept_bytes += entry.kept_bytes;
        self.entries.push_back(entry);
        while self.size > TABLE_BYTES
            && let Some(oldest) = self.entries.pop_front()
        {
            self.size -= oldest.size;
            self.kept_bytes -= oldest.kept_bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the kept bytes after 200 requests. Each follows a large frame.
    fn kept_after(table: &mut HeaderTable, block: &[u8]) -> usize {
        for _ in 0..200 {
            table.skip_frame(16_000);
            table.follow(block).expect("a valid block");
        }
        table.kept_bytes()
    }

    #[test]
    fn a_plain_path_keeps_its_input_until_it_is_evicted() {
        let mut table = HeaderTable::default();
        assert_eq!(kept_after(&mut table, b"\x04\x01/"), 0);
        assert_eq!(kept_after(&mut table, b"\x44\x01/"), 124 * 32_000);
        assert_eq!(kept_after(&mut table, b"\x20\xbe"), 124 * 32_000);
        // This is `user-agent: x`.
        assert_eq!(kept_after(&mut table, b"\x7a\x01x"), 0);
    }

    #[test]
    fn a_coded_path_keeps_the_buffer_of_a_large_string() {
        let block = [
            b"\x00\x01a\xff\x80\x40".to_vec(),
            vec![0; 8_319],
            b"\x44\x81\x63".to_vec(),
        ]
        .concat();
        assert_eq!(kept_after(&mut HeaderTable::default(), &block), 128 * 2 * 8_319);
    }

    #[test]
    fn coded_paths_between_large_bodies_are_free() {
        let block = [vec![0x44_u8, 0x80 + 60], vec![0; 60]].concat();
        assert!(kept_after(&mut HeaderTable::default(), &block) < limits::HEADER_TABLE_STEP_BYTES);
    }

    #[test]
    fn malformed_blocks_are_refused() {
        assert_eq!(HeaderTable::default().follow(b"\x40\x00\x00"), None);
        assert_eq!(HeaderTable::default().follow(b"\x44\x05/"), None);
    }
}
