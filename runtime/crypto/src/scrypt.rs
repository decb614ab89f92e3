//! scrypt, as in RFC 7914. The `scrypt` crate cannot be interrupted.

use sha2::Sha256;

use crate::job::end_step;
use crate::kdf::{new_output, stretch};
use crate::{Error, Job, Result};

/// The largest product of the block size and the parallelism. It limits the buffers beside the table to a few
/// MiB. Recommended parameters have at most 128.
pub const BLOCKS_MAX: u64 = 8192;

/// The runs of Salsa20/8 in one step, which take one to three milliseconds.
const CHUNKS_PER_STEP: usize = 16 << 10;

const CHUNK_BYTES: usize = 64;

/// The state of Salsa20. A block has two for each unit of the block size.
type Chunk = [u32; 16];

/// The work factors N, r and p.
#[derive(Debug, Clone, Copy)]
pub struct ScryptParameters {
    pub cost: u32,
    pub block_size: u32,
    pub parallelism: u32,
}

impl ScryptParameters {
    /// Returns the size of the table, which the job allocates.
    pub fn table_bytes(self) -> u64 {
        (u64::from(self.cost) * u64::from(self.block_size)).saturating_mul(2 * CHUNK_BYTES as u64)
    }

    /// Fails if a parameter is out of range, or if the table would exceed `memory_bytes`.
    pub fn check(self, memory_bytes: u64) -> Result<()> {
        let blocks = u64::from(self.block_size) * u64::from(self.parallelism);
        let message = if self.cost < 2 || !self.cost.is_power_of_two() {
            format!("scrypt's N must be a power of two from 2, but is {}", self.cost)
        } else if !(1..=BLOCKS_MAX).contains(&blocks) {
            format!("scrypt's r times p must be 1 to {BLOCKS_MAX}, but is {blocks}")
        } else if self.table_bytes() > memory_bytes {
            format!("scrypt needs {} bytes of memory; memory_bytes allows {memory_bytes}", self.table_bytes())
        } else {
            return Ok(());
        };
        Err(Error::Invalid(message))
    }
}

/// Derives `length` bytes, with a table of at most `memory_bytes`.
pub fn derive(
    password: Vec<u8>,
    salt: Vec<u8>,
    parameters: ScryptParameters,
    length: u32,
    memory_bytes: u64,
) -> Job<Result<Vec<u8>>> {
    Job::new(async move {
        parameters.check(memory_bytes)?;
        let mut output = new_output(length)?;
        end_step().await;
        let mut mixer = Mixer::new(parameters)?;
        let block_bytes = mixer.block.len() * CHUNK_BYTES;
        let mut blocks = vec![0; block_bytes * parameters.parallelism as usize];
        stretch::<Sha256>(&password, &salt, 1, &mut blocks).await;
        for block in blocks.chunks_mut(block_bytes) {
            mixer.mix(block).await;
        }
        stretch::<Sha256>(&password, &blocks, 1, &mut output).await;
        Ok(output)
    })
}

/// The buffers of `scryptROMix`.
struct Mixer {
    cost: usize,
    table: Vec<Chunk>,
    block: Vec<Chunk>,
    next_block: Vec<Chunk>,
    step_chunks: usize,
}

impl Mixer {
    fn new(parameters: ScryptParameters) -> Result<Mixer> {
        let cost = parameters.cost as usize;
        let block = vec![Chunk::default(); 2 * parameters.block_size as usize];
        let mut table = Vec::new();
        table
            .try_reserve_exact(cost * block.len())
            .map_err(|error| Error::Failed(format!("cannot allocate the table of scrypt: {error}")))?;
        Ok(Mixer { cost, table, next_block: block.clone(), block, step_chunks: 0 })
    }

    /// Implements section 5 of the RFC.
    async fn mix(&mut self, bytes: &mut [u8]) {
        let (words, _) = bytes.as_chunks_mut::<4>();
        for (word, bytes) in self.block.as_flattened_mut().iter_mut().zip(&*words) {
            *word = u32::from_le_bytes(*bytes);
        }
        self.table.clear();
        for _ in 0..self.cost {
            self.table.extend_from_slice(&self.block);
            self.mix_block().await;
        }
        let chunks = self.block.len();
        for _ in 0..self.cost {
            let index = self.block[chunks - 1][0] as usize & (self.cost - 1);
            xor(self.block.as_flattened_mut(), self.table[index * chunks..][..chunks].as_flattened());
            self.mix_block().await;
        }
        for (word, bytes) in self.block.as_flattened().iter().zip(words) {
            *bytes = word.to_le_bytes();
        }
    }

    /// Implements section 4 of the RFC, and ends the step when that is due.
    async fn mix_block(&mut self) {
        let chunks = self.block.len();
        let mut state = self.block[chunks - 1];
        for (index, chunk) in self.block.iter().enumerate() {
            xor(&mut state, chunk);
            salsa20_8(&mut state);
            self.next_block[index / 2 + index % 2 * chunks / 2] = state;
        }
        std::mem::swap(&mut self.block, &mut self.next_block);
        self.step_chunks += chunks;
        if self.step_chunks >= CHUNKS_PER_STEP {
            self.step_chunks = 0;
            end_step().await;
        }
    }
}

fn xor(target: &mut [u32], source: &[u32]) {
    target.iter_mut().zip(source).for_each(|(target, source)| *target ^= source);
}

/// Implements section 3 of the RFC.
fn salsa20_8(chunk: &mut Chunk) {
    let mut state = *chunk;
    for _ in 0..4 {
        quarter_round::<0, 4, 8, 12>(&mut state);
        quarter_round::<5, 9, 13, 1>(&mut state);
        quarter_round::<10, 14, 2, 6>(&mut state);
        quarter_round::<15, 3, 7, 11>(&mut state);
        quarter_round::<0, 1, 2, 3>(&mut state);
        quarter_round::<5, 6, 7, 4>(&mut state);
        quarter_round::<10, 11, 8, 9>(&mut state);
        quarter_round::<15, 12, 13, 14>(&mut state);
    }
    chunk.iter_mut().zip(state).for_each(|(word, mixed)| *word = word.wrapping_add(mixed));
}

#[inline]
fn quarter_round<const A: usize, const B: usize, const C: usize, const D: usize>(state: &mut Chunk) {
    state[B] ^= state[A].wrapping_add(state[D]).rotate_left(7);
    state[C] ^= state[B].wrapping_add(state[A]).rotate_left(9);
    state[D] ^= state[C].wrapping_add(state[B]).rotate_left(13);
    state[A] ^= state[D].wrapping_add(state[C]).rotate_left(18);
}
