//! AES in GCM, CBC, CTR and key-wrap modes.

use aes::cipher::block_padding::Pkcs7;
use aes::cipher::common::InnerInit;
use aes::cipher::consts::U16;
use aes::cipher::{
    BlockCipherDecrypt, BlockCipherEncrypt, BlockModeDecrypt, BlockModeEncrypt, BlockSizeUser, InnerIvInit,
    KeyInit, StreamCipherCore,
};
use aes::{Aes128, Aes192, Aes256, Block};
use aes_kw::AesKw;
use ctr::CtrCore;
use ctr::flavors::{Ctr32BE, Ctr128BE};
use ghash::GHash;
use ghash::universal_hash::UniversalHash;
use p256::elliptic_curve::subtle::ConstantTimeEq;

use crate::{Error, Job, Result};

const BLOCK_BYTES: usize = 16;

/// Key wrapping encrypts 12 blocks, one after another, for every block of input.
const KEY_WRAP_COST: usize = 12;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AesMode {
    /// The tag follows the ciphertext.
    Gcm { iv: Vec<u8>, additional_data: Vec<u8>, tag_bytes: u8 },
    /// Uses PKCS #7 padding.
    Cbc { iv: Vec<u8> },
    /// Increments only the low `counter_bits` of `counter`, and wraps around.
    Ctr { counter: Vec<u8>, counter_bits: u8 },
    /// RFC 3394.
    KeyWrap,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Encrypt,
    Decrypt,
}

trait Aes: BlockSizeUser<BlockSize = U16> + BlockCipherEncrypt + BlockCipherDecrypt + KeyInit {}

impl Aes for Aes128 {}
impl Aes for Aes192 {}
impl Aes for Aes256 {}

pub fn encrypt(mode: AesMode, key: Vec<u8>, data: Vec<u8>) -> Job<Result<Vec<u8>>> {
    new_job(Direction::Encrypt, mode, key, data)
}

pub fn decrypt(mode: AesMode, key: Vec<u8>, data: Vec<u8>) -> Job<Result<Vec<u8>>> {
    new_job(Direction::Decrypt, mode, key, data)
}

fn new_job(direction: Direction, mode: AesMode, key: Vec<u8>, data: Vec<u8>) -> Job<Result<Vec<u8>>> {
    let input_bytes = match &mode {
        AesMode::Gcm { iv, additional_data, .. } => iv.len() + additional_data.len() + data.len(),
        AesMode::Cbc { .. } | AesMode::Ctr { .. } => data.len(),
        AesMode::KeyWrap => data.len().saturating_mul(KEY_WRAP_COST),
    };
    Job::linear(input_bytes, move || match key.len() {
        16 => apply::<Aes128>(direction, &mode, &key, data),
        24 => apply::<Aes192>(direction, &mode, &key, data),
        _ => apply::<Aes256>(direction, &mode, &key, data),
    })
}

fn apply<C: Aes>(direction: Direction, mode: &AesMode, key: &[u8], data: Vec<u8>) -> Result<Vec<u8>> {
    let cipher = C::new_from_slice(key)
        .map_err(|_| Error::InvalidKey("an AES key must have 16, 24 or 32 bytes".into()))?;
    match mode {
        AesMode::Gcm { iv, additional_data, tag_bytes } => {
            apply_gcm(&cipher, direction, iv, additional_data, usize::from(*tag_bytes), data)
        }
        AesMode::Cbc { iv } => apply_cbc(cipher, direction, &to_block(iv, "the IV of AES-CBC")?, data),
        AesMode::Ctr { counter, counter_bits } => {
            apply_ctr(&cipher, &to_block(counter, "the counter of AES-CTR")?, *counter_bits, data)
        }
        AesMode::KeyWrap => apply_key_wrap(cipher, direction, &data),
    }
}

fn to_block(bytes: &[u8], name: &str) -> Result<Block> {
    Block::try_from(bytes).map_err(|_| Error::Invalid(format!("{name} must have {BLOCK_BYTES} bytes")))
}

/// Implements section 7 of NIST SP 800-38D. The `aes-gcm` crate fixes the lengths of the IV and the tag at
/// compile time, so this function combines the same two primitives itself.
fn apply_gcm<C: Aes>(
    cipher: &C,
    direction: Direction,
    iv: &[u8],
    additional_data: &[u8],
    tag_bytes: usize,
    mut data: Vec<u8>,
) -> Result<Vec<u8>> {
    if iv.is_empty() {
        return Err(Error::Invalid("the IV of AES-GCM is empty".into()));
    }
    if !matches!(tag_bytes, 4 | 8 | 12..=16) {
        return Err(Error::Invalid("the tag of AES-GCM must have 4, 8, or 12 to 16 bytes".into()));
    }
    let mut hash_key = Block::default();
    cipher.encrypt_block(&mut hash_key);
    let ghash = |first: &[u8], second: &[u8]| {
        let mut hasher = GHash::new(&hash_key);
        hasher.update_padded(first);
        hasher.update_padded(second);
        let bit_lengths = ((first.len() as u128 * 8) << 64) | (second.len() as u128 * 8);
        hasher.update(&[bit_lengths.to_be_bytes().into()]);
        hasher.finalize()
    };
    let counter = match iv.len() {
        12 => Block::from_fn(|index| iv.get(index).copied().unwrap_or(u8::from(index == 15))),
        _ => ghash(&[], iv),
    };
    let mut keystream = CtrCore::<&C, Ctr32BE>::inner_iv_init(cipher, &counter);
    let mut tag_mask = Block::default();
    keystream.write_keystream_block(&mut tag_mask);
    let tag_of = |ciphertext: &[u8]| -> Vec<u8> {
        let hash = ghash(additional_data, ciphertext);
        hash.iter().zip(&tag_mask).map(|(byte, mask)| byte ^ mask).take(tag_bytes).collect()
    };
    if direction == Direction::Decrypt {
        let tag = data.split_off(data.len().checked_sub(tag_bytes).ok_or_else(Error::decryption)?);
        if !bool::from(tag_of(&data).ct_eq(&tag)) {
            return Err(Error::decryption());
        }
    }
    // A guest's memory is far smaller than the 64 GiB after which the counter would repeat.
    keystream.apply_keystream_partial(data.as_mut_slice().into());
    if direction == Direction::Encrypt {
        data.extend(tag_of(&data));
    }
    Ok(data)
}

fn apply_cbc<C: Aes>(cipher: C, direction: Direction, iv: &Block, data: Vec<u8>) -> Result<Vec<u8>> {
    match direction {
        Direction::Encrypt => {
            Ok(cbc::Encryptor::inner_iv_init(cipher, iv).encrypt_padded_vec::<Pkcs7>(&data))
        }
        Direction::Decrypt => cbc::Decryptor::inner_iv_init(cipher, iv)
            .decrypt_padded_vec::<Pkcs7>(&data)
            .map_err(|_| Error::decryption()),
    }
}

fn apply_ctr<C: Aes>(cipher: &C, counter: &Block, counter_bits: u8, mut data: Vec<u8>) -> Result<Vec<u8>> {
    if !(1..=128).contains(&counter_bits) {
        return Err(Error::Invalid("the counter length of AES-CTR must be 1 to 128 bits".into()));
    }
    let counter_max = u128::MAX >> (128 - counter_bits);
    if data.len().div_ceil(BLOCK_BYTES).saturating_sub(1) as u128 > counter_max {
        return Err(Error::Invalid("the data is too long for the counter length of AES-CTR".into()));
    }
    let first = u128::from_be_bytes((*counter).into());
    let blocks_before_wrap = (counter_max - (first & counter_max)).saturating_add(1);
    let wrap_offset = blocks_before_wrap.saturating_mul(BLOCK_BYTES as u128).min(data.len() as u128) as usize;
    let (head, tail) = data.split_at_mut(wrap_offset);
    for (start, part) in [(first, head), (first & !counter_max, tail)] {
        CtrCore::<&C, Ctr128BE>::inner_iv_init(cipher, &start.to_be_bytes().into())
            .apply_keystream_partial(part.into());
    }
    Ok(data)
}

fn apply_key_wrap<C: Aes>(cipher: C, direction: Direction, data: &[u8]) -> Result<Vec<u8>> {
    let wrapper = AesKw::inner_init(cipher);
    let mut output = vec![0; data.len() + aes_kw::IV_LEN];
    let result = match direction {
        Direction::Encrypt => {
            wrapper.wrap_key(data, &mut output).ok().filter(|_| data.len() >= BLOCK_BYTES).ok_or_else(|| {
                Error::Invalid("AES-KW wraps only multiples of 8 bytes, and at least 16 bytes".into())
            })
        }
        Direction::Decrypt => {
            let key = wrapper.unwrap_key(data, &mut output).ok();
            key.filter(|key| key.len() >= BLOCK_BYTES).ok_or_else(Error::decryption)
        }
    };
    result.map(<[u8]>::to_vec)
}
