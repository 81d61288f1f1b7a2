//! Replays the model's own requests on the scripts, without the state machine.

use test_support::lock_model::{Action, Config, Kinds, Request, Step, trace};

use std::sync::LazyLock;

use super::*;
use crate::{
    protocol::messages::RequestKind,
    redis::wire::reply::read_missed_pass,
    types::owner::{Purpose, Timing},
};

const STEPS: usize = 400;
/// Nanoseconds on the clock, which has run for much longer than a request takes.
static STARTED: LazyLock<u64> = LazyLock::new(|| Instant::now().as_nanos());

#[test]
fn the_scripts_do_what_the_model_does() {
    let config = Config {
        managers: 3,
        waiters: 6,
        faults: 6,
        kinds: Kinds { flush: true, ..Kinds::ALL },
        cancels: 4,
        renewals: 4,
        yields: 2,
        block: 6,
        pace: 6,
        mixed: true,
        times: TIMES,
        ..Config::default()
    };

    let sources: Vec<_> = (0..config.managers).map(|_| Arc::new(TokenSource::new())).collect();
    let mut server = ReplayServer::start(&sources, true);
    server.scale = 1000;

    let mut served = 0;
    for seed in 0..40 {
        let config = Config {
            foreign: seed % 4 == 0,
            unfenced: seed % 3 == 0,
            sets: seed % 3 == 1,
            retains: if seed % 2 == 1 && seed % 5 != 0 { 6 } else { 0 },
            keeps: seed % 5 == 0,
            fair: seed % 7 < 2,
            ..config.clone()
        };
        let mut tokens = Tokens::new();
        server.begin(&config);

        let mut walk = trace(config.clone(), seed, STEPS);
        let mut before = walk.view();
        for (number, step) in walk.by_ref().enumerate() {
            let done =
                replay(&mut server, &config, &sources, &mut tokens, &before, (number, &step));
            served += u32::from(step.served.is_some());
            if let Err(difference) = done {
                panic!("seed {seed}, step {number}, {:?}: {difference}\n{step:?}", step.action);
            }
            before = step.after;
        }
    }

    assert!(served > 1000, "only {served} requests");
}

fn replay(
    server: &mut ReplayServer,
    config: &Config,
    sources: &[Arc<TokenSource>],
    tokens: &mut Tokens,
    before: &View,
    (number, step): (usize, &Step),
) -> Result<(), String> {
    match step.action {
        Action::Tick | Action::SlowTick | Action::LagTick(_) => server.tick(),
        Action::Flush => server.flush(),
        Action::ForeignEnds => server.delete_lock(),
        Action::Reconnect(id) => server.open_inbox(usize::from(id)),
        Action::DropInbox(id) => server.close_inbox(usize::from(id)),
        _ => {}
    }

    if let Some(served) = &step.served {
        let scale = server.scale;
        let many = |block: u16| u32::from(if block > 1 { block * scale } else { block });
        let mut real = |token: Token| {
            let sources = &sources[usize::from(token.manager)];
            let purpose = if config.retains > 0 { Purpose::Retainable } else { Purpose::Exclusive };
            tokens.entry(token).or_insert_with(|| sources.next_with(purpose, Timing::Waits)).clone()
        };

        // Later steps make older requests, so that each goes ahead of all members.
        let oldest = Instant::from_nanos(*STARTED / STEPS as u64 * (STEPS - number - 1) as u64);
        let arrived = if !config.fair {
            None
        } else if before.next_is_oldest {
            Some(oldest)
        } else {
            Some(Instant::now())
        };

        let store_request = match served.request {
            Request::Set { token, expire, block } => {
                let request = AcquireRequest {
                    key: server.key.clone(),
                    token: real(token),
                    further: Vec::new(),
                    kind: RequestKind::Plain,
                    expire: TICK * u32::from(expire),
                    range_size: many(block),
                    wait: true,
                    arrived,
                    last_seen: None,
                    deadline: Instant::FAR,
                };
                if block == 0 {
                    StoreRequest::Acquire { request, has_inbox: true }
                } else {
                    StoreRequest::OfSet(request)
                }
            }
            Request::Acquire { token, expire, block, wait } => {
                let listed = before.waiting.contains(&token);
                let request = AcquireRequest {
                    key: server.key.clone(),
                    token: real(token),
                    further: Vec::new(),
                    kind: if listed { RequestKind::Again } else { RequestKind::New },
                    expire: TICK * u32::from(expire),
                    range_size: many(block),
                    wait: true,
                    arrived,
                    last_seen: None,
                    deadline: Instant::FAR,
                };
                StoreRequest::Acquire { request, has_inbox: wait }
            }
            Request::Pass { token, new, expire, block, wait, yields } => {
                let old = real(token);
                let new = real(new);
                let expire = TICK * u32::from(expire);
                let old =
                    ReleaseRequest { yields, ..ReleaseRequest::new(old, expire, Instant::FAR) };
                let request = AcquireRequest {
                    key: server.key.clone(),
                    token: new,
                    further: Vec::new(),
                    kind: RequestKind::Pass(old),
                    expire,
                    range_size: many(block),
                    wait: true,
                    arrived,
                    last_seen: None,
                    deadline: Instant::FAR,
                };
                StoreRequest::Acquire { request, has_inbox: wait }
            }
            Request::Extend { token, expire } => StoreRequest::Extension(Extension {
                key: server.key.clone(),
                token: real(token),
                expire: TICK * u32::from(expire),
            }),
            Request::Release { token, .. }
            | Request::Keep { token }
            | Request::Forget { token } => {
                let yields = matches!(served.request, Request::Release { yields: true, .. });
                let keeps = matches!(served.request, Request::Keep { .. })
                    .then(|| Instant::now() + TICK * u32::from(TIMES.keep));
                let expire = TICK * u32::from(TIMES.expire);
                let release = ReleaseRequest::new(real(token), expire, Instant::FAR);
                StoreRequest::Release(ReleaseRequest { yields, keeps, ..release })
            }
        };

        let (value, pushes) = server.serve(&store_request)?;
        server.check_response(&store_request, &value, served)?;
        if let Request::Pass { token, .. } = served.request {
            let was_held = before.lock.is_some_and(|lock| lock.token == token);
            if was_held == read_missed_pass(&value).is_some() {
                return Err(format!("a pass misreports its old record: {value:?}"));
            }
        }
        server.check_pushes(&pushes, served, &step.after, tokens)?;
    }

    server.check_records(&step.after, tokens)
}
