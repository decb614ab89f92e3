//! Counts greetings: `shardloom call NAME ada --body Hello` returns the greeting and Ada's count.

use shardloom_guest::{Call, Failure, Reply, State};

shardloom_guest::handler!(handle);

fn handle(call: &Call, state: &mut State) -> Result<Reply, Failure> {
    let greeting = call.text()?;
    if greeting.is_empty() {
        return Err(Failure::invalid("the body must be a greeting"));
    }
    let count: u64 = state.json(call.key())?.unwrap_or(0) + 1;
    state.set_json(call.key(), &count)?;
    Ok(Reply::text(format!("{greeting}, {} (greeted {count} times)\n", call.key())))
}

#[cfg(test)]
mod tests {
    use shardloom_guest::testing::Shard;

    use super::*;

    #[test]
    fn counts_valid_greetings() {
        let mut shard = Shard::new(handle);
        assert!(shard.call("ada", "", "Hello").is_ok());
        assert!(shard.call("ada", "", "").is_err());
        assert_eq!(shard.call("ada", "", "Hi").unwrap().body, b"Hi, ada (greeted 2 times)\n");
    }
}
