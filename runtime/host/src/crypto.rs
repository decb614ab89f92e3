//! `shardloom:shard/crypto`: runs the operations of [`shardloom_crypto`] as part of the current call.
//!
//! An operation runs on the guest's own fiber, so its CPU time is charged to the call. Between its steps it
//! is treated like a CPU-bound guest on a tick: it is checked against the time limits, waits for a time
//! slice, and moves to the background threads. Cancelling the call drops the operation.

use shardloom_crypto::aes::{self, AesMode};
use shardloom_crypto::ec::{self, NamedCurve};
use shardloom_crypto::rsa::{self, RsaPadding};
use shardloom_crypto::scrypt::{self, ScryptParameters};
use shardloom_crypto::{Error, HashAlgorithm, Job, curve25519, hash, kdf};

use crate::bindings::crypto::shardloom::shard::crypto as wit;
use crate::cpu_time::TimeLimiter;
use crate::guest::Guest;

type CryptoResult<T> = wasmtime::Result<Result<T, wit::CryptoError>>;

async fn run_job<T>(time_limiter: &mut TimeLimiter, mut job: Job<T>) -> wasmtime::Result<T> {
    loop {
        match job.step() {
            Ok(output) => return Ok(output),
            Err(rest) => job = rest,
        }
        time_limiter.yield_cpu_bound().await?;
    }
}

impl Guest {
    async fn run_crypto<T>(&mut self, job: Job<Result<T, Error>>) -> CryptoResult<T> {
        Ok(run_job(&mut self.time_limiter, job).await?.map_err(|error| match error {
            Error::InvalidKey(message) => wit::CryptoError::InvalidKey(message),
            Error::Invalid(message) => wit::CryptoError::Invalid(message),
            Error::Failed(message) => wit::CryptoError::Failed(message),
        }))
    }
}

impl wit::Host for Guest {
    async fn digest(&mut self, hash: wit::HashAlgorithm, data: Vec<u8>) -> wasmtime::Result<Vec<u8>> {
        run_job(&mut self.time_limiter, hash::digest(hash.into(), data)).await
    }

    async fn hmac(
        &mut self,
        hash: wit::HashAlgorithm,
        key: Vec<u8>,
        data: Vec<u8>,
    ) -> wasmtime::Result<Vec<u8>> {
        run_job(&mut self.time_limiter, hash::hmac(hash.into(), key, data)).await
    }

    async fn hkdf(
        &mut self,
        hash: wit::HashAlgorithm,
        key: Vec<u8>,
        salt: Vec<u8>,
        info: Vec<u8>,
        length: u32,
    ) -> CryptoResult<Vec<u8>> {
        self.run_crypto(kdf::hkdf(hash.into(), key, salt, info, length)).await
    }

    async fn pbkdf2(
        &mut self,
        hash: wit::HashAlgorithm,
        password: Vec<u8>,
        salt: Vec<u8>,
        iterations: u32,
        length: u32,
    ) -> CryptoResult<Vec<u8>> {
        self.run_crypto(kdf::pbkdf2(hash.into(), password, salt, iterations, length)).await
    }

    async fn scrypt(
        &mut self,
        password: Vec<u8>,
        salt: Vec<u8>,
        cost: u32,
        block_size: u32,
        parallelism: u32,
        length: u32,
    ) -> CryptoResult<Vec<u8>> {
        let parameters = ScryptParameters { cost, block_size, parallelism };
        let memory_bytes = self.limits.memory_bytes;
        // The job reports invalid parameters, and allocates nothing for them.
        let table_bytes = parameters.check(memory_bytes).map_or(0, |()| parameters.table_bytes());
        let Some(_reservation) = self.limiter.reserve_beside(table_bytes) else {
            let message = "scrypt cannot run now, because the guests on this node have used up their memory";
            return Ok(Err(wit::CryptoError::Failed(message.into())));
        };
        self.run_crypto(scrypt::derive(password, salt, parameters, length, memory_bytes)).await
    }

    async fn aes_encrypt(
        &mut self,
        mode: wit::AesMode,
        key: Vec<u8>,
        data: Vec<u8>,
    ) -> CryptoResult<Vec<u8>> {
        self.run_crypto(aes::encrypt(mode.into(), key, data)).await
    }

    async fn aes_decrypt(
        &mut self,
        mode: wit::AesMode,
        key: Vec<u8>,
        data: Vec<u8>,
    ) -> CryptoResult<Vec<u8>> {
        self.run_crypto(aes::decrypt(mode.into(), key, data)).await
    }

    async fn rsa_generate(&mut self, modulus_bits: u32, exponent: u32) -> CryptoResult<Vec<u8>> {
        self.run_crypto(rsa::generate(modulus_bits, exponent)).await
    }

    async fn rsa_sign(
        &mut self,
        padding: wit::RsaPadding,
        hash: wit::HashAlgorithm,
        private_key: Vec<u8>,
        data: Vec<u8>,
    ) -> CryptoResult<Vec<u8>> {
        self.run_crypto(rsa::sign(padding.into(), hash.into(), private_key, data)).await
    }

    async fn rsa_verify(
        &mut self,
        padding: wit::RsaPadding,
        hash: wit::HashAlgorithm,
        public_key: Vec<u8>,
        data: Vec<u8>,
        signature: Vec<u8>,
    ) -> CryptoResult<bool> {
        self.run_crypto(rsa::verify(padding.into(), hash.into(), public_key, data, signature)).await
    }

    async fn rsa_oaep_encrypt(
        &mut self,
        hash: wit::HashAlgorithm,
        public_key: Vec<u8>,
        label: Vec<u8>,
        data: Vec<u8>,
    ) -> CryptoResult<Vec<u8>> {
        self.run_crypto(rsa::oaep_encrypt(hash.into(), public_key, label, data)).await
    }

    async fn rsa_oaep_decrypt(
        &mut self,
        hash: wit::HashAlgorithm,
        private_key: Vec<u8>,
        label: Vec<u8>,
        data: Vec<u8>,
    ) -> CryptoResult<Vec<u8>> {
        self.run_crypto(rsa::oaep_decrypt(hash.into(), private_key, label, data)).await
    }

    async fn ec_generate(&mut self, curve: wit::NamedCurve) -> CryptoResult<Vec<u8>> {
        self.run_crypto(ec::generate(curve.into())).await
    }

    async fn ec_public_key(&mut self, curve: wit::NamedCurve, private_key: Vec<u8>) -> CryptoResult<Vec<u8>> {
        self.run_crypto(ec::public_key(curve.into(), private_key)).await
    }

    async fn ec_normalize(&mut self, curve: wit::NamedCurve, public_key: Vec<u8>) -> CryptoResult<Vec<u8>> {
        self.run_crypto(ec::normalize(curve.into(), public_key)).await
    }

    async fn ecdsa_sign(
        &mut self,
        curve: wit::NamedCurve,
        hash: wit::HashAlgorithm,
        private_key: Vec<u8>,
        data: Vec<u8>,
    ) -> CryptoResult<Vec<u8>> {
        self.run_crypto(ec::sign(curve.into(), hash.into(), private_key, data)).await
    }

    async fn ecdsa_verify(
        &mut self,
        curve: wit::NamedCurve,
        hash: wit::HashAlgorithm,
        public_key: Vec<u8>,
        data: Vec<u8>,
        signature: Vec<u8>,
    ) -> CryptoResult<bool> {
        self.run_crypto(ec::verify(curve.into(), hash.into(), public_key, data, signature)).await
    }

    async fn ecdh(
        &mut self,
        curve: wit::NamedCurve,
        private_key: Vec<u8>,
        public_key: Vec<u8>,
    ) -> CryptoResult<Vec<u8>> {
        self.run_crypto(ec::diffie_hellman(curve.into(), private_key, public_key)).await
    }

    async fn ed25519_public_key(&mut self, private_key: Vec<u8>) -> CryptoResult<Vec<u8>> {
        self.run_crypto(curve25519::ed25519_public_key(private_key)).await
    }

    async fn ed25519_sign(&mut self, private_key: Vec<u8>, data: Vec<u8>) -> CryptoResult<Vec<u8>> {
        self.run_crypto(curve25519::ed25519_sign(private_key, data)).await
    }

    async fn ed25519_verify(
        &mut self,
        public_key: Vec<u8>,
        data: Vec<u8>,
        signature: Vec<u8>,
    ) -> CryptoResult<bool> {
        self.run_crypto(curve25519::ed25519_verify(public_key, data, signature)).await
    }

    async fn x25519_public_key(&mut self, private_key: Vec<u8>) -> CryptoResult<Vec<u8>> {
        self.run_crypto(curve25519::x25519_public_key(private_key)).await
    }

    async fn x25519(&mut self, private_key: Vec<u8>, public_key: Vec<u8>) -> CryptoResult<Vec<u8>> {
        self.run_crypto(curve25519::x25519(private_key, public_key)).await
    }
}

impl From<wit::HashAlgorithm> for HashAlgorithm {
    fn from(hash: wit::HashAlgorithm) -> HashAlgorithm {
        match hash {
            wit::HashAlgorithm::Sha1 => HashAlgorithm::Sha1,
            wit::HashAlgorithm::Sha256 => HashAlgorithm::Sha256,
            wit::HashAlgorithm::Sha384 => HashAlgorithm::Sha384,
            wit::HashAlgorithm::Sha512 => HashAlgorithm::Sha512,
        }
    }
}

impl From<wit::NamedCurve> for NamedCurve {
    fn from(curve: wit::NamedCurve) -> NamedCurve {
        match curve {
            wit::NamedCurve::P256 => NamedCurve::P256,
            wit::NamedCurve::P384 => NamedCurve::P384,
            wit::NamedCurve::P521 => NamedCurve::P521,
        }
    }
}

impl From<wit::AesMode> for AesMode {
    fn from(mode: wit::AesMode) -> AesMode {
        match mode {
            wit::AesMode::Gcm(wit::GcmParameters { iv, additional_data, tag_bytes }) => {
                AesMode::Gcm { iv, additional_data, tag_bytes }
            }
            wit::AesMode::Cbc(iv) => AesMode::Cbc { iv },
            wit::AesMode::Ctr(wit::CtrParameters { counter, counter_bits }) => {
                AesMode::Ctr { counter, counter_bits }
            }
            wit::AesMode::KeyWrap => AesMode::KeyWrap,
        }
    }
}

impl From<wit::RsaPadding> for RsaPadding {
    fn from(padding: wit::RsaPadding) -> RsaPadding {
        match padding {
            wit::RsaPadding::Pkcs1 => RsaPadding::Pkcs1,
            wit::RsaPadding::Pss(salt_bytes) => RsaPadding::Pss { salt_bytes },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;
    use crate::stop::TimeoutKind;

    /// Returns a job that would run for hours.
    fn endless_job() -> Job<Result<Vec<u8>, Error>> {
        kdf::pbkdf2(HashAlgorithm::Sha512, Vec::new(), Vec::new(), u32::MAX, 1024)
    }

    #[tokio::test]
    async fn slow_operation_stops_at_cpu_limit() {
        let mut limiter = TimeLimiter::new(Duration::from_millis(20));
        let clock = limiter.start(None);
        assert!(clock.clone().measure(run_job(&mut limiter, endless_job())).await.is_err());
        assert_eq!(limiter.expired(), Some(TimeoutKind::RunTime(20)));
        assert!(clock.is_cpu_bound());
    }

    #[tokio::test]
    async fn slow_operation_stops_at_deadline() {
        let mut limiter = TimeLimiter::new(Duration::MAX);
        let clock = limiter.start(Some(Instant::now()));
        assert!(clock.measure(run_job(&mut limiter, endless_job())).await.is_err());
        assert_eq!(limiter.expired(), Some(TimeoutKind::Deadline));
    }

    #[tokio::test]
    async fn short_operation_needs_no_time_slice() {
        let mut limiter = TimeLimiter::new(Duration::MAX);
        let clock = limiter.start(None);
        let digest = run_job(&mut limiter, hash::digest(HashAlgorithm::Sha256, vec![0; 1024]));
        assert_eq!(clock.clone().measure(digest).await.unwrap().len(), 32);
        assert!(!clock.is_cpu_bound());
    }
}
