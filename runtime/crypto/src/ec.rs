//! ECDSA and ECDH on the NIST curves. A private key is a big-endian scalar, and a public key is a SEC 1
//! point.

use std::hint::black_box;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use p256::ecdsa::signature::hazmat::{PrehashVerifier, RandomizedPrehashSigner};
use p256::elliptic_curve::sec1::ToSec1Point;
use p256::elliptic_curve::{Curve, FieldBytes, Generate, Group, SecretKey};

use crate::{Error, HashAlgorithm, Job, Result};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NamedCurve {
    P256,
    P384,
    P521,
}

/// Evaluates `$body` with `$module` as an alias of the crate that implements a [`NamedCurve`].
macro_rules! with_curve {
    ($curve:expr, $module:ident => $body:expr) => {{
        build_tables()?;
        match $curve {
            NamedCurve::P256 => {
                use p256 as $module;
                $body
            }
            NamedCurve::P384 => {
                use p384 as $module;
                $body
            }
            NamedCurve::P521 => {
                use p521 as $module;
                $body
            }
        }
    }};
}

/// Returns a new private key.
pub fn generate(curve: NamedCurve) -> Job<Result<Vec<u8>>> {
    Job::short(move || with_curve!(curve, ec => Ok(ec::SecretKey::try_generate()?.to_bytes().to_vec())))
}

/// Returns the public key of `private_key`, as an uncompressed point.
pub fn public_key(curve: NamedCurve, private_key: Vec<u8>) -> Job<Result<Vec<u8>>> {
    Job::short(move || {
        with_curve!(curve, ec => {
            let key: ec::SecretKey = parse_private_key(&private_key)?;
            Ok(key.public_key().to_sec1_point(false).as_bytes().to_vec())
        })
    })
}

/// Checks that `public_key` is on the curve, and returns it as an uncompressed point.
pub fn normalize(curve: NamedCurve, public_key: Vec<u8>) -> Job<Result<Vec<u8>>> {
    Job::short(move || {
        with_curve!(curve, ec => {
            let key = ec::PublicKey::from_sec1_bytes(&public_key).map_err(invalid_point)?;
            Ok(key.to_sec1_point(false).as_bytes().to_vec())
        })
    })
}

/// Returns `r` followed by `s`. The nonce depends on the key, the data and fresh randomness (RFC 6979,
/// section 3.6).
pub fn sign(
    curve: NamedCurve,
    hash: HashAlgorithm,
    private_key: Vec<u8>,
    data: Vec<u8>,
) -> Job<Result<Vec<u8>>> {
    Job::linear(data.len(), move || {
        with_curve!(curve, ec => {
            let key: ec::SecretKey = parse_private_key(&private_key)?;
            let signature: ec::ecdsa::Signature = ec::ecdsa::SigningKey::from(key)
                .sign_prehash_with_rng(&mut getrandom::SysRng, &hash.digest(&data))
                .map_err(|_| Error::Failed("cannot get random bytes".into()))?;
            Ok(signature.to_bytes().to_vec())
        })
    })
}

pub fn verify(
    curve: NamedCurve,
    hash: HashAlgorithm,
    public_key: Vec<u8>,
    data: Vec<u8>,
    signature: Vec<u8>,
) -> Job<Result<bool>> {
    Job::linear(data.len(), move || {
        with_curve!(curve, ec => {
            let key = ec::ecdsa::VerifyingKey::from_sec1_bytes(&public_key).map_err(invalid_point)?;
            let signature = ec::ecdsa::Signature::from_slice(&signature);
            Ok(signature.and_then(|signature| key.verify_prehash(&hash.digest(&data), &signature)).is_ok())
        })
    })
}

/// Returns the x coordinate of the shared point.
pub fn diffie_hellman(curve: NamedCurve, private_key: Vec<u8>, public_key: Vec<u8>) -> Job<Result<Vec<u8>>> {
    Job::short(move || {
        with_curve!(curve, ec => {
            let key: ec::SecretKey = parse_private_key(&private_key)?;
            let peer = ec::PublicKey::from_sec1_bytes(&public_key).map_err(invalid_point)?;
            Ok(key.diffie_hellman(&peer).raw_secret_bytes().to_vec())
        })
    })
}

fn parse_private_key<C: Curve>(bytes: &[u8]) -> Result<SecretKey<C>> {
    let scalar = <&FieldBytes<C>>::try_from(bytes).ok();
    let key = scalar.and_then(|scalar| SecretKey::from_bytes(scalar).ok());
    key.ok_or_else(|| Error::InvalidKey("the private key is not a scalar of this curve".into()))
}

fn invalid_point<E>(_: E) -> Error {
    Error::InvalidKey("the public key is not a point on this curve".into())
}

/// Makes P-256 and P-384 build their tables of generator multiples, once, on a separate thread.
///
/// The crates build the tables on the stack at first use. That could overflow the small stack that is left
/// for an import when a guest has used all of its own. P-521 is compiled without tables.
fn build_tables() -> Result<()> {
    static IS_BUILT: AtomicBool = AtomicBool::new(false);
    if IS_BUILT.load(Ordering::Acquire) {
        return Ok(());
    }
    let build = || {
        black_box(p256::ProjectivePoint::mul_by_generator(&p256::Scalar::ONE));
        black_box(p384::ProjectivePoint::mul_by_generator(&p384::Scalar::ONE));
    };
    let thread = thread::Builder::new().name("curve-tables".into()).spawn(build).ok();
    thread.and_then(|thread| thread.join().ok()).ok_or(Error::Failed("cannot start a thread".into()))?;
    IS_BUILT.store(true, Ordering::Release);
    Ok(())
}
