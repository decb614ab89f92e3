//! Bit fields, packed into 64-bit words starting at the lowest bit.

pub(super) const WORD_BYTES: usize = 8;

/// Returns the bit width of a number, which is 0 for 0.
pub(super) fn bits_of(number: u64) -> u32 {
    u64::BITS - number.leading_zeros()
}

/// Returns the size of `fields` packed fields of width `bits`, rounded up to whole words.
pub(super) fn packed_bytes(fields: usize, bits: u32) -> usize {
    (fields * bits as usize).div_ceil(u64::BITS as usize) * WORD_BYTES
}

/// Appends fields of a fixed width.
pub(super) struct BitWriter<'a> {
    out: &'a mut Vec<u8>,
    bits: u32,
    word: u64,
    filled_bits: u32,
}

impl<'a> BitWriter<'a> {
    pub(super) fn new(out: &'a mut Vec<u8>, fields: usize, bits: u32) -> BitWriter<'a> {
        out.reserve(packed_bytes(fields, bits));
        BitWriter { out, bits, word: 0, filled_bits: 0 }
    }

    /// Appends one field, which must fit in the width.
    #[inline]
    pub(super) fn put(&mut self, field: u64) {
        self.word |= field << (self.filled_bits & 63);
        self.filled_bits += self.bits;
        if self.filled_bits >= u64::BITS {
            self.out.extend_from_slice(&self.word.to_le_bytes());
            self.filled_bits -= u64::BITS;
            // Carry over the high bits that did not fit, if any.
            self.word = if self.filled_bits == 0 { 0 } else { field >> (self.bits - self.filled_bits) };
        }
    }

    pub(super) fn finish(self) {
        if self.filled_bits > 0 {
            self.out.extend_from_slice(&self.word.to_le_bytes());
        }
    }
}

/// Reads fields of a fixed width by index, which avoids storing a running position in memory.
#[derive(Clone, Copy)]
pub(super) struct BitReader<'a> {
    bytes: &'a [u8],
    bits: u32,
    mask: u64,
}

impl<'a> BitReader<'a> {
    /// Creates a reader over whole words, with the length given by [`packed_bytes`].
    pub(super) fn new(bytes: &'a [u8], bits: u32) -> BitReader<'a> {
        let mask = if bits == 0 { 0 } else { u64::MAX >> (u64::BITS - bits) };
        BitReader { bytes, bits, mask }
    }

    /// Returns the largest value that a field can hold.
    pub(super) fn field_max(&self) -> u64 {
        self.mask
    }

    /// Returns one field, or 0 past the end.
    #[inline]
    pub(super) fn field(&self, index: usize) -> u64 {
        if self.bits == 0 {
            return 0;
        }
        let bit_offset = index * self.bits as usize;
        let (byte, shift) = (bit_offset / 8, bit_offset % 8);
        let mut field = self.word(byte) >> shift;
        if self.bits as usize + shift > u64::BITS as usize {
            field |= self.word(byte + WORD_BYTES) << (u64::BITS as usize - shift);
        }
        field & self.mask
    }

    /// Reads eight bytes at `offset`, padding with zeroes past the end.
    #[inline]
    fn word(&self, offset: usize) -> u64 {
        let rest = self.bytes.get(offset..).unwrap_or(&[]);
        match rest.first_chunk::<WORD_BYTES>() {
            Some(word) => u64::from_le_bytes(*word),
            None => rest.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_of_every_width_round_trip() {
        for bits in 0..=u64::BITS {
            let mask = if bits == 0 { 0 } else { u64::MAX >> (u64::BITS - bits) };
            let fields: Vec<u64> = (1..200u64)
                .map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(n as u32) & mask)
                .collect();
            let mut out = Vec::new();
            let mut writer = BitWriter::new(&mut out, fields.len(), bits);
            fields.iter().for_each(|field| writer.put(*field));
            writer.finish();
            assert_eq!(out.len(), packed_bytes(fields.len(), bits));
            let reader = BitReader::new(&out, bits);
            assert!(fields.iter().enumerate().all(|(at, field)| reader.field(at) == *field), "{bits} bits");
        }
    }

    #[test]
    fn bits_of_returns_bit_width() {
        assert_eq!([0, 1, 2, 255, 256, u64::MAX].map(bits_of), [0, 1, 2, 8, 9, 64]);
    }
}
