//! The stock of a warehouse. Orders reserve items, and later confirm or cancel the reservation.
//!
//! Each call is a transaction, so no method undoes partial work. Every method except `stock` is idempotent.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use shardloom_guest::{Context, Failure, Map, durable};

/// The longest name of an item or an order. It keeps row keys below their limit.
const NAME_BYTES_MAX: usize = 200;
/// The most different items in one order. It keeps an order below the limit on a call's changes.
const ITEMS_MAX: usize = 100;

const STOCK: Map<String, Stock> = Map::new("stock/");
const ORDERS: Map<String, Order> = Map::new("order/");

/// The count of each item.
type Items = BTreeMap<String, u32>;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Stock {
    free: u64,
    reserved: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Reservation {
    order: String,
    items: Items,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    state: Status,
    items: Items,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Status {
    Reserved,
    Confirmed,
    Cancelled,
}

struct Warehouse;

#[durable]
impl Warehouse {
    /// Adds delivered items.
    #[call]
    fn stock(cx: &mut Context<Self>, item: String, count: u32) -> Result<Stock, Failure> {
        check_name(&item)?;
        let mut stock = STOCK.get(cx.state, &item)?.unwrap_or_default();
        // Checking the total here means that moving items between the two counts cannot overflow.
        if (stock.free + stock.reserved).checked_add(count.into()).is_none() {
            return Err(Failure::failed(format!("the stock count for {item:?} is out of range")));
        }
        stock.free += u64::from(count);
        STOCK.insert(cx.state, &item, &stock)?;
        Ok(stock)
    }

    /// Reserves all items of an order, or none of them.
    #[call]
    fn reserve(cx: &mut Context<Self>, reservation: Reservation) -> Result<Order, Failure> {
        let Reservation { order: id, items } = reservation;
        check_name(&id)?;
        if items.is_empty() || items.len() > ITEMS_MAX || items.values().any(|count| *count == 0) {
            return Err(Failure::invalid(format!(
                "an order needs 1 to {ITEMS_MAX} items, and at least one of each"
            )));
        }
        match ORDERS.get(cx.state, &id)? {
            Some(order) if order.items == items => return Ok(order),
            Some(_) => {
                return Err(Failure::conflict(format!("order {id:?} already exists with different items")));
            }
            None => {}
        }
        for (item, &count) in &items {
            let (Stock { free, reserved }, count) = (stock_of(cx, item)?, u64::from(count));
            if count > free {
                return Err(Failure::conflict(format!(
                    "not enough {item:?}: {count} requested, {free} available"
                )));
            }
            STOCK.insert(cx.state, item, &Stock { free: free - count, reserved: reserved + count })?;
        }
        let order = Order { state: Status::Reserved, items };
        ORDERS.insert(cx.state, &id, &order)?;
        Ok(order)
    }

    /// Removes an order's items from the warehouse.
    #[call]
    fn confirm(cx: &mut Context<Self>, id: String) -> Result<Order, Failure> {
        settle(cx, id, Status::Confirmed)
    }

    /// Makes an order's items available again.
    #[call]
    fn cancel(cx: &mut Context<Self>, id: String) -> Result<Order, Failure> {
        settle(cx, id, Status::Cancelled)
    }

    #[query]
    fn order(cx: &Context<Self>, id: String) -> Result<Order, Failure> {
        ORDERS.get(cx.state, &id)?.ok_or_else(|| Failure::not_found(format!("order {id:?} not found")))
    }

    /// Returns the stock of every item.
    #[query]
    fn show(cx: &Context<Self>) -> Result<BTreeMap<String, Stock>, Failure> {
        Ok(STOCK.iter(cx.state).collect::<Result<_, _>>()?)
    }
}

/// Ends a reservation. Repeating the same outcome changes nothing, and the opposite one is a conflict.
fn settle(cx: &mut Context<Warehouse>, id: String, outcome: Status) -> Result<Order, Failure> {
    let order = Warehouse::order(cx, id.clone())?;
    match order.state {
        state if state == outcome => return Ok(order),
        Status::Confirmed => return Err(Failure::conflict(format!("order {id:?} is already confirmed"))),
        Status::Cancelled => return Err(Failure::conflict(format!("order {id:?} is already cancelled"))),
        Status::Reserved => {}
    }
    for (item, &count) in &order.items {
        let mut stock = stock_of(cx, item)?;
        stock.reserved -= u64::from(count);
        if outcome == Status::Cancelled {
            stock.free += u64::from(count);
        }
        STOCK.insert(cx.state, item, &stock)?;
    }
    let order = Order { state: outcome, ..order };
    ORDERS.insert(cx.state, &id, &order)?;
    Ok(order)
}

fn stock_of(cx: &Context<Warehouse>, item: &String) -> Result<Stock, Failure> {
    STOCK.get(cx.state, item)?.ok_or_else(|| Failure::not_found(format!("item {item:?} not found")))
}

fn check_name(name: &str) -> Result<(), Failure> {
    match name.len() {
        1..=NAME_BYTES_MAX => Ok(()),
        _ => Err(Failure::invalid(format!("a name must have 1 to {NAME_BYTES_MAX} bytes"))),
    }
}
