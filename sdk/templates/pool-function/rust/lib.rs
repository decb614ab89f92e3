//! Places keys that start with `eu/` in the pool `eu`. The empty string selects the workload's own pool.

wit_bindgen::generate!({ world: "pool-function" });

struct PoolFunction;

export!(PoolFunction);

impl Guest for PoolFunction {
    fn pool_of(key: String) -> String {
        if key.starts_with("eu/") { "eu".to_owned() } else { String::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool_of(key: &str) -> String {
        PoolFunction::pool_of(key.to_owned())
    }

    #[test]
    fn prefix_selects_pool() {
        assert_eq!(pool_of("eu/ann"), "eu");
    }

    #[test]
    fn other_keys_stay_in_own_pool() {
        assert_eq!(["us/bob", "europe", ""].map(pool_of), ["", "", ""]);
    }
}
