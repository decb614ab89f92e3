//! Keeps all keys of a tenant on one shard. The tenant is the text before the first `:` or `/`.

wit_bindgen::generate!({ world: "shard-function" });

struct ShardFunction;

export!(ShardFunction);

impl Guest for ShardFunction {
    fn shard_of(key: String, shard_count: u32) -> u32 {
        let tenant = key.split([':', '/']).next().unwrap_or_default();
        fnv1a(tenant) % shard_count
    }
}

/// The 32-bit FNV-1a hash. Do not use `DefaultHasher`, which may change between Rust releases.
fn fnv1a(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shard_of(key: &str) -> u32 {
        ShardFunction::shard_of(key.to_owned(), 1024)
    }

    #[test]
    fn keeps_a_tenant_on_one_shard() {
        assert_eq!(shard_of("acme:ann"), shard_of("acme/bob"));
    }

    /// Stored keys must stay on their shards, so pin a few results.
    #[test]
    fn placement_is_stable() {
        assert_eq!(["acme:ann", "globex", "müller/1", ""].map(shard_of), [431, 142, 860, 453]);
    }
}
