//! Compressed and encrypted files, for backups that servers keep and send to a bucket.
//!
//! `magic (8) | header length (4) | header, protobuf | frames`. A frame is `length (4) | 1 if last, else 0 (1) | nonce (12) |
//! deflated data, encrypted with AES-256-GCM | tag (16)`. Numbers are big-endian. The key of a file is derived from the cluster key
//! and the header, which has a random salt. Each frame authenticates its number and its flag, so a reader notices every change,
//! and a missing end.

use std::io::{self, Read, Seek, SeekFrom, Write};

use flate2::{Compression, read::DeflateDecoder, write::DeflateEncoder};
use prost::Message;
use ring::aead::LessSafeKey;
use trireme_base::limits::{SEALED_FRAME_BYTES, SEALED_HEADER_MAX_BYTES};

use super::{ClusterKey, ClusterKeys, RecoveryRecord, sealing};

const MAGIC: &[u8; 8] = b"TRISEAL1";

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(bytes = "vec", tag = "1")]
    salt: Vec<u8>,
    /// The recovery key opens the cluster key in it.
    #[prost(message, optional, tag = "2")]
    record: Option<RecoveryRecord>,
}

/// Writes a sealed file. It is complete only after [`finish`](Self::finish).
pub struct SealedWriter<W> {
    output: W,
    cipher: LessSafeKey,
    frames: u64,
    pending: Vec<u8>,
}

/// A sealed file whose header was read.
pub struct SealedFile<R> {
    input: R,
    header: Vec<u8>,
    /// Record that the recovery key opens; `None` in log segments.
    pub record: Option<RecoveryRecord>,
}

/// Reads the content of a sealed file. Damage is an error of the kind `InvalidData`.
pub struct SealedReader<R> {
    input: R,
    /// The first frame tells which of them is that of the file.
    ciphers: Vec<LessSafeKey>,
    frames: u64,
    current: io::Cursor<Vec<u8>>,
    is_last: bool,
}

/// Returns the number and the flag of a frame. They are its nonce, too.
fn place_of(number: u64, is_last: bool) -> sealing::NonceBytes {
    let mut place = sealing::NonceBytes::default();
    place[..8].copy_from_slice(&number.to_be_bytes());
    place[8] = u8::from(is_last);
    place
}

fn length_of(bytes: &[u8]) -> io::Result<[u8; 4]> {
    Ok(u32::try_from(bytes.len()).map_err(io::Error::other)?.to_be_bytes())
}

fn damaged(why: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

fn read_bytes(input: &mut impl Read, count: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; count];
    match input.read_exact(&mut bytes) {
        Ok(()) => Ok(bytes),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(damaged("it is incomplete")),
        Err(error) => Err(error),
    }
}

fn read_length(input: &mut impl Read, length_max: usize) -> io::Result<usize> {
    let digits = read_bytes(input, 4)?.into_iter();
    let length = digits.fold(0, |length, digit| (length << 8) | usize::from(digit));
    if length > length_max {
        return Err(damaged("a length in it is too large"));
    }
    Ok(length)
}

/// Reads the length of a frame, and the flag that marks the last one.
fn read_frame_head(input: &mut impl Read) -> io::Result<(usize, bool)> {
    // Deflate makes random data a little larger.
    let length = read_length(input, 2 * SEALED_FRAME_BYTES)?;
    if length == 0 {
        return Err(damaged("a frame in it is empty"));
    }
    match read_bytes(input, 1)?[0] {
        0 => Ok((length, false)),
        1 => Ok((length, true)),
        _ => Err(damaged("a flag in it is invalid")),
    }
}

impl<W: Write> SealedWriter<W> {
    /// Writes the header. `salt` must be random.
    pub fn new(mut output: W, key: &ClusterKey, record: Option<RecoveryRecord>, salt: [u8; 32]) -> io::Result<Self> {
        let salt = salt.to_vec();
        let header = Header { salt, record }.encode_to_vec();
        output.write_all(&[&MAGIC[..], &length_of(&header)?[..], &header[..]].concat())?;
        Ok(Self {
            output,
            cipher: key.file_cipher(&header),
            frames: 0,
            pending: Vec::new(),
        })
    }

    /// Writes the last frame.
    pub fn finish(mut self) -> io::Result<W> {
        self.write_frame(true)?;
        Ok(self.output)
    }

    fn write_frame(&mut self, is_last: bool) -> io::Result<()> {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&self.pending)?;
        self.pending.clear();
        let place = place_of(self.frames, is_last);
        self.frames += 1;
        let sealed = sealing::seal(&self.cipher, &place, place, &[], &encoder.finish()?);
        let frame = [&length_of(&sealed)?[..], &[u8::from(is_last)][..], &sealed[..]].concat();
        self.output.write_all(&frame)
    }
}

impl<W: Write> Write for SealedWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.pending.len() == SEALED_FRAME_BYTES {
            self.write_frame(false)?;
        }
        let count = bytes.len().min(SEALED_FRAME_BYTES - self.pending.len());
        self.pending.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

impl<R: Read> SealedFile<R> {
    /// Reads the header. Returns `None` for a file of another format.
    pub fn open(mut input: R) -> io::Result<Option<Self>> {
        let mut magic = Vec::new();
        input.by_ref().take(MAGIC.len() as u64).read_to_end(&mut magic)?;
        if magic != MAGIC {
            return Ok(None);
        }
        let length = read_length(&mut input, SEALED_HEADER_MAX_BYTES)?;
        let header = read_bytes(&mut input, length)?;
        let decoded = Header::decode(&header[..]).map_err(|_| damaged("its header is invalid"))?;
        Ok(Some(Self {
            input,
            header,
            record: decoded.record,
        }))
    }

    /// Returns a reader of the content.
    pub fn unseal(self, keys: &ClusterKeys) -> SealedReader<R> {
        SealedReader {
            input: self.input,
            ciphers: keys.all().iter().map(|key| key.file_cipher(&self.header)).collect(),
            frames: 0,
            current: io::Cursor::default(),
            is_last: false,
        }
    }
}

impl<R: Read + Seek> SealedFile<R> {
    /// Fails unless the file ends with its last frame. Needs no key, and skips the content of the frames.
    pub fn check_length(mut self) -> io::Result<()> {
        loop {
            let (length, is_last) = read_frame_head(&mut self.input)?;
            let length = i64::try_from(length).map_err(io::Error::other)?;
            let frame_end = self.input.seek(SeekFrom::Current(length))?;
            if is_last {
                if self.input.seek(SeekFrom::End(0))? != frame_end {
                    return Err(damaged("it does not end with its last frame"));
                }
                return Ok(());
            }
        }
    }
}

impl<R: Read> SealedReader<R> {
    fn read_frame(&mut self) -> io::Result<()> {
        let (length, is_last) = read_frame_head(&mut self.input)?;
        let sealed = read_bytes(&mut self.input, length)?;
        let place = place_of(self.frames, is_last);
        let open = |cipher| Some((sealing::open(&cipher, &place, &sealed)?, cipher));
        let opened = self.ciphers.drain(..).rev().find_map(open);
        let (deflated, cipher) = opened
            .ok_or_else(|| damaged("it was changed, belongs to another cluster, or needs a newer recovery key"))?;
        self.ciphers.push(cipher);
        if is_last && self.input.read(&mut [0])? != 0 {
            return Err(damaged("bytes follow its end"));
        }
        let mut plain = Vec::new();
        let mut decoder = DeflateDecoder::new(&deflated[..]).take(SEALED_FRAME_BYTES as u64);
        decoder.read_to_end(&mut plain)?;
        self.current = io::Cursor::new(plain);
        self.frames += 1;
        self.is_last = is_last;
        Ok(())
    }
}

impl<R: Read> Read for SealedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.current.read(buffer)?;
            if count > 0 || self.is_last || buffer.is_empty() {
                return Ok(count);
            }
            self.read_frame()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(digit: &str) -> ClusterKey {
        ClusterKey::parse(&digit.repeat(64)).unwrap()
    }

    fn seal(content: &[u8]) -> Vec<u8> {
        let mut writer = SealedWriter::new(Vec::new(), &key("1"), None, [7; 32]).unwrap();
        writer.write_all(content).unwrap();
        writer.finish().unwrap()
    }

    fn unseal(file: &[u8], key: &ClusterKey) -> Option<Vec<u8>> {
        let mut content = Vec::new();
        let mut reader = SealedFile::open(file).ok()??.unseal(&key.clone().into());
        reader.read_to_end(&mut content).ok()?;
        Some(content)
    }

    #[test]
    fn content_of_any_length_comes_back() {
        for length in [0, 1, SEALED_FRAME_BYTES, SEALED_FRAME_BYTES + 1] {
            let content: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            assert!(unseal(&seal(&content), &key("1")) == Some(content), "{length}");
        }
    }

    #[test]
    fn every_change_and_every_other_key_is_refused() {
        let file = seal(b"password");
        assert_eq!(unseal(&file, &key("2")), None);
        assert_eq!(unseal(&[&file[..], &[0][..]].concat(), &key("1")), None);
        for at in 0..file.len() {
            let mut changed = file.clone();
            changed[at] ^= 1;
            assert_eq!(unseal(&changed, &key("1")), None, "byte {at}");
            assert_eq!(unseal(&file[..at], &key("1")), None, "the first {at} bytes");
        }
    }

    #[test]
    fn a_file_that_ends_between_frames_is_refused() {
        let mut writer = SealedWriter::new(Vec::new(), &key("1"), None, [7; 32]).unwrap();
        writer.write_all(&vec![0; SEALED_FRAME_BYTES + 1]).unwrap();
        assert_eq!(writer.frames, 1);
        assert_eq!(unseal(&writer.output, &key("1")), None);
    }

    #[test]
    fn a_long_header_is_refused_before_it_is_read() {
        let length = u32::try_from(SEALED_HEADER_MAX_BYTES + 1).unwrap().to_be_bytes();
        let file = [&MAGIC[..], &length[..]].concat();
        let error = SealedFile::open(&file[..]).err().unwrap();
        assert!(error.to_string().contains("too large"), "{error}");
    }

    #[test]
    fn a_wrong_length_is_noticed_without_the_key() {
        let is_whole = |file: &[u8]| {
            let opened = SealedFile::open(io::Cursor::new(file)).ok().flatten();
            opened.is_some_and(|sealed| sealed.check_length().is_ok())
        };
        let file = seal(&vec![0; SEALED_FRAME_BYTES + 1]);
        assert!(is_whole(&file));
        assert!(!is_whole(&[&file[..], &[0][..]].concat()));
        for at in 0..file.len() {
            assert!(!is_whole(&file[..at]), "the first {at} bytes");
        }
    }
}
