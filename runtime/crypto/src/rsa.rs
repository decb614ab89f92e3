//! RSA signatures, OAEP encryption and key generation. Keys are in the DER encoding of PKCS #1.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use crypto_primes::hazmat::SmallFactorsSieve;
use crypto_primes::{Flavor, is_prime};
use getrandom::SysRng;
use rsa::pkcs1::der::Decode;
use rsa::pkcs1::{EncodeRsaPrivateKey, RsaPrivateKeyRef, RsaPublicKeyRef, UintRef};
use rsa::{BoxedUint, Oaep, Pkcs1v15Sign, PrivateKey, Pss, PublicKey};

use crate::hash::with_hash;
use crate::job::{end_step, end_step_if_large};
use crate::{Error, HashAlgorithm, Job, Result};

/// The supported sizes of a modulus, in bits. Smaller ones have been factored. A private-key operation cannot
/// be interrupted, and takes about 200 ms at the maximum.
pub const MODULUS_BITS: RangeInclusive<u32> = 1024..=8192;

/// The largest modulus whose private-key operations fit into a first step.
const SHORT_MODULUS_BITS_MAX: u32 = 2048;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RsaPadding {
    Pkcs1,
    Pss { salt_bytes: u32 },
}

/// Returns a new private key.
pub fn generate(modulus_bits: u32, exponent: u32) -> Job<Result<Vec<u8>>> {
    Job::new(async move {
        if !MODULUS_BITS.contains(&modulus_bits) || !modulus_bits.is_multiple_of(8) {
            let (min, max) = MODULUS_BITS.into_inner();
            return Err(Error::Invalid(format!(
                "an RSA modulus must have {min} to {max} bits, in whole bytes"
            )));
        }
        if !matches!(exponent, 3 | 65537) {
            return Err(Error::Invalid("the RSA public exponent must be 3 or 65537".into()));
        }
        loop {
            let (p, q) = (generate_prime(modulus_bits / 2).await?, generate_prime(modulus_bits / 2).await?);
            // This fails if the exponent divides p - 1 or q - 1.
            if let Ok(key) = PrivateKey::from_p_q(p, q, exponent.into()) {
                let encoded = key.to_pkcs1_der().map_err(|error| Error::Failed(error.to_string()))?;
                return Ok(encoded.as_bytes().to_vec());
            }
        }
    })
}

/// Searches for a prime in the same way as the `rsa` crate, but tests only one candidate per step.
async fn generate_prime(bits: u32) -> Result<BoxedUint> {
    let width = NonZeroU32::new(bits).expect("the modulus size was checked");
    loop {
        let mut start = vec![0_u8; bits.div_ceil(8) as usize];
        getrandom::fill(&mut start)?;
        // With the top two bits set, the product of two primes has exactly twice their bits.
        start[0] = (start[0] | 0xc0) >> (bits.next_multiple_of(8) - bits);
        let candidates = SmallFactorsSieve::new(to_integer(&start), width, false)
            .map_err(|error| Error::Failed(error.to_string()))?;
        for candidate in candidates {
            end_step().await;
            if is_prime(Flavor::Any, &candidate) {
                return Ok(candidate);
            }
        }
    }
}

pub fn sign(
    padding: RsaPadding,
    hash: HashAlgorithm,
    private_key: Vec<u8>,
    data: Vec<u8>,
) -> Job<Result<Vec<u8>>> {
    Job::new(async move {
        end_step_if_large(data.len()).await;
        let key = parse_private_key(&private_key).await?;
        let too_small = || Error::Invalid("the RSA key is too small for this hash and salt length".into());
        let digest = hash.digest(&data);
        let signature = with_hash!(hash, H => match padding {
            RsaPadding::Pkcs1 => key.sign(Pkcs1v15Sign::new::<H>(), &digest),
            // The crate allocates the salt before it checks the length.
            RsaPadding::Pss { salt_bytes } if salt_bytes > MODULUS_BITS.end() / 8 => return Err(too_small()),
            RsaPadding::Pss { salt_bytes } => key.sign(Pss::<H>::new_with_salt(salt_bytes as usize), &digest),
        });
        signature.map_err(|error| match error {
            rsa::Error::Rng => Error::Failed(error.to_string()),
            _ => too_small(),
        })
    })
}

pub fn verify(
    padding: RsaPadding,
    hash: HashAlgorithm,
    public_key: Vec<u8>,
    data: Vec<u8>,
    signature: Vec<u8>,
) -> Job<Result<bool>> {
    Job::linear(data.len(), move || {
        let (key, digest) = (parse_public_key(&public_key)?, hash.digest(&data));
        let result = with_hash!(hash, H => match padding {
            RsaPadding::Pkcs1 => key.verify(Pkcs1v15Sign::new::<H>(), &digest, &signature),
            RsaPadding::Pss { salt_bytes } => {
                key.verify(Pss::<H>::new_with_salt(salt_bytes as usize), &digest, &signature)
            }
        });
        Ok(result.is_ok())
    })
}

pub fn oaep_encrypt(
    hash: HashAlgorithm,
    public_key: Vec<u8>,
    label: Vec<u8>,
    data: Vec<u8>,
) -> Job<Result<Vec<u8>>> {
    Job::linear(label.len(), move || {
        let key = parse_public_key(&public_key)?;
        let ciphertext =
            with_hash!(hash, H => key.encrypt(&mut SysRng, Oaep::<H>::new_with_label(label), &data));
        ciphertext.map_err(|error| match error {
            rsa::Error::Rng => Error::Failed(error.to_string()),
            _ => Error::Invalid("the data is too long for this RSA key and hash".into()),
        })
    })
}

pub fn oaep_decrypt(
    hash: HashAlgorithm,
    private_key: Vec<u8>,
    label: Vec<u8>,
    data: Vec<u8>,
) -> Job<Result<Vec<u8>>> {
    Job::new(async move {
        end_step_if_large(label.len()).await;
        let key = parse_private_key(&private_key).await?;
        with_hash!(hash, H => key.decrypt(Oaep::<H>::new_with_label(label), &data))
            .map_err(|_| Error::decryption())
    })
}

fn parse_public_key(der: &[u8]) -> Result<PublicKey> {
    let key = RsaPublicKeyRef::from_der(der).map_err(invalid_key)?;
    let [n, e] = to_integers([key.modulus, key.public_exponent])?;
    PublicKey::new(n, e).map_err(invalid_key)
}

/// Parses and validates a key, and ends the step if an operation with it will be slow.
async fn parse_private_key(der: &[u8]) -> Result<PrivateKey> {
    let key = RsaPrivateKeyRef::from_der(der).map_err(invalid_key)?;
    let [n, e, d, p, q] =
        to_integers([key.modulus, key.public_exponent, key.private_exponent, key.prime1, key.prime2])?;
    let modulus_bits = n.bit_width_vartime();
    // Some generators produce primes of different sizes, which need wider and slower arithmetic.
    let is_balanced = p.bit_width().max(q.bit_width()) <= modulus_bits.div_ceil(2);
    if modulus_bits > SHORT_MODULUS_BITS_MAX || !is_balanced {
        end_step().await;
    }
    match is_balanced {
        true => PrivateKey::from_components(n, e, d, vec![p, q]),
        false => PrivateKey::from_components_with_wide_primes(n, e, d, vec![p, q]),
    }
    .map_err(invalid_key)
}

/// Converts the fields of a key, of which the first is the modulus. Checks their sizes before any arithmetic.
fn to_integers<const N: usize>(fields: [UintRef<'_>; N]) -> Result<[BoxedUint; N]> {
    let (min, max) = MODULUS_BITS.into_inner();
    let fits = fields.iter().all(|field| field.as_bytes().len() <= max as usize / 8);
    let integers = fits.then(|| fields.map(|field| to_integer(field.as_bytes())));
    integers
        .filter(|integers| integers[0].bit_width_vartime() >= min)
        .ok_or_else(|| Error::InvalidKey(format!("an RSA key must have {min} to {max} bits")))
}

/// Converts at most 1,024 big-endian bytes.
fn to_integer(bytes: &[u8]) -> BoxedUint {
    BoxedUint::from_be_slice(bytes, bytes.len().max(1) as u32 * 8).expect("the precision fits the bytes")
}

fn invalid_key(error: impl std::fmt::Display) -> Error {
    Error::InvalidKey(format!("invalid RSA key: {error}"))
}
