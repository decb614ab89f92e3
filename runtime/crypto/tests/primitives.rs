//! Checks published test vectors, steps, stack use and malformed input. The JavaScript SDK's tests compare
//! every algorithm with OpenSSL.

use shardloom_crypto::HashAlgorithm::{Sha1, Sha256, Sha512};
use shardloom_crypto::aes::{self, AesMode};
use shardloom_crypto::ec::{self, NamedCurve};
use shardloom_crypto::rsa::{self, RsaPadding};
use shardloom_crypto::scrypt::{self, ScryptParameters};
use shardloom_crypto::{Error, Job, curve25519, hash, kdf};

const CURVES: [NamedCurve; 3] = [NamedCurve::P256, NamedCurve::P384, NamedCurve::P521];

fn hex(text: &str) -> Vec<u8> {
    let byte = |index| u8::from_str_radix(&text[index..index + 2], 16).expect("a hexadecimal literal");
    (0..text.len()).step_by(2).map(byte).collect()
}

fn count_steps<T>(mut job: Job<T>) -> usize {
    let mut steps = 1;
    while let Err(rest) = job.step() {
        (job, steps) = (rest, steps + 1);
    }
    steps
}

fn gcm(iv: Vec<u8>, tag_bytes: u8) -> AesMode {
    AesMode::Gcm { iv, additional_data: Vec::new(), tag_bytes }
}

#[test]
fn pbkdf2_matches_rfc_6070() {
    let (password, salt) = (b"passwordPASSWORDpassword", b"saltSALTsaltSALTsaltSALTsaltSALTsalt");
    let key = kdf::pbkdf2(Sha1, password.into(), salt.into(), 4096, 25).finish();
    assert_eq!(key, Ok(hex("3d2eec4fe41c849b80c8d83662c0e44a8b291a964cf2f07038")));
}

fn scrypt_job([cost, block_size, parallelism]: [u32; 3], length: u32) -> Job<Result<Vec<u8>, Error>> {
    let parameters = ScryptParameters { cost, block_size, parallelism };
    scrypt::derive(b"password".into(), b"NaCl".into(), parameters, length, 1 << 20)
}

#[test]
fn scrypt_matches_rfc_7914_in_short_steps() {
    let key = scrypt_job([1024, 8, 16], 32).finish();
    assert_eq!(key, Ok(hex("fdbabe1c9d3472007856e7190d01e9fe7c6ad7cbc8237830e77376634b373162")));
    assert!(count_steps(scrypt_job([1024, 8, 4], 32)) >= 8);
}

#[test]
fn gcm_matches_specification_and_detects_changes() {
    let sealed = hex("0388dace60b6a392f328c2b971b2fe78ab6e47d42cec13bdf53a67b21257bddf");
    assert_eq!(aes::encrypt(gcm(vec![0; 12], 16), vec![0; 16], vec![0; 16]).finish(), Ok(sealed.clone()));
    for index in 0..sealed.len() {
        let (mut changed, truncated) = (sealed.clone(), sealed[..index].to_vec());
        changed[index] ^= 1;
        for data in [changed, truncated] {
            let result = aes::decrypt(gcm(vec![0; 12], 16), vec![0; 16], data).finish();
            assert!(matches!(result, Err(Error::Failed(_))), "{index}: {result:?}");
        }
    }
}

#[test]
fn ctr_wraps_but_never_repeats() {
    let keystream = |last_byte: u8, counter_bits, length| {
        let counter = [vec![0xff; 15], vec![last_byte]].concat();
        aes::encrypt(AesMode::Ctr { counter, counter_bits }, vec![1; 16], vec![0; length]).finish()
    };
    let expected = [keystream(0xff, 128, 16).unwrap(), keystream(0xfe, 128, 16).unwrap()].concat();
    assert_eq!(keystream(0xff, 1, 32), Ok(expected));
    assert!(matches!(keystream(0xff, 1, 33), Err(Error::Invalid(_))));
    assert_eq!(keystream(0xff, 128, 40).unwrap().len(), 40);
}

#[test]
fn only_slow_operations_take_several_steps() {
    assert_eq!(count_steps(hash::digest(Sha256, vec![0; 1024])), 1);
    assert_eq!(count_steps(hash::digest(Sha256, vec![0; 1 << 20])), 2);
    assert_eq!(count_steps(kdf::pbkdf2(Sha256, vec![], vec![], 1000, 32)), 1);
    assert_eq!(count_steps(kdf::pbkdf2(Sha256, vec![], vec![], 1000, 320)), 3);
    assert!(count_steps(rsa::generate(1024, 65537)) >= 3);
    let key = rsa::generate(2056, 65537).finish().unwrap();
    assert_eq!(count_steps(rsa::sign(RsaPadding::Pkcs1, Sha256, key, vec![])), 2);
}

#[test]
fn rejects_arguments_out_of_range() {
    let key = rsa::generate(1024, 3).finish().unwrap();
    let invalid_arguments = [
        kdf::pbkdf2(Sha256, vec![], vec![], 0, 32),
        kdf::pbkdf2(Sha256, vec![], vec![], 1, kdf::DERIVED_BYTES_MAX + 1),
        scrypt_job([1, 1, 1], 32),
        scrypt_job([24, 1, 1], 32),
        scrypt_job([16, 0, 1], 32),
        scrypt_job([16, 1, 0], 32),
        scrypt_job([1 << 31, u32::MAX, u32::MAX], 32),
        scrypt_job([2048, 8, 1], 32),
        scrypt_job([16, 1, 1], kdf::DERIVED_BYTES_MAX + 1),
        kdf::hkdf(Sha256, vec![], vec![], vec![], 255 * 32 + 1),
        kdf::hkdf(Sha256, vec![], vec![], vec![0; kdf::INFO_BYTES_MAX + 1], 32),
        aes::encrypt(gcm(vec![], 16), vec![0; 16], vec![]),
        aes::encrypt(gcm(vec![0], 17), vec![0; 16], vec![]),
        aes::encrypt(AesMode::Cbc { iv: vec![0; 15] }, vec![0; 16], vec![]),
        aes::encrypt(AesMode::Ctr { counter: vec![0; 16], counter_bits: 0 }, vec![0; 16], vec![]),
        aes::encrypt(AesMode::Ctr { counter: vec![0; 16], counter_bits: 129 }, vec![0; 16], vec![]),
        aes::encrypt(AesMode::KeyWrap, vec![0; 16], vec![]),
        aes::encrypt(AesMode::KeyWrap, vec![0; 16], vec![0; 17]),
        rsa::generate(0, 65537),
        rsa::generate(8200, 65537),
        rsa::generate(2048, 4),
        rsa::sign(RsaPadding::Pss { salt_bytes: u32::MAX }, Sha256, key.clone(), vec![]),
        rsa::sign(RsaPadding::Pss { salt_bytes: 64 }, Sha512, key, vec![]),
    ];
    for (index, job) in invalid_arguments.into_iter().enumerate() {
        let result = job.finish();
        assert!(matches!(result, Err(Error::Invalid(_))), "{index}: {result:?}");
    }
}

#[test]
fn rejects_malformed_keys() {
    let mut jobs = vec![
        aes::encrypt(AesMode::KeyWrap, vec![0; 17], vec![0; 16]),
        curve25519::ed25519_sign(vec![0; 31], vec![]),
        curve25519::x25519(vec![1; 32], vec![0; 32]),
        rsa::oaep_encrypt(Sha256, hex("3006020100020100"), vec![], vec![]),
        rsa::oaep_decrypt(Sha256, vec![], vec![], vec![]),
    ];
    for curve in CURVES {
        let key = ec::generate(curve).finish().unwrap();
        let mut point = ec::public_key(curve, key.clone()).finish().unwrap();
        *point.last_mut().unwrap() ^= 1;
        jobs.extend(
            [vec![], vec![0; key.len()], vec![0xff; key.len()]].map(|key| ec::public_key(curve, key)),
        );
        jobs.extend([vec![], vec![0], point].map(|point| ec::diffie_hellman(curve, key.clone(), point)));
    }
    for (index, job) in jobs.into_iter().enumerate() {
        let result = job.finish();
        assert!(matches!(result, Err(Error::InvalidKey(_))), "{index}: {result:?}");
    }
}

#[test]
fn corrupt_rsa_key_never_gives_a_wrong_signature() {
    let key = rsa::generate(1024, 65537).finish().unwrap();
    let sign = |key| rsa::sign(RsaPadding::Pkcs1, Sha256, key, vec![]).finish();
    let expected = sign(key.clone()).unwrap();
    for index in 0..key.len() {
        let mut corrupt = key.clone();
        corrupt[index] ^= 1;
        // The CRT values are recomputed, so changes to them have no effect.
        assert!(sign(corrupt).ok().is_none_or(|signature| signature == expected), "{index}");
    }
    for length in [0, 1, 127, 128, 129] {
        assert!(rsa::oaep_decrypt(Sha512, key.clone(), vec![], vec![1; length]).finish().is_err());
    }
}

/// A guest leaves 256 KiB of stack for an import and the host's frames below it. An overflow aborts the test.
#[test]
fn operations_fit_into_a_small_stack() {
    let operations = || {
        for curve in CURVES {
            let key = ec::generate(curve).finish().unwrap();
            let point = ec::public_key(curve, key.clone()).finish().unwrap();
            let signature = ec::sign(curve, Sha1, key.clone(), vec![1]).finish().unwrap();
            assert_eq!(ec::verify(curve, Sha1, point.clone(), vec![1], signature).finish(), Ok(true));
            ec::diffie_hellman(curve, key, point).finish().unwrap();
        }
        let point = curve25519::ed25519_public_key(vec![1; 32]).finish().unwrap();
        let signature = curve25519::ed25519_sign(vec![1; 32], vec![]).finish().unwrap();
        assert_eq!(curve25519::ed25519_verify(point, vec![], signature).finish(), Ok(true));
        let key = rsa::generate(1024, 65537).finish().unwrap();
        rsa::sign(RsaPadding::Pss { salt_bytes: 32 }, Sha256, key, vec![]).finish().unwrap();
        aes::encrypt(gcm(vec![0; 12], 16), vec![0; 32], vec![0; 4096]).finish().unwrap();
    };
    std::thread::Builder::new().stack_size(128 << 10).spawn(operations).unwrap().join().unwrap();
}
