//! Random fenced writes. Each filter matches Bob's document or none, and never Ann's.

use fastrand::Rng;
use mongodb::bson::{Bson, Document, doc};

pub(crate) const BOB: &str = "b";

/// The fence at the top, in subdocuments, in arrays, and behind the end of arrays.
pub(crate) const PATHS: [&str; 8] = [
    "fence",
    "about.fence",
    "fences.1",
    "seats.1.fence",
    "rows.0.1.fence",
    "list.1",
    "list.3",
    "seats.3.fence",
];

pub(crate) fn document(id: &str, user: &str) -> Document {
    doc! {
        "_id": id, "user": user, "stock": 1, "fences": {}, "list": [0, 0], "rows": [[{}, {}]],
        "seats": [{ "taken": 0 }, { "taken": 0 }],
        "lines": [{ "sku": "x", "count": 0 }, { "sku": "y", "count": 0 }, { "sku": "z", "count": 0 }],
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Method {
    Update,
    FindAndUpdate,
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Context {
    Plain,
    Session,
    Transaction,
}

#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) method: Method,
    pub(crate) context: Context,
    pub(crate) filter: Document,
    /// Whether the filter has an equality on `_id`.
    pub(crate) has_id: bool,
    pub(crate) update: Document,
    pub(crate) upsert: bool,
}

impl Write {
    pub(crate) fn random(rng: &mut Rng) -> Self {
        let method = match rng.u8(..10) {
            0 => Method::Delete,
            1..5 => Method::FindAndUpdate,
            _ => Method::Update,
        };
        let context = match rng.u8(..5) {
            0 => Context::Plain,
            1 => Context::Session,
            _ => Context::Transaction,
        };

        let has_id = rng.u8(..3) > 0;
        let selector = if has_id { by_id(rng) } else { by_user(rng) };
        let condition = condition(rng);

        let update = if condition.contains_key("lines.sku") {
            doc! { "$inc": { "lines.$.count": 1 } }
        } else {
            update(rng)
        };

        let filter = combine(rng, selector, condition);
        Self { method, context, filter, has_id, update, upsert: rng.u8(..4) == 0 }
    }
}

fn by_id(rng: &mut Rng) -> Document {
    let equal = [Bson::from(BOB), doc! { "$eq": BOB }.into(), doc! { "$in": [BOB] }.into()];
    doc! { "_id": pick(rng, equal), "user": "bob" }
}

fn by_user(rng: &mut Rng) -> Document {
    let selectors = [
        doc! { "user": "bob" },
        doc! { "user": "bob", "_id": { "$ne": BOB } },
        doc! { "user": "bob", "_id": { "$ne": "c" } },
        doc! { "user": "bob", "_id": { "$in": ["a", BOB] } },
        doc! { "user": "bob", "_id": { "$regex": "^[ab]" } },
    ];
    pick(rng, selectors)
}

fn condition(rng: &mut Rng) -> Document {
    let conditions = [
        doc! {},
        doc! { "stock": 1 },
        doc! { "stock": { "$gt": 0 } },
        doc! { "stock": { "$gt": 100 } },
        doc! { "$or": [{ "stock": 0 }, { "note": { "$exists": true } }] },
        doc! { "lines.sku": "x" },
        doc! { "lines.sku": "z" },
    ];
    pick(rng, conditions)
}

fn update(rng: &mut Rng) -> Document {
    let updates = [
        doc! {},
        doc! { "$set": { "stock": 1 } },
        doc! { "$inc": { "stock": -1 }, "$set": { "note": "sold" } },
        doc! { "$inc": { "seats.1.taken": 1 } },
        doc! { "$unset": { "note": 1 } },
        doc! { "$push": { "log": 1 } },
        doc! { "$setOnInsert": { "note": "new" } },
    ];
    pick(rng, updates)
}

fn combine(rng: &mut Rng, selector: Document, mut condition: Document) -> Document {
    match rng.u8(..4) {
        0 => return doc! { "$and": [selector, condition] },
        1 => return doc! { "$and": [condition, { "$and": [selector] }] },
        2 => condition.extend(doc! { "$and": [selector] }),
        _ => condition.extend(selector),
    }
    condition
}

fn pick<T, const N: usize>(rng: &mut Rng, choices: [T; N]) -> T {
    rng.choice(choices).expect("there are choices")
}
