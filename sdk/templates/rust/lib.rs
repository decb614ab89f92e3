//! A counter for each key.

use shardloom_guest::{Context, Failure, Item, durable};

const COUNT: Item<i64> = Item::new("count");

struct Counter;

#[durable]
impl Counter {
    /// Adds to the count, and returns the new count. The call is one transaction.
    #[call]
    fn add(cx: &mut Context<Self>, amount: i64) -> Result<i64, Failure> {
        let count =
            Self::count(cx)?.checked_add(amount).ok_or(Failure::invalid("the count would overflow"))?;
        COUNT.set(cx.state, &count)?;
        Ok(count)
    }

    #[query]
    fn count(cx: &Context<Self>) -> Result<i64, Failure> {
        Ok(COUNT.get(cx.state)?.unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use shardloom_guest::testing::World;

    use super::*;

    #[test]
    fn each_key_has_its_own_count() {
        let world = World::<Counter>::new();
        assert_eq!(world.object("ada").add(5), Ok(5));
        assert_eq!(world.object("ada").add(2), Ok(7));
        assert_eq!(world.object("bob").count(), Ok(0));
    }

    #[test]
    fn rejected_call_changes_nothing() {
        let counter = World::<Counter>::new().object("ada");
        counter.add(1).unwrap();
        assert!(counter.add(i64::MAX).is_err());
        assert_eq!(counter.count(), Ok(1));
    }
}
