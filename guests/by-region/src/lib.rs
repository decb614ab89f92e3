//! A pool function for keys such as `acme.eu/orders`: the end of the tenant's name is the pool.
//!
//! The tenant is the part before the first `/`. If its name has no dot, the key stays in the workload's own
//! pool.

wit_bindgen::generate!({ path: "../../wit", world: "pool-function" });

struct ByRegion;

export!(ByRegion);

impl Guest for ByRegion {
    fn pool_of(key: String) -> String {
        let tenant = key.split_once('/').map_or(key.as_str(), |(tenant, _)| tenant);
        tenant.rsplit_once('.').map_or("", |(_, region)| region).to_owned()
    }
}
