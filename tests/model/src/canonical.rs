//! Treats states that differ only in names as equal.
//!
//! The serial numbers of owner tokens and the fencing tokens grow without bound. Only their order
//! matters, and for fencing tokens also gaps of up to one block. Managers are interchangeable too.
//! So the hash of a state is that of a canonical representative, while the state itself stays
//! unchanged to keep traces readable.

use std::hash::{Hash, Hasher};

use crate::{
    message::{Block, Push, Reply, Request, Token},
    state::{Flight, Ghost, Lease, Manager, Phase, Record, Server, World},
};

/// A state of the model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    pub(crate) world: World,
    /// The gap between fencing tokens beyond which all gaps are equivalent.
    pub(crate) gap: u16,
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        representative(&self.world, self.gap).hash(hasher);
    }
}

fn representative(world: &World, gap: u16) -> World {
    let mut world = world.clone();
    close_gaps(&mut world, gap);
    rename_tokens(&mut world);

    for manager in &mut world.managers {
        manager.pushes.sort_unstable();
        for Flight { request, reply, .. } in &mut manager.flights {
            // The manager handles all replies to such a request alike.
            if request.takes_back().is_some() && reply.is_some() {
                *reply = Some(Reply::Done);
            }
        }
    }

    least_permutation(world, 0)
}

/// Returns the least of the worlds that permute the managers from the index `first` on.
fn least_permutation(world: World, first: u8) -> World {
    let count = u8::try_from(world.managers.len()).expect("a model has few managers");
    let next = first + 1;

    let others = (next..count).map(|other| least_permutation(swapped(&world, first, other), next));
    match others.min() {
        Some(least) => least.min(least_permutation(world, next)),
        None => world,
    }
}

/// Returns a copy of `world` in which two managers have exchanged their indices.
fn swapped(world: &World, one: u8, other: u8) -> World {
    let mut world = world.clone();
    world.managers.swap(one.into(), other.into());

    each_token(&mut world, &mut |token| {
        if token.manager == one {
            token.manager = other;
        } else if token.manager == other {
            token.manager = one;
        }
    });
    for manager in &mut world.managers {
        manager.pushes.sort_unstable();
    }

    world
}

fn close_gaps(world: &mut World, gap: u16) {
    let mut fencing_tokens = Vec::with_capacity(16);
    each_fencing_token(world, &mut |fencing_token| fencing_tokens.push(*fencing_token));
    fencing_tokens.sort_unstable();
    fencing_tokens.dedup();

    let mut closed = Vec::with_capacity(fencing_tokens.len());
    let mut next = 0;
    let mut last = 0;
    for &fencing_token in &fencing_tokens {
        next += (fencing_token - last).min(gap);
        last = fencing_token;
        closed.push(next);
    }

    each_fencing_token(world, &mut |fencing_token| {
        if let Ok(place) = fencing_tokens.binary_search(fencing_token) {
            *fencing_token = closed[place];
        }
    });
}

fn rename_tokens(world: &mut World) {
    let mut tokens = Vec::with_capacity(16);
    each_token(world, &mut |token| tokens.push(*token));
    tokens.sort_unstable();
    tokens.dedup();

    each_token(world, &mut |token| {
        let older = |other: &&Token| other.manager == token.manager && other.serial < token.serial;
        let rank = tokens.iter().filter(older).count();
        token.serial = u16::try_from(rank).unwrap_or(u16::MAX);
    });

    for manager in &mut world.managers {
        // The next token only has to be new, so the counter's value does not matter.
        manager.serial = 0;
    }
}

fn each_token(world: &mut World, visit: &mut impl FnMut(&mut Token)) {
    let World { server, managers, ghost: _, budget: _ } = world;
    let Server {
        lock,
        fence: _,
        waiting,
        waiting_ttl: _,
        first_is_unclaimed: _,
        next_is_oldest: _,
        time: _,
        epoch: _,
    } = server;

    if let Some(Record { token, kept_for, .. }) = lock {
        visit(token);
        if let Some(token) = kept_for {
            visit(token);
        }
    }
    for token in waiting {
        visit(token);
    }

    for manager in managers {
        each_token_of_manager(manager, visit);
    }
}

fn each_token_of_manager(manager: &mut Manager, visit: &mut impl FnMut(&mut Token)) {
    let Manager { phase, flights, late, unsent, strays, pushes, .. } = manager;
    for token in strays {
        visit(token);
    }

    match phase {
        Phase::Idle | Phase::Yielded { .. } => {}
        Phase::Requesting { token, .. }
        | Phase::Registered { token, .. }
        | Phase::Holding(Lease { token, .. })
        | Phase::Retaining { lease: Lease { token, .. }, .. }
        | Phase::Releasing { token, .. }
        | Phase::Keeping { token } => visit(token),
        Phase::Passing { old, new, .. } => {
            visit(old);
            visit(new);
        }
    }

    let requests = flights.iter_mut().map(|flight| &mut flight.request);
    for request in requests.chain(late).chain(unsent) {
        match request {
            Request::Set { token, .. }
            | Request::Acquire { token, .. }
            | Request::Release { token, .. }
            | Request::Keep { token }
            | Request::Extend { token, .. }
            | Request::Forget { token } => visit(token),
            Request::Pass { token, new, .. } => {
                visit(token);
                visit(new);
            }
        }
    }

    for Push::Grant(token) | Push::Demand(token) | Push::Yielded(token) in pushes {
        visit(token);
    }
}

fn each_fencing_token(world: &mut World, visit: &mut impl FnMut(&mut u16)) {
    let World { server, managers, ghost, budget: _ } = world;
    let Server {
        lock: _,
        fence,
        waiting: _,
        waiting_ttl: _,
        first_is_unclaimed: _,
        next_is_oldest: _,
        time,
        epoch: _,
    } = server;
    let Ghost { top, used, .. } = ghost;

    for fencing_token in [time, top, used].into_iter().chain(fence) {
        visit(fencing_token);
    }

    let mut both = |Block { low, high }: &mut Block| {
        visit(low);
        visit(high);
    };
    for manager in managers {
        if let Phase::Holding(lease) | Phase::Retaining { lease, .. } = &mut manager.phase
            && let Some(block) = &mut lease.block
        {
            both(block);
        }
        for flight in &mut manager.flights {
            if let Flight { reply: Some(Reply::Acquired { block: Some(block), .. }), .. } = flight {
                both(block);
            }
        }
    }
}
