//! The `crypto` command, which runs a function of `shardloom:shard/crypto`.

use anyhow::bail;
use shardloom_crypto::aes::{self, AesMode};
use shardloom_crypto::ec::{self, NamedCurve};
use shardloom_crypto::rsa::{self, RsaPadding};
use shardloom_crypto::scrypt::{self, ScryptParameters};
use shardloom_crypto::{Error, HashAlgorithm, Job, curve25519, hash, kdf};

use super::codec::{LineBuilder, LineReader};

/// Reads the name of a function and its arguments, in the order of the WIT interface, and runs it.
pub(super) fn execute_crypto(args: &mut LineReader<'_>, memory_bytes: u64) -> anyhow::Result<LineBuilder> {
    Ok(match &*args.next::<String>()? {
        "digest" => LineBuilder::ok().bytes(hash::digest(read_hash(args)?, args.bytes()?).finish()),
        "hmac" => {
            LineBuilder::ok().bytes(hash::hmac(read_hash(args)?, args.bytes()?, args.bytes()?).finish())
        }
        "hkdf" => reply(
            kdf::hkdf(read_hash(args)?, args.bytes()?, args.bytes()?, args.bytes()?, args.next()?),
            LineBuilder::bytes,
        ),
        "pbkdf2" => reply(
            kdf::pbkdf2(read_hash(args)?, args.bytes()?, args.bytes()?, args.next()?, args.next()?),
            LineBuilder::bytes,
        ),
        "scrypt" => {
            let (password, salt) = (args.bytes()?, args.bytes()?);
            let parameters =
                ScryptParameters { cost: args.next()?, block_size: args.next()?, parallelism: args.next()? };
            reply(scrypt::derive(password, salt, parameters, args.next()?, memory_bytes), LineBuilder::bytes)
        }
        "aes-encrypt" => {
            reply(aes::encrypt(read_mode(args)?, args.bytes()?, args.bytes()?), LineBuilder::bytes)
        }
        "aes-decrypt" => {
            reply(aes::decrypt(read_mode(args)?, args.bytes()?, args.bytes()?), LineBuilder::bytes)
        }
        "rsa-generate" => reply(rsa::generate(args.next()?, args.next()?), LineBuilder::bytes),
        "rsa-sign" => reply(
            rsa::sign(read_padding(args)?, read_hash(args)?, args.bytes()?, args.bytes()?),
            LineBuilder::bytes,
        ),
        "rsa-verify" => reply(
            rsa::verify(read_padding(args)?, read_hash(args)?, args.bytes()?, args.bytes()?, args.bytes()?),
            LineBuilder::text,
        ),
        "rsa-oaep-encrypt" => reply(
            rsa::oaep_encrypt(read_hash(args)?, args.bytes()?, args.bytes()?, args.bytes()?),
            LineBuilder::bytes,
        ),
        "rsa-oaep-decrypt" => reply(
            rsa::oaep_decrypt(read_hash(args)?, args.bytes()?, args.bytes()?, args.bytes()?),
            LineBuilder::bytes,
        ),
        "ec-generate" => reply(ec::generate(read_curve(args)?), LineBuilder::bytes),
        "ec-public-key" => reply(ec::public_key(read_curve(args)?, args.bytes()?), LineBuilder::bytes),
        "ec-normalize" => reply(ec::normalize(read_curve(args)?, args.bytes()?), LineBuilder::bytes),
        "ecdsa-sign" => reply(
            ec::sign(read_curve(args)?, read_hash(args)?, args.bytes()?, args.bytes()?),
            LineBuilder::bytes,
        ),
        "ecdsa-verify" => reply(
            ec::verify(read_curve(args)?, read_hash(args)?, args.bytes()?, args.bytes()?, args.bytes()?),
            LineBuilder::text,
        ),
        "ecdh" => {
            reply(ec::diffie_hellman(read_curve(args)?, args.bytes()?, args.bytes()?), LineBuilder::bytes)
        }
        "ed25519-public-key" => reply(curve25519::ed25519_public_key(args.bytes()?), LineBuilder::bytes),
        "ed25519-sign" => reply(curve25519::ed25519_sign(args.bytes()?, args.bytes()?), LineBuilder::bytes),
        "ed25519-verify" => {
            reply(curve25519::ed25519_verify(args.bytes()?, args.bytes()?, args.bytes()?), LineBuilder::text)
        }
        "x25519-public-key" => reply(curve25519::x25519_public_key(args.bytes()?), LineBuilder::bytes),
        "x25519" => reply(curve25519::x25519(args.bytes()?, args.bytes()?), LineBuilder::bytes),
        other => bail!("unknown crypto function {other:?}"),
    })
}

fn reply<T>(job: Job<Result<T, Error>>, append: fn(LineBuilder, T) -> LineBuilder) -> LineBuilder {
    match job.finish() {
        Ok(output) => append(LineBuilder::ok(), output),
        Err(Error::InvalidKey(message)) => LineBuilder::new("invalid-key").text(message),
        Err(Error::Invalid(message)) => LineBuilder::new("invalid").text(message),
        Err(Error::Failed(message)) => LineBuilder::new("failed").text(message),
    }
}

fn read_hash(args: &mut LineReader<'_>) -> anyhow::Result<HashAlgorithm> {
    Ok(match &*args.next::<String>()? {
        "sha1" => HashAlgorithm::Sha1,
        "sha256" => HashAlgorithm::Sha256,
        "sha384" => HashAlgorithm::Sha384,
        "sha512" => HashAlgorithm::Sha512,
        other => bail!("unknown hash algorithm {other:?}"),
    })
}

fn read_curve(args: &mut LineReader<'_>) -> anyhow::Result<NamedCurve> {
    Ok(match &*args.next::<String>()? {
        "p256" => NamedCurve::P256,
        "p384" => NamedCurve::P384,
        "p521" => NamedCurve::P521,
        other => bail!("unknown curve {other:?}"),
    })
}

fn read_mode(args: &mut LineReader<'_>) -> anyhow::Result<AesMode> {
    Ok(match &*args.next::<String>()? {
        "gcm" => AesMode::Gcm { iv: args.bytes()?, additional_data: args.bytes()?, tag_bytes: args.next()? },
        "cbc" => AesMode::Cbc { iv: args.bytes()? },
        "ctr" => AesMode::Ctr { counter: args.bytes()?, counter_bits: args.next()? },
        "key-wrap" => AesMode::KeyWrap,
        other => bail!("unknown AES mode {other:?}"),
    })
}

fn read_padding(args: &mut LineReader<'_>) -> anyhow::Result<RsaPadding> {
    Ok(match &*args.next::<String>()? {
        "pkcs1" => RsaPadding::Pkcs1,
        "pss" => RsaPadding::Pss { salt_bytes: args.next()? },
        other => bail!("unknown RSA padding {other:?}"),
    })
}
