//! A sale of seckill without MongoDB. That application's own tests need the driver.

use clap::Parser as _;
use seckill::harness::{
    cli::{Mode, Options},
    run::Run,
};
use test_support::RedisServer;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_protected_mode_sells_the_stock_and_no_more() {
    let server = RedisServer::start();
    let url = server.url();
    // The empty URL overrides any MongoDB in the environment.
    let servers = ["--redis", &url, "--mongodb", ""];
    let sale = ["seckill", "--buyers", "100", "--stock", "30"];
    let options = Options::parse_from(sale.into_iter().chain(servers));

    let run = Run::prepare(options).await.expect("the server is there");
    let report = run.start().await.expect("the sale ends");

    let (naive, protected) = report.modes.split_first().expect("the modes have run");
    assert!(naive.mode == Mode::Naive && naive.audit.oversold > 0, "{naive:?}");
    assert_eq!(protected.len(), 4);
    for sale in protected {
        let figures = (sale.audit.sold, sale.audit.left, sale.audit.oversold, sale.errors);
        assert_eq!(figures, (60, 0, 0, 0), "{sale:?}");
    }
}
