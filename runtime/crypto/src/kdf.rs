//! Key derivation: HKDF and PBKDF2.

use hkdf::Hkdf;
use hmac::digest::OutputSizeUser;
use hmac::{EagerHash, Hmac, Mac};

use crate::hash::{new_hmac, with_hash};
use crate::job::{end_step, end_step_if_large};
use crate::{Error, HashAlgorithm, Job, Result};

/// The most bytes that one derivation returns. The output is allocated outside the guest's memory limit, and
/// real keys are a thousand times shorter.
pub const DERIVED_BYTES_MAX: u32 = 64 << 10;

/// The longest `info` of HKDF. It is hashed up to 255 times in one step.
pub const INFO_BYTES_MAX: usize = 8 << 10;

/// The PBKDF2 iterations in one step, which take one to three milliseconds.
const ITERATIONS_PER_STEP: u32 = 4096;

pub fn hkdf(
    hash: HashAlgorithm,
    key: Vec<u8>,
    salt: Vec<u8>,
    info: Vec<u8>,
    length: u32,
) -> Job<Result<Vec<u8>>> {
    Job::linear(key.len() + salt.len(), move || {
        if info.len() > INFO_BYTES_MAX {
            return Err(Error::Invalid(format!("the info of HKDF is longer than {INFO_BYTES_MAX} bytes")));
        }
        let mut output = new_output(length)?;
        with_hash!(hash, H => Hkdf::<H>::new(Some(&salt), &key).expand(&info, &mut output)).map_err(
            |_| Error::Invalid("HKDF cannot derive more than 255 times the size of its hash".into()),
        )?;
        Ok(output)
    })
}

pub fn pbkdf2(
    hash: HashAlgorithm,
    password: Vec<u8>,
    salt: Vec<u8>,
    iterations: u32,
    length: u32,
) -> Job<Result<Vec<u8>>> {
    Job::new(async move {
        if iterations == 0 {
            return Err(Error::Invalid("PBKDF2 needs at least one iteration".into()));
        }
        let mut output = new_output(length)?;
        end_step_if_large(password.len() + salt.len()).await;
        with_hash!(hash, H => stretch::<H>(&password, &salt, iterations, &mut output).await);
        Ok(output)
    })
}

pub(crate) fn new_output(length: u32) -> Result<Vec<u8>> {
    if length > DERIVED_BYTES_MAX {
        return Err(Error::Invalid(format!("cannot derive more than {DERIVED_BYTES_MAX} bytes")));
    }
    Ok(vec![0; length as usize])
}

/// Implements section 5.2 of RFC 8018. The `pbkdf2` crate cannot be interrupted between iterations.
pub(crate) async fn stretch<H: EagerHash>(password: &[u8], salt: &[u8], iterations: u32, output: &mut [u8]) {
    let keyed = new_hmac::<H>(password);
    let salted = keyed.clone().chain_update(salt);
    let mut step_iterations = 0;
    for (block, index) in output.chunks_mut(Hmac::<H>::output_size()).zip(1_u32..) {
        let mut next = salted.clone().chain_update(index.to_be_bytes());
        for _ in 0..iterations {
            let value = next.finalize().into_bytes();
            block.iter_mut().zip(&value).for_each(|(sum, byte)| *sum ^= byte);
            next = keyed.clone().chain_update(value);
            step_iterations += 1;
            if step_iterations == ITERATIONS_PER_STEP {
                step_iterations = 0;
                end_step().await;
            }
        }
    }
}
