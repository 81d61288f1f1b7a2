//! Decides which orders are placed.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};

const LIMIT_PER_BUYER: i64 = 5;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Order {
    /// The item and the client's order ID, by which a retry is recognised.
    #[serde(rename = "_id")]
    pub(crate) id: String,
    pub(crate) item: u32,
    pub(crate) buyer: String,
    pub(crate) quantity: i64,
}

/// The result for one order. A refusal is not an error, which would fail the other buyers too.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Placed,
    AlreadyPlaced,
    IdInUse,
    UnknownItem,
    OverLimit,
    SoldOut,
    NotProcessed,
}

/// What a group knows of an item's sale.
#[derive(Default)]
pub(crate) struct Ledger {
    stock: i64,
    orders: HashMap<String, Order>,
    bought: HashMap<String, i64>,
    pub(crate) placed: Vec<Order>,
}

impl Ledger {
    pub(crate) fn new(stock: i64, earlier: Vec<Order>) -> Self {
        let mut ledger = Self { stock, ..Self::default() };
        for order in earlier {
            ledger.record(order);
        }
        ledger
    }

    pub(crate) fn decide(&mut self, order: &Order) -> Outcome {
        let bought = self.bought.get(&order.buyer).copied().unwrap_or(0);

        match self.orders.get(&order.id) {
            Some(earlier) if earlier == order => Outcome::AlreadyPlaced,
            Some(_) => Outcome::IdInUse,
            None if bought + order.quantity > LIMIT_PER_BUYER => Outcome::OverLimit,
            None if order.quantity > self.stock => Outcome::SoldOut,
            None => {
                self.stock -= order.quantity;
                self.record(order.clone());
                self.placed.push(order.clone());
                Outcome::Placed
            }
        }
    }

    fn record(&mut self, order: Order) {
        *self.bought.entry(order.buyer.clone()).or_default() += order.quantity;
        self.orders.insert(order.id.clone(), order);
    }
}
