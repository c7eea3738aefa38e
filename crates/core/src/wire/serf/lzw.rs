//! LZW as in the compression wrapper: least significant bit first, 8-bit literals, codes of 9 to 12 bits, no early
//! change (gossip.md 7).
//!
//! The compressor is our own, because it must reset its table at the same places as Serf's, so that the output is equal
//! bit for bit. Decompression uses `weezl`. Both keep their tables between messages.

use weezl::{BitOrder, LzwStatus, decode::Decoder};

const CLEAR: u16 = 256;
const END: u16 = 257;
const WIDTH_MIN: u32 = 9;
/// Code at which the table is reset.
const LAST: u16 = 4095;
/// Places of the table for a long text. At most 3,837 are used.
const PLACES: usize = 8192;
/// Bytes by which the output grows while its final length is unknown.
const STEP: usize = 4096;

/// Compressor and decompressor, with the tables that they reuse.
pub(super) struct Lzw {
    /// Hash table. Each entry has a known sequence in the upper 20 bits (the code of all but its last byte, and the
    /// last byte) and its code in the lower 12 bits; 0 is a free place. The number of places is a power of two.
    table: Vec<u32>,
    /// Created for the first packet that needs it, because it takes 30 KB.
    decoder: Option<Decoder>,
}

impl Lzw {
    pub(super) fn new() -> Lzw {
        Lzw { table: Vec::new(), decoder: None }
    }

    /// Appends the compressed form of `plain`.
    pub(super) fn compress(&mut self, plain: &[u8], out: &mut Vec<u8>) {
        let mut bits = Bits { out, held: 0, count: 0, width: WIDTH_MIN, last: END };
        // Each byte adds at most one sequence. So a small table is enough for a packet, and it is quickly cleared.
        self.table.clear();
        self.table.resize((2 * plain.len()).next_power_of_two().clamp(2, PLACES), 0);
        bits.put(CLEAR);
        if let Some((&first, rest)) = plain.split_first() {
            let mut current = u16::from(first);
            for &byte in rest {
                let key = u32::from(current) << 8 | u32::from(byte);
                match self.find(key) {
                    Ok(code) => current = code,
                    Err(place) => {
                        bits.put(current);
                        current = u16::from(byte);
                        if bits.grow() {
                            self.table[place] = key << 12 | u32::from(bits.last);
                        } else {
                            self.table.fill(0);
                        }
                    }
                }
            }
            bits.put(current);
            bits.grow();
        }
        bits.put(END);
        bits.flush();
    }

    /// Decompresses `packed` and appends the result, unless it is longer than `limit` bytes.
    pub(super) fn decompress(
        &mut self,
        packed: &[u8],
        limit: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), LzwError> {
        let start = out.len();
        let result = self.decompress_into(packed, start.saturating_add(limit), out);
        if result.is_err() {
            out.truncate(start);
        }
        result
    }

    fn decompress_into(&mut self, mut packed: &[u8], end: usize, out: &mut Vec<u8>) -> Result<(), LzwError> {
        let decoder = self.decoder.get_or_insert_with(|| Decoder::new(BitOrder::Lsb, 8));
        decoder.reset();
        let mut at = out.len();
        loop {
            // One byte of space beyond the limit shows whether there is more.
            out.resize((at + STEP).min(end.saturating_add(1)), 0);
            let step = decoder.decode_bytes(packed, &mut out[at..]);
            packed = &packed[step.consumed_in..];
            at += step.consumed_out;
            if at > end {
                return Err(LzwError::TooLong);
            }
            match step.status {
                Ok(LzwStatus::Done) => {
                    out.truncate(at);
                    return Ok(());
                }
                Ok(LzwStatus::Ok) if step.consumed_in > 0 || step.consumed_out > 0 => {}
                Ok(LzwStatus::Ok | LzwStatus::NoProgress) | Err(_) => return Err(LzwError::Broken),
            }
        }
    }

    /// Code of a sequence; `Err` is the place where the sequence belongs.
    fn find(&self, key: u32) -> Result<u16, usize> {
        let last = self.table.len() - 1;
        let mut place = (key.wrapping_mul(0x9e37_79b1) >> 19) as usize & last;
        loop {
            match self.table[place] {
                0 => return Err(place),
                entry if entry >> 12 == key => return Ok((entry & 0xfff) as u16),
                _ => place = (place + 1) & last,
            }
        }
    }
}

/// Reason why data cannot be decompressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LzwError {
    /// The data has an impossible code or no end code.
    Broken,
    /// The result is longer than the limit.
    TooLong,
}

/// Packs codes of growing width into bytes.
struct Bits<'o> {
    out: &'o mut Vec<u8>,
    /// Bits that are not written yet, the first one lowest: fewer than 32 between two codes.
    held: u64,
    count: u32,
    width: u32,
    /// Newest code of the table.
    last: u16,
}

impl Bits<'_> {
    fn put(&mut self, code: u16) {
        self.held |= u64::from(code) << self.count;
        self.count += self.width;
        if self.count >= 32 {
            self.out.extend_from_slice(&(self.held as u32).to_le_bytes());
            self.held >>= 32;
            self.count -= 32;
        }
    }

    /// Adds a code. At the last code it starts again instead, and returns `false`: then the table must be cleared.
    fn grow(&mut self) -> bool {
        self.last += 1;
        if u32::from(self.last) == 1 << self.width {
            self.width += 1;
        }
        if self.last < LAST {
            return true;
        }
        self.put(CLEAR);
        self.width = WIDTH_MIN;
        self.last = END;
        false
    }

    fn flush(&mut self) {
        let bytes = self.count.div_ceil(8) as usize;
        self.out.extend_from_slice(&self.held.to_le_bytes()[..bytes]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn packed(plain: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        Lzw::new().compress(plain, &mut out);
        out
    }

    fn unpacked(packed: &[u8], limit: usize) -> Result<Vec<u8>, LzwError> {
        let mut out = b"before".to_vec();
        let result = Lzw::new().decompress(packed, limit, &mut out);
        assert_eq!(&out[..6], b"before");
        assert!(result.is_ok() || out.len() == 6, "nothing is left of a failure");
        result.map(|()| out.split_off(6))
    }

    fn unhex(text: &str) -> Vec<u8> {
        let digits: Vec<u32> = text.chars().filter_map(|c| c.to_digit(16)).collect();
        digits.chunks(2).map(|pair| (pair[0] << 4 | pair[1]) as u8).collect()
    }

    #[test]
    fn compressed_bytes_match_serf() {
        let ramp: Vec<u8> = (0..9000u32).map(|i| ((i * i + i / 7) % 251) as u8).collect();
        let vectors: [(&[u8], &str); 5] = [
            (b"", include_str!("../../../tests/golden/lzw-empty.hex")),
            (b"\0", include_str!("../../../tests/golden/lzw-one-zero.hex")),
            (b"ab", include_str!("../../../tests/golden/lzw-ab.hex")),
            (&[b'a'; 50], include_str!("../../../tests/golden/lzw-50a.hex")),
            (&ramp, include_str!("../../../tests/golden/lzw-9000.hex")),
        ];
        for (plain, hex) in vectors {
            assert_eq!(packed(plain), unhex(hex));
            assert_eq!(unpacked(&unhex(hex), plain.len()).unwrap(), plain);
        }
    }

    #[test]
    fn the_end_code_is_required_and_the_rest_ignored() {
        let mut bytes = packed(b"ab");
        assert_eq!(unpacked(&bytes[..3], 100), Err(LzwError::Broken));
        assert_eq!(unpacked(&[], 100), Err(LzwError::Broken));
        bytes.extend([0xff; 9]);
        assert_eq!(unpacked(&bytes, 100).unwrap(), b"ab");
    }

    #[test]
    fn the_limit_is_exact() {
        let bytes = packed(&vec![0; 100_000]);
        assert_eq!(unpacked(&bytes, 100_000).unwrap(), vec![0; 100_000]);
        assert_eq!(unpacked(&bytes, 99_999), Err(LzwError::TooLong));
        assert_eq!(unpacked(&bytes, 0), Err(LzwError::TooLong));
        assert_eq!(unpacked(&packed(b""), 0).unwrap(), b"");
    }

    #[test]
    fn a_leading_clear_is_optional() {
        // 'a' and END at 9 bits each.
        let bits = u32::from(b'a') | u32::from(END) << 9;
        assert_eq!(unpacked(&bits.to_le_bytes()[..3], 100).unwrap(), b"a");
    }

    proptest! {
        #[test]
        fn compression_round_trips(
            plain in prop::collection::vec(0..8u8, 0..6000),
            second in prop::collection::vec(any::<u8>(), 0..6000),
        ) {
            let mut lzw = Lzw::new();
            for plain in [plain, second] {
                let (mut packed, mut out) = (Vec::new(), Vec::new());
                lzw.compress(&plain, &mut packed);
                prop_assert_eq!(lzw.decompress(&packed, plain.len(), &mut out), Ok(()));
                prop_assert_eq!(out, plain);
            }
        }

        #[test]
        fn arbitrary_bytes_unpack_within_the_limit(bytes in prop::collection::vec(any::<u8>(), 0..3000), limit in 0..9000usize) {
            if let Ok(plain) = unpacked(&bytes, limit) {
                prop_assert!(plain.len() <= limit);
            }
        }
    }
}
