//! The links of a manager, and which one is in charge of a key.
//!
//! All requests go to the URL's server until it turns out to be a cluster. From then on a task loads the slot map after each
//! redirect and failure. No request waits for that task: a slot without a known owner goes to the URL's server, which
//! redirects it.

use std::{
    borrow::Cow,
    iter, mem,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    sync::{Notify, mpsc},
    time::sleep,
};

use super::{
    discovery::{Discovery, Topology, silent},
    slot_map::SlotMap,
};
use crate::{
    driver::Driver,
    redis::{
        node::{
            address::Address,
            link::{Link, Router},
            server::{Failover, Server},
        },
        wire::cluster::{Announced, slot_of},
    },
    store::Event,
    types::error::{BackendError, BackendErrorKind},
    util::{clock::Instant, log, mutex::Mutex, signal::Signal},
};

/// The least time between two loads of the slot map.
const PAUSE: Duration = Duration::from_millis(250);
/// The same after the server has refused the command.
const PAUSE_IF_REFUSED: Duration = Duration::from_secs(10);

pub(crate) struct Nodes {
    /// The link to the URL's server.
    pub(crate) first: Arc<Link>,
    /// The servers of a `redis-cluster://` URL.
    seeds: Vec<Address>,
    is_cluster: AtomicBool,
    map: Mutex<SlotMap>,
    loading: Mutex<Loading>,
    wanted: Notify,
    loaded: Signal,
    driver: Arc<Driver>,
    events: mpsc::UnboundedSender<Event>,
}

#[derive(Default)]
struct Loading {
    has_task: bool,
    /// The node that has failed last. The slot map is polled until that time, to notice a failover.
    suspect: Option<(Address, Instant)>,
    result: Option<Result<Topology, BackendError>>,
}

impl Nodes {
    pub(crate) fn new(
        server: Server,
        seeds: Vec<Address>,
        driver: Arc<Driver>,
        events: mpsc::UnboundedSender<Event>,
    ) -> Arc<Self> {
        if !seeds.is_empty() {
            server.capabilities.sharding.note_cluster();
        }
        Arc::new_cyclic(|this: &Weak<Self>| {
            let router = server.endpoint.failover.is_none().then(|| this.clone() as _);
            Self {
                first: Arc::new(Link::new(server, Arc::clone(&driver), events.clone(), router)),
                is_cluster: AtomicBool::new(!seeds.is_empty()),
                seeds,
                map: Mutex::default(),
                loading: Mutex::default(),
                wanted: Notify::new(),
                loaded: Signal::default(),
                driver,
                events,
            }
        })
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.is_cluster.load(Relaxed)
    }

    pub(crate) fn link(&self, key: &str) -> Cow<'_, Arc<Link>> {
        self.owner(key).map_or(Cow::Borrowed(&self.first), Cow::Owned)
    }

    /// A link for a request without a key. The URL's server may be long gone.
    pub(crate) fn any(&self) -> Cow<'_, Arc<Link>> {
        self.link("")
    }

    /// Connects, and checks that the server can hold locks.
    pub(crate) async fn check(self: &Arc<Self>, give_up: Instant) -> Result<(), BackendError> {
        if !self.seeds.is_empty() {
            return self.topology(give_up).await.map(drop);
        }
        let checked = self.first.check(give_up).await;
        match (checked, self.is_cluster()) {
            // The URL's node may have failed since, while others are known.
            (Err(error), true) => self.topology(give_up).await.map(drop).map_err(|_| error),
            // Redirects still work without the map.
            (Ok(()), true) => self.topology(give_up).await.map(drop).or(Ok(())),
            (checked, false) => checked,
        }
    }

    /// New links to each primary and each replica, or else the link to the only server.
    pub(crate) async fn all(
        self: &Arc<Self>,
        give_up: Instant,
    ) -> Result<[Vec<Arc<Link>>; 2], BackendError> {
        if !self.is_cluster() {
            return Ok([vec![Arc::clone(&self.first)], Vec::new()]);
        }
        let Topology { primaries, replicas, .. } = self.topology(give_up).await?;
        let links = |nodes: Vec<Address>| {
            nodes.into_iter().map(|address| self.new_link(address, None)).collect()
        };
        let is_direct = self.map.lock().is_empty();
        Ok([
            if is_direct { vec![Arc::clone(&self.first)] } else { links(primaries) },
            links(replicas),
        ])
    }

    /// The last slot map that was loaded, or else the result of the next load.
    async fn topology(self: &Arc<Self>, give_up: Instant) -> Result<Topology, BackendError> {
        let loaded = self.loaded.given();
        if !matches!(self.loading.lock().result, Some(Ok(_))) {
            self.reload();
            self.driver.within(give_up, loaded).await;
        }
        self.loading.lock().result.clone().unwrap_or_else(|| Err(silent()))
    }

    fn new_link(
        self: &Arc<Self>,
        address: Address,
        failover: Option<Arc<dyn Failover>>,
    ) -> Arc<Link> {
        let (server, router) = (self.first.server.node(address, failover), Arc::downgrade(self));
        Arc::new(Link::new(server, Arc::clone(&self.driver), self.events.clone(), Some(router)))
    }

    fn reload(self: &Arc<Self>) {
        self.is_cluster.store(true, Relaxed);
        self.wanted.notify_one();
        if let Some(runtime) = self.driver.handle()
            && !mem::replace(&mut self.loading.lock().has_task, true)
        {
            // The task ends with the driver.
            runtime.spawn(Arc::clone(self).keep_loading());
        }
    }

    async fn keep_loading(self: Arc<Self>) {
        let server = &*self.first.server;
        let of_url = [server.endpoint.address.clone()];
        let seeds = if self.seeds.is_empty() { &of_url[..] } else { &self.seeds };
        let (mut discovery, mut first_primary, mut has_warned) =
            (Discovery::default(), None, false);
        loop {
            let is_suspected = self.suspect_now().is_some();
            if !is_suspected {
                self.wanted.notified().await;
            }
            let result = discovery.load(server, seeds, self.suspect_now().as_ref()).await;
            let is_refused =
                result.as_ref().is_err_and(|error| error.kind() == BackendErrorKind::Denied);
            match &result {
                Ok(topology) => self.apply(topology, &mut first_primary),
                Err(error) if is_refused && !mem::replace(&mut has_warned, true) => {
                    log::warn!(server = server.name(), %error, "without the slot map, a failover may go unnoticed");
                }
                Err(error) => {
                    log::debug!(server = server.name(), %error, "the slot map was not loaded")
                }
            }
            self.loading.lock().result = Some(result);
            self.loaded.give();
            sleep(if is_refused { PAUSE_IF_REFUSED } else { PAUSE }).await;
        }
    }

    fn suspect_now(&self) -> Option<Address> {
        let loading = self.loading.lock();
        loading
            .suspect
            .as_ref()
            .filter(|(_, until)| Instant::now() < *until)
            .map(|(address, _)| address.clone())
    }

    fn apply(self: &Arc<Self>, topology: &Topology, first_primary: &mut Option<Vec<u8>>) {
        // A cluster of one shard may be behind a tunnel or proxy, where the address that it announces is of no use. So the
        // URL counts until a redirect or failover, and again if that address then fails while the URL works.
        let only = topology.only_primary.as_ref().filter(|_| self.seeds.len() <= 1);
        let has_failed =
            self.suspect_now().is_some_and(|node| node.is_same(&topology.primaries[0]));
        let mut map = self.map.lock();
        if let Some(only) = only {
            if has_failed && topology.is_from_url {
                *first_primary = Some(only.clone());
                let ((), retired) = map.change(SlotMap::clear);
                drop(map);
                return retired.report();
            }
            if first_primary.get_or_insert_with(|| only.clone()) == only && map.is_empty() {
                return;
            }
        }
        let new_link = |address, role| self.new_link(address, Some(role));
        let was_empty = map.is_empty();
        let ((), retired) = map.change(|map| {
            for (slots, primary) in &topology.ranges {
                map.assign(primary.clone(), slots.clone(), &new_link);
            }
        });
        drop(map);
        retired.report();
        if was_empty {
            self.first.wake_retries();
        }
    }
}

impl Router for Nodes {
    fn owner(&self, key: &str) -> Option<Arc<Link>> {
        let slot = self.is_cluster().then(|| slot_of(key))?;
        Some(Arc::clone(self.map.lock().owner(slot).unwrap_or(&self.first)))
    }

    fn redirect(
        self: Arc<Self>,
        from: &Address,
        to: Announced,
        slot: Option<usize>,
    ) -> Option<Arc<Link>> {
        let address = self.first.server.endpoint.address.node(from, to)?;
        let new_link = |address, role| self.new_link(address, Some(role));
        let mut map = self.map.lock();
        let is_news = |slot: &usize| {
            map.owner(*slot).is_none_or(|owner| !owner.server.endpoint.address.is_same(&address))
        };
        let Some(slot) = slot.filter(is_news) else {
            return Some(map.assign(address, iter::empty(), &new_link));
        };
        let (link, retired) = map.change(|map| map.assign(address, iter::once(slot), &new_link));
        drop(map);
        retired.report();
        self.reload();
        Some(link)
    }

    fn connected(self: Arc<Self>) {
        if self.loading.lock().result.is_none() {
            self.reload();
        }
    }

    fn suspect(self: Arc<Self>, server: &Address) {
        if self.is_cluster() {
            // A silent node fails a request only once in each attempt.
            let until = Instant::now() + self.first.server.settings.attempt * 2;
            self.loading.lock().suspect = Some((server.clone(), until));
            self.reload();
        }
    }
}
