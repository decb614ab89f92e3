//! Tests of the class, on the test host.

use std::assert_matches;

use shardloom_guest::testing::{Object, World};

use super::*;

/// Returns a warehouse with 3 cups and 10 packs of tea.
fn stocked() -> Object<Warehouse> {
    let berlin = World::<Warehouse>::new().object("berlin");
    berlin.stock("cup".into(), 3).unwrap();
    berlin.stock("tea".into(), 10).unwrap();
    berlin
}

fn reservation(order: &str, items: &[(&str, u32)]) -> Reservation {
    Reservation {
        order: order.into(),
        items: items.iter().map(|&(item, count)| (item.into(), count)).collect(),
    }
}

/// Returns the free and reserved counts, ordered by item.
fn counts(warehouse: &Object<Warehouse>) -> Vec<(u64, u64)> {
    warehouse.show().unwrap().values().map(|stock| (stock.free, stock.reserved)).collect()
}

#[test]
fn reserve_and_confirm_are_idempotent() {
    let berlin = stocked();
    let reserve = || berlin.reserve(reservation("o-1", &[("tea", 2), ("cup", 1)])).unwrap().state;
    for _ in 0..2 {
        assert_eq!(reserve(), Status::Reserved);
        assert_eq!(counts(&berlin), [(2, 1), (8, 2)]);
    }
    for _ in 0..2 {
        assert_eq!(berlin.confirm("o-1".into()).unwrap().state, Status::Confirmed);
        assert_eq!(reserve(), Status::Confirmed);
        assert_eq!(counts(&berlin), [(2, 0), (8, 0)]);
    }
    assert_eq!(berlin.cancel("o-1".into()), Err(Failure::conflict(r#"order "o-1" is already confirmed"#)));
}

#[test]
fn reservation_is_all_or_nothing() {
    let berlin = stocked();
    let result = berlin.reserve(reservation("o-1", &[("cup", 1), ("tea", 11)]));
    assert_eq!(result, Err(Failure::conflict(r#"not enough "tea": 11 requested, 10 available"#)));
    assert_eq!(counts(&berlin), [(3, 0), (10, 0)]);
    assert_eq!(berlin.order("o-1".into()), Err(Failure::not_found(r#"order "o-1" not found"#)));
}

#[test]
fn cancel_restores_stock_once() {
    let berlin = stocked();
    berlin.reserve(reservation("o-1", &[("cup", 2)])).unwrap();
    assert_matches!(berlin.reserve(reservation("o-1", &[("cup", 1)])), Err(Failure::Conflict(_)));
    for _ in 0..2 {
        berlin.cancel("o-1".into()).unwrap();
        assert_eq!(counts(&berlin), [(3, 0), (10, 0)]);
    }
}

#[test]
fn invalid_requests_are_rejected() {
    let berlin = stocked();
    assert_matches!(berlin.stock(String::new(), 1), Err(Failure::Invalid(_)));
    for order in [reservation("o-1", &[]), reservation("o-1", &[("cup", 0)]), reservation("", &[("cup", 1)])]
    {
        assert_matches!(berlin.reserve(order), Err(Failure::Invalid(_)));
    }
    assert_matches!(berlin.confirm("o-9".into()), Err(Failure::NotFound(_)));
}
