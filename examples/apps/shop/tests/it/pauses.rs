//! Checks that the sale resumes after each fault, and measures the README's table of the pauses.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use test_support::{Direction, ReplicatedRedis};
use tokio::task::JoinSet;
use tokio::time::{interval, sleep};

use crate::client::{buy, buy_until_confirmed, get};
use crate::servers::{Fault, Servers, start_shop, stop};

const STOCK: i64 = 1_000_000;
const BETWEEN_ORDERS: Duration = Duration::from_millis(5);
const OUTAGE: Duration = Duration::from_secs(20);
/// The sale runs for this long before and after a fault.
const MARGIN: Duration = Duration::from_secs(2);

/// Buyers who arrive at a steady rate, however many are still waiting.
struct Crowd {
    item: u32,
    addresses: Arc<Mutex<Vec<String>>>,
    sales: tokio::task::JoinHandle<Vec<Option<Instant>>>,
}

impl Crowd {
    async fn arrive(servers: &Servers, addresses: impl IntoIterator<Item = &String>) -> Self {
        let item = servers.all("items").await.len() as u32 + 1;
        servers.stock(item, STOCK).await;

        let addresses = Arc::new(Mutex::new(addresses.into_iter().cloned().collect()));
        let sales = tokio::spawn(keep_buying(item, Arc::clone(&addresses)));

        sleep(MARGIN).await;
        Self { item, addresses, sales }
    }

    async fn report(self, servers: &Servers, fault: &str) {
        sleep(MARGIN).await;

        // The first process is never the one that has failed.
        let survivor = self.addresses.lock().expect("no panic")[0].clone();
        buy_until_confirmed(&survivor, self.item, usize::MAX).await;

        let end = Instant::now();
        self.addresses.lock().expect("no panic").clear();

        let mut sales = Vec::from_iter(self.sales.await.expect("no panic").into_iter().flatten());
        let (stock, ordered) = servers.books(self.item).await;
        assert_eq!(stock + ordered, STOCK, "{fault}");
        assert!(ordered >= sales.len() as i64, "{fault}");

        sales.retain(|sale| *sale < end);
        sales.push(end);
        sales.sort_unstable();
        let pause = sales.windows(2).map(|pair| pair[1] - pair[0]).max().expect("there are sales");
        println!("| {fault} | {:.1} s |", pause.as_secs_f64());
        assert!(pause < OUTAGE, "the sale has not resumed before the fault ended: {fault}");
    }
}

/// Buys until no address is left, and returns the time of each confirmation.
async fn keep_buying(item: u32, addresses: Arc<Mutex<Vec<String>>>) -> Vec<Option<Instant>> {
    let mut arrivals = interval(BETWEEN_ORDERS);
    let mut purchases = JoinSet::new();

    loop {
        arrivals.tick().await;
        let address = fastrand::choice(addresses.lock().expect("no panic").clone());
        let Some(address) = address else { return purchases.join_all().await };

        let purchase = buy(&address, item, purchases.len());
        purchases.spawn(async { (purchase.await == Some(201)).then(Instant::now) });
    }
}

async fn faults_of_a_holder(servers: &Servers) {
    let healthy = [(); 3].map(|()| servers.shop());

    for (fault, name) in [
        (Fault::Killed, "The holder is killed."),
        (Fault::Frozen, "The holder is frozen for 20 s."),
        (Fault::LosesMongoDb, "The holder loses MongoDB for 20 s."),
        (Fault::LosesRedis, "The holder loses Redis for 20 s."),
    ] {
        let victim = servers.victim().await;
        let addresses = healthy.iter().map(|(_, address)| address).chain([&victim.address]);
        let crowd = Crowd::arrive(servers, addresses).await;

        victim.mongo.hold_from("$inc");
        victim.fail(fault);
        sleep(OUTAGE).await;

        victim.recover();
        crowd.report(servers, name).await;
    }
}

async fn trouble_in_one_pool(servers: &Servers) {
    let healthy = [(); 3].map(|()| servers.shop());
    let victim = servers.victim().await;
    let addresses = healthy.iter().map(|(_, address)| address).chain([&victim.address]);

    let crowd = Crowd::arrive(servers, addresses.clone()).await;
    victim.mongo.hold_one_from(Direction::Requests, "$inc");
    sleep(OUTAGE).await;
    assert!(victim.mongo.has_held());
    victim.recover();
    crowd.report(servers, "One of the holder's connections to MongoDB goes silent.").await;

    let crowd = Crowd::arrive(servers, addresses).await;
    let viewers: JoinSet<()> = (0..800).map(|_| keep_viewing(victim.address.clone())).collect();
    sleep(OUTAGE).await;
    drop(viewers);
    crowd.report(servers, "800 clients poll an item on one process.").await;
}

async fn keep_viewing(address: String) {
    loop {
        get(&address, "/items/1").await;
    }
}

async fn rolling_restart(servers: &Servers) {
    let old = [(); 4].map(|()| servers.shop());
    let crowd = Crowd::arrive(servers, old.iter().map(|(_, address)| address)).await;

    let mut new = Vec::new();
    for (place, (shop, _)) in old.into_iter().enumerate() {
        stop(shop);

        let (shop, address) = servers.shop();
        crowd.addresses.lock().expect("no panic")[place] = address;
        new.push(shop);
    }

    crowd.report(servers, "All processes are restarted in turn.").await;
}

async fn failovers(servers: &mut Servers) {
    let redis = ReplicatedRedis::start();
    let shops = [(); 4].map(|()| start_shop(&redis.url(), &servers.uri));
    let addresses = shops.each_ref().map(|(_, address)| address);

    let crowd = Crowd::arrive(servers, addresses).await;
    redis.primary().kill();
    sleep(OUTAGE).await;
    crowd.report(servers, "Redis's primary is killed, and Sentinel waits 1.5 s for it.").await;

    let crowd = Crowd::arrive(servers, addresses).await;
    servers.step_down().await;
    sleep(OUTAGE).await;
    crowd.report(servers, "MongoDB's primary steps down.").await;

    let crowd = Crowd::arrive(servers, addresses).await;
    let primary = servers.primary_port().await;
    servers.members.retain(|member| member.port() != primary);
    sleep(OUTAGE).await;
    crowd.report(servers, "MongoDB's primary is killed, and the others wait 10 s for it.").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes five minutes"]
async fn sale_resumes_and_books_agree_after_each_fault() {
    let Some(mut servers) = Servers::with_members(3).await else { return };
    println!("\n| fault | no sale for |\n|---|--:|");

    faults_of_a_holder(&servers).await;
    trouble_in_one_pool(&servers).await;
    rolling_restart(&servers).await;
    failovers(&mut servers).await;
}
